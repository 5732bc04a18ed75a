"""Reads the files that users write or pass on. Text is UTF-8, with or without a byte order mark."""

from __future__ import annotations

import encodings.utf_8_sig  # noqa: F401 - loaded now, because a spare multiplexer must not need the disk for it
import re
import sys
from collections.abc import Sized
from pathlib import Path

from hacore.core.errors import InvalidInputError

MIB = 1024 * 1024
MAX_FILE_BYTES = 4 * MIB
"""Above the export of the largest cluster that etcd accepts by default."""
MAX_GENERATED_BYTES = 64 * MIB
"""For files that a program has written: backups and invitations, which have secrets, and a CIB with its status."""
MAX_MESSAGE_LENGTH = 2000
STDIN = Path("-")
UTF8_ADVICE = "save the file as UTF-8"


def name_file(path: Path) -> str:
    """Return the name of a file in messages."""
    return "<stdin>" if path == STDIN else str(path)


def read_user_text(path: Path, max_bytes: int = MAX_FILE_BYTES) -> str:
    r"""Return the text of a file, with ``\n`` for each line end; ``-`` is stdin.

    Raises OSError, and InvalidInputError if the file is too large, or is no UTF-8.
    """
    text = decode_text(read_user_bytes(path, max_bytes), name_file(path))
    return "\n".join(split_lines(text))


def read_user_bytes(path: Path, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of a file; ``-`` is stdin. Raises OSError, and InvalidInputError if the file is too large."""
    if path == STDIN:
        content = sys.stdin.buffer.read(max_bytes + 1)
    else:
        with path.open("rb") as file:
            content = file.read(max_bytes + 1)
    check_size(content, name_file(path), max_bytes)
    return content


def check_size(content: Sized, name: str, max_bytes: int = MAX_FILE_BYTES) -> None:
    """Raise InvalidInputError if the content of the file ``name`` is too large."""
    if len(content) > max_bytes:
        raise InvalidInputError(f"{name} is larger than the limit of {max_bytes // MIB} MiB; is it the right file?")


def decode_text(content: bytes, name: str) -> str:
    """Return the text in the file ``name``. Raises InvalidInputError, with the line of the first bad byte."""
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError as problem:
        raise _refuse_byte(name, problem.object, problem.start) from None
    if "\0" in text:  # valid UTF-8, but in no text
        raise _refuse_byte(name, content, content.index(0))
    return text


def split_lines(text: str) -> list[str]:
    """Return the lines as an editor numbers them. ``str.splitlines`` would also split at form feeds and the like."""
    return re.split(r"\r\n|\r|\n", text)


def shorten_message(message: str) -> str:
    """Return a message about a file. If it quotes a huge name or value, only its subject and its advice remain."""
    return message if len(message) <= MAX_MESSAGE_LENGTH else f"{message[:160]}...{message[-160:]}"


def _refuse_byte(name: str, content: bytes, position: int) -> InvalidInputError:
    line = len(content[: position + 1].splitlines())
    return InvalidInputError(f"{name}:{line}: the byte {content[position]:#04x} is no text in UTF-8; {UTF8_ADVICE}")
