"""A third machine gets its vote only after the pair has ended, and a pair begins only without a third member."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY
from hacore.core.documents.generation import GENERATION_KEY, Generation
from hacore.core.documents.shape import ETCD_KEY, WITHDRAWN
from hacore.core.errors import OperationFailedError, RefusedError, StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership import etcd_member, shape_changes
from hacore.core.membership.machine_requests import CallStore, FindListening, MachineConfig, Pause, SaveShape
from hacore.core.membership.shape_changes import VoteOffer
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.store_requests import Unavailable
from tests.unit.core.membership.scripted_machine import (
    ANY_MEMBER,
    LOG_FILE,
    OWN,
    PEER,
    THIRD,
    URLS,
    A,
    B,
    C,
    ScriptedMachine,
    as_learner,
    as_unstarted,
    make_member,
    make_store,
)

ENDPOINTS = [PEER.client_url]
THREE_URLS = URLS | {"c": THIRD.client_url}
COMMIT_PAIR = f"commit {PAIR_KEY}"
ELSEWHERE = "192.0.2.9"


def test_third_machine_votes_after_both_others_have_withdrawn(machine: ScriptedMachine) -> None:
    machine.remove(LOG_FILE)
    machine.answers[Pause] = lambda _: machine.put({PAIR_KEY: {WITHDRAWN: ["a", "b"]}})
    machine.run(shape_changes.join_etcd_member(ENDPOINTS, "c", C, replaces=False))
    assert machine.has_done(
        f"AddLearner {C}", "restart etcd", f"commit {ETCD_KEY}", COMMIT_PAIR, COMMIT_PAIR, f"PromoteLearner {C}"
    )
    assert machine.reports == ["ending the pair: from now on, no machine takes the store over"]
    assert machine.get(PAIR_KEY) is None
    assert machine.get(ETCD_KEY) == THREE_URLS


@pytest.mark.parametrize(("pair", "awaited"), [(True, "a, b"), ({WITHDRAWN: ["a"]}, "b")])
def test_third_machine_gets_no_vote_while_another_may_take_over(
    machine: ScriptedMachine, pair: Any, awaited: str
) -> None:
    machine.put({PAIR_KEY: pair})
    with pytest.raises(OperationFailedError, match=f"^{awaited} may still take the store over"):
        machine.run(shape_changes.grant_vote(ENDPOINTS, "c", C))
    assert f"PromoteLearner {C}" not in machine.effects


def test_node_that_has_lost_its_vote_need_not_withdraw(machine: ScriptedMachine) -> None:
    machine.put({PAIR_KEY: {WITHDRAWN: ["a"]}, ETCD_KEY: THREE_URLS})
    machine.members = [OWN]
    machine.run(shape_changes.settle_pair(ENDPOINTS))
    assert machine.get(PAIR_KEY) is None


def test_pair_has_not_ended_until_the_store_confirms_that(machine: ScriptedMachine) -> None:
    machine.put({PAIR_KEY: {WITHDRAWN: ["a", "b"]}, ETCD_KEY: THREE_URLS})
    machine.failing = {COMMIT_PAIR}
    with pytest.raises(StoreUnavailableError):
        machine.run(shape_changes.settle_pair(ENDPOINTS))


@pytest.mark.parametrize(("replaces", "removed"), [(False, []), (True, ["id-moved", "id-a"])])
def test_only_replace_discards_the_members_of_this_machine(
    machine: ScriptedMachine, replaces: bool, removed: list[str]
) -> None:
    machine.members.append(replace(make_member("a", ELSEWHERE), id="id-moved"))
    machine.lists[A] = []
    machine.run(shape_changes.join_etcd_member(ENDPOINTS, "a", A, replaces=replaces))
    assert [effect.split()[1] for effect in machine.effects if effect.startswith("RemoveEtcdMember")] == removed
    assert (LOG_FILE in machine.files) != replaces


def test_replace_keeps_a_member_that_works(machine: ScriptedMachine) -> None:
    machine.run(shape_changes.join_etcd_member(ENDPOINTS, "a", A, replaces=True))
    assert machine.members == [OWN, PEER]


def test_pair_without_a_list_of_its_voters_takes_only_its_own_nodes(machine: ScriptedMachine) -> None:
    machine.put({ETCD_KEY: None})
    for steps in (
        shape_changes.join_etcd_member(ENDPOINTS, "c", C, replaces=True),
        shape_changes.offer_vote([], "c", C),
    ):
        with pytest.raises(RefusedError, match="can get no third machine"):
            machine.run(steps)
        assert machine.effects == []
    machine.run(shape_changes.join_etcd_member(ENDPOINTS, "a", A, replaces=False))
    assert not any(effect.startswith("commit") for effect in machine.effects)
    machine.put({PAIR_KEY: None})
    machine.run(shape_changes.offer_vote(ENDPOINTS, "c", C))


@pytest.mark.parametrize("step", ["join", "enter", "settle"])
def test_nothing_changes_without_the_store(machine: ScriptedMachine, step: str) -> None:
    steps: dict[str, RequestGenerator[None]] = {
        "join": shape_changes.join_etcd_member(ENDPOINTS, "c", C, replaces=True),
        "enter": shape_changes.enter_voter("c", C),
        "settle": shape_changes.settle_pair(ENDPOINTS),
    }
    del machine.stores[ANY_MEMBER]
    with pytest.raises(StoreUnavailableError):
        machine.run(steps[step])
    assert machine.effects == []


def test_no_vote_is_offered_without_the_generation(machine: ScriptedMachine) -> None:
    call_store = machine.answers[CallStore]

    def answer_once(request: CallStore[Any]) -> object:
        machine.answers[CallStore] = Unavailable("no quorum")
        return call_store(request)

    machine.answers[CallStore] = answer_once
    with pytest.raises(StoreUnavailableError):
        machine.run(shape_changes.offer_vote(ENDPOINTS, "c", C))


@pytest.mark.parametrize(
    ("listed", "generation", "listening", "is_kept"),
    [
        (THIRD, 7, [C], True),
        (THIRD, 6, [C], False),
        (make_member("c", ELSEWHERE), 7, [C], False),
        (as_learner(THIRD), 0, [C], True),
        (as_learner(THIRD), 0, [], False),
    ],
)
def test_offer_replaces_a_witness_that_does_not_work_at_its_address(
    machine: ScriptedMachine, listed: EtcdMember, generation: int, listening: list[str], is_kept: bool
) -> None:
    machine.put({GENERATION_KEY: Generation(7)})
    machine.members.append(listed)
    machine.stores[C] = make_store(generation)
    machine.answers[FindListening] = listening
    offer = machine.run(shape_changes.offer_vote(ENDPOINTS, "c", C))
    witness = listed if is_kept else replace(as_unstarted(THIRD), id="id-new")
    assert offer == VoteOffer(C, [OWN, PEER, witness], 7)


@pytest.mark.parametrize("members", [[PEER], [OWN, PEER]])
def test_witness_without_data_does_not_take_the_id_of_a_started_member(
    machine: ScriptedMachine, members: list[EtcdMember]
) -> None:
    machine.remove(LOG_FILE)
    with pytest.raises(RefusedError, match="whose data this machine lacks"):
        machine.run(shape_changes.has_other_data(VoteOffer(A, members, 7)))


@pytest.mark.parametrize(
    ("offered", "has_data", "own_list", "is_other"),
    [
        (OWN, True, [], False),
        (as_unstarted(OWN), False, [], False),
        (as_unstarted(OWN), True, [OWN], False),
        (as_unstarted(OWN), True, [replace(OWN, id="id-old")], True),
        (as_unstarted(OWN), True, [], True),
    ],
)
def test_data_of_a_witness_must_belong_to_the_offered_member(
    machine: ScriptedMachine, offered: EtcdMember, has_data: bool, own_list: list[EtcdMember], is_other: bool
) -> None:
    if not has_data:
        machine.remove(LOG_FILE)
    machine.lists[A] = own_list
    assert machine.run(shape_changes.has_other_data(VoteOffer(A, [offered, PEER], 7))) == is_other


def test_only_an_empty_witness_takes_the_offered_generation(machine: ScriptedMachine) -> None:
    offer = VoteOffer(A, [as_unstarted(OWN), PEER, as_unstarted(THIRD)], 7)
    machine.run(shape_changes.accept_vote("a", offer))
    assert machine.generation == 0
    machine.remove(LOG_FILE)
    machine.run(shape_changes.accept_vote("a", offer))
    assert machine.has_done("WriteFile generation", "restart etcd")
    cluster = machine.run(etcd_member.read_setting("ETCD_INITIAL_CLUSTER"))
    assert cluster == f"b={PEER.peer_url},id-c={THIRD.peer_url},a={OWN.peer_url}"


@pytest.mark.parametrize(
    ("before", "name", "after"),
    [
        (URLS | {"b": "", "witness": ""}, "c", THREE_URLS | {"b": ""}),
        (URLS | {"witness": PEER.peer_url}, "c", THREE_URLS | {"witness": PEER.peer_url}),
        (URLS | {"c": "", "witness": ""}, "c", THREE_URLS | {"witness": ""}),
        ({"a": OWN.client_url, "witness": ""}, "b", URLS | {"b": THIRD.client_url, "witness": ""}),
        (URLS | {"b": THIRD.client_url}, "c", THREE_URLS | {"b": ""}),
    ],
)
def test_new_voter_takes_only_the_reserved_place_and_its_address(
    machine: ScriptedMachine, before: dict[str, str], name: str, after: dict[str, str]
) -> None:
    machine.put({ETCD_KEY: before})
    machine.run(shape_changes.enter_voter(name, C))
    assert machine.get(ETCD_KEY) == after


def test_voter_that_is_entered_at_the_same_time_is_kept(machine: ScriptedMachine) -> None:
    machine.before[f"commit {ETCD_KEY}"] = lambda: machine.put({ETCD_KEY: THREE_URLS})
    machine.run(shape_changes.enter_voter("d", ELSEWHERE))
    assert [*machine.get(ETCD_KEY)] == ["a", "b", "c", "d"]


def test_pair_begins_after_the_third_voter_is_removed(machine: ScriptedMachine) -> None:
    machine.put({PAIR_KEY: None, ETCD_KEY: THREE_URLS})
    machine.members.append(THIRD)
    machine.run(shape_changes.remove_voter(ENDPOINTS, "c"))
    assert machine.effects == [f"RemoveEtcdMember id-c through {B}", f"commit {ETCD_KEY}"]
    machine.run(shape_changes.settle_pair(ENDPOINTS))
    assert machine.get(PAIR_KEY) is True
    assert "are a pair" in machine.reports[0]
    machine.run(shape_changes.settle_pair(ENDPOINTS))
    assert machine.effects == []


def test_no_pair_begins_while_etcd_has_a_third_member(machine: ScriptedMachine) -> None:
    machine.put({PAIR_KEY: None})
    machine.members += [as_learner(THIRD), as_learner(make_member("d", ELSEWHERE))]
    machine.run(shape_changes.settle_pair(ENDPOINTS))
    assert machine.effects == []
    assert machine.reports == [f"the two nodes are no pair, because etcd has a member at {C}"]


@pytest.mark.parametrize("change", [{MEMBERS: ["a", "b", "c"]}, {ETCD_KEY: THREE_URLS}])
def test_no_pair_begins_if_a_third_machine_joins_at_the_same_time(
    machine: ScriptedMachine, change: dict[str, Any]
) -> None:
    machine.put({PAIR_KEY: None})
    machine.before[COMMIT_PAIR] = lambda: machine.put(change)
    machine.run(shape_changes.settle_pair(ENDPOINTS))
    assert machine.get(PAIR_KEY) is None
    assert machine.reports == []


@pytest.mark.parametrize(
    ("was_pair", "endpoints", "is_pair", "effects"),
    [
        (False, [OWN.client_url], True, ["enable hacore-takeover", "SaveShape", "start --no-block hacore-takeover"]),
        (True, [OWN.client_url], False, ["disable --now hacore-takeover", "SaveShape"]),
        (True, ENDPOINTS, True, ["SaveShape", "start --no-block hacore-takeover"]),
        (False, ENDPOINTS, False, ["SaveShape"]),
        (True, [OWN.client_url], True, []),
    ],
)
def test_takeover_daemon_is_enabled_before_the_shape_is_saved(
    machine: ScriptedMachine, was_pair: bool, endpoints: list[str], is_pair: bool, effects: list[str]
) -> None:
    machine.config = MachineConfig("a", [OWN.client_url], was_pair)
    machine.run(shape_changes.adopt_shape(endpoints, is_pair=is_pair))
    assert machine.effects == effects
    assert all(saved == SaveShape(endpoints, is_pair) for saved in machine.list_asked(SaveShape))


def test_witness_runs_no_takeover_daemon(machine: ScriptedMachine) -> None:
    machine.config = MachineConfig("", ENDPOINTS, is_pair=False)
    machine.run(shape_changes.adopt_shape(ENDPOINTS, is_pair=True))
    assert machine.effects == []
