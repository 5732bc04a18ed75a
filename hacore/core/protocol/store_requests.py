"""The requests to the store, and its documents."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import field

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON, Request

HIDDEN = "~"
"""Begins the keys of hidden documents. They are read only on request, so they are in no daemon's snapshot or trace."""
HISTORY = f"{HIDDEN}history/"
"""Begins the keys of the cluster's history: see :mod:`hacore.node.history.cluster_history`."""


class Document(Immutable):
    """A document and its revision: the number of the last transaction that wrote it. Revision 0 means absent."""

    value: JSON
    revision: int


ABSENT = Document(None, 0)


class Snapshot(Immutable):
    """All requested documents as of one moment; ``revision`` is that of the last transaction before it."""

    documents: Mapping[str, Document]
    revision: int

    def __getitem__(self, key: str) -> Document:
        return self.documents.get(key, ABSENT)


class Committed(Immutable):
    """The transaction was committed; every document that it wrote now has this revision."""

    revision: int


class Conflict(Immutable):
    """The transaction was rejected: ``key`` did not have the expected revision."""

    key: str


class Unavailable(Immutable):
    """No answer in time. A transaction may have been committed, may still be committed, or may never be."""

    reason: str


class Read(Request[Snapshot | Unavailable]):
    """A linearizable read of all documents whose key begins with one of ``prefixes`` ("" is all of them)."""

    prefixes: tuple[str, ...]


class Transact(Request[Committed | Conflict | Unavailable]):
    """Write all of ``writes`` (None removes a document) if every key of ``checks`` has its revision; else nothing."""

    checks: Mapping[str, int] = field(default_factory=dict)
    writes: Mapping[str, JSON] = field(default_factory=dict)


class Votes(Immutable):
    """The votes for the store's quorum. A store that depends on no node has none."""

    total: int = 0
    working: Mapping[str, int] = {}
    """The votes that count now, by the name of their node, or of another machine such as a witness."""


class CountVotes(Request[Votes | None]):
    """The votes as counted in the last few seconds; None if there is no such count. Answered without waiting."""
