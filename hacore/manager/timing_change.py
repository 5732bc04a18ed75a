"""The order in which the nodes of a running cluster take a new timing.

A node changes its timing by restarting its daemons, as for an update, so its watchdog is closed at that moment. Each
lock names its owner's lifetime, and no CRM takes it sooner. So every mix of timings is *safe*, as the proof shows.

But a node with short timeouts would consider a node with long rounds lost. Such timings are joined by a *bridge*, which
has the shorter rounds and the longer timeouts. Nodes restart one at a time, and each records the timing that it uses.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import asdict, replace
from types import SimpleNamespace

from hacore.documents.schema import members_of, settings_of, status_of, update_of
from hacore.manager.update_checks import HEALTHY_NODE_STATES, refusal_reason
from hacore.protocol.requests import Snapshot
from hacore.protocol.timing import (
    REQUIREMENTS,
    Timing,
    TimingError,
    min_offline_s,
    min_pause_watchdog_s,
    min_watchdog_s,
)


def timing_key(node: str) -> str:
    """The key under which a node records the timing of its daemons."""
    return f"timing/{node}"


def _find_slowest_rounds(timings: Collection[Timing]) -> dict[str, float]:
    return {name: max(getattr(timing, name) for timing in timings) for name in ("round_s", "heartbeat_s")}


def can_coexist(one: Timing, other: Timing) -> bool:
    """Whether each of two timings meets all requirements with the rounds of the other."""
    return all(
        holds(SimpleNamespace(**asdict(own) | _find_slowest_rounds([peer])))
        for own, peer in ((one, other), (other, one))
        for holds in REQUIREMENTS.values()
    )


def make_bridge(target: Timing, others: Collection[Timing]) -> Timing:
    """Return a timing that can coexist with ``target`` and all ``others``.

    It has the target's ``call_timeout_s``, because the old one may be too short to reach the store at all.
    """
    timings = (target, *others)
    slowest = SimpleNamespace(**asdict(target) | _find_slowest_rounds(timings))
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
        self._snapshot, self._status = snapshot, status_of(snapshot)
        self.target = Timing.from_settings(settings_of(snapshot).timing)
        self.in_use = _read_records(snapshot)
        self._frozen = {record.node for record in self._status.services.values() if record.state == "freeze"}
        online = {node for node, state in self._status.nodes.items() if state in HEALTHY_NODE_STATES}
        # Without services, no master updates the states of nodes, and no order is needed.
        self._active = sorted(self._frozen) + sorted(online - self._frozen) if self._status.services else []
        """The nodes that count, in their order. One that has not resumed its services comes first."""

    def next_timing(self, node: str) -> Timing:
        """Return the timing with which the node's daemons must start now."""
        others = {self.in_use[other] for other in self._active if other != node and other in self.in_use}
        return (
            self.target
            if all(can_coexist(self.target, other) for other in others)
            else make_bridge(self.target, others)
        )

    @property
    def pending(self) -> list[str]:
        """The nodes that count, and use another timing than the configured one."""
        return [node for node in self._active if self.in_use.get(node, self.target) != self.target]

    @property
    def unrecorded(self) -> list[str]:
        """The nodes that count, and whose timing is unknown, because they run an older version."""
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
        if older := self.unrecorded:
            return f"{older[0]} has not recorded its timing; update or reload hacore there: hacore update --help"
        if self._frozen and self._status.disarm is None and not update_of(self._snapshot).node:
            return "" if node in self._frozen else f"{min(self._frozen)} has not resumed its services yet"
        return refusal_reason(self._snapshot, node)

    def describe(self) -> str:
        """Return the progress in one sentence; "" if the change is complete."""
        node = self._find_next_node()
        is_online = self._status.nodes.get(node) in HEALTHY_NODE_STATES
        activity = "restarts its daemons" if is_online else "is not online, and its services are frozen"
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


def _read_records(snapshot: Snapshot) -> Mapping[str, Timing]:
    records = {}
    for node in members_of(snapshot):
        if isinstance(value := snapshot[timing_key(node)].value, dict):
            with suppress(TimingError):
                records[node] = Timing.from_settings(value)
    return records
