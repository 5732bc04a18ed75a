"""The steps by which commands change the shape of a cluster. :mod:`hacore.core.documents.shape` explains their order.

Each step can be repeated after an interruption, and raises StoreError. Without the document ETCD_KEY, hacore has not
set etcd up, and the steps leave the documents alone.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from msgspec import Struct

from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.shape import (
    ETCD_KEY,
    WITHDRAWN,
    endpoints_of,
    etcd_urls_of,
    find_host,
    has_shape_of_pair,
    permits_takeover,
    withdrawn_of,
)
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member
from hacore.core.membership.etcd_member import format_url
from hacore.core.membership.machine_requests import (
    CLIENT_PORT,
    PEER_PORT,
    AddLearner,
    AskEtcdMembers,
    CallStore,
    FindListening,
    ListEtcdMembers,
    LoadConfig,
    PromoteLearner,
    RemoveEtcdMember,
    ReportStep,
    SaveShape,
    poll,
)
from hacore.core.membership.unit_control import control_unit
from hacore.core.protocol.requests import JSON, RequestGenerator
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact

TAKEOVER_UNIT = "hacore-takeover"
SHAPE_KEYS = (MEMBERS, ETCD_KEY, PAIR_KEY)
CHANGE_TIMEOUT_S = 60.0


def join_etcd_member(endpoints: Sequence[str], name: str, address: str, *, replaces: bool) -> RequestGenerator[None]:
    """Give this machine a voting member, as `hacore node join` does.

    ``replaces``: discard a member of this name that does not work, or has another address. A pair ends only when the
    learner runs, so a machine that cannot reach the others leaves the pair as it is.
    """
    yield from _refuse_endless_pair(name)
    if replaces:
        members = yield from ListEtcdMembers(endpoints)
        for member in members:
            if member.name == name and find_host(member.peer_url) != address:
                yield from RemoveEtcdMember(endpoints, member.id)
        yield from etcd_member.discard_failing_member(endpoints, address)
    yield from etcd_member.add_learner(endpoints, name, address)
    yield from grant_vote(endpoints, name, address)


class VoteOffer(Struct, frozen=True, array_like=True):
    """What a witness needs to start its member, and cannot ask for, because it has no password."""

    address: str
    members: list[EtcdMember]
    generation: int


def offer_vote(endpoints: Sequence[str], name: str, address: str) -> RequestGenerator[VoteOffer]:
    """On a node: list the member of a witness, in place of one with that name that does not work at this address."""
    yield from _refuse_endless_pair(name)
    if (generation := (yield from etcd_member.ask_for_generation(""))) is None:
        raise StoreUnavailableError("the store does not answer", "see `hacore status`, then repeat this command")
    for member in (yield from ListEtcdMembers(endpoints)):
        if member.name == name and not (yield from _is_working_at(address, member, generation)):
            yield from RemoveEtcdMember(endpoints, member.id)
    return VoteOffer(address, (yield from AddLearner(endpoints, format_url(address, PEER_PORT))), generation)


def _is_working_at(address: str, member: EtcdMember, generation: int) -> RequestGenerator[bool]:
    if find_host(member.peer_url) != address:
        return False
    if member.is_learner:  # it confirms no call
        return bool((yield from FindListening([address])))
    return (yield from etcd_member.ask_for_generation(address)) == generation


def has_other_data(offer: VoteOffer) -> RequestGenerator[bool]:
    """On a witness: whether it has the data of another member. Raises RefusedError if it has lost the offered one's."""
    listed = etcd_member.find_member(offer.members, offer.address)
    has_data = yield from etcd_member.has_etcd_data()
    if not listed or (listed.name and not has_data):  # under its old id, it could vote twice in an election
        raise RefusedError("the invitation is for an etcd member whose data this machine lacks; make a new one")
    if listed.name or not has_data:
        return False
    own = etcd_member.find_member((yield from AskEtcdMembers(offer.address)), offer.address)
    return own is None or own.id != listed.id


def accept_vote(name: str, offer: VoteOffer) -> RequestGenerator[None]:
    """On a witness without other data: start the member."""
    if not (yield from etcd_member.has_etcd_data()):
        yield from etcd_member.write_generation(offer.generation)
    own_url = format_url(offer.address, PEER_PORT)
    others = {listed.name or listed.id: listed.peer_url for listed in offer.members if listed.peer_url != own_url}
    yield from etcd_member.start_etcd_member(name, offer.address, others | {name: own_url})


def grant_vote(endpoints: Sequence[str], name: str, address: str) -> RequestGenerator[None]:
    """Let a learner that runs vote, after ending the pair."""
    yield from enter_voter(name, address)
    yield from settle_pair(endpoints)
    yield from PromoteLearner(endpoints, format_url(address, PEER_PORT))


def _refuse_endless_pair(name: str) -> RequestGenerator[None]:
    """Raise RefusedError for a third machine of a pair that lacks ETCD_KEY. Both others could still take over."""
    if not (snapshot := (yield from _read_shape())):
        raise StoreUnavailableError("the store does not answer", "see `hacore status`, then repeat this command")
    if snapshot[PAIR_KEY].value and not etcd_urls_of(snapshot) and name not in node_names_of(snapshot):
        raise RefusedError(
            f"this pair can get no third machine, because its document {ETCD_KEY} is missing or damaged; "
            "rebuild the cluster as docs/disasters.md#backups shows"
        )


def enter_voter(name: str, address: str) -> RequestGenerator[None]:
    """Record that the machine has or should have a vote, at this address."""
    url = format_url(address, CLIENT_PORT)

    def enter(snapshot: Snapshot) -> dict[str, str]:
        urls = etcd_urls_of(snapshot)
        nodes = node_names_of(snapshot)
        if name not in {*urls, *nodes}:  # a new machine takes the place that is reserved for a witness
            urls = {other: peer_url for other, peer_url in urls.items() if peer_url or other in nodes}
        # Another machine that has had this address keeps its place, until it has joined again or is removed.
        return {other: "" if peer_url == url else peer_url for other, peer_url in urls.items()} | {name: url}

    yield from _change_voters(enter)


def remove_voter(endpoints: Sequence[str], name: str) -> RequestGenerator[None]:
    """Remove the etcd member with this name, if there is one, and record that the machine needs no vote."""
    members = yield from ListEtcdMembers(endpoints)
    for member in members:
        if member.name == name:
            yield from RemoveEtcdMember(endpoints, member.id)
    yield from _change_voters(lambda seen: {other: url for other, url in etcd_urls_of(seen).items() if other != name})


def settle_pair(endpoints: Sequence[str]) -> RequestGenerator[None]:
    """Begin or end the pair, as the shape demands. Raises OperationFailedError if a machine does not withdraw."""
    awaited: list[str] = []

    def advance() -> RequestGenerator[bool]:
        snapshot = yield from _read_shape()
        if not snapshot:
            return False
        if not etcd_urls_of(snapshot):
            return True
        if has_shape_of_pair(snapshot):
            return permits_takeover(snapshot) or (yield from _begin_pair(endpoints, snapshot))
        if not snapshot[PAIR_KEY].value:
            return True
        if permits_takeover(snapshot):
            yield from ReportStep("ending the pair: from now on, no machine takes the store over")
            yield from _write(snapshot, PAIR_KEY, {WITHDRAWN: []})
            return False
        # The voters are listed after the announcement: a machine that gets its vote later has to read that first.
        voters = {member.name for member in (yield from ListEtcdMembers(endpoints)) if not member.is_learner}
        awaited[:] = sorted(voters.difference(withdrawn_of(snapshot) or ()))
        return not awaited and (yield from _write(snapshot, PAIR_KEY, None))

    if (yield from poll(advance, CHANGE_TIMEOUT_S)):
        return
    if not awaited:
        raise StoreUnavailableError("the store does not answer", "see `hacore status`, then repeat this command")
    raise OperationFailedError(
        f"{', '.join(awaited)} may still take the store over, and the pair does not fail over until it has ended; "
        "run `systemctl start hacore hacore-takeover` there, then repeat this command"
    )


def _begin_pair(endpoints: Sequence[str], snapshot: Snapshot) -> RequestGenerator[bool]:
    """Write the document of a pair, unless etcd has a third member. Returns False if that must be tried again."""
    hosts = {find_host(member.peer_url) for member in (yield from ListEtcdMembers(endpoints))}
    if third := hosts - {*map(find_host, endpoints_of(snapshot))}:
        yield from ReportStep(f"the two nodes are no pair, because etcd has a member at {min(third)}")
        return True
    is_written = yield from _write(snapshot, PAIR_KEY, True)
    if is_written:
        yield from ReportStep("the two nodes are a pair, which relies on fence devices: docs/two-machines.md")
    return is_written


def _change_voters(change: Callable[[Snapshot], dict[str, str]]) -> RequestGenerator[None]:
    def attempt() -> RequestGenerator[bool]:
        snapshot = yield from _read_shape()
        if not snapshot:
            return False
        return not etcd_urls_of(snapshot) or (yield from _write(snapshot, ETCD_KEY, change(snapshot)))

    if not (yield from poll(attempt, CHANGE_TIMEOUT_S)):
        raise StoreUnavailableError("the store does not answer", "see `hacore status`, then repeat this command")


def _read_shape() -> RequestGenerator[Snapshot | None]:
    answer = yield from CallStore(Read(SHAPE_KEYS))
    return SnapshotFilter().require_valid(answer) if isinstance(answer, Snapshot) else None


def _write(seen: Snapshot, key: str, value: JSON) -> RequestGenerator[bool]:
    """Write one document, if the shape is still as it was seen. Returns whether the store has confirmed that."""
    write = Transact({shape_key: seen[shape_key].revision for shape_key in SHAPE_KEYS}, {key: value})
    return isinstance((yield from CallStore(write)), Committed)


def adopt_shape(endpoints: Sequence[str], *, is_pair: bool) -> RequestGenerator[None]:
    """Write both into hacore.toml, and run the takeover daemon if this machine is a node of a pair."""
    config = yield from LoadConfig()
    is_pair = is_pair and bool(config.node)
    if ({*config.endpoints}, config.is_pair) == ({*endpoints}, is_pair):
        return
    # The unit comes first, because the file's content shows whether this was done.
    if is_pair and not config.is_pair:
        yield from control_unit("enable", TAKEOVER_UNIT)
    elif config.is_pair and not is_pair:
        yield from control_unit("disable", TAKEOVER_UNIT, "--now")
    yield from SaveShape(endpoints, is_pair)
    if is_pair:
        yield from control_unit("start", TAKEOVER_UNIT, "--no-block")
