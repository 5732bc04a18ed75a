"""What a CRM concludes about the nodes, and about the age of their failures, on its own clock."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial
from math import inf

from hacore.core.daemons.power_watch import PowerWatch
from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.manager_status import NodeFailure, StatusSummary, status_summary_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.progress import read_lrm_heartbeat_s
from hacore.core.manager.node_checks import read_checks
from hacore.core.manager.remedies import (
    FAULT_MEMORY_S,
    RECURRING_FAULTS,
    find_lasting_failures,
    find_retry_wait_s,
    select_faults,
    select_service_failures,
    sum_service_failures,
)
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.durations import Timing, start_pause_s
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key, is_switched_off
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.interlock.owners import read_owners

ABSENCE_TIMEOUT_S = 3600.0
"""A node that has left the cluster is forgotten when its heartbeat has not changed for this long."""

EXPIRY_DELAY_S = 0.001
"""How long after the expiry of a lock a CRM wakes up, so that rounding does not make it wake too early."""


class FailureTimer:
    """Measures for how long nodes have been online since their last failures, so that services do not return too early.

    A CRM keeps the timers for its whole process run. A timer restarts while its node is not online.
    """

    def __init__(self) -> None:
        self._timers: dict[NodeFailure, tuple[int, float]] = {}
        """How often the failure has occurred, and since when the node has been online after the last time."""

    def observe(
        self,
        failures: Mapping[str, Mapping[str, int]],
        online: Collection[str],
        now_s: float,
        lasting: Collection[NodeFailure] = (),
    ) -> None:
        """Record the failures of the manager status, which nodes are online now, and which failures still last."""
        timers = {}
        for node, counts in failures.items():
            for sid, count in counts.items():
                failure = NodeFailure(node, sid)
                known_count, since_s = self._timers.get(failure, (0, now_s))
                is_over = known_count == count and node in online and failure not in lasting
                timers[failure] = count, since_s if is_over else now_s
        self._timers = timers

    def find_elapsed(self, wait_s: Callable[[int], float], now_s: float) -> frozenset[NodeFailure]:
        """The failures since which the node has been online for ``wait_s`` of the number of failures."""
        return frozenset(
            failure for failure, (count, since_s) in self._timers.items() if now_s - since_s >= wait_s(count)
        )

    def find_running(
        self, wait_s: Callable[[int], float], online: Collection[str], now_s: float
    ) -> frozenset[NodeFailure]:
        """The failures of online nodes for which ``wait_s`` has not elapsed yet."""
        elapsed = self.find_elapsed(wait_s, now_s)
        return frozenset(failure for failure in self._timers if failure.node in online and failure not in elapsed)


class NodeWatch:
    """What a CRM concludes about the nodes from the changes of their heartbeats and locks, on its own clock."""

    def __init__(self, node: str, timing: Timing) -> None:
        self.node = node
        self.timing = timing
        self.tracker = ChangeTracker()
        self.power = PowerWatch(node, timing, self.tracker)
        self.observations = NodeObservations()
        """The last result of :meth:`observe`."""
        self._failure_timer = FailureTimer()
        self._pause_timer = FailureTimer()
        """For the pause after a failed move, which ends also during a crash loop: the service may be down meanwhile."""
        self._retry_timer = FailureTimer()
        """For the wait since a service has last left any node after a failure."""
        self.outage_since_s: float | None = None
        """If the last heartbeat was not written: when its round began."""
        self._last_outage_s = -inf
        """The beginning of the last round whose heartbeat was not written."""
        self._unwritten_since_s = inf
        """The beginning of the first such round in a row; infinite if the last heartbeat was written."""
        self._is_outage_observed = True
        """Whether a read has followed the last such round. The store may return between a read and a heartbeat."""
        self._old_heartbeats: dict[str, int] = {}

    def count_outage(self, round_start_s: float) -> None:
        """Leave the last round out of the nodes' silence, if its heartbeat was not written."""
        if self.outage_since_s is not None:
            self._is_outage_observed = False
            self._unwritten_since_s = min(self._unwritten_since_s, self.outage_since_s)
            self.tracker.record_outage(self.outage_since_s, round_start_s)
            self._last_outage_s = self.outage_since_s
            self.outage_since_s = None
        elif self._is_outage_observed:
            self._unwritten_since_s = inf

    def observe(
        self, snapshot: Snapshot, rules: CompiledRules, now_s: float, has_expired: Callable[[str], bool]
    ) -> NodeObservations:
        """Return what the documents, and their changes up to now, show about the nodes."""
        timing = self.timing
        timer = self._failure_timer
        status = status_summary_of(snapshot)
        nodes = set(node_names_of(snapshot)) | set(status.nodes)
        keys = [MANAGER_LOCK_KEY, *map(agent_lock_key, nodes), *map(heartbeat_key, nodes)]
        self.tracker.observe(snapshot, keys, now_s)
        self._is_outage_observed = True
        if now_s - self._unwritten_since_s > timing.offline_s:
            self._old_heartbeats = {node: snapshot[heartbeat_key(node)].revision for node in sorted(nodes)}
        silent_s = {node: self._measure_silence_s(node, now_s) for node in nodes}
        departed = frozenset(node for node in nodes if has_departed(snapshot, node))
        found_off = self.power.find_off(snapshot, now_s)
        silent = frozenset(node for node in nodes if silent_s[node] >= timing.offline_delay_s)
        online = frozenset(node for node in nodes if self._is_online(snapshot, node, silent_s[node], now_s))
        online -= departed | found_off | silent  # an LRM's heartbeat may count for longer than the offline delay
        switched_off = {node for node in departed if is_switched_off(snapshot, node)}
        failing_checks = read_checks(snapshot, rules).find_failures(online)
        lasting = failing_checks - self.observations.overcome_failures  # the master counts the others again
        failures = status.failures
        timer.observe(failures, online, now_s, lasting | find_lasting_failures(snapshot))
        self._pause_timer.observe(failures, online, now_s)
        of_services = select_service_failures(status)
        remembered = (select_faults(failures) | of_services) - timer.find_elapsed(lambda _: FAULT_MEMORY_S, now_s)
        suspects = {NodeFailure(fault.node, "") for fault in remembered if fault.sid in RECURRING_FAULTS}
        suspects |= of_services - timer.find_elapsed(find_retry_wait_s, now_s)
        lost = silent | switched_off | found_off
        return NodeObservations(
            online=online,
            old_heartbeats=self._old_heartbeats,
            departed=departed - switched_off,  # a takeover counts as a failure, so that a failback waits
            failing_checks=failing_checks,
            fresh_failures=self._pause_timer.find_running(partial(start_pause_s, timing), online, now_s),
            overcome_failures=timer.find_elapsed(timing.failback_wait_s, now_s) - suspects,
            forgotten_failures=timer.find_elapsed(lambda _: timing.failure_memory_s, now_s) - suspects - remembered,
            due_retries=self._observe_retries(status, now_s),
            lost=lost,
            lost_owners=_find_guarded(snapshot, lost),
            overdue=frozenset(node for node in nodes if silent_s[node] >= max(timing.reboot_s, timing.offline_delay_s)),
            gone_long=frozenset(node for node in nodes if silent_s[node] >= ABSENCE_TIMEOUT_S),
            expired=frozenset(filter(has_expired, nodes)),
        )

    def _observe_retries(self, status: StatusSummary, now_s: float) -> frozenset[str]:
        """Return the services whose wait is over. Each failure on any node restarts that wait, and doubles it."""
        all_nodes = ""
        self._retry_timer.observe({all_nodes: sum_service_failures(status)}, {all_nodes}, now_s)
        # The failure on the service's present node is counted only when the service leaves.
        elapsed = self._retry_timer.find_elapsed(lambda count: find_retry_wait_s(count + 1), now_s)
        return frozenset(failure.sid for failure in elapsed)

    def _measure_silence_s(self, node: str, now_s: float) -> float:
        """Return the time since the node's last heartbeat, without outages, or since its lease was last extended."""
        tracker = self.tracker
        return min(tracker.silent_s(heartbeat_key(node), now_s), tracker.unextended_s(agent_lock_key(node), now_s))

    def _is_online(self, snapshot: Snapshot, node: str, silent_s: float, now_s: float) -> bool:
        """Whether the node's heartbeat has changed recently, or a recent outage of the store explains why it has not.

        Nodes reach the store again at different times, which must not count as their failure.
        """
        timing = self.timing
        limit_s = timing.max_online_s if read_lrm_heartbeat_s(snapshot, node) > -inf else timing.offline_s
        return self.tracker.has_changed_within(heartbeat_key(node), limit_s, now_s) or (
            now_s - self._last_outage_s < timing.isolation_s and node in self.observations.online and silent_s < limit_s
        )

    def find_remaining_s(self, snapshot: Snapshot, key: str, now_s: float) -> float:
        """Return how much longer the lock must remain unchanged before it has expired on this clock."""
        return self.tracker.remaining_s(key, Lock.from_document(snapshot[key]), self.timing.lock_ttl_s, now_s)

    def list_wake_times_s(self, snapshot: Snapshot, watched: Collection[str], now_s: float) -> list[float]:
        """Return when a failover can continue: a lost node's lock expires, or a ``watched`` node is late or lost."""
        waits_s = [self.timing.offline_delay_s - self.tracker.silent_s(heartbeat_key(node), now_s) for node in watched]
        waits_s += self.power.list_waits_s(snapshot, watched, self.observations.online, now_s)
        if lost := self.observations.lost:
            keys = [MANAGER_LOCK_KEY, *map(agent_lock_key, lost)]
            waits_s += [self.find_remaining_s(snapshot, key, now_s) for key in keys]
        return [now_s + wait_s + EXPIRY_DELAY_S for wait_s in waits_s if wait_s > 0]


def _find_guarded(snapshot: Snapshot, nodes: frozenset[str]) -> dict[str, str]:
    """Return the node of each owner record that is guarded on one of these."""
    records = read_owners(snapshot).services if nodes else {}
    return {sid: record.node for sid, record in records.items() if record.state == "guarded" and record.node in nodes}
