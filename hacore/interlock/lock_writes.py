"""The code for the facts and actions of the lock table."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache

from msgspec import Struct

from hacore.core.protocol.store_requests import Document
from hacore.core.protocol.table import Action, CompiledTable, Fact, Table
from hacore.interlock import lock_table as protocol
from hacore.interlock.locks import FENCING_OWNER, Lock

_STATE_BY_OWNER = {"": "free", FENCING_OWNER: "fencing"}


class LockRequest(Struct):
    """A daemon's request to write the lock of ``node``, with what its interlock knows."""

    asked: Fact
    node: str
    basis: Document
    """The lock as it was read or written. The transaction must be conditional on this revision."""
    lifetime_s: float
    is_new_term: bool = False
    """Whether a lock that the node holds gets a new token, instead of a renewal."""
    is_clear: bool = False
    has_expired: bool = False
    is_off: bool = False

    @property
    def lock(self) -> Lock:
        return Lock.from_document(self.basis)

    def decide(self, table: Table) -> Lock | None:
        """Return the lock to write; None if the table refuses."""
        row = _compile(table).find(_STATE_BY_OWNER.get(self.lock.owner, "held"), self).row
        return _RESULTS[row.do[0]](self) if row.do else None

    def hold(self) -> Lock:
        is_renewal = self.lock.owner == self.node and not self.is_new_term
        return self.lock.renew() if is_renewal else self.lock.acquire(self.node, self.lifetime_s)


_EVALUATORS: dict[Fact, Callable[[LockRequest], object]] = {
    protocol.HOLD_ASKED: lambda request: request.asked == protocol.HOLD_ASKED,
    protocol.RELEASE_ASKED: lambda request: request.asked == protocol.RELEASE_ASKED,
    protocol.FENCING_ASKED: lambda request: request.asked == protocol.FENCING_ASKED,
    protocol.UNFENCING_ASKED: lambda request: request.asked == protocol.UNFENCING_ASKED,
    protocol.HELD_BY_NODE: lambda request: request.lock.owner == request.node,
    protocol.LEASE_CLEAR: lambda request: request.is_clear,
    protocol.LEASE_EXPIRED: lambda request: request.has_expired,
    protocol.OFF_SINCE_WRITE: lambda request: request.is_off,
}
_RESULTS: dict[Action, Callable[[LockRequest], Lock]] = {
    protocol.WRITE_HELD: LockRequest.hold,
    protocol.WRITE_RELEASED: lambda request: request.lock.release(),
    protocol.WRITE_FENCING: lambda request: request.lock.acquire(FENCING_OWNER, request.lifetime_s),
    protocol.WRITE_UNFENCED: lambda request: request.lock.release(),
}


@cache
def _compile(table: Table) -> CompiledTable[LockRequest]:
    return CompiledTable(table, _EVALUATORS)
