"""The document of all owner records. :mod:`hacore.interlock.owner_table` explains them."""

from __future__ import annotations

from contextlib import suppress
from typing import Literal

import msgspec

from hacore.core.documents.document_keys import MEMBERS, OWNERS
from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.store_requests import Snapshot

RecordState = Literal["absent", "free", "guarded", "frozen"]


class OwnerRecord(Immutable, omit_defaults=True):
    """Where one service may run."""

    state: RecordState
    node: str = ""
    target: str = ""
    """During a live move: the node on which it may run, too."""
    since: int = 0
    """Changes whenever the record comes to a node. Evidence about an earlier stay does not count."""


ABSENT = OwnerRecord("absent")


class Owners(Immutable):
    """The document."""

    awaited: list[str]
    """The nodes that have not written it yet. The records count once there is none."""
    services: dict[str, OwnerRecord]

    def select(self, node: str) -> dict[str, OwnerRecord]:
        """Return the records that name this node."""
        return {sid: record for sid, record in self.services.items() if record.node == node}


def read_owners(snapshot: Snapshot) -> Owners:
    """Return the document. One that is absent or invalid has no records, and awaits all nodes."""
    with suppress(msgspec.ValidationError):
        return msgspec.convert(snapshot[OWNERS].value, Owners)
    return Owners(read_members(snapshot), {})


def read_members(snapshot: Snapshot) -> list[str]:
    members = snapshot[MEMBERS].value
    return [*map(str, members)] if isinstance(members, list) else []
