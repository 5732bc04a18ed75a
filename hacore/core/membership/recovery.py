"""The steps of ``hacore recover`` and ``hacore restore``, after an operator has confirmed that the others are off.

The steps of a recovery are those of :mod:`hacore.core.protocol.tables.takeover_table`. But unless the etcd member is
the current one of a pair, its documents may be old. This machine's services are then stopped first. To the protocol,
that is a power failure of all machines at the time of these documents. Only the records of replicas can have become
wrong since.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from hacore.core.daemons.takeover import Takeover, distrust_replicas
from hacore.core.documents.schema import MEMBERS, PAIR_KEY, RESOURCES, RULES, SETTINGS, STATIC_STATS
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member
from hacore.core.membership.machine_requests import (
    AskMembers,
    CallStore,
    FindListening,
    HasPath,
    LoadConfig,
    MachineRequest,
    PingNodes,
    RecordCommand,
    ReportStep,
    poll,
)
from hacore.core.membership.takeover_steps import TakeoverSteps, read_note
from hacore.core.membership.unit_control import control_unit, reload_units
from hacore.core.protocol.requests import JSON, Committed, Read, RequestGenerator, Snapshot, Transact

MEMBER_START_S, ELECTION_S, FORCE_TIMEOUT_S = 10.0, 3.0, 120.0
ELSEWHERE_ADVICE = "run this on another machine, or see `hacore restore --help`"


def recover_member(takeover: Takeover) -> RequestGenerator[None]:
    """Make this machine's etcd member the only one. The caller must have locked the member.

    Raises RefusedError before anything is changed, if another machine answers. Raises OperationFailedError.
    """
    address = yield from etcd_member.read_own_address()
    if not (address and (yield from etcd_member.has_etcd_data())):
        raise RefusedError(f"this machine has no data of an etcd member that hacore has set up; {ELSEWHERE_ADVICE}")
    if not (yield from HasPath(etcd_member.DECISION_FILE)):
        yield from _decide(address)
    elif (yield from etcd_member.may_be_old()):  # the others may have returned since the interruption
        yield from _refuse_others([])
    steps = TakeoverSteps((yield from LoadConfig()).node, address, takeover)

    def advance() -> RequestGenerator[bool]:
        if (yield from HasPath(etcd_member.DECISION_FILE)):
            yield from steps.run_round()
        return (yield from etcd_member.has_quorum(address))

    if not (yield from poll(advance, FORCE_TIMEOUT_S)):
        raise OperationFailedError("etcd does not continue alone; see `journalctl -u etcd`, then try again")


def _decide(address: str) -> RequestGenerator[None]:
    """Record the decision to take over, unless the member is the only one already. Raises RefusedError."""
    yield from etcd_member.release_member()
    yield from poll(lambda: iter(AskMembers(address)), MEMBER_START_S)
    if (yield from poll(lambda: etcd_member.has_quorum(address), ELECTION_S)):
        if (yield from etcd_member.is_only_voter(address)):
            return
        raise RefusedError("the store has a quorum; for a lost machine or a failed service, see `hacore status`")
    members = yield from AskMembers(address)
    if not (own := etcd_member.find_member(members, address)) or own.is_learner:
        raise RefusedError(f"this machine's etcd member does not run, or has not finished joining; {ELSEWHERE_ADVICE}")
    yield from _refuse_others(members)
    if may_be_old := (yield from read_note()) is None:
        yield from ReportStep("stopping hacore and its services on this machine, because its data may be old")
        yield from control_unit("stop", "hacore")
    yield from etcd_member.install_unit_settings()  # without them, etcd would ignore the hold and the decision
    yield from reload_units()
    yield from etcd_member.hold_member()
    try:  # a machine that has booted meanwhile may have reached the store
        yield from _refuse_others(members)
    except RefusedError:
        yield from etcd_member.release_member()
        if (yield from LoadConfig()).node:
            yield from control_unit("start", "hacore", "--no-block")
        raise
    yield from etcd_member.record_decision(may_be_old=may_be_old)


def _refuse_others(members: list[EtcdMember]) -> RequestGenerator[None]:
    urls = [*(yield from LoadConfig()).endpoints, *(member.peer_url for member in members)]
    yield from _refuse_answers(map(etcd_member.find_host, urls))


def _refuse_answers(etcd_addresses: Iterable[str]) -> RequestGenerator[None]:
    """Raise RefusedError if an etcd member or a CRM answers on another machine."""
    found = [f"etcd at {host}" for host in (yield from FindListening(sorted({*etcd_addresses})))]
    found += yield from PingNodes()
    if found:
        raise RefusedError(f"{found[0]} still answers; switch that machine off, or see `hacore doctor`")


# ----------------------------------------------------------------------------------------------------- restoring


SAVED_KEYS = (SETTINGS, RESOURCES, RULES, STATIC_STATS, PAIR_KEY)


def select_documents(snapshot: Snapshot) -> dict[str, JSON]:
    """Return the documents of a backup, besides the members: the configuration, and no replica as current."""
    return {key: snapshot[key].value for key in SAVED_KEYS if snapshot[key].revision} | distrust_replicas(snapshot)


@dataclass
class CreateStore(MachineRequest[list[str]]):
    """Make new credentials, and start the first member of an empty store, unless that was done. Returns the voters."""


def restore_store(
    old_addresses: Collection[str], documents: Mapping[str, JSON], command: str, *, is_repeated: bool
) -> RequestGenerator[list[str]]:
    """Create a store with these documents, and return its voters. Raises RefusedError if an old machine answers.

    ``command`` is for the history. ``is_repeated``: an earlier run with this backup has begun to set the machine up.
    """
    joined = []
    if is_repeated and (yield from etcd_member.has_etcd_data()):
        joined = yield from AskMembers((yield from etcd_member.read_own_address()))
    yield from _refuse_answers({*old_addresses} - {etcd_member.find_host(member.peer_url) for member in joined})
    voters = yield from CreateStore()
    yield from write_documents(documents, command)
    return voters


def write_documents(documents: Mapping[str, JSON], command: str) -> RequestGenerator[None]:
    """Write the documents, unless the store has a cluster. Raises StoreError."""
    snapshot = yield from CallStore(Read((MEMBERS,)))
    if not isinstance(snapshot, Snapshot):
        raise StoreUnavailableError(f"the store did not answer: {snapshot.reason}; try again")
    if snapshot[MEMBERS].revision:
        return
    # The members come last, because no node starts without them. One transaction might be too large for etcd.
    for key in sorted(documents, key=lambda key: key == MEMBERS):
        if not isinstance((yield from CallStore(Transact({MEMBERS: 0}, {key: documents[key]}))), Committed):
            raise StoreUnavailableError(f"the store has not confirmed the write of {key}; try again")
    yield from RecordCommand(command)
