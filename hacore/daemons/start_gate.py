"""Delay starts for the start order and for node checks: see :mod:`hacore.manager.start_order`."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.daemons.assignments import NodeDuties
from hacore.daemons.node_checks import NodeChecks
from hacore.daemons.status_changes import StatusChanges
from hacore.documents.checks import is_ready
from hacore.protocol.requests import Job, Outcome


class StartGate:
    """Delays the starts of this node's services, and clears the starts that wait for them.

    A start is also requested for a service that runs already, as after a restart of the LRM or a live move. Such a
    service must be monitored at once, so each service is searched for before it waits. That happens only once, because
    a search must not run at the same time as a start.
    """

    def __init__(self, checks: NodeChecks, changes: StatusChanges) -> None:
        self.checks, self._changes = checks, changes
        self.checked: list[Job] = []
        """The requested starts that need node checks."""
        self.searches: list[Job] = []
        """The searches that delayed starts wait for."""
        self._found: dict[str, str] = {}
        """By request id: the answer of its search."""

    def must_wait(self, job: Job, duties: NodeDuties, waited_s: float) -> bool:
        """Whether the job is delayed; adds to ``searches`` if it needs one. Retries wait only for node checks."""
        waits_s = None if job.tries else duties.ordered_starts.waits_s.get(job.sid)
        has_checks = bool(self.checks.rules.checks_of(job.sid))
        if job.state != "started" or (waits_s is None and not has_checks):
            return False
        if has_checks:
            self.checked.append(job)
        if not job.tries and job.request_id not in self._found:
            self.searches.append(job)
            return True
        is_early = waited_s < max((waits_s or {}).values(), default=0.0) or not self.checks.has_cleared(job)
        return is_early and not self._runs(job)

    def _runs(self, job: Job) -> bool:
        return not job.tries and self._found.get(job.request_id) == "running"

    def list_unchecked(self) -> list[Job]:
        """The starts that still wait for their search, or for node checks."""
        searched = {job.sid for job in self.searches}
        return [
            job for job in self.checked if job.sid in searched or not (self._runs(job) or self.checks.has_cleared(job))
        ]

    def list_held(self) -> list[str]:
        """The services that wait for node checks, and are known not to run."""
        return [job.sid for job in self.list_unchecked() if job.tries or self._found.get(job.request_id) == "absent"]

    def record_searches(self, answers: Mapping[str, str], duties: NodeDuties) -> None:
        """Keep the answers for this node's current requests."""
        current = {record.request_id for _, record in duties.local_records}
        self._found = {id_: code for id_, code in {**self._found, **answers}.items() if id_ in current}
        self.searches = [job for job in self.searches if job.request_id not in answers]

    def is_check_due(self, sid: str, duties: NodeDuties) -> bool:
        """Whether a start waits for a check of this service."""
        requests = duties.ordered_starts.requests.get(sid, ())
        cleared = self._changes.cleared.get(sid, duties.lrm_status.cleared.get(sid, ()))
        return any(id_ not in cleared for id_ in requests)

    def record_outcome(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Clear the starts that wait for the job's service, if it runs and is ready."""
        runs = job.state in {"started", "watch"} and outcome.code == "success"
        if runs and is_ready(outcome.health) and self.is_check_due(job.sid, duties):
            self._changes.cleared[job.sid] = duties.ordered_starts.requests[job.sid]
