"""Notice early that a machine is off: ask its fence devices for their status when it has missed a renewal.

Silence alone may be an outage that the node survives, so a master waits ``offline_delay_s`` for a silent node. A
machine that is off has no services left to spare, so it counts as lost at once. That is no evidence for a recovery:
the node is then marked, switched off and verified like any other lost node. The question itself switches nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct

from hacore.core.documents.document_codec import dump
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.evidence.reset import DeviceSettings, list_crash_levels, shows_power_loss
from hacore.core.protocol.durations import Timing, min_offline_s
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key
from hacore.core.protocol.power_requests import CollectPowerReports, PowerReport, QueryPower
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key

MIN_QUERY_INTERVAL_S = 1.5
"""Each query costs a process here, and one of the few sessions of a BMC."""
MAX_LATE_NODES = 2
"""If more nodes are late at once, the cause is probably the store, and no device is asked."""


class PowerQuery(Struct):
    """The last question to one level of a node's devices."""

    devices: Sequence[DeviceSettings]
    position: int
    """That of the level, among those that can show a crash."""
    asked_s: float
    report: PowerReport | None = None

    def shows_off(self) -> bool:
        if self.report is None:
            return False
        were_on = [device for device, was_on in zip(self.devices, self.report.were_on, strict=True) if was_on]
        return shows_power_loss([self.devices], self.report.states, were_on)


class PowerWatch:
    """Finds the machines that are off, for the CRM of ``node``. That CRM keeps ``tracker`` up to date."""

    def __init__(self, node: str, timing: Timing, tracker: ChangeTracker) -> None:
        self._node = node
        self._tracker = tracker
        self._late_s = float(min_offline_s(timing))
        """A lock that is unchanged for this long has missed a renewal."""
        self._last_query_s = (self._late_s + timing.offline_delay_s) / 2
        """After this much silence no query begins, so that the device is free again for a power-off."""
        self._fresh_s = timing.max_online_s
        """How long an answer counts. If that were shorter, an earlier heartbeat would make the node online again."""
        self._queries: dict[str, PowerQuery] = {}
        self._announced = frozenset[str]()
        """The nodes that were off at the last read."""

    def collect_reports(self) -> RequestGenerator[None]:
        """Collect the answers. A read must follow, so that no answer counts for a node that has written since."""
        if all(query.report for query in self._queries.values()):
            return
        reports = yield from ask(CollectPowerReports())
        for report in reports:
            self._queries[report.target].report = report

    def find_off(self, snapshot: Snapshot, now_s: float) -> frozenset[str]:
        """Return the nodes whose devices have reported off, and that have shown no sign of life since the question."""
        off = set()
        for node, query in self._queries.items():
            if query.report is None or self._has_been_alive(snapshot, node, query.asked_s, now_s):
                continue
            # During an outage of the store, the machine may boot, and may even be what ends that outage.
            is_fresh = now_s - query.report.ended_s < self._fresh_s
            if (is_fresh or _is_marked(snapshot, node)) and query.shows_off():
                off.add(node)
        return frozenset(off)

    def query_late_nodes(
        self,
        snapshot: Snapshot,
        fencing: Mapping[str, list[list[FenceDevice]]],
        online: Collection[str],
        now_s: float,
    ) -> RequestGenerator[None]:
        """Report the nodes that were newly found off, and ask the devices of the others that are late."""
        off = self.find_off(snapshot, now_s)
        for node in sorted(off - self._announced):
            yield EmitEvent("found_off", {"node": node})
        self._announced = off
        watched = self._list_watched(snapshot, fencing, online)
        late = [node for node in watched if node not in off and self._is_late(snapshot, node, now_s)]
        if len(late) <= MAX_LATE_NODES:
            for node in late:
                yield from self._query(snapshot, node, list_crash_levels(dump(fencing[node])), now_s)

    def list_waits_s(
        self, snapshot: Snapshot, nodes: Collection[str], online: Collection[str], now_s: float
    ) -> list[float]:
        """Return how long it takes until each watched node is late, unless it renews its locks."""
        watched = self._list_watched(snapshot, nodes, online)
        keys = [(node, key) for node in watched for key in _list_own_locks(snapshot, node)]
        return [self._late_s - self._measure_silence_s(node, key, now_s) for node, key in keys]

    def _measure_silence_s(self, node: str, lock_key: str, now_s: float) -> float:
        """Return the time since the lock was renewed, or since a heartbeat that came after a missed renewal."""
        lock_age_s = self._tracker.unchanged_s(lock_key, now_s)
        heartbeat_age_s = self._tracker.unchanged_s(heartbeat_key(node), now_s)
        # A machine with such heartbeats is on. If its device were asked, only a wrong answer could have an effect.
        return heartbeat_age_s if lock_age_s - heartbeat_age_s >= self._late_s else lock_age_s

    def _list_watched(self, snapshot: Snapshot, nodes: Collection[str], online: Collection[str]) -> list[str]:
        """Return those of the nodes whose devices this CRM asks. Only one CRM asks each, so sessions remain free."""
        master = Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner
        if master == self._node:
            return sorted({*nodes} - {master})
        deputy = min({*online} - {master}, default="")
        return [master] if deputy == self._node and master in nodes else []

    def _is_late(self, snapshot: Snapshot, node: str, now_s: float) -> bool:
        """Whether the node has recently missed the renewal of a lock, and is neither leaving nor being fenced."""
        tracker = self._tracker
        if tracker.unextended_s(agent_lock_key(node), now_s) < self._late_s:
            return False
        has_missed = any(
            self._measure_silence_s(node, key, now_s) >= self._late_s
            and tracker.silent_s(key, now_s) < self._last_query_s
            for key in _list_own_locks(snapshot, node)
        )
        return has_missed and not has_departed(snapshot, node) and not _is_marked(snapshot, node)

    def _has_been_alive(self, snapshot: Snapshot, node: str, since_s: float, now_s: float) -> bool:
        """Whether this CRM has seen a heartbeat, a renewal or a lease request of the node after that time."""
        keys = [heartbeat_key(node), *_list_own_locks(snapshot, node)]
        ages_s = [self._tracker.unchanged_s(key, now_s) for key in keys]
        return min(*ages_s, self._tracker.unextended_s(agent_lock_key(node), now_s)) < now_s - since_s

    def _query(
        self, snapshot: Snapshot, node: str, levels: Sequence[Sequence[DeviceSettings]], now_s: float
    ) -> RequestGenerator[None]:
        """Ask one level, if that is due. As in a power-off, the next level gets its turn only if this one fails."""
        if not levels:
            return
        position = 0
        if last := self._queries.get(node):
            if last.report is None or now_s - last.asked_s < MIN_QUERY_INTERVAL_S:
                return
            has_failed = "on" not in last.report.states and not last.shows_off()
            if has_failed and not self._has_been_alive(snapshot, node, last.asked_s, now_s):
                position = (last.position + 1) % len(levels)
        self._queries[node] = PowerQuery(levels[position], position, now_s)
        yield QueryPower(node, levels[position])


def _list_own_locks(snapshot: Snapshot, node: str) -> list[str]:
    keys = agent_lock_key(node), MANAGER_LOCK_KEY
    return [key for key in keys if Lock.from_document(snapshot[key]).owner == node]


def _is_marked(snapshot: Snapshot, node: str) -> bool:
    return status_summary_of(snapshot).nodes.get(node) == "fence"
