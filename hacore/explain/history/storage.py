"""Read the history from the store, and append to it. What is invalid is left out, and is gone after the next write."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property

import msgspec

from hacore.drivers.stores import HISTORY, Store
from hacore.drivers.stores.encoding import encode_value
from hacore.errors import StoreUnavailableError
from hacore.explain.history.entries import MAX_BYTES, Entry, TimeOfDay, select_dropped
from hacore.protocol.requests import JSON, Committed, Snapshot, Unavailable

MAX_ATTEMPTS = 100
"""How often a write is tried. A conflict means that another writer succeeded."""


class _Document(msgspec.Struct):
    entries: list[JSON] = []
    dropped_until_s: TimeOfDay = 0.0
    """The time of the latest entry that was dropped."""


@dataclass(frozen=True)
class ClusterHistory:
    """All entries, the oldest first."""

    entries: Sequence[Entry] = ()
    dropped_until_s: Mapping[str, float] = field(default_factory=dict)
    """By document that has been full: the time of the latest entry that it has dropped."""

    def find(self, subject: str, *events: str) -> list[Entry]:
        """Return these events of a service or a node, in the order of their revisions."""
        return [entry for entry in self._by_subject.get(subject, ()) if entry.event in events]

    @cached_property
    def _by_subject(self) -> dict[str, list[Entry]]:
        found: dict[str, list[Entry]] = {}
        for entry in sorted(self.entries, key=lambda entry: entry.revision):
            for subject in (*entry.services, entry.node):
                found.setdefault(subject, []).append(entry)
        return found


def read_history(store: Store) -> ClusterHistory:
    """Return the history. Raises StoreError."""
    snapshot = _read(store, HISTORY)
    documents = {key: _parse(snapshot[key].value) for key in MAX_BYTES}
    found = (entry for entries, _ in documents.values() for entry in entries)
    return ClusterHistory(
        sorted(found, key=lambda entry: (entry.at_s, entry.event != "master_changed")),  # that precedes its decisions
        {key: until_s for key, (_, until_s) in documents.items() if until_s},
    )


def append(store: Store, key: str, new: Sequence[Entry]) -> None:
    """Append entries to the document ``key``, unless it has them: so this may be repeated. Raises StoreError."""
    for _ in range(MAX_ATTEMPTS):
        seen = _read(store, key)[key]
        entries, dropped_until_s = _parse(seen.value)
        known = set(map(msgspec.json.encode, entries))
        entries += [entry for entry in new if msgspec.json.encode(entry) not in known]
        answer = store.transact({key: seen.revision}, {key: _dump_bounded(key, entries, dropped_until_s)})
        if isinstance(answer, Committed):
            return
        if isinstance(answer, Unavailable):
            raise StoreUnavailableError(f"the store did not answer: {answer.reason}")
    raise StoreUnavailableError(f"'{key}' was changed by others {MAX_ATTEMPTS} times in a row")


def _read(store: Store, prefix: str) -> Snapshot:
    answer = store.read((prefix,))
    if isinstance(answer, Unavailable):
        raise StoreUnavailableError(f"the store did not answer: {answer.reason}")
    return answer


def _parse(value: JSON) -> tuple[list[Entry], float]:
    """Return the valid entries of a document, and the time of the latest dropped one."""
    document, entries = _Document(), []
    with suppress(msgspec.ValidationError):
        document = msgspec.convert(value, _Document)
    for raw in document.entries:
        with suppress(msgspec.ValidationError):
            entries.append(msgspec.convert(raw, Entry))
    return entries, document.dropped_until_s


def _dump_bounded(key: str, entries: Sequence[Entry], dropped_until_s: float) -> JSON:
    values = msgspec.json.decode(msgspec.json.encode(entries))
    dropped = select_dropped(entries, [len(encode_value(key, value)) + 1 for value in values], MAX_BYTES[key])
    return {
        "entries": [value for index, value in enumerate(values) if index not in dropped],
        "dropped_until_s": max([dropped_until_s, *(entries[index].at_s for index in dropped)]),
    }
