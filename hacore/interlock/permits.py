"""Permits, without which no driver starts or moves a service, and the receipts that come back for them.

Only :mod:`hacore.interlock.ownership` makes a :class:`Permit`. It travels with a job to the node's host, which keeps
it in :class:`Permits`. :mod:`hacore.core.operations.release` makes the :class:`Receipt`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from hacore.core.protocol.job_requests import HoldView, MoveResult, Permit, Receipt
from hacore.core.protocol.table import Table
from hacore.interlock.hold_table import HOLD
from hacore.interlock.holdings import Holdings


class Permits:
    """The valid permits of one LRM process. A service has at most one, and the permit of its next job replaces it.

    Workers use this in threads, without a lock. A start or a move announces itself before it checks its permit, and a
    revocation removes the permit before it looks for them. So at least one of the two sees the other.
    """

    def __init__(self, table: Table = HOLD) -> None:
        self._valid: dict[str, Permit] = {}
        self._changing: list[str] = []
        """The services of the starts and moves that are in progress."""
        self.holdings = Holdings(table)

    def accept(self, permit: Permit) -> PermitUse:
        """Let the permit replace the earlier one of its service, and return its use by one job."""
        self._valid[permit.sid] = permit
        return PermitUse(self, permit)

    def revoke_all(self) -> None:
        self._valid.clear()

    @contextmanager
    def changing(self, sid: str) -> Iterator[bool]:
        """Return a context for a start or a move, with whether no other one of the service is in progress."""
        self._changing.append(sid)
        try:
            yield self._changing.count(sid) == 1
        finally:
            self._changing.remove(sid)

    def has_parallel_changes(self, sid: str) -> bool:
        return self._changing.count(sid) > 1

    def may_start(self, sid: str) -> bool:
        permit = self._valid.get(sid)
        return permit is not None and permit.may_start

    def find_holds(self, sid: str) -> HoldView | None:
        """Return the view in the service's permit to start. Without such a permit, a view that allows nothing."""
        permit = self._valid.get(sid)
        return permit.holds if permit and permit.may_start else HoldView(0, 0, {})

    def list_views(self) -> dict[str, HoldView]:
        """Return the present holds of each service that may start, unless a start is getting its own."""
        permits = [permit for permit in self._valid.copy().values() if permit.sid not in self._changing]
        return {permit.sid: self.holdings.find_view(permit.sid, permit.holds) for permit in permits if permit.holds}

    def is_valid(self, permit: Permit) -> bool:
        return self._valid.get(permit.sid) == permit

    def revoke(self, permit: Permit) -> bool:
        """Revoke the permit, and return whether no start or move of its service is in progress or can still begin."""
        if self.is_valid(permit):
            self._valid.pop(permit.sid, None)
        return permit.sid not in self._valid and permit.sid not in self._changing


class PermitUse:
    """What one job has done with its permit."""

    def __init__(self, permits: Permits, permit: Permit) -> None:
        self.permits = permits
        self.permit = permit
        self.stopped_parts: set[str] = set()
        """The parts whose stop this job has verified, unless they were started or found since."""
        self.is_stop_finished = False
        """Whether the holds of these parts have ended, too, and no write of theirs is left."""
        self.move: MoveResult = "unused"

    def may_move(self, target: str) -> bool:
        return target == self.permit.target != "" and self.permits.is_valid(self.permit)

    def make_receipt(self, *, has_ended: bool) -> Receipt:
        return Receipt(self.permit.sid, self.permit.number, has_ended, self.move)
