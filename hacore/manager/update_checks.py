"""Checks before, during and after the package update of a node.

Pure functions over the documents as read; :mod:`hacore.api.update` performs the update.
"""

from __future__ import annotations

from collections.abc import Iterator

from hacore.documents.schema import lrm_of, members_of, resources_of, status_of, update_of
from hacore.protocol.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.protocol.requests import Snapshot

STABLE_STATES = frozenset({"started", "stopped"})
"""States that a service leaves only on request or after a failure."""
HEALTHY_NODE_STATES = frozenset({"online", "maintenance"})
"""States of a node whose heartbeat the master sees."""


def refusal_reason(snapshot: Snapshot, node: str) -> str:
    """Why ``node`` cannot be updated now, and what to do about it; "" if it can."""
    return next(_refusal_reasons(snapshot, node), "")


def _refusal_reasons(snapshot: Snapshot, node: str) -> Iterator[str]:
    status, members = status_of(snapshot), members_of(snapshot)
    if node not in members:
        yield f"{node} is not a node of this cluster: {', '.join(members)}"
    if other := update_of(snapshot).node:
        yield (
            f"{other} is being updated, and only one node may be updated at a time; "
            f"if that update was interrupted, check {other}, then run: hacore update {other} --clear"
        )
    if status.disarm is not None:
        yield f"the cluster is {status.disarm.state}; run: hacore arm"
    if not Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner and (status.services or resources_of(snapshot)):
        yield "there is no master to freeze the services: see hacore status"
    if (state := status.nodes.get(node, "unknown")) not in HEALTHY_NODE_STATES and status.services:
        yield f"{node} is not healthy (state: {state}): see hacore status"
    for sid, record in sorted(status.services.items()):
        if node in {record.node, record.target}:
            if record.state == "error":
                yield f"{sid} is in error: find out why, then run: hacore set {sid} --state disabled"
            if record.state not in STABLE_STATES:
                yield f"{sid} is in state {record.state}: wait until it is started or stopped"


def has_released_lock(snapshot: Snapshot, node: str) -> bool:
    """Whether an LRM that exited had released its node: it closes the watchdog first, and frees the lock last."""
    return Lock.from_document(snapshot[agent_lock_key(node)]).owner != node


def first_difference(before: Snapshot, snapshot: Snapshot, node: str) -> str:
    """The first difference from the state before the update; "" if there is none."""
    return next(_differences(before, snapshot, node), "")


def _differences(before: Snapshot, snapshot: Snapshot, node: str) -> Iterator[str]:
    old, new = status_of(before).services, status_of(snapshot).services
    lrm = lrm_of(snapshot, node)
    for sid, old_record in sorted(old.items()):
        if old_record.node != node:
            continue
        if sid not in new:
            yield f"{sid} is no longer managed"
        elif new[sid].node != node:
            yield f"{sid} is on {new[sid].node}"
        elif new[sid].state != old_record.state:
            yield f"{sid} is in state {new[sid].state}, and was {old_record.state}"
        elif sid in lrm.busy:
            continue  # its backup may have stopped it
        elif old_record.running and not new[sid].running:  # one that was starting may have become healthy
            yield f"{sid} is not running"
    if (mode := lrm.mode) == "restart":
        yield "its LRM has not yet reported that it is back"
    has_services = any(record.node == node and record.state == "started" for record in new.values())
    if has_services and (mode != "active" or has_released_lock(snapshot, node)):
        yield f"its LRM does not guard its services: its mode is {mode}"
    if new and (state := status_of(snapshot).nodes.get(node, "unknown")) not in HEALTHY_NODE_STATES:
        yield f"its state is {state}"
