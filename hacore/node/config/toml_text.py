"""TOML as users write it: parses it within a limit of nesting, and splits it into statements."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from typing import Any

MAX_NESTING = 100
"""As for the documents in the store."""

# A closing quote is optional, so that the search never returns to the start of an unfinished string.
_ONE_LINE_STRING = r'"(?:[^"\\\n]+|\\.)*"?' + r"|'[^'\n]*'?"
_LONG_STRING = r'"""(?:[^"\\]+|\\.|"(?!""))*"{0,5}' + r"|'''(?:[^']+|'(?!''))*'{0,5}"
_STRING_OR_COMMENT = rf"{_LONG_STRING}|{_ONE_LINE_STRING}|#[^\n]*"
_KEY_PART = r"""\.[ \t]*(?:[\w-]+|"(?:[^"\\\n]|\\.)*"|'[^'\n]*')[ \t]*"""
_DEEP_KEY = re.compile(rf"{_STRING_OR_COMMENT}|(?P<key>(?:{_KEY_PART}){{{MAX_NESTING}}})", re.DOTALL)
_STRUCTURE = re.compile(rf"{_STRING_OR_COMMENT}|[\[\]{{}}\n]", re.DOTALL)


class NestingError(ValueError):
    """The text is beyond MAX_NESTING."""

    def __init__(self, position: str = "") -> None:
        super().__init__(f"tables and lists are nested more than {MAX_NESTING} deep{position}")


def parse_toml(text: str) -> dict[str, Any]:
    """Return the tables in the text. Raises NestingError, and another ValueError if the text is no TOML."""
    for token in _DEEP_KEY.finditer(text):
        if token["key"]:  # tomllib's memory grows with the square of a key's parts
            line = text.count("\n", 0, token.start()) + 1
            raise NestingError(f" (at line {line})")
    try:
        tables = tomllib.loads(text)
    except RecursionError:
        raise NestingError from None
    level: list[Any] = [tables]
    for _ in range(MAX_NESTING):
        level = [inner for outer in level for inner in _list_containers(outer)]
    if level:
        raise NestingError
    return tables


def _list_containers(outer: dict[str, Any] | list[Any]) -> list[Any]:
    """Return the tables and lists that are directly in this one."""
    items = outer.values() if isinstance(outer, dict) else outer
    return [item for item in items if isinstance(item, dict | list)]


def split_statements(text: str) -> Iterator[str]:
    """Yield each header, each key with its whole value, and each other line of valid TOML, with its line end."""
    start = 0
    depth = 0
    for token in _STRUCTURE.finditer(text):
        if token[0] in {"[", "{"}:
            depth += 1
        elif token[0] in {"]", "}"}:
            depth -= 1
        elif token[0] == "\n" and not depth:
            yield text[start : token.end()]
            start = token.end()
    yield text[start:]
