"""What an LRM remembers of services that are locked outside hacore: see the worker's fact BUSY."""

from __future__ import annotations

from hacore.daemons.assignments import NodeDuties
from hacore.protocol.requests import Busy, Outcome


class BusyServices:
    """The requests that wait for the end of a lock, and the locks for operators."""

    def __init__(self) -> None:
        self.waiting: dict[str, str] = {}
        """By service: the request that has found it locked."""
        self.unpublished: dict[str, Busy | None] = {}
        """Changes of ``LrmStatus.busy``; None if the lock has ended."""

    def record_outcome(self, outcome: Outcome, duties: NodeDuties) -> None:
        sid = outcome.sid
        self.waiting.pop(sid, None)
        if outcome.code == "busy" and outcome.busy:
            self.waiting[sid] = outcome.request_id
        if outcome.busy != self.unpublished.get(sid, duties.lrm_status.busy.get(sid)):
            self.unpublished[sid] = outcome.busy

    def to_publish(self, duties: NodeDuties) -> dict[str, Busy]:
        """The locks on this node's services."""
        known = {**duties.lrm_status.busy, **self.unpublished}
        return {sid: busy for sid, _ in duties.local_records if (busy := known.get(sid))}
