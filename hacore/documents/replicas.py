"""Replicated data: something that a service uses exclusively, with a replica on each of two nodes.

    replica/record/NAME    the nodes whose replica is current: see :mod:`hacore.protocol.replica`
    replica/node/NODE      that node's view of its replicas, for operators

A record is named after the data, so it survives when the service is removed or regrouped.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Literal, TypeAlias

import msgspec

from hacore.documents.schema import NOT_RUNNING_STATES, STATUS, Status, parse
from hacore.protocol.requests import Snapshot

Link: TypeAlias = Literal["connected", "resyncing", "disconnected", "standalone", "split_brain", "down"]


class ReplicaRecord(msgspec.Struct):
    """The nodes that have all confirmed writes. Any other is outdated, so a misspelt name cannot defeat the record."""

    current: Annotated[list[str], msgspec.Meta(min_length=1)]


class ReplicaReport(msgspec.Struct, frozen=True):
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


def record_key(name: str) -> str:
    return f"replica/record/{name}"


def reports_key(node: str) -> str:
    return f"replica/node/{node}"


def reports_of(snapshot: Snapshot, node: str) -> dict[str, ReplicaReport | str]:
    """The node's report by name, or why it cannot inspect the device. Raises DocumentError."""
    return parse(snapshot[reports_key(node)], dict[str, ReplicaReport | str], reports_key(node), {})


def read_current(snapshot: Snapshot, name: str) -> list[str] | None:
    """Return the nodes with a current replica: none if the record is damaged; None, meaning all, without a record."""
    document = snapshot[record_key(name)]
    with suppress(msgspec.ValidationError):
        return sorted(msgspec.convert(document.value, ReplicaRecord).current) if document.revision else None
    return []


def describe_obstacle(name: str, current: list[str] | None, node: str) -> str:
    """Return why the node must not use the data; "" if it may."""
    if current is None or node in current:
        return ""
    if not current:
        return f"the record of {name} is damaged; run `{advise_acceptance(name)}` for the node with the newest data"
    return f"{node} has no current replica of {name}, which is on {' and '.join(current)}"


def advise_acceptance(name: str) -> str:
    return f"hacore replica accept-loss {name} NODE"


def explain_foreign_use(snapshot: Snapshot, name: str, node: str) -> str:
    """Return why another node needs the data; "" if none does.

    An invalid status must not suspend a healthy service. Nor must a new service, which may run on any node.
    """
    with suppress(msgspec.ValidationError):
        status = msgspec.convert(snapshot[STATUS].value, Status)
        for sid, record in () if status.disarm else status.services.items():
            is_foreign = record.state not in {*NOT_RUNNING_STATES, "new"} and record.node != node
            if name in status.replicas.get(sid, ()) and (is_foreign or record.state in {"fence", "recovery"}):
                return f"{sid} uses {name}, and is in state {record.state} on {record.node}; see `hacore status`"
    return ""
