"""The text of a cluster file: how tables are written, and in which line a mistake is."""

from __future__ import annotations

import json
import re
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Self, TypeAlias

import msgspec

from hacore.admin.api.refusals import raise_refusals, split_refusals
from hacore.core.errors import HacoreError, InvalidInputError, RefusedError
from hacore.core.protocol.requests import JSON
from hacore.linux.user_files import name_file, read_user_text, shorten_message
from hacore.node.config.toml_text import split_statements

Place: TypeAlias = tuple[str | int, ...]
"""The keys and indexes that lead to a value."""
MAX_MISTAKES = 100
"""The checks end after these, because each suggestion compares a name with all others."""


class ClusterFileError(InvalidInputError, RefusedError):
    """The mistakes in a cluster file, and its changes that are refused. The message has one line for each."""

    def __init__(self, message: str, without_path: str = "") -> None:
        super().__init__(message)
        self.without_path = without_path
        """The message with only the numbers of the lines, for a temporary file."""


class FileText(msgspec.Struct, frozen=True):
    """The content of a cluster file, and its name in messages. It is read only once, because it may be a pipe."""

    name: str
    text: str

    @classmethod
    def read(cls, path: Path) -> Self:
        """Read a file; ``-`` is stdin. Raises InvalidInputError."""
        try:
            return cls(name_file(path), read_user_text(path))
        except OSError as problem:
            raise InvalidInputError(f"{name_file(path)}: {problem.strerror}") from None


class Mistakes:
    """Collects the mistakes in a cluster file, so that one run reports all of them.

    As a context, it raises them at the end. They replace another error, which may be their consequence.
    """

    def __init__(self, source: FileText | None = None) -> None:
        self._source = source
        self._found: list[tuple[Place, str]] = []
        self._has_more = False
        self.unread: set[Place] = set()
        """The entries that were read only in part. Errors about one of them as a whole are dropped."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, problem: BaseException | None, __: object) -> None:
        if isinstance(problem, HacoreError | None):
            self.raise_any()

    @contextmanager
    def at(self, *place: str | int) -> Iterator[None]:
        """Record an error as a mistake at this place, and skip the rest of the block."""
        try:
            yield
        except (HacoreError, msgspec.ValidationError) as problem:
            for error in split_refusals(problem):
                text = error.describe(place) if isinstance(error, HacoreError) else str(error)
                self.add(text.partition(" - at `$")[0], *place)  # msgspec appends its own notation of the place

    def add(self, text: str, *place: str | int) -> None:
        """Record a mistake. Raises ClusterFileError if there are too many."""
        if place in self.unread:
            return
        if len(self._found) == MAX_MISTAKES:
            self._has_more = True
            self.raise_any()
        self._found.append((place, text))

    def list_wrong_keys(self, *table: str | int) -> set[str | int]:
        """Return the keys of this table that have a mistake; "" stands for the table itself."""
        return {(*place, "")[len(table)] for place, _ in self._found if place[: len(table)] == table}

    def raise_any(self) -> None:
        """Raise ClusterFileError if there are mistakes. They are sorted by their lines."""
        if not self._found:
            return
        message = self._describe(f"{self._source.name}:" if self._source else "")
        raise ClusterFileError(message, without_path=self._describe("line ")) from None

    @cached_property
    def _lines(self) -> dict[Place, int]:
        return _find_lines(self._source.text) if self._source else {}

    def _describe(self, line_prefix: str) -> str:
        """Return one line per mistake, with ``line_prefix`` before the number of its line in the file."""
        lines = self._lines
        messages = {}
        for found, text in self._found:
            place = found
            if place[:1] == ("rules",) and place[:2] not in lines and "/" in str(place[1]):  # a key of a service
                place = ("services", *str(place[1]).split("/", 1))
            line, position = 0, "hacore" if self._source else ""
            if place[:2] in lines:
                line = next(lines[place[:end]] for end in range(len(place), 0, -1) if place[:end] in lines)
                position = f"{line_prefix}{line}"
            message = ": ".join(filter(None, (position, format_key(place), text)))
            messages[shorten_message(message)] = line
        listed = sorted(messages, key=messages.__getitem__)
        if self._has_more:
            listed.append(f"hacore: there are more than {MAX_MISTAKES} mistakes; correct these to see the others")
        return "\n".join(listed)


class Refusals(Mistakes):
    """For a change that comes from no file: collects its refusals. Any other error ends the checks at once."""

    def __init__(self) -> None:
        super().__init__()
        self._refusals: list[RefusedError] = []

    @contextmanager
    def at(self, *_: str | int) -> Iterator[None]:
        try:
            yield
        except RefusedError as refusal:
            self._refusals += split_refusals(refusal)

    def raise_any(self) -> None:
        """Raise the refusals as one RefusedError."""
        raise_refusals(self._refusals)


def _find_lines(text: str) -> dict[Place, int]:
    """Return the first line of each key and table. tomllib reports no positions, so it gets each statement alone."""
    lines: dict[Place, int] = {}
    table: Place = ()
    entries = Counter[Place]()
    number = 1
    for statement in split_statements(text):
        places = list(_list_places(tomllib.loads(statement)))
        if statement.lstrip().startswith("["):
            table = places[-1]
            if statement.lstrip().startswith("[["):
                entries[table] += 1
                table = (*table, entries[table] - 1)
            places.append(table)
        else:
            places = [(*table, *place) for place in places]
        for place in places:
            lines.setdefault(place, number)
        number += statement.count("\n")
    return lines


def _list_places(table: Mapping[str, JSON], *place: str) -> Iterator[Place]:
    for key, value in table.items():
        yield (*place, key)
        if isinstance(value, dict):
            yield from _list_places(value, *place, key)


def format_key(place: Iterable[str | int]) -> str:
    """Format a place as a dotted key of TOML, such as ``services."proc:web".state``."""

    def format_step(step: str | int) -> str:
        if isinstance(step, int):
            return f"[{step}]"
        return f".{step}" if re.fullmatch(r"[\w-]+", step, re.ASCII) else f".{json.dumps(step, ensure_ascii=False)}"

    return "".join(map(format_step, place)).removeprefix(".")


def render_entries(tables: Mapping[str, JSON]) -> Iterator[tuple[tuple[str, ...], list[str]]]:
    """Yield the lines of each paragraph of a file, with the keys of its table. Raises TypeError for None."""
    if top := {key: tables[key] for key in ("nodes", "node_memory") if key in tables}:
        yield ("nodes",), list(_render_keys(top))
    if settings := list(_render_keys(tables.get("settings", {}))):
        yield ("settings",), ["[settings]", *settings]
    for section in ("every_node", "services", "rules"):
        for name, table in tables.get(section, {}).items():
            yield (section, name), [f"[{format_key((section, name))}]", *_render_keys(table)]
    for node, devices in tables.get("fence_devices", {}).items():
        header = f"[[{format_key(('fence_devices', node))}]]"
        yield ("fence_devices", node), [line for device in devices for line in (header, *_render_keys(device))]


def _render_keys(table: Mapping[str, JSON], *place: str) -> Iterator[str]:
    """Yield one line with a dotted key per value, so that an entry stays one block. Empty tables are left out."""
    for key, value in sorted(table.items(), key=lambda item: isinstance(item[1], dict)):
        is_secret_file = bool(place) and isinstance(value, dict) and value.keys() == {"file"}
        if isinstance(value, dict) and not is_secret_file:
            yield from _render_keys(value, *place, key)
        else:
            yield f"{format_key((*place, key))} = {_render_value(value)}"


def _render_value(value: JSON) -> str:
    import tomlkit

    if isinstance(value, list):
        return f"[{', '.join(map(_render_value, value))}]"
    if isinstance(value, dict):
        pairs = (f"{format_key([key])} = {_render_value(item)}" for key, item in value.items())
        return f"{{ {', '.join(pairs)} }}"
    return tomlkit.item(value).as_string()
