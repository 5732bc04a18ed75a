"""The text of a cluster file: how tables are written, and in which line a mistake is."""

from __future__ import annotations

import json
import re
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple, TypeAlias

import msgspec

from hacore.core.errors import HacoreError, InvalidInputError
from hacore.core.protocol.requests import JSON

Place: TypeAlias = tuple[str | int, ...]
"""The keys and indexes that lead to a value."""


class Mistake(NamedTuple):
    """What is wrong at one place of a file."""

    place: Place
    text: str
    position: str = ""
    """``FILE:LINE``, if that is known."""

    def __str__(self) -> str:
        return ": ".join(filter(None, (self.position, format_key(self.place), self.text)))


class ClusterFileError(InvalidInputError):
    """The mistakes in a cluster file. The message has one line for each."""

    def __init__(self, *mistakes: Mistake) -> None:
        super().__init__("\n".join(map(str, mistakes)))
        self.mistakes = mistakes


@contextmanager
def locate(*place: str | int) -> Iterator[None]:
    """Turn an error into a ClusterFileError that names this place in the file."""
    try:
        yield
    except (HacoreError, msgspec.ValidationError) as problem:
        text, _, inner = str(problem).partition(" - at `$")
        raise ClusterFileError(Mistake((*place, *re.findall(r"\.(\w+)", inner)), text)) from None


@contextmanager
def add_lines(path: Path) -> Iterator[None]:
    """Add the lines of this file to the mistakes of a ClusterFileError, and sort them by these."""
    try:
        yield
    except ClusterFileError as error:
        lines, found = _find_lines(path.read_text(encoding="utf-8")), []
        for mistake in error.mistakes:
            place = mistake.place
            if place[:1] == ("rules",) and place[:2] not in lines and "/" in str(place[1]):  # a key of a service
                place = ("services", *str(place[1]).split("/", 1))
            line = next((lines[place[:end]] for end in range(len(place), 0, -1) if place[:end] in lines), 1)
            found.append((line, Mistake(place, mistake.text, f"{path}:{line}")))
        raise ClusterFileError(*(mistake for _, mistake in sorted(found, key=lambda it: it[0]))) from None


def _find_lines(text: str) -> dict[Place, int]:
    """Return the first line of each key and table. tomllib reports no positions, so it gets each statement alone."""
    lines: dict[Place, int] = {}
    table: Place = ()
    statement, entries = "", Counter[Place]()
    for number, line in enumerate(text.split("\n"), 1):
        statement += f"{line}\n"
        try:
            places = list(_list_places(tomllib.loads(statement)))
        except tomllib.TOMLDecodeError:  # the value continues in the next line
            continue
        if statement.lstrip().startswith("["):
            table = places[-1]
            if statement.lstrip().startswith("[["):
                entries[table] += 1
                table = (*table, entries[table] - 1)
            places.append(table)
        else:
            places = [(*table, *place) for place in places]
        for place in places:
            lines.setdefault(place, number + 1 - statement.count("\n"))
        statement = ""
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
    for section in ("services", "rules"):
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
    import tomli_w

    if isinstance(value, list):
        return f"[{', '.join(map(_render_value, value))}]"
    if isinstance(value, dict):
        pairs = (f"{format_key([key])} = {_render_value(item)}" for key, item in value.items())
        return f"{{ {', '.join(pairs)} }}"
    return tomli_w.dumps({"key": value}).removeprefix("key = ").removesuffix("\n")
