"""The record of replicated data, and what a node sees of its replica.

    replica/record/NAME    the nodes whose replica is current: see :mod:`hacore.core.protocol.tables.replica_table`

Replicated data is something that a service uses exclusively, with a replica on each of two nodes. Its record is named
after the data, so it survives when the service is removed or regrouped.
"""

from __future__ import annotations

import shlex
from typing import Annotated, Literal, TypeAlias

import msgspec
from msgspec import Struct

from hacore.core.documents.document_codec import read_if_valid
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, Status
from hacore.core.protocol.store_requests import Snapshot

Link: TypeAlias = Literal["connected", "resyncing", "disconnected", "standalone", "split_brain", "down"]


class ReplicaReport(Struct, frozen=True):
    """One node's view of replicated data, read from its device."""

    name: str
    """One of the service's exclusive uses, such as ``drbd:r0``. It must not be secret."""
    nodes: tuple[str, ...]
    """The nodes that have a replica, from the device's configuration."""
    is_primary: bool
    link: Link
    is_current: bool
    """Whether the device regards this node's disk as up to date."""
    is_peer_current: bool
    """Whether the peer is connected, and its disk is up to date."""
    is_suspended: bool = False
    """Whether reads and writes wait."""
    synced_percent: int | None = None
    """The progress of a resynchronisation."""
    risk: str = ""
    """How the device's configuration can lose data, and how to fix that."""


class ReplicaRecord(Struct):
    """The nodes that have all confirmed writes. Any other is outdated, so a misspelt name cannot defeat the record."""

    current: Annotated[list[str], msgspec.Meta(min_length=1)]


def record_key(name: str) -> str:
    return f"replica/record/{name}"


def read_current(snapshot: Snapshot, name: str) -> list[str] | None:
    """Return the nodes with a current replica: none if the record is damaged; None, meaning all, without a record."""
    if record := read_if_valid(snapshot, record_key(name), ReplicaRecord):
        return sorted(record.current)
    return [] if snapshot[record_key(name)].revision else None


def describe_outdated_replica(name: str, current: list[str] | None, node: str) -> str:
    """Return why the node must not use the data; "" if it may."""
    if current is None or node in current:
        return ""
    if not current:
        return f"the record of {name} is damaged; run `{advise_acceptance(name)}` for the node with the newest data"
    return f"{node} has no current replica of {name}, which is on {' and '.join(current)}"


def advise_acceptance(name: str) -> str:
    return f"hacore node accept-loss {shlex.quote(name)} NODE"


def explain_foreign_use(snapshot: Snapshot, name: str, node: str) -> str:
    """Return why another node needs the data; "" if none does.

    An invalid status must not suspend a healthy service. Nor must a new service, which may run on any node.
    """
    status = read_if_valid(snapshot, STATUS, Status)
    if not status or status.disarm:
        return ""
    for sid, record in status.services.items():
        is_foreign = record.state not in {*NOT_RUNNING_STATES, "new"} and record.node != node
        if name in status.replicas.get(sid, ()) and (is_foreign or record.state in {"fence", "recovery"}):
            return f"{sid} uses {name}, and may still run on {record.node}; see `hacore why {sid}`"
    return ""
