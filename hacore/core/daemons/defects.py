"""When a node that is alive reports that it cannot run services. The master then treats the node as lost.

No safety property depends on these reports, because the tables allow the master to consider any node lost. But a false
report may reset a healthy node. So time counts only while the daemon runs and reaches the store: after a pause of the
machine, or a stall of the store's disks, everything seems to have hung.
"""

from __future__ import annotations

from collections.abc import Collection

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANGS_REPORT
from hacore.core.documents.schema import ServiceRecord, Status, lrm_of
from hacore.core.manager.node_lifecycle import has_released_lock
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import HANG_NOTICE, JSON, STATE_DISK, Outcome, Snapshot

WATCHDOG, HANG, NO_LRM = "watchdog", "hang", "lrm"
"""The keys of a node's report of defects."""
PROBATION_S = 15.0
"""For how long an LRM must run without a hang until it withdraws a defect. A new LRM notices a hanging disk sooner."""
LRM_START_S = 30.0
"""How long an LRM may need to start. It gets ``lock_ttl_s`` in addition, to take its lock or report why it cannot."""

_RECOVERABLE_STATES = frozenset({"started", "request_stop", "relocate", "freeze"})
"""The states in which the end of a hanging job may let its service run again. During a live move, it still runs."""
_STATES_WITH_JOB = frozenset({"new", "started", "request_stop", "request_start_balance", "migrate", "relocate"})


class Stopwatch:
    """Measures for how long something has been observed. A gap between two observations counts as one slow round."""

    def __init__(self, timing: Timing) -> None:
        self._max_gap_s = timing.offline_s
        self._observed_s: float | None = None
        self.elapsed_s = 0.0

    @property
    def is_running(self) -> bool:
        return self._observed_s is not None

    def observe(self, now_s: float, *, holds: bool) -> None:
        if holds and self._observed_s is not None:
            self.elapsed_s += min(now_s - self._observed_s, self._max_gap_s)
        else:
            self.elapsed_s = 0.0
        self._observed_s = now_s if holds else None


class DefectReporter:
    """An LRM's reports: of what hangs on its node, which is only a warning, and of the node's defects."""

    def __init__(self, timing: Timing) -> None:
        self._hanging: list[str] = []
        """STATE_DISK, and the services whose job hangs."""
        self.hang_time, self.probation_time = Stopwatch(timing), Stopwatch(timing)

    def take_notices(self, outcomes: tuple[Outcome, ...]) -> tuple[Outcome, ...]:
        """Note what hangs now, and return the other outcomes."""
        self._hanging = sorted(outcome.sid for outcome in outcomes if outcome.code == HANG_NOTICE)
        return tuple(outcome for outcome in outcomes if outcome.code != HANG_NOTICE)

    def make_reports(
        self, snapshot: Snapshot, duties: NodeDuties, now_s: float, *, can_open_watchdog: bool | None
    ) -> dict[str, JSON]:
        """Return the reports that differ from those just read. ``can_open_watchdog`` is None if that is unknown."""
        node = duties.node
        hangs = {subject: _describe_hang(subject) for subject in self._hanging}
        published = DEFECTS_REPORT.read(snapshot, node)
        defects = dict(published)
        if can_open_watchdog:
            defects.pop(WATCHDOG, None)
        elif can_open_watchdog is not None:
            defects[WATCHDOG] = "its watchdog cannot be opened"

        curable = _list_curable(hangs, snapshot, duties)
        self.hang_time.observe(now_s, holds=bool(curable))
        self.probation_time.observe(now_s, holds=not curable and bool(published.keys() & {HANG, NO_LRM}))
        if curable and self.hang_time.elapsed_s >= duties.settings.hang_limit_s:
            defects[HANG] = hangs[curable[0]]
        elif self.probation_time.elapsed_s >= PROBATION_S:
            defects.pop(HANG, None)
            defects.pop(NO_LRM, None)

        writes = HANGS_REPORT.make_writes(node, hangs, HANGS_REPORT.read(snapshot, node))
        return writes | DEFECTS_REPORT.make_writes(node, defects, published)


def _describe_hang(subject: str) -> str:
    return "the disk with its state does not answer" if subject == STATE_DISK else f"an operation on {subject} hangs"


def _list_curable(hangs: Collection[str], snapshot: Snapshot, duties: NodeDuties) -> list[str]:
    """Return the hangs against which a failover may help."""
    if not (hangs and duties.settings.hang_limit_s):
        return []
    others = [node for node in duties.status.online_nodes() if node != duties.node]
    reports = [HANGS_REPORT.read(snapshot, node) for node in others if not DEFECTS_REPORT.read(snapshot, node)]
    if all(reports):
        return []
    if STATE_DISK in hangs:
        return [STATE_DISK]
    if any(reports):  # shared storage may be the cause, which a node without services does not notice
        return []
    return [sid for sid, record in duties.local_records if sid in hangs and _needs_recovery(sid, record, duties)]


def _needs_recovery(sid: str, record: ServiceRecord, duties: NodeDuties) -> bool:
    """Whether the end of the service's hanging job is worth a reset of the node."""
    resource = duties.resource_or_default(sid)
    is_wanted = resource.state == "started" or resource.fence_if_stuck
    # A service that hangs again right after its recovery would have one node after the other reset.
    return is_wanted and record.state in _RECOVERABLE_STATES and not record.recovered


class LrmWatch:
    """A CRM's report that the LRM of its own node does not work. The CRM's heartbeats would keep the node online."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._node, self.limit_s = node, LRM_START_S + timing.lock_ttl_s
        self.absence_time = Stopwatch(timing)

    def is_lrm_awaited(self, snapshot: Snapshot, status: Status) -> bool:
        """Whether services wait for the LRM, and the documents show no reason why it should not take its lock."""
        is_marked = status.nodes.get(self._node) == "fence"
        if status.is_disarming() or is_marked or DEFECTS_REPORT.read(snapshot, self._node):
            return False
        records = [record for record in status.services.values() if record.node == self._node]
        if any(record.state in _STATES_WITH_JOB for record in records):
            return True
        frozen = {record.request_id for record in records if record.state == "freeze"}
        is_stopped_for_reboot = not frozen.isdisjoint(lrm_of(snapshot, self._node).results)
        # After an orderly release, an update may take any time, and the services run meanwhile.
        return is_stopped_for_reboot or (bool(frozen) and not has_released_lock(snapshot, self._node))

    def make_reports(self, now_s: float, *, is_missing: bool) -> dict[str, JSON]:
        """Return the report of the defect, if the LRM has been missing for too long. The LRM withdraws it."""
        self.absence_time.observe(now_s, holds=is_missing)
        if self.absence_time.elapsed_s < self.limit_s:
            return {}
        return DEFECTS_REPORT.make_writes(self._node, {NO_LRM: "its LRM does not run, or cannot take its lock"}, {})
