"""The hold records as one LRM process knows them, and how its workers get more.

A disk can be identified only during its service's start. So the workers write these records themselves, and a permit
has those that the LRM has read. As with owner records, a right ends before a write is sent, and begins only after the
confirmation.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.protocol.job_requests import HoldView
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Snapshot
from hacore.core.protocol.table import Table
from hacore.interlock.hold_records import KEYS, HoldPlanner, HoldRequest, group_by_service
from hacore.interlock.hold_table import HOLD

MAX_ATTEMPTS = 50
"""All nodes write the same document, and each conflict means that another one has succeeded."""
_UNANSWERED = 2**63
"""The revision of a view that no later read may replace, because a release may still take effect."""


class Acquisition(Struct):
    """A request that waits for the store."""

    request: HoldRequest
    permitted: HoldView
    """That of the service's permit."""
    rival: str = ""
    """The service that has one of the holds, if that has caused a refusal."""


class Holdings:
    """Any thread may use this. But only one at a time may run :meth:`write_waiting`."""

    def __init__(self, table: Table = HOLD) -> None:
        self._table = table
        self._written: dict[str, HoldView] = {}
        """By service: its records after the last write of this process for it."""
        self._waiting: deque[Acquisition] = deque()
        """The requests that have not ended. That of a cancelled start stays until the next write."""
        self._verifying: list[str] = []

    @contextmanager
    def verifying(self, sid: str) -> Iterator[None]:
        """Return the context in which to verify what a request may replace, and to enqueue that request."""
        self._verifying.append(sid)
        try:
            yield
        finally:
            self._verifying.remove(sid)

    def find_view(self, sid: str, permitted: HoldView) -> HoldView:
        """Return the holds that the service may use under a permit with this view."""
        written = self._written.get(sid)
        if written and written.stay == permitted.stay and written.revision > permitted.revision:
            return written
        return permitted

    def has_all(self, request: HoldRequest, permitted: HoldView) -> bool:
        """No hold may be used while a release is under way, because that would outdate its verification."""
        sid = request.sid
        # A release passes these three stages in this order, so another thread cannot miss it.
        if sid in self._verifying:
            return False
        if any(waiting.request.is_replacing and waiting.request.sid == sid for waiting in self._waiting.copy()):
            return False
        return request.keys <= self.find_view(sid, permitted).slots.keys()

    def has_surplus(self, request: HoldRequest, permitted: HoldView) -> bool:
        """Whether the service may have records that the request could replace."""
        view = self.find_view(request.sid, permitted)
        return view.revision == _UNANSWERED or bool(request.list_surplus(view.slots))

    def enqueue(self, request: HoldRequest, permitted: HoldView) -> Acquisition:
        """Leave the request to the next :meth:`write_waiting`. After that, :meth:`has_all` shows the result."""
        acquisition = Acquisition(request, permitted)
        self._waiting.append(acquisition)
        return acquisition

    def write_waiting(self, node: str) -> RequestGenerator[None]:
        """Answer all waiting requests with one transaction, so that many first starts do not wait for each other."""
        if batch := list(self._waiting.copy()):
            yield from self._write(node, batch)
        for _ in batch:
            self._waiting.popleft()

    def _write(self, node: str, batch: Sequence[Acquisition]) -> RequestGenerator[None]:
        for _ in range(MAX_ATTEMPTS):
            snapshot = yield from ask(Read(KEYS))
            if not isinstance(snapshot, Snapshot):
                return
            if not isinstance((yield from self._attempt(HoldPlanner(snapshot, node, self._table), batch)), Conflict):
                return

    def _attempt(self, planner: HoldPlanner, batch: Sequence[Acquisition]) -> RequestGenerator[object]:
        granted = {}
        for acquisition in batch:
            rival = planner.grant(acquisition.request, acquisition.permitted.stay)
            acquisition.rival = rival or ""
            if rival is None or planner.release_surplus(acquisition.request, acquisition.permitted.stay):
                granted[acquisition.request.sid] = acquisition.permitted
        if not granted:
            return None
        planned = group_by_service(planner.records)
        for sid, permitted in granted.items():
            view = self.find_view(sid, permitted)
            kept = {key: slot for key, slot in view.slots.items() if key in planned.get(sid, ())}
            self._written[sid] = replace(view, revision=_UNANSWERED, slots=kept)
        # This write is sent even if it changes nothing, because it ends each earlier one that has had no answer.
        answer = yield from ask(planner.make_transaction())
        if isinstance(answer, Committed):
            for sid, permitted in granted.items():
                self._written[sid] = HoldView(permitted.stay, answer.revision, planned.get(sid, {}))
        return answer
