"""The changes of an LRM's status that are not yet published, and which entries the document keeps."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from hacore.daemons.assignments import NodeDuties
from hacore.documents.schema import LrmStatus
from hacore.protocol.requests import Busy, Health, Job, Outcome, Problem


@dataclass
class StatusChanges:
    """New entries for the fields of :class:`LrmStatus` with the same names. None removes an entry."""

    results: dict[str, str] = field(default_factory=dict)
    holders: dict[str, str] = field(default_factory=dict)
    not_running: set[str] = field(default_factory=set)
    versions: dict[str, int] = field(default_factory=dict)
    exits: Counter[str] = field(default_factory=Counter)
    """Added to the published counts."""
    problems: dict[str, Problem | None] = field(default_factory=dict)
    obsolete_problems: set[str] = field(default_factory=set)
    """The services that have run on another node since their problem was published. That is worth no write."""
    busy: dict[str, Busy | None] = field(default_factory=dict)
    cleared: dict[str, list[str]] = field(default_factory=dict)
    health: dict[str, Mapping[str, Health]] = field(default_factory=dict)

    @property
    def has_news(self) -> bool:
        """Whether a write is due. The other fields change together with a result."""
        return any((self.results, self.exits, self.problems, self.busy, self.cleared, self.health))

    def get_result(self, request_id: str, duties: NodeDuties) -> str:
        """Return the outcome of a request, published or not; "" if there is none."""
        return self.results.get(request_id) or duties.lrm_status.results.get(request_id, "")

    def get_health(self, request_id: str, duties: NodeDuties) -> Mapping[str, Health]:
        return self.health.get(request_id, duties.lrm_status.health.get(request_id, {}))

    def record_result(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Keep an outcome for the master, unless it is the same as before."""
        known = self.get_result(outcome.request_id, duties)
        still_runs = job.state == "watch" and outcome.code == "success" and known != "unknown"
        if outcome.holder and outcome.request_id not in duties.lrm_status.holders:
            self.holders[outcome.request_id] = outcome.holder
        elif outcome.code == known or still_runs:
            return
        self.results[outcome.request_id] = outcome.code
        if outcome.is_absent:
            self.not_running.add(outcome.request_id)

    def record_problem(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Keep why the job failed, for operators; forget a problem after a start, stop or check that succeeds."""
        if outcome.code == "success":
            is_resolved = outcome.started or job.state in {"watch", "request_stop", "stopped"}
            if is_resolved and (job.sid in self.problems or job.sid in duties.lrm_status.problems):
                self.problems[job.sid] = None
        elif outcome.problem:
            tries = job.tries + 1 if outcome.code == "retry" else 0
            self.problems[job.sid] = replace(outcome.problem, tries=tries)

    def note_obsolete_problems(self, duties: NodeDuties) -> None:
        """Otherwise a problem that an idle LRM has left would seem to be that of the service's next start here."""
        self.obsolete_problems.update(sid for sid in duties.lrm_status.problems if _runs_elsewhere(sid, duties))

    def record_lock(self, outcome: Outcome, duties: NodeDuties) -> None:
        if outcome.busy != self.busy.get(outcome.sid, duties.lrm_status.busy.get(outcome.sid)):
            self.busy[outcome.sid] = outcome.busy

    def record_health(self, outcome: Outcome, duties: NodeDuties) -> None:
        record = duties.status.services.get(outcome.sid)
        if record and record.node == duties.node and outcome.health != self.get_health(record.request_id, duties):
            self.health[record.request_id] = outcome.health

    def restore_lost(self, published: LrmStatus, duties: NodeDuties) -> None:
        """Keep what was published before and is missing now, because the document was damaged.

        Otherwise requests would be executed again, and services restarted.
        """
        if lost := published.results.keys() - duties.lrm_status.results.keys():
            named = {record.request_id for record in duties.status.services.values()}
            self.results = {id_: published.results[id_] for id_ in lost & named} | self.results
        if lost := published.versions.keys() - duties.lrm_status.versions.keys():
            here = {sid for sid, _ in duties.local_records}
            self.versions = {sid: published.versions[sid] for sid in lost & here} | self.versions

    def make_status(self, mode: str, generation: int, duties: NodeDuties) -> LrmStatus:
        """Return the published status with these changes, and without the entries that are no longer needed."""
        old, records, local = duties.lrm_status, duties.status.services, duties.local_records
        named = {record.request_id for record in records.values()}
        results = {id_: code for id_, code in sorted((old.results | self.results).items()) if id_ in named}
        versions, busy, health = old.versions | self.versions, old.busy | self.busy, old.health | self.health
        exits = sorted((Counter(old.exits) + self.exits).items())
        problems = sorted((old.problems | dict.fromkeys(self.obsolete_problems) | self.problems).items())
        cleared = sorted((old.cleared | self.cleared).items())
        return LrmStatus(
            mode,
            generation,
            results,
            holders={id_: node for id_, node in sorted((old.holders | self.holders).items()) if id_ in results},
            not_running=sorted(results.keys() & {*old.not_running, *self.not_running}),
            versions={sid: versions[sid] for sid, _ in local if versions.get(sid)},
            exits={key: count for key, count in exits if key.partition("/")[0] in duties.resources},
            problems={sid: problem for sid, problem in problems if problem and not _runs_elsewhere(sid, duties)},
            busy={sid: lock for sid, _ in local if (lock := busy.get(sid))},
            cleared={sid: ids for sid, ids in cleared if sid in duties.ordered_starts.requests},
            health={it.request_id: dict(parts) for _, it in local if (parts := health.get(it.request_id))},
        )

    def forget_outcomes(self) -> None:
        """Drop the changes that a kill of all services makes false."""
        for changes in (self.results, self.holders, self.cleared, self.health):
            changes.clear()

    def mark_published(self) -> None:
        for changes in vars(self).values():
            changes.clear()


def _runs_elsewhere(sid: str, duties: NodeDuties) -> bool:
    """Whether the service runs on another node, or is no longer managed."""
    record = duties.status.services.get(sid)
    return record is None or (record.running and record.node != duties.node)
