"""Parses the value of ``--set KEY=VALUE`` by the type that the driver has declared for the key."""

from __future__ import annotations

import json
from collections.abc import Sequence
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

from hacore.admin.api.file_words import list_type_fields
from hacore.core.protocol.requests import JSON


class SettingText(str):
    """A value from the command line, which is not parsed yet. A plain string that the API gets is never parsed."""

    __slots__ = ()


def parse_setting_text(sid: str, path: Sequence[str], text: str) -> JSON:
    """Return the value for a setting of a service or a part, such as ``["environment", "PORT"]``.

    A text that does not fit the type is returned as it is, so that the driver's validation reports it. Without a
    declared type, valid JSON is taken as JSON.
    """
    try:
        value = msgspec.json.decode(text)
    except (msgspec.DecodeError, UnicodeEncodeError, RecursionError):
        return text
    kind = _find_type(sid, path)
    if not _has_type(value, kind):
        return text
    if kind is Any or isinstance(value, list) or not _has_type(text, kind):
        return value
    # The type allows both, as for an agent's parameter. The version 1.10 must not become 1.1. But 24 must equal the
    # number that a cluster file has stored, because a changed setting asks for a restart.
    if isinstance(value, int | float) and json.dumps(value) == text:
        return value
    return text


def _find_type(sid: str, path: Sequence[str]) -> Any:
    """Return the declared type of a setting, or of an entry in it; ``Any`` if there is none."""
    kind = list_type_fields(sid).get(path[0], Any)
    for _ in path[1:]:
        kind = _find_entry_type(kind)
    return kind


def _find_entry_type(kind: Any) -> Any:
    """Return the type of the values in a map, also in an optional one; ``Any`` for other types."""
    if get_origin(kind) in {Annotated, Union, UnionType}:
        return _find_entry_type(get_args(kind)[0])
    if get_origin(kind) is dict:
        return get_args(kind)[1]
    return Any


def _has_type(value: JSON, kind: Any) -> bool:
    try:
        msgspec.convert(value, kind)
    except msgspec.ValidationError:
        return False
    return True
