"""Parses the value of ``--set`` by the type that the driver or the document has declared for the key."""

from __future__ import annotations

import json
from collections.abc import Sequence
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

from hacore.admin.api.file_words import list_type_fields
from hacore.admin.explain.document_repair import check_document, get_part, replace_part
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.errors import NotFoundError
from hacore.core.protocol.requests import JSON
from hacore.node.stores.encoding import parse_json
from hacore.services.group import is_group, name_member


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


def parse_document_text(key: str, document: JSON, path: tuple[str, ...], text: str) -> JSON:
    """Return the value for a part of a stored document: the JSON in the text, unless only a text fits there.

    Raises NotFoundError for the settings of a service that does not exist.
    """
    try:
        value = parse_json(text)
    except (ValueError, RecursionError):
        return text
    if key == RESOURCES and path[1:2] == ("config",) and path[2:]:
        return _parse_config_text(path[0], get_part(document, path[:2]), path[2:], text)
    try:
        invalid_as_text = check_document(key, replace_part(document, path, text))
        invalid_as_json = check_document(key, replace_part(document, path, value))
    except NotFoundError:  # the caller creates the part, or reports that it is missing
        return value
    return text if len(invalid_as_text) < len(invalid_as_json) else value


def _parse_config_text(sid: str, config: JSON, path: Sequence[str], text: str) -> JSON:
    """Return the value for a part of a service's settings. Those of a group have a section per member."""
    members = config.get("members") if isinstance(config, dict) else None
    if is_group(sid) and isinstance(members, list) and path[1:]:
        for member in map(str, members):
            if name_member(member) == path[0]:
                return parse_setting_text(member, path[1:], text)
    return parse_setting_text(sid, path, text)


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
