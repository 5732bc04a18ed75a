"""Keeps control characters in the text of users and services from reaching the terminal.

All that a command prints passes one filter, which shows such a character as its escape, such as ``\\u001b``. That form
is also valid within the strings of JSON and TOML. hacore's own sequences pass, because they carry a random mark.
"""

from __future__ import annotations

import io
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

import click

_SEQUENCE_START = "\033["
_MARKED_START = f"{_SEQUENCE_START}?{int.from_bytes(os.urandom(6))};"
"""With the mark, a sequence keeps the form that click removes for a pipe, and does not count as a width."""
_CONTROLS = re.compile(r"[\0-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
"""All but the tab and the line feed. The last two ranges reverse the direction of the text."""


def trust(sequences: str) -> str:
    """Return hacore's own control sequences in the form that passes the filter."""
    return sequences.replace(_SEQUENCE_START, _MARKED_START)


def style(text: str, *, fg: str | None = None, bold: bool | None = None, dim: bool | None = None) -> str:
    """Do the same as ``click.style``, whose own sequences would not pass the filter."""
    before, after = click.style("\0", fg=fg, bold=bold, dim=dim).split("\0")
    return trust(before) + text + trust(after)


def clear_screen() -> None:
    click.echo(trust("\033[2J\033[1;1H"), nl=False)


def get_unfiltered(stream: TextIO) -> TextIO:
    """Return the stream behind the filter, for a library that moves the cursor, and prints no text of users."""
    return stream.target if isinstance(stream, _FilteredStream) else stream


def use_utf8_output() -> None:
    """Write stdout as UTF-8 in any locale, for a command that prints the content of a file."""
    target = get_unfiltered(sys.stdout)
    if isinstance(target, io.TextIOWrapper):
        target.reconfigure(encoding="utf-8")


@contextmanager
def filter_output() -> Iterator[None]:
    """Filter all that this process writes to ``sys.stdout`` and ``sys.stderr``."""
    originals = {name: stream for name in ("stdout", "stderr") if (stream := getattr(sys, name))}
    for name, stream in originals.items():
        setattr(sys, name, _FilteredStream(stream))
    try:
        yield
    finally:
        for name, stream in originals.items():
            if isinstance(getattr(sys, name), _FilteredStream):  # click replaces it to silence a broken pipe
                setattr(sys, name, stream)


def _escape(text: str) -> str:
    pieces = text.replace("\r\n", "\n").split(_MARKED_START)
    return _SEQUENCE_START.join(_CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", piece) for piece in pieces)


class _Filter(io.RawIOBase):
    """It takes bytes, because click writes some texts to the buffer of a stream."""

    def __init__(self, target: TextIO) -> None:
        self._target = target

    def write(self, data: Any) -> int:
        text = _escape(bytes(data).decode(errors="backslashreplace"))
        encoding = self._target.encoding or "utf-8"
        self._target.write(text.encode(encoding, "backslashreplace").decode(encoding))
        return len(data)

    def flush(self) -> None:
        if not self._target.closed:
            self._target.flush()

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return self._target.isatty()

    def fileno(self) -> int:
        return self._target.fileno()

    @property
    def name(self) -> str:
        return self._target.name


class _FilteredStream(io.TextIOWrapper):
    def __init__(self, target: TextIO) -> None:
        super().__init__(_Filter(target), encoding="utf-8", errors="backslashreplace", write_through=True)
        self.target = target
