"""Addresses the parts of a document by their paths, and finds the command that repairs an invalid part."""

from __future__ import annotations

import re
import shlex
from copy import deepcopy

from hacore.core.documents.document_keys import MEMBERS, RESOURCES, STATUS
from hacore.core.documents.replica_records import advise_acceptance, record_key
from hacore.core.documents.snapshot_filter import InvalidPart
from hacore.core.documents.validation import find_invalid_parts
from hacore.core.errors import NotFoundError
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot

REMOVED = object()
"""Stands for a value that is to be deleted."""


NEVER_DELETED = frozenset({RESOURCES, STATUS, MEMBERS})
"""Documents that contain what only an operator can know. Without them, services and nodes would be forgotten."""


def advise_repair(snapshot: Snapshot, part: InvalidPart) -> str:
    """Return the command that repairs an invalid part.

    It deletes the part if the document is valid without it. It never deletes what only an operator can know: members,
    the requested state of a service, and services.
    """
    if part.key.startswith(record_key("")):  # without a record, an outdated replica would count as current
        return advise_acceptance(part.key.removeprefix(record_key("")))
    document = snapshot[part.key].value
    path = tuple(map(str, part.path))
    if missing := re.search("missing required field `(.+?)`", part.reason):
        return format_set_command(part.key, (*path, missing[1]))
    is_service = False
    if isinstance(entry := get_part(document, path), dict):  # its fields may be valid one by one
        path = next(((*path, name) for name in entry if _can_delete(part.key, document, (*path, name))), path)
        is_service = (part.key, *path[:-1]) in {(RESOURCES,), (STATUS, "services")}
    only_operators_know = is_service or path[-1:] == ("state",) or (not path and part.key in NEVER_DELETED)
    if only_operators_know or not _can_delete(part.key, document, path):
        return format_set_command(part.key, path)
    return f"hacore cluster document {shlex.join((part.key, *path))} --delete"


def format_set_command(key: str, path: tuple[str, ...]) -> str:
    """Return the command that replaces a part."""
    return f"hacore cluster document {shlex.join((key, *path))} --set VALUE"


def _can_delete(key: str, document: JSON, path: tuple[str, ...]) -> bool:
    """Whether the part at ``path`` would no longer be invalid, and nothing else would be."""
    return len(check_document(key, replace_part(document, path, REMOVED))) < len(check_document(key, document))


def get_part(value: JSON, path: tuple[str, ...]) -> JSON:
    """Return the part at ``path``. Raises NotFoundError."""
    for name in path:
        value = value[_index_of(value, name)]
    return value


def _index_of(value: JSON, name: str) -> str | int:
    """Return the key or index that is written as ``name``."""
    if isinstance(value, dict) and name in value:
        return name
    if isinstance(value, list) and name.isdecimal() and int(name) < len(value):
        return int(name)
    if not value or not isinstance(value, dict | list):
        raise NotFoundError(f"there is no {name}")
    names = value if isinstance(value, dict) else range(len(value))
    raise NotFoundError(f"there is no {name}, only {', '.join(map(str, names))}")


def replace_part(value: JSON, path: tuple[str, ...], new: object) -> JSON:
    """Return a copy of the value, with the part at ``path`` replaced or removed. Raises NotFoundError."""
    if not path:
        return None if new is REMOVED else new
    changed = deepcopy(value)
    parent = get_part(changed, path[:-1])
    name = path[-1]
    if new is REMOVED:
        del parent[_index_of(parent, name)]
    else:
        parent[name if isinstance(parent, dict) else _index_of(parent, name)] = new
    return changed


def check_document(key: str, value: JSON) -> tuple[InvalidPart, ...]:
    """Return the invalid parts of one document."""
    return find_invalid_parts(Snapshot({key: Document(value, 1)}, 1))
