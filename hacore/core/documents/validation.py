"""Leave out the invalid parts of all documents in the catalogue, and keep them when the documents are written.

:mod:`hacore.core.documents.snapshot_filter` has the rules. It also ignores unknown fields. :func:`keep_unread_parts`
puts them and all invalid parts back into a document that is written.
"""

from __future__ import annotations

from typing import Any

import msgspec

from hacore.core.documents.document_catalog import type_of
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.snapshot_filter import InvalidPart, SnapshotFilter
from hacore.core.protocol import previous_release
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot


class DocumentFilter(SnapshotFilter):
    """The filter for all documents of the catalogue."""

    def __init__(self) -> None:
        super().__init__(type_of)


def leave_out_invalid(snapshot: Snapshot, documents: DocumentFilter | None = None) -> Snapshot:
    """Return the snapshot without its invalid parts. Raises DocumentError if nothing can be decided without them.

    The filter ``documents`` saves the checks that it has made already.
    """
    return (documents or DocumentFilter()).require_valid(snapshot)


def valid_value(key: str, value: JSON) -> Any:
    """Return the value of one document without its invalid parts; {} if it is absent, or nothing is valid."""
    return DocumentFilter().apply(Snapshot({key: Document(value, 1)}, 1))[key].value or {}


def find_invalid_parts(snapshot: Snapshot) -> tuple[InvalidPart, ...]:
    """Return all invalid parts of the documents."""
    found = DocumentFilter()
    found.apply(snapshot)
    return found.invalid_parts


def keep_unread_parts(key: str, raw: JSON, valid: JSON, new: JSON) -> JSON:
    """Return ``new`` with all parts of ``raw`` that were left out of ``valid``, or that this version does not know.

    ``raw`` is the document that is replaced, ``valid`` is what the filter left of it.
    """
    document_type = type_of(key)
    if document_type is None or raw is None or valid is None:
        return new
    if key == STATUS:
        raw = previous_release.convert_status(raw)
    return _merge(raw, dump(msgspec.convert(valid, document_type.type)), new)


def _merge(raw: JSON, known: JSON, new: JSON) -> JSON:
    if new == known:
        return raw
    if not (isinstance(raw, dict) and isinstance(known, dict) and isinstance(new, dict)):
        return new
    if raw.get("request_id") != new.get("request_id"):
        return new  # a record of another request: unknown fields of the old one may not hold for it
    merged = {
        name: _merge(raw.get(name), known[name], value) if name in known else value for name, value in new.items()
    }
    return {**{name: value for name, value in raw.items() if name not in known}, **merged}
