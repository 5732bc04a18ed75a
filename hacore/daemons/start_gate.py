"""An LRM's part in the start order: see :mod:`hacore.manager.start_order`."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.daemons.assignments import NodeDuties
from hacore.documents.checks import is_ready
from hacore.protocol.requests import Job, Outcome


class StartGate:
    """Delays the starts of this node's services, and clears the starts that wait for them.

    A start is also requested for a service that runs already, as after a restart of the LRM or a live move. Such a
    service must be monitored at once, so each service is searched for before it waits. That happens only once, because
    a search must not run at the same time as a start.
    """

    def __init__(self) -> None:
        self.searches: list[Job] = []
        """The searches that delayed starts wait for."""
        self._found: dict[str, str] = {}
        """By request id: the answer of its search."""
        self.unpublished: dict[str, list[str]] = {}
        """New entries of ``LrmStatus.cleared``."""

    def must_wait(self, job: Job, duties: NodeDuties, waited_s: float) -> bool:
        """Whether the start order delays the job; adds to ``searches`` if it needs one. Retries do not wait again."""
        waits_s = duties.ordered_starts.waits_s.get(job.sid)
        if waits_s is None or job.state != "started" or job.tries:
            return False
        if job.request_id not in self._found:
            self.searches.append(job)
            return True
        return self._found[job.request_id] != "running" and waited_s < max(waits_s.values(), default=0.0)

    def record_searches(self, answers: Mapping[str, str], duties: NodeDuties) -> None:
        """Keep the answers for this node's current requests."""
        current = {record.request_id for _, record in duties.local_records}
        self._found = {id_: code for id_, code in {**self._found, **answers}.items() if id_ in current}
        self.searches = [job for job in self.searches if job.request_id not in answers]

    def is_check_due(self, sid: str, duties: NodeDuties) -> bool:
        """Whether a start waits for a check of this service."""
        requests = duties.ordered_starts.requests.get(sid, ())
        return any(id_ not in self.unpublished.get(sid, duties.lrm_status.cleared.get(sid, ())) for id_ in requests)

    def record_outcome(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Clear the starts that wait for the job's service, if it runs and is ready."""
        runs = job.state in {"started", "watch"} and outcome.code == "success"
        if runs and is_ready(outcome.health) and self.is_check_due(job.sid, duties):
            self.unpublished[job.sid] = duties.ordered_starts.requests[job.sid]

    def cleared_to_publish(self, duties: NodeDuties) -> dict[str, list[str]]:
        """The entries of the services for which starts still wait."""
        known = {**duties.lrm_status.cleared, **self.unpublished}
        return {sid: ids for sid, ids in sorted(known.items()) if sid in duties.ordered_starts.requests}
