"""When a node may restart: for its update, or for a change of its timing.

The checks before, during and after a package update are here; :mod:`hacore.admin.api.update` performs the update.

A node changes its timing by restarting its daemons, as for an update, so its watchdog is closed at that moment. Each
lock names its owner's lifetime, and no CRM takes it sooner. So every mix of timings is *safe*, as the proof shows.

But a node with short timeouts would consider a node with long rounds lost. Such timings are joined by a *bridge*, which
has the shorter rounds and the longer timeouts. Nodes restart one at a time, and each records the timing that it uses.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from types import SimpleNamespace

from msgspec.structs import asdict, replace

from hacore.core.documents.lrm_status import has_released_lock, lrm_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import update_of
from hacore.core.documents.resources import resources_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.timing_records import read_timing_records
from hacore.core.protocol.durations import (
    REQUIREMENTS,
    Timing,
    min_offline_s,
    min_pause_watchdog_s,
    min_watchdog_s,
)
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock

_STATES_AWAITING_NODE = frozenset({"request_start", "recovery"})
STABLE_STATES = _STATES_AWAITING_NODE | {"started", "stopped"}
"""States that a service may keep for ever."""
HEALTHY_NODE_STATES = frozenset({"online", "maintenance"})
"""States of a node whose heartbeat the master sees."""


def refusal_reason(snapshot: Snapshot, node: str) -> str:
    """Why ``node`` cannot be updated now, and what to do about it; "" if it can."""
    return next(_refusal_reasons(snapshot, node), "")


def _refusal_reasons(snapshot: Snapshot, node: str) -> Iterator[str]:
    status = status_of(snapshot)
    node_names = node_names_of(snapshot)
    if node not in node_names:
        yield f"{node} is not a node of this cluster: {', '.join(node_names)}"
    if other := update_of(snapshot).node:
        yield (
            f"{other} is being updated, and only one node may be updated at a time; "
            f"if that update was interrupted, check {other}, then run `hacore node update {other} --clear`"
        )
    if status.disarm:
        yield "the cluster is paused; run `hacore cluster resume`"
    if not Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner and (status.services or resources_of(snapshot)):
        yield "no node manages the cluster at present; see `hacore status`"
    if status.nodes.get(node) not in HEALTHY_NODE_STATES and status.services:
        yield f"{node} is not online; see `hacore why {node}`"
    for sid, record in sorted(status.services.items()):
        if node in {record.node, record.target}:
            if record.state == "error":
                yield f"{sid} is FAILED; see `hacore why {sid}`, then run `hacore stop {sid}`"
            if record.state not in STABLE_STATES:
                yield f"{sid} is between two states; wait until `hacore status` shows it as running or stopped"


def first_difference(before: Snapshot, snapshot: Snapshot, node: str) -> str:
    """The first difference from the state before the update; "" if there is none."""
    return next(_differences(before, snapshot, node), "")


def _differences(before: Snapshot, snapshot: Snapshot, node: str) -> Iterator[str]:
    status = status_of(snapshot)
    old = status_of(before).services
    new = status.services
    lrm = lrm_of(snapshot, node)
    old_resources = resources_of(before)
    resources = resources_of(snapshot)
    changed = {sid for sid in old_resources if sid in resources and resources[sid].state != old_resources[sid].state}
    for sid, old_record in sorted(old.items()):
        if old_record.node != node or old_record.state in _STATES_AWAITING_NODE:
            continue
        if sid in changed and (sid not in new or new[sid].state in STABLE_STATES):
            continue  # an operator has requested another state meanwhile
        if sid not in new:
            yield f"{sid} is no longer managed"
        elif new[sid].node != node:
            yield f"{sid} is on {new[sid].node}"
        elif new[sid].state == "freeze" and old_record.state != "freeze":
            yield f"{sid} is still left alone for the update"
        elif new[sid].state != old_record.state:
            yield f"{sid} has another status than before"
        # One that was starting may have become healthy, and a backup may have stopped one that was running.
        elif old_record.running and not new[sid].running and not lrm.get_report(sid).busy:
            yield f"{sid} is not running"
    if lrm.mode == "restart":
        yield "hacore has not yet reported that it is back"
    has_services = node in status.find_nodes_with("started")
    if has_services and (lrm.mode not in {"active", "maintenance"} or has_released_lock(snapshot, node)):
        yield "hacore does not monitor its services yet"
    if new and status.nodes.get(node) not in HEALTHY_NODE_STATES:
        yield "it is not online"


def explain_upgrade_wait(snapshot: Snapshot, node: str) -> str:
    """Return which service of the node is still left alone because of a package upgrade; "" if none is."""
    reports = lrm_of(snapshot, node).services
    waiting = (sid for sid, report in reports.items() if report.busy and report.busy.is_upgrade)
    return next((f"{sid} waits for the end of its package upgrade" for sid in waiting), "")


def _with_slowest_rounds(own: Timing, timings: Collection[Timing]) -> SimpleNamespace:
    """Return the values of ``own`` with the slowest rounds of these timings. They need not form a valid timing."""
    slowest = {name: max(getattr(timing, name) for timing in timings) for name in ("round_s", "heartbeat_s")}
    return SimpleNamespace(**asdict(own) | slowest)


def can_coexist(one: Timing, other: Timing) -> bool:
    """Whether each of two timings meets all requirements with the rounds of the other."""
    return all(
        holds(_with_slowest_rounds(own, [peer]))
        for own, peer in ((one, other), (other, one))
        for holds in REQUIREMENTS.values()
    )


def make_bridge(target: Timing, others: Collection[Timing]) -> Timing:
    """Return a timing that can coexist with ``target`` and all ``others``.

    It has the target's ``call_timeout_s``, because the old one may be too short to reach the store at all.
    """
    timings = (target, *others)
    slowest = _with_slowest_rounds(target, timings)
    offline_s = max(min_offline_s(slowest), *(timing.offline_s for timing in timings))
    return replace(
        target,
        round_s=min(timing.round_s for timing in timings),
        heartbeat_s=min(timing.heartbeat_s for timing in timings),
        watchdog_s=max(
            min_watchdog_s(slowest), min_pause_watchdog_s(slowest), *(timing.watchdog_s for timing in timings)
        ),
        offline_s=offline_s,
        offline_delay_s=max(offline_s + target.outage_s, *(timing.offline_delay_s for timing in timings)),
        lock_ttl_s=0.0,
    )


class TimingChange:
    """How far the nodes are from the configured timing. Raises TimingError if that timing is invalid."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._status = status_of(snapshot)
        self.target = Timing.from_settings(settings_of(snapshot).timing)
        self.in_use = read_timing_records(snapshot)
        self._frozen = self._status.find_nodes_with("freeze")
        online = {node for node, state in self._status.nodes.items() if state in HEALTHY_NODE_STATES}
        # Without services, no master updates the states of nodes, and no order is needed.
        self._active = sorted(self._frozen) + sorted(online - self._frozen) if self._status.services else []
        """The nodes that count, in their order. One that has not resumed its services comes first."""

    def next_timing(self, node: str) -> Timing:
        """Return the timing with which the node's daemons must start now."""
        others = {self.in_use[other] for other in self._active if other != node and other in self.in_use}
        needs_bridge = not all(can_coexist(self.target, other) for other in others)
        return make_bridge(self.target, others) if needs_bridge else self.target

    @property
    def pending(self) -> list[str]:
        """The nodes that count, and use another timing than the configured one."""
        return [node for node in self._active if self.in_use.get(node, self.target) != self.target]

    @property
    def unrecorded(self) -> list[str]:
        """The nodes that count, and whose record of their timing is missing or invalid."""
        return [node for node in self._active if node not in self.in_use]

    def is_restart_due(self, node: str) -> bool:
        """Whether the node must restart its daemons now."""
        if node not in self._active:
            return self._can_advance(node) and update_of(self._snapshot).node != node
        return node == self._find_next_node() and not self.find_obstacle()

    def find_obstacle(self) -> str:
        """Return why the next node cannot restart now; "" if it can, or if the change is complete."""
        if not (node := self._find_next_node()):
            return ""
        if others := self.unrecorded:
            return f"{others[0]} has not recorded its timing; update or reload hacore there: hacore node update --help"
        if self._frozen and self._status.disarm is None and not update_of(self._snapshot).node:
            return "" if node in self._frozen else f"{min(self._frozen)} has not resumed its services yet"
        if self._status.shutdown:  # a restart would freeze the services that must stop
            return "the cluster is shut down"
        return refusal_reason(self._snapshot, node)

    def describe(self) -> str:
        """Return the progress in one sentence; "" if the change is complete."""
        node = self._find_next_node()
        is_online = self._status.nodes.get(node) in HEALTHY_NODE_STATES
        activity = "restarts its daemons" if is_online else "is not online, and its services wait for it"
        step = self.find_obstacle() or f"{node} {activity}"
        return f"the new timing is not yet in use on {', '.join(sorted(self.pending))}: {step}" if self.pending else ""

    def _find_next_node(self) -> str:
        return next(filter(self._can_advance, self._active), "")

    def _can_advance(self, node: str) -> bool:
        """Whether a restart gives the node the target, or removes it as an obstacle: so it restarts at most twice."""
        own = self.in_use.get(node, self.target)
        return own != self.target and (
            self.next_timing(node) == self.target
            or not can_coexist(own, self.target)
            or own.hardware_s != self.target.hardware_s  # its watchdog may not support the one in use
        )
