"""The store of a cluster's documents, and the guarantees that the protocol relies on.

The protocol relies on one thing only: linearizable documents with revisions, and a compare-and-set transaction over
several of them. No clock, lease or time-to-live of a store is used anywhere: a lock is a document like any other, and
its protocol is part of :mod:`hacore.core.protocol`. So a backend is correct if it keeps the guarantees of
:class:`Store`, and the proofs hold for every backend that does.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from hacore.core.errors import StoreError as StoreError
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import HIDDEN, Committed, Conflict, Read, Snapshot, Transact, Unavailable


def is_selected(key: str, prefixes: tuple[str, ...]) -> bool:
    """Whether a read of ``prefixes`` returns the key. "" selects what sorts before HIDDEN, which is one range."""
    return any(key.startswith(prefix) if prefix else key < HIDDEN for prefix in prefixes)


class Store(Protocol):
    """Documents by key. A key is a non-empty string; a value is any JSON value that is read back unchanged, but not
    None.

    Revisions: every transaction that changes something gets a higher revision than all before it, by one or more. A
    document's revision is that of the transaction that wrote it last. So a key that was removed and written again never
    has an old revision, and an equal revision means an unchanged document.

    Documents below HISTORY must not be read or written in one call with others, because a backend may keep them in
    another place, with revisions of their own.

    Every method may be called from any thread, and by many processes that have opened the same store. No method waits
    longer than the timeout that the store was opened with, which may vary for a daemon.

    Raises:
        StoreError: from any method but ``has_changed``, if retrying will not help (see :class:`StoreError`).
        ValueError, TypeError: for a key or a value that no store can hold; nothing was written.
    """

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        """Return all documents whose key begins with one of ``prefixes``, as of a single moment.

        "" matches all documents but the hidden ones: see :func:`is_selected`.

        Consistency: linearizable. The moment lies between the call and the return, so the snapshot holds every
        transaction, of any process, that was reported as committed before the call. ``revision`` is that of the
        last transaction before the moment.
        """
        ...

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        """Write all of ``writes``, if every key of ``checks`` still has the revision given; otherwise write nothing.

        Revision 0 in ``checks`` means that the key must be absent. None in ``writes`` removes the document; removing an
        absent one is not an error. Keys need not be in both. Without ``writes`` the transaction only checks, and
        ``Committed`` has the revision of the last transaction before it.

        Consistency: strictly serializable. Checks and writes happen together at one moment between the call and the
        return. ``Committed`` means that every later read or check sees the writes, also when any process is killed
        at any moment. ``Conflict`` means that nothing was written. After ``Unavailable`` the transaction may have been
        carried out, may still be, or may never be: only a later read or check shows which.
        """
        ...

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """Whether a document below ``prefixes`` may have been written or removed after revision ``since``.

        Consistency: none needed. The answer is only a hint that a read may be worthwhile, and cheap enough to be
        requested every 50 ms; no decision depends on it. It is False if the store cannot determine it. It may be True
        needlessly if ``since`` is old. No change is missed for good: a later call reports it.
        """
        ...

    def close(self) -> None:
        """Close files and connections. Calls in progress finish first; later ones return ``Unavailable``."""
        ...


def call_store(store: Store, request: Read | Transact) -> Snapshot | Committed | Conflict | Unavailable:
    """Answer a request of the core, to which an error of the store is an outage like any other."""
    try:
        if isinstance(request, Read):
            return store.read(request.prefixes)
        return store.transact(request.checks, request.writes)
    except StoreError as problem:
        return Unavailable(str(problem))
