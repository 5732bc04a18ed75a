"""Leave out the invalid parts of documents.

A document may have been edited by hand, damaged, or written by a newer version of hacore. What is invalid must affect
as little as possible, so one entry or field is left out, not the whole document:

1. An invalid entry or field counts as absent, if its absence is harmless (the catalogue lists these parts).
2. A service whose configuration or record is invalid is left alone. Its record gets the state ``unreadable``: the
   master does nothing with it, the LRM of its node continues to guard it, and no worker is started for it.
3. Without ``resources`` or ``manager/status``, or with an unknown ``format``, nothing can be decided: masters decide
   nothing, and LRMs only renew their locks, until the document is repaired.

Unknown fields are ignored, because a newer version may have written them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_codec import DocumentError, dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, STATUS
from hacore.core.documents.document_types import DocumentType, find_essential_type
from hacore.core.documents.manager_status import UNREADABLE, ServiceRecord
from hacore.core.protocol import previous_release
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import ABSENT, Document, Snapshot

Path = tuple[str | int, ...]
"""The keys and indices that lead to a part of a document."""


class InvalidPart(Struct, frozen=True):
    """A part of a document that cannot be used, and why."""

    key: str
    path: Path
    reason: str
    blocks: bool = False
    """Whether nothing can be decided until it is repaired."""

    def __str__(self) -> str:
        return f"{' '.join(map(str, (self.key, *self.path)))}: {self.reason}"


class _CheckedDocument(Struct, frozen=True):
    """One revision of a document, after the filter."""

    valid: Document
    invalid_parts: tuple[InvalidPart, ...]
    is_changed: bool


class SnapshotFilter:
    """Leaves out the invalid parts of each snapshot that a process reads; checks each revision of a document once.

    A document for which ``find_type`` returns no entry stays as it is. By default, only the essential ones have one.
    """

    def __init__(self, find_type: Callable[[str], DocumentType | None] = find_essential_type) -> None:
        self._find_type = find_type
        self.invalid_parts: tuple[InvalidPart, ...] = ()
        """The invalid parts of the last snapshot."""
        self._checked: dict[str, _CheckedDocument] = {}

    @property
    def is_blocked(self) -> bool:
        """Whether nothing can be decided with the last snapshot."""
        return any(part.blocks for part in self.invalid_parts)

    def apply(self, snapshot: Snapshot) -> Snapshot:
        """Return the snapshot without its invalid parts."""
        changed = {}
        found = list[InvalidPart]()
        for key, document in snapshot.documents.items():
            if document_type := self._find_type(key):
                if key not in self._checked or self._checked[key].valid.revision != document.revision:
                    self._checked[key] = _leave_out_invalid(key, document, document_type)
                checked = self._checked[key]
                if checked.is_changed:
                    changed[key] = checked.valid
                    found += checked.invalid_parts
        self.invalid_parts = tuple(found)
        if not changed:
            return snapshot
        documents = {**snapshot.documents, **changed}
        return Snapshot(documents | _mark_unreadable(snapshot, documents, found), snapshot.revision)

    def require_valid(self, snapshot: Snapshot) -> Snapshot:
        """Return the same as :meth:`apply`. Raises DocumentError if nothing can be decided without these parts."""
        valid = self.apply(snapshot)
        for part in self.invalid_parts:
            if part.blocks:
                raise DocumentError(f"{part}; `hacore status` shows how to repair it")
        return valid


def _leave_out_invalid(key: str, document: Document, document_type: DocumentType) -> _CheckedDocument:
    def find_error(value: JSON) -> str:
        try:
            return document_type.find_unknown_state(msgspec.convert(value, document_type.type))
        except msgspec.ValidationError as problem:
            return str(problem)

    value = previous_release.convert_for_reading(key, document.value)
    found = list[InvalidPart]()
    error = "" if value is None else find_error(value)
    for pattern in document_type.parts:
        if not error:
            break
        value, errors = _prune(value, pattern, find_error)
        found += [_locate(key, path, reason) for path, reason in errors]
        error = find_error(value)
    if error:
        found.append(replace(_locate(key, (), error), blocks=document_type.required))
        value = None
    return _CheckedDocument(Document(value, document.revision), tuple(found), is_changed=value is not document.value)


def list_parts(value: JSON) -> Iterable[tuple[str | int, JSON]]:
    """Return the parts of an object or a list, each with its key or index. Other values have none."""
    if isinstance(value, dict):
        return value.items()
    return enumerate(value) if isinstance(value, list) else ()


def _prune(value: JSON, pattern: str, find_error: Callable[[JSON], str]) -> tuple[JSON, list[tuple[Path, str]]]:
    """Leave out the parts at ``pattern`` that are invalid even if the document contains nothing else."""
    if not isinstance(value, dict | list):
        return value, []
    name, _, deeper = pattern.partition("/")
    is_list = isinstance(value, list)
    kept = dict[Any, JSON]()
    errors = list[tuple[Path, str]]()
    for key, part in list_parts(value):

        def find_part_error(found: JSON, key: Any = key) -> str:
            return find_error([found] if is_list else {key: found})

        is_selected = name in {"*", key}
        if is_selected and deeper:
            kept[key], found = _prune(part, deeper, find_part_error)
            errors += [((key, *path), error) for path, error in found]
        elif is_selected and (error := find_part_error(part)):
            errors.append(((key,), error))
        else:
            kept[key] = part
    return [*kept.values()] if is_list else kept, errors


def _locate(key: str, path: Path, error: str) -> InvalidPart:
    """Continue the path to the field that msgspec's message names, such as "... - at `$[...].max_restart`"."""
    reason, _, place = error.partition(" - at `$")
    fields = re.findall(r"\.(\w+)|\[(\d+|\.\.\.)\]", place)[len(path) :]
    for name, index in fields:
        if index == "...":
            break
        path = (*path, name or int(index))
    return InvalidPart(key, path, reason)


def _mark_unreadable(
    snapshot: Snapshot, documents: Mapping[str, Document], found: Iterable[InvalidPart]
) -> dict[str, Document]:
    """Return the documents to replace, given the valid ones.

    A service that is invalid in one of its two documents gets a record in the state ``unreadable``. Invalid members
    become the nodes that the master knows.
    """
    status = documents.get(STATUS, ABSENT).value
    marked = {}
    if status is None:
        return {}
    records = snapshot[STATUS].value.get("services", {})
    in_status = {part.path[1] for part in found if part.key == STATUS and part.path[:1] == ("services",)}
    in_resources = {part.path[0] for part in found if part.key == RESOURCES and part.path}
    if unreadable := {sid: _unreadable_record(records[sid]) for sid in in_status | in_resources if sid in records}:
        marked[STATUS] = replace(snapshot[STATUS], value=status | {"services": status["services"] | unreadable})
    if MEMBERS in documents and documents[MEMBERS].value is None:
        marked[MEMBERS] = replace(snapshot[MEMBERS], value=sorted(status.get("nodes", ())))
    return marked


_PLACE_FIELDS = ("node", "request_id", "target")


def _unreadable_record(raw: JSON) -> JSON:
    """A record that keeps what is known of the service's place. Without a node, it may run on each."""
    fields = raw if isinstance(raw, dict) else {}
    node, request_id, target = (value if isinstance(value := fields.get(name), str) else "" for name in _PLACE_FIELDS)
    return dump(ServiceRecord(UNREADABLE, node, request_id, target))
