"""The steps of ``cluster recover`` and ``cluster restore``, after an operator has confirmed that the others are off.

The steps of a recovery are those of :mod:`hacore.core.protocol.tables.takeover_table`. But unless the etcd member is
the current one of a pair, its documents may be old. This machine's services are then stopped first. To the protocol,
that is a power failure of all machines at the time of these documents. Only the records of replicas can have become
wrong since.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from hacore.core.daemons.takeover import Takeover, distrust_replicas
from hacore.core.documents.disk_records import IDENTITIES
from hacore.core.documents.document_keys import MEMBERS, NEEDED_MOUNTS, RESOURCES, RULES, SETTINGS, STATIC_STATS
from hacore.core.documents.generation import OUTDATED_FILE, choose_generation
from hacore.core.documents.shape import find_host
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member, generations
from hacore.core.membership.machine_requests import (
    AskEtcdMembers,
    AskRevision,
    CallStore,
    FindListening,
    HasPath,
    LoadConfig,
    MachineRequest,
    PingNodes,
    RecordCommand,
    SyncDirectory,
    poll,
)
from hacore.core.membership.takeover_steps import TakeoverSteps, read_note
from hacore.core.membership.unit_control import control_unit, reload_units
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import WallClock
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact
from hacore.core.protocol.tables import takeover_table as protocol

ETCD_MEMBER_START_S = 40.0
"""How long the own member may take to answer. After an interruption, its stop may have to end first."""
ELECTION_S = 3.0
FORCE_TIMEOUT_S = 120.0
ELSEWHERE_ADVICE = "run this on another machine, or see `hacore cluster restore --help`"


def recover_etcd_member(takeover: Takeover) -> RequestGenerator[None]:
    """Make this machine's etcd member the only one. The caller must have locked the member.

    Raises RefusedError before anything is changed, if another machine answers or is on. Raises OperationFailedError.
    """
    address = yield from etcd_member.read_own_address()
    if address and (aside := (yield from etcd_member.find_old_copy())):
        yield from _return_to_old_copy(address, aside)
    if not (address and (yield from etcd_member.has_etcd_data())):
        raise RefusedError(f"this machine has no data of an etcd member that hacore has set up; {ELSEWHERE_ADVICE}")
    config = yield from LoadConfig()
    members = list[EtcdMember]()

    def is_recovered() -> RequestGenerator[bool]:
        if takeover.is_recovery_requested or (yield from HasPath(etcd_member.DECISION_FILE)):
            return False
        return not config.is_pair or takeover.seen.pair_ends or (yield from read_note()) is not None

    def advance() -> RequestGenerator[bool]:
        if not (yield from is_recovered()):
            yield from steps.run_round()
        return (yield from is_recovered()) and (yield from etcd_member.has_quorum(address))

    if not (yield from HasPath(etcd_member.DECISION_FILE)):
        if not (yield from HasPath(OUTDATED_FILE)):  # such a member does not start
            members = yield from _ask_own_member(address)
            if (yield from _is_serving_alone(address, members)) and (yield from is_recovered()):
                return
        yield from _refuse_others(members)
        yield from _refuse_powered(config.node)
        yield from etcd_member.install_unit_settings()  # without them, etcd would ignore the hold and the decision
        yield from reload_units()
        yield from SyncDirectory(etcd_member.SETTINGS_DIRECTORY)  # an interrupted change of the address has not synced
        takeover.is_recovery_requested = True
    elif (yield from etcd_member.may_be_old()):  # the others may have returned since the interruption
        yield from _refuse_others([])
    steps = _RecoverySteps(config.node, takeover, members)
    if not (yield from poll(advance, FORCE_TIMEOUT_S)):
        raise OperationFailedError("etcd does not continue alone; see `journalctl -u etcd`, then try again")


class ConfirmOldCopy(MachineRequest[None], frozen=True):
    """Warn the operator that the data in this directory will be used. Raises an error unless that is accepted."""

    directory: str


def _return_to_old_copy(address: str, aside: str) -> RequestGenerator[None]:
    """Put the data from before the rejoin back, unless the new member has got its vote. Raises RefusedError."""
    if (yield from HasPath(etcd_member.DECISION_FILE)):
        return
    if (yield from etcd_member.has_etcd_data()):
        with suppress(RefusedError):
            yield from _ask_own_member(address)
            return
    yield from _refuse_others([])
    yield from _refuse_powered((yield from LoadConfig()).node)
    yield from ConfirmOldCopy(aside)
    yield from etcd_member.restore_old_copy(aside)


def change_address(address: str) -> RequestGenerator[None]:
    """Stop node and member, and let the member start at another address.

    Raises RefusedError before anything is changed, if another machine answers or is on.
    """
    yield from _refuse_others([])
    yield from _refuse_powered((yield from LoadConfig()).node)
    yield from control_unit("stop", "hacore")  # its daemons would keep calling the old addresses
    yield from etcd_member.move_to_address(address)


def _ask_own_member(address: str) -> RequestGenerator[list[EtcdMember]]:
    """Start the member, and return the members that it lists. Raises RefusedError unless it is one that votes."""
    yield from etcd_member.release_member()
    name = yield from etcd_member.read_setting("ETCD_NAME")  # the list may still have an old address
    members: list[EtcdMember] = []

    def is_voter() -> RequestGenerator[bool]:
        members[:] = yield from AskEtcdMembers(address)
        return any(member.name == name and not member.is_learner for member in members)

    # One answer decides nothing: without a quorum, systemd restarts the member every 90 s, and it then replays its log.
    if not (yield from poll(is_voter, ETCD_MEMBER_START_S)):
        raise RefusedError(f"this machine's etcd member does not run, or has not finished joining; {ELSEWHERE_ADVICE}")
    return members


def _is_serving_alone(address: str, members: list[EtcdMember]) -> RequestGenerator[bool]:
    """Whether the member confirms calls as the only voter. Raises RefusedError if it does so with others."""
    if not (yield from poll(lambda: etcd_member.has_quorum(address), ELECTION_S)):
        return False
    if len([member for member in members if not member.is_learner]) > 1:
        raise RefusedError("the store has a quorum; for a lost machine or a failed service, see `hacore status`")
    return True


class _RecoverySteps(TakeoverSteps):
    """Adds the actions that only `cluster recover` has. The operator's confirmation takes the place of the devices."""

    def __init__(self, node: str, takeover: Takeover, members: list[EtcdMember]) -> None:
        super().__init__(node, takeover)
        self._members = members
        self._steps[protocol.STOP_NODE] = lambda: control_unit("stop", "hacore")
        self._steps[protocol.RECORD_RECOVERY] = self._record_recovery

    def _are_others_off(self) -> RequestGenerator[bool]:
        """Return whether the other machines are off.

        Raises RefusedError, with member and node started again, if another machine answers after the hold.
        """
        if self._takeover.is_recovery_requested:
            try:  # a machine that has booted meanwhile may have reached the store
                yield from _refuse_others(self._members)
            except RefusedError:
                yield from etcd_member.release_member()
                if self._node:
                    yield from control_unit("start", "hacore", "--no-block")
                raise
        return True

    def _record_recovery(self) -> RequestGenerator[None]:
        generation = choose_generation((yield from etcd_member.read_generation()), (yield from ask(WallClock())))
        yield from etcd_member.record_decision(may_be_old=self._takeover.seen.noted is None, generation=generation)
        self._takeover.is_recovery_requested = False


def _refuse_powered(own_node: str) -> RequestGenerator[None]:
    """Raise RefusedError if a device reports another node on. A machine behind a cut link answers no ping."""
    powered = yield from generations.find_powered_nodes(own_node)
    if powered:
        raise RefusedError(
            f"the fence device of {powered[0]} reports on, so that machine may be running but cut off; switch it off. "
            f"If the device no longer belongs to it, delete {generations.DEVICES_FILE}"
        )


def _refuse_others(members: list[EtcdMember]) -> RequestGenerator[None]:
    urls = [*(yield from LoadConfig()).endpoints, *(member.peer_url for member in members)]
    yield from _refuse_answers(map(find_host, urls), members)


def _refuse_answers(etcd_addresses: Iterable[str], members: Sequence[EtcdMember] = ()) -> RequestGenerator[None]:
    """Raise RefusedError if an etcd member or a CRM answers on another machine. ``members``: as this one lists them."""
    listening = yield from FindListening(sorted({*etcd_addresses}))
    if listening and members:
        yield from _refuse_survivors(listening, {find_host(listed.peer_url): listed.name for listed in members})
    if found := [*(f"etcd at {host}" for host in listening), *(yield from PingNodes())]:
        raise RefusedError(f"{found[0]} still answers; switch that machine off, or see `hacore doctor`")


def _refuse_survivors(others: list[str], names: Mapping[str, str]) -> RequestGenerator[None]:
    """Raise RefusedError with the survivor that has the newest data, if all can be compared. ``names``: by address."""
    revisions = {}
    for host in ((yield from etcd_member.read_own_address()), *others):  # of equal ones, this machine continues
        revisions[host] = yield from AskRevision(host)
        # A member with a quorum may have been recovered already. Its revision then belongs to another history.
        if not revisions[host] or not names.get(host) or (yield from etcd_member.has_quorum(host)):
            return
    newest = max(revisions, key=revisions.__getitem__)
    listed = ", ".join(f"{names[host]} {revision}" for host, revision in revisions.items())
    rest = ", ".join(names[host] for host in revisions if host != newest)
    raise RefusedError(
        f"several machines have survived, and {names[newest]} has the newest data (revisions: {listed}); "
        f"run `systemctl poweroff` on {rest}, and then `hacore cluster recover` on {names[newest]}; "
        f"afterwards boot {rest}, and run `hacore node join root@{newest} --replace` there"
    )


# ----------------------------------------------------------------------------------------------------- restoring


SAVED_KEYS = (SETTINGS, RESOURCES, RULES, STATIC_STATS, IDENTITIES, NEEDED_MOUNTS)


def select_documents(snapshot: Snapshot) -> dict[str, JSON]:
    """Return the documents of a backup, besides the list of nodes: the configuration, and no replica as current."""
    return {key: snapshot[key].value for key in SAVED_KEYS if snapshot[key].revision} | distrust_replicas(snapshot)


class CreateStore(MachineRequest[list[str]], frozen=True):
    """Make new credentials, and start the first member of an empty store, unless that was done. Returns the voters."""


def restore_store(
    old_addresses: Collection[str], documents: Mapping[str, JSON], command: str, *, is_repeated: bool
) -> RequestGenerator[list[str]]:
    """Create a store with these documents, and return its voters. Raises RefusedError if an old machine answers.

    ``command`` is for the history. ``is_repeated``: an earlier run with this backup has begun to set the machine up.
    """
    joined = []
    if is_repeated and (yield from etcd_member.has_etcd_data()):
        joined = yield from AskEtcdMembers((yield from etcd_member.read_own_address()))
    yield from _refuse_answers({*old_addresses} - {find_host(member.peer_url) for member in joined})
    voters = yield from CreateStore()
    yield from write_documents(documents, command)
    # After an interruption, the store has the generation of the earlier attempt.
    if (number := (yield from etcd_member.ask_for_generation(""))) is None:
        raise StoreUnavailableError("the store did not answer with its generation", "try again")
    yield from etcd_member.write_generation(number)
    return voters


def write_documents(documents: Mapping[str, JSON], command: str) -> RequestGenerator[None]:
    """Write the documents, unless the store has a cluster. Raises StoreError."""
    snapshot = yield from CallStore(Read((MEMBERS,)))
    if not isinstance(snapshot, Snapshot):
        raise StoreUnavailableError(f"the store did not answer: {snapshot.reason}", "try again")
    if snapshot[MEMBERS].revision:
        return
    # The list of nodes comes last, because no node starts without it. One transaction might be too large for etcd.
    for key in sorted(documents, key=lambda key: key == MEMBERS):
        if not isinstance((yield from CallStore(Transact({MEMBERS: 0}, {key: documents[key]}))), Committed):
            raise StoreUnavailableError(f"the store has not confirmed the write of {key}", "try again")
    yield from RecordCommand(command)
