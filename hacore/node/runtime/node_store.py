"""Binds the calls of a node's daemons to the registration of their machine."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.documents.document_keys import FORMAT_KEY, machine_key
from hacore.core.documents.registration import machine_of
from hacore.core.documents.stored_format import has_present_format
from hacore.core.protocol import previous_release
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Conflict, Snapshot, Unavailable
from hacore.node.stores import Store


class NodeStore:
    """The store of a node's daemon: once another machine is registered, the daemon can neither write nor read."""

    def __init__(self, store: Store, node: str, instance: str) -> None:
        self._store = store
        self._node = node
        self.instance = instance
        self._revision = -1
        """The last revision of the registration that named no other machine; negative before the first read."""
        self.is_replaced = False
        """Whether the last read has shown another machine."""
        self._has_old_readers = True
        """Whether nodes with the previous release may read what is written."""

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        key = machine_key(self._node)
        missing = [needed for needed in (key, FORMAT_KEY) if not needed.startswith(prefixes)]
        answer = self._store.read((*prefixes, *missing))
        if isinstance(answer, Snapshot):
            registered = machine_of(answer, self._node)
            self.is_replaced = registered is not None and registered.instance != self.instance
            if self.is_replaced:
                return Unavailable(f"{self._node} belongs to another machine: {registered}")
            self._revision = answer[key].revision
            self._has_old_readers = not has_present_format(answer)
        return answer

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        if self._revision < 0 and isinstance(answer := self.read(()), Unavailable):
            return answer
        if self._has_old_readers:
            writes = {key: previous_release.convert_for_writing(key, value) for key, value in writes.items()}
        return self._store.transact({**checks, machine_key(self._node): self._revision}, writes)

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        return not self.is_replaced and self._store.has_changed(since, prefixes)

    def close(self) -> None:
        self._store.close()
