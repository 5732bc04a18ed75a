"""When a node that is alive reports that it cannot work. See :mod:`hacore.core.manager.remedies` for the effect.

No safety property depends on these reports, because the tables allow the master to consider any node lost. But a false
report may reset a healthy node. So time counts only while the daemon runs and reaches the store: after a pause of the
machine, or a stall of the store's disks, everything seems to have hung.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import has_released_lock, is_from_this_boot, lrm_of
from hacore.core.documents.manager_status import Status, status_summary_of
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANG, HANGS_REPORT, describe_hang
from hacore.core.documents.progress import describe_stall, is_stalled, mark_key, name_stall, progress_key, read_progress
from hacore.core.documents.settings_document import settings_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Facility, HangNotice, HangSubject, Notice, Outcome, ServiceNews
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

# Further keys of a node's report of defects.
WATCHDOG = "watchdog"
NO_LRM = "lrm"
PROBATION_S = 15.0
"""For how long an LRM must run without a hang until it withdraws a defect. A new LRM notices a hanging disk sooner."""
LRM_START_S = 30.0
"""How long an LRM may need to start. It gets ``lock_ttl_s`` in addition, to take its lock or report why it cannot."""

_STATES_WITH_JOB = frozenset({"new", "started", "request_stop", "request_start_balance", "migrate", "relocate"})


class Stopwatch:
    """Measures for how long something has been observed. A gap between two observations counts as one slow round."""

    def __init__(self, timing: Timing) -> None:
        self._max_gap_s = timing.offline_s
        self.observed_s: float | None = None
        """When it was last observed; None unless it held then."""
        self.elapsed_s = 0.0

    def observe(self, now_s: float, *, holds: bool) -> None:
        if holds and self.observed_s is not None:
            self.elapsed_s += min(now_s - self.observed_s, self._max_gap_s)
        else:
            self.elapsed_s = 0.0
        self.observed_s = now_s if holds else None


def _was_stopped(snapshot: Snapshot, node: str, daemon: str) -> bool:
    """Whether the daemon has shut down in order since its node has booted."""
    key = progress_key(node, daemon)
    progress = read_progress(snapshot, key)
    return progress is not None and progress.is_leaving and is_from_this_boot(snapshot, key, node)


# On a node that had run out of processes, the LRM failed in each round but kept its lock, so its dead service stayed
# down.
class StallWatch(Struct):
    """A CRM's reports of stalled daemons. These cannot report each other, because one error may stall both."""

    _timing: Timing
    _times: dict[tuple[str, str], Stopwatch] = {}
    """By node and daemon, while its stall counts."""

    def make_reports(
        self, snapshot: Snapshot, nodes: Iterable[str], counting: Mapping[str, Container[str]], now_s: float
    ) -> dict[str, JSON]:
        """Return the reports that add a defect when a stall has counted for ``hang_limit_s``, or remove it at its end.

        ``counting``: by daemon, the nodes on which its stall counts now.
        """
        earlier = self._times
        self._times = {}
        writes: dict[str, JSON] = {}
        for node in nodes:
            defects = dict(DEFECTS_REPORT.read(snapshot, node))
            for daemon in counting:
                if not is_stalled(snapshot, node, daemon, self._timing):
                    defects.pop(name_stall(daemon), None)
                elif node in counting[daemon] and not _was_stopped(snapshot, node, daemon):
                    time = self._times[node, daemon] = earlier.get((node, daemon)) or Stopwatch(self._timing)
                    time.observe(now_s, holds=True)
                    if 0 < settings_of(snapshot).hang_limit_s <= time.elapsed_s:
                        defects[name_stall(daemon)] = describe_stall(daemon)
            writes |= DEFECTS_REPORT.make_writes(snapshot, node, defects)
            if (node, "lrm") in self._times and status_summary_of(snapshot).nodes.get(node) == "fence":
                writes[mark_key(node)] = True  # the LRM may fail before it reads the mark
        return writes


class DefectReporter:
    """An LRM's reports: of what hangs on its node, and of the node's defects."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.hang_times: dict[HangSubject, Stopwatch] = {}
        self.probation_time = Stopwatch(timing)

    def take_notices(self, collected: tuple[Outcome | Notice, ...]) -> tuple[ServiceNews, ...]:
        """Note what hangs now, and return the outcomes and the other notices."""
        hanging = sorted((news.subject for news in collected if isinstance(news, HangNotice)), key=str)
        self.hang_times = {subject: self.hang_times.get(subject) or Stopwatch(self._timing) for subject in hanging}
        return tuple(news for news in collected if not isinstance(news, HangNotice))

    def find_overdue(self, duties: NodeDuties) -> set[HangSubject]:
        """Return what has been hanging for ``hang_limit_s``."""
        limit_s = duties.settings.hang_limit_s
        return {subject for subject, time in self.hang_times.items() if 0 < limit_s <= time.elapsed_s}

    def make_reports(
        self, snapshot: Snapshot, duties: NodeDuties, now_s: float, *, can_open_watchdog: bool | None
    ) -> dict[str, JSON]:
        """Return the reports that differ from those just read. ``can_open_watchdog`` is None if that is unknown."""
        node = duties.node
        for time in self.hang_times.values():
            time.observe(now_s, holds=True)
        overdue = self.find_overdue(duties)
        hangs = {str(subject): subject in overdue for subject in self.hang_times}
        published = DEFECTS_REPORT.read(snapshot, node)
        defects = dict(published)
        if can_open_watchdog:
            defects.pop(WATCHDOG, None)
        elif can_open_watchdog is not None:
            defects[WATCHDOG] = "its watchdog cannot be opened"

        is_on_probation = Facility.STATE_DISK not in hangs and bool(published.keys() & {HANG, NO_LRM})
        self.probation_time.observe(now_s, holds=is_on_probation)
        if hangs.get(Facility.STATE_DISK):
            defects[HANG] = describe_hang(Facility.STATE_DISK)
        elif self.probation_time.elapsed_s >= PROBATION_S:
            defects.pop(HANG, None)
            defects.pop(NO_LRM, None)

        writes = HANGS_REPORT.make_writes(snapshot, node, hangs)
        return writes | DEFECTS_REPORT.make_writes(snapshot, node, defects)


class LrmWatch:
    """A CRM's report that the LRM of its own node does not work. The CRM's heartbeats would keep the node online."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._node = node
        self.limit_s = LRM_START_S + timing.lock_ttl_s
        self._timing = timing
        self.absence_time = Stopwatch(timing)

    def is_lrm_awaited(self, snapshot: Snapshot, status: Status) -> bool:
        """Whether services or a failover would wait for the LRM, and the documents show no reason for its absence."""
        is_marked = status.nodes.get(self._node) == "fence"
        if status.is_disarming() or is_marked or DEFECTS_REPORT.read(snapshot, self._node):
            return False
        records = [record for record in status.services.values() if record.node == self._node]
        if not records:
            return is_stalled(snapshot, self._node, "lrm", self._timing)
        if any(record.state in _STATES_WITH_JOB for record in records):
            return True
        frozen = {record.request_id for record in records if record.state == "freeze"}
        lrm = lrm_of(snapshot, self._node)
        is_stopped_for_reboot = any(lrm.get_answer(request_id).result for request_id in frozen)
        # After an orderly release, an update may take any time, and the services run meanwhile.
        return is_stopped_for_reboot or (bool(frozen) and not has_released_lock(snapshot, self._node))

    def make_reports(self, snapshot: Snapshot, now_s: float, *, is_missing: bool) -> dict[str, JSON]:
        """Return the report of a defect, if the LRM has been missing for too long. The LRM itself withdraws it."""
        self.absence_time.observe(now_s, holds=is_missing)
        if self.absence_time.elapsed_s < self.limit_s:
            return {}
        published = DEFECTS_REPORT.read(snapshot, self._node)
        defects = published | {NO_LRM: "the part of hacore that runs services does not start there"}
        return DEFECTS_REPORT.make_writes(snapshot, self._node, defects)
