"""The steps by which a machine of a pair gives up its vote at its shutdown. The takeover table has their order.

A machine that kept its vote took the store down for its whole reboot, and was switched off if its firmware was slow.

If both machines shut down at once, only one may leave, and it needs the other's member until it is done. So a machine
first *claims* the departure in the store, and the other one waits while that claim lasts.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from hacore.core.daemons.takeover import CheckVote, Takeover
from hacore.core.documents.document_keys import PAIR_KEY, PEERS
from hacore.core.documents.lrm_status import may_run_services
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.documents.shape import find_host
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.errors import OperationFailedError, StoreError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member
from hacore.core.membership.etcd_member import CURRENT_FILE, DATA_DIRECTORY, OUTDATED_DIRECTORY
from hacore.core.membership.machine_requests import (
    AskEtcdMembers,
    CallStore,
    CopyPath,
    LoadConfig,
    MoveLeader,
    RemoveEtcdMember,
    RemovePath,
    RenamePath,
    poll,
)
from hacore.core.membership.takeover_steps import TakeoverSteps
from hacore.core.membership.unit_control import control_unit
from hacore.core.protocol.heartbeats import has_departed
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact
from hacore.core.protocol.tables import takeover_table as protocol

CLAIM_KEY = f"{PEERS}departure"
"""The node that is giving up its vote. A claim that a crash has left behind ends with that node's next heartbeat."""
PEER_WAIT_S = 15.0
"""For how long a shutdown waits for a quorum, or for a peer that is leaving or rejoining."""
COPY_TIMEOUT_S = 30.0
"""The store is down during the copy, which usually takes less than a second."""


def leave_pair(takeover: Takeover) -> RequestGenerator[None]:
    """Give up this machine's vote, if the table allows that. The caller must have locked the member."""
    takeover.is_leaving = True
    yield from _DepartureSteps((yield from LoadConfig()).node, takeover).run_round()


def can_leave(snapshot: Snapshot, node: str) -> bool:
    """Whether valid documents show a pair, in which the node has shut down and has verifiably stopped its services."""
    return snapshot[PAIR_KEY].value is True and has_departed(snapshot, node) and not may_run_services(snapshot, node)


def is_peer_leaving(snapshot: Snapshot, node: str) -> bool:
    claimant = snapshot[CLAIM_KEY].value
    return claimant != node and claimant in node_names_of(snapshot) and has_departed(snapshot, claimant)


class _DepartureSteps(TakeoverSteps):
    """Adds the fact and the actions that only a departure has."""

    _own: EtcdMember
    _peer: EtcdMember
    """The two members at the time of the claim."""

    def __init__(self, node: str, takeover: Takeover) -> None:
        super().__init__(node, takeover)
        self._has_claimed = False
        self._steps |= {
            protocol.FORGET_CURRENT: lambda: iter(RemovePath(CURRENT_FILE)),
            protocol.COPY_DATA: _copy_data,
            protocol.MOVE_LEADER: lambda: iter(MoveLeader([self._own.client_url], self._peer.id)),
            # Through the peer's member, because a member that removes itself may end before it answers.
            protocol.REMOVE_MEMBER: lambda: iter(RemoveEtcdMember([self._peer.client_url], self._own.id)),
            protocol.END_CLAIM: self._end_claim,
            protocol.RESTORE_COPY: _restore_copy,
        }

    def _answer(self, request: Request[Any]) -> RequestGenerator[Any]:
        if isinstance(request, CheckVote):
            yield from poll(self._try_to_claim, PEER_WAIT_S)
            return self._has_claimed
        return (yield from super()._answer(request))

    def _try_to_claim(self) -> RequestGenerator[bool]:
        """Claim the departure if the vote is spare. Returns False while that cannot be decided."""
        answer = yield from CallStore(Read(("",)), self._address)
        if not isinstance(answer, Snapshot):
            return False
        snapshot = SnapshotFilter().require_valid(answer)
        if is_peer_leaving(snapshot, self._node):
            return False
        members = yield from AskEtcdMembers(self._address)  # after the read, so that a peer that has left is not listed
        own = etcd_member.find_member(members, self._address)
        learners = [member for member in members if member.is_learner]
        if own and len(members) - len(learners) == PAIR_SIZE and can_leave(snapshot, self._node):
            # A failed invitation leaves one. It cannot get a vote meanwhile, because this machine has not withdrawn.
            for learner in learners:
                with suppress(StoreError):
                    yield from RemoveEtcdMember([own.client_url], learner.id)
        if not own or learners:
            return False
        if len(members) != PAIR_SIZE or not can_leave(snapshot, self._node):
            return True
        self._own = own
        self._peer = next(member for member in members if member != own)
        claim = Transact({CLAIM_KEY: snapshot[CLAIM_KEY].revision}, {CLAIM_KEY: self._node})
        self._has_claimed = isinstance((yield from CallStore(claim, self._address)), Committed)
        return self._has_claimed

    def _end_claim(self) -> RequestGenerator[None]:
        def delete_claim() -> RequestGenerator[bool]:
            answer = yield from CallStore(Transact({}, {CLAIM_KEY: None}), find_host(self._peer.client_url))
            return isinstance(answer, Committed)

        # This write also makes the removal last. Without a later write, etcd 3.4.23 and 3.5.36 did not serve again
        # after a crash, probably for the reason in findings/etcd-forced-member-drops-a-confirmed-write.sh.
        if not (yield from poll(delete_claim, PEER_WAIT_S)):
            raise StoreError("the other machine's etcd member does not answer", "run `hacore status` there")


def _copy_data() -> RequestGenerator[None]:
    """Copy the data of the paused member. systemd would not start a stopped one again during a shutdown."""
    yield from RemovePath(OUTDATED_DIRECTORY)
    yield from control_unit("kill", "etcd", "--signal=STOP")
    is_copied = yield from CopyPath(DATA_DIRECTORY, OUTDATED_DIRECTORY, COPY_TIMEOUT_S)
    yield from control_unit("kill", "etcd", "--signal=CONT")
    if not is_copied:
        yield from RemovePath(OUTDATED_DIRECTORY)
        raise OperationFailedError(f"cannot copy {DATA_DIRECTORY}, so this machine keeps its vote; see `df -h`")


def _restore_copy() -> RequestGenerator[None]:
    yield from RemovePath(DATA_DIRECTORY)
    yield from RenamePath(OUTDATED_DIRECTORY, DATA_DIRECTORY)
