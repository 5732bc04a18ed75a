"""Permits, without which no driver starts or moves a service, and the receipts that come back for them.

Only :mod:`hacore.interlock.ownership` makes a :class:`Permit`. It travels with a job to the node's host, which keeps
it in :class:`Permits`. :mod:`hacore.core.operations.release` makes the :class:`Receipt`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from hacore.core.protocol.job_requests import MoveResult, Permit, Receipt


class Permits:
    """The valid permits of one LRM process. A service has at most one, and the permit of its next job replaces it.

    Workers use this in threads, without a lock. A start announces itself before it checks its permit, and a revocation
    removes the permit before it looks for starts. So at least one of them sees the other.
    """

    def __init__(self) -> None:
        self._valid: dict[str, Permit] = {}
        self._starting: list[str] = []

    def accept(self, permit: Permit) -> PermitUse:
        """Let the permit replace the earlier one of its service, and return its use by one job."""
        self._valid[permit.sid] = permit
        return PermitUse(self, permit)

    def revoke_all(self) -> None:
        self._valid.clear()

    @contextmanager
    def starting(self, sid: str) -> Iterator[bool]:
        """Return a context for a start, with whether that is permitted."""
        self._starting.append(sid)
        try:
            permit = self._valid.get(sid)
            yield permit is not None and permit.may_start
        finally:
            self._starting.remove(sid)

    def is_starting(self, sid: str) -> bool:
        return sid in self._starting

    def is_valid(self, permit: Permit) -> bool:
        return self._valid.get(permit.sid) == permit

    def revoke(self, permit: Permit) -> bool:
        """Revoke the permit, and return whether no start of its service is in progress or can still begin."""
        if self.is_valid(permit):
            self._valid.pop(permit.sid, None)
        return permit.sid not in self._valid and not self.is_starting(permit.sid)


class PermitUse:
    """What one job has done with its permit."""

    def __init__(self, permits: Permits, permit: Permit) -> None:
        self.permits = permits
        self.permit = permit
        self.stopped_parts: set[str] = set()
        """The parts whose stop this job has verified, unless they were started or found since."""
        self.move: MoveResult = "unused"

    def may_move(self, target: str) -> bool:
        """Whether the service may move. A start that is in progress could bring it back here afterwards."""
        is_for_target = target == self.permit.target != ""
        return is_for_target and self.permits.is_valid(self.permit) and not self.permits.is_starting(self.permit.sid)

    def make_receipt(self, *, has_ended: bool) -> Receipt:
        return Receipt(self.permit.sid, self.permit.number, has_ended, self.move)
