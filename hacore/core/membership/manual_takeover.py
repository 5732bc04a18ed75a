"""``hacore node fence`` in a pair whose store is down: a takeover that does not wait for the peer to fail.

It runs the same table as the daemon. That is safe, because the proof assumes nothing about when a peer has failed.
"""

from __future__ import annotations

from typing import ClassVar

from hacore.core.daemons.takeover import Takeover
from hacore.core.errors import OperationFailedError, RefusedError
from hacore.core.membership.machine_requests import LoadConfig, TakeoverCause
from hacore.core.membership.takeover_steps import BY_HAND, TakeoverSteps, read_note
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.state_machine import Evaluators
from hacore.core.protocol.table import Fact
from hacore.core.protocol.tables import takeover_table as protocol


class ManualTakeover(Takeover):
    """A takeover for which an operator has decided that the peer has failed."""

    has_decided = False
    evaluators: ClassVar[Evaluators[Takeover]] = {
        **Takeover.evaluators,
        protocol.PEER_FAILED: lambda _: True,
        protocol.PEER_OVERDUE: lambda _: True,
    }

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        yield from super().read_inputs(facts)
        self.has_decided |= self.seen.has_decision


class _ManualSteps(TakeoverSteps):
    """Names the operator, in place of a fault of the peer."""

    def _describe_fault(self) -> TakeoverCause:
        return TakeoverCause(fault="was fenced by an operator", is_commanded=True)


def _check_peer(peer: str) -> RequestGenerator[None]:
    """Raise RefusedError unless this machine may switch ``peer`` off, and then continue the store alone."""
    noted = yield from read_note()
    if noted is None:
        raise RefusedError(f"the store is down, and this machine's data may be old; {BY_HAND}")
    if peer != noted.peer:
        raise RefusedError(f"the store is down, so this machine can fence only {noted.peer}; run this command there")
    if not noted.devices:
        raise RefusedError(
            f"the store is down, and {peer} has no fence device; switch it off, and run `hacore cluster recover`"
        )
    if not noted.is_armed:
        raise RefusedError(
            f"the store is down, and the cluster is paused; switch {peer} off, and run `hacore cluster recover`"
        )


def take_over_from(peer: str, takeover: ManualTakeover) -> RequestGenerator[None]:
    """Switch the peer off, and take the store over. The caller must have locked the member.

    Raises RefusedError and OperationFailedError. The daemon completes or undoes what an interruption has left.
    """
    yield from _check_peer(peer)
    yield from _ManualSteps((yield from LoadConfig()).node, takeover).run_round()
    if not takeover.has_decided:
        raise OperationFailedError(
            f"{peer} is not verified to be off; try again, or switch it off and run `hacore cluster recover`"
        )
