"""A machine gives up its vote only after it has claimed the departure, and it keeps a copy of its data."""

from typing import Any

import pytest

from hacore.core.daemons.takeover import Takeover
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, STATUS
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership.departure import CLAIM_KEY, can_leave, is_peer_leaving, leave_pair
from hacore.core.membership.etcd_member import OUTDATED_DIRECTORY
from hacore.core.membership.machine_requests import CallStore, Pause
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key
from hacore.interlock.locks import Lock, agent_lock_key
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.membership.scripted_machine import (
    LOG_FILE,
    OWN,
    PEER,
    THIRD,
    A,
    B,
    ScriptedMachine,
    as_learner,
    make_member,
)

COMMIT_CLAIM = f"commit {CLAIM_KEY}"
REMOVAL = f"RemoveEtcdMember id-a through {B}"
PEER_LEAVES = {CLAIM_KEY: "b", heartbeat_key("b"): {DEPARTED: True}}
FROZEN = Status(services={"ct:1": ServiceRecord("freeze", "a", "7")})


@pytest.fixture
def machine(machine: ScriptedMachine) -> ScriptedMachine:
    """A machine whose daemons have shut down."""
    machine.note()
    machine.put({heartbeat_key("a"): {DEPARTED: True}})
    return machine


@pytest.mark.parametrize(
    ("documents", "is_spare"),
    [
        ({}, True),
        ({STATUS: FROZEN, "lrm/a": make_lrm_status("ct:1", "7", result="success")}, True),
        ({STATUS: FROZEN}, False),
        ({agent_lock_key("a"): Lock("a", 1).to_document()}, False),
        ({heartbeat_key("a"): {}}, False),
        ({heartbeat_key("b"): {DEPARTED: True}}, True),
        ({PAIR_KEY: False}, False),
    ],
)
def test_vote_is_spare_if_services_have_verifiably_stopped(
    machine: ScriptedMachine, documents: dict[str, Any], is_spare: bool
) -> None:
    machine.put(documents)
    assert can_leave(machine.snapshot, "a") == is_spare
    machine.run(leave_pair(Takeover()))
    assert (REMOVAL in machine.effects) == is_spare
    assert not machine.list_asked(Pause)


@pytest.mark.parametrize("has_returned", [False, True])
@pytest.mark.parametrize("claimant", [None, "a", "b", "removed", ["damaged"]])
def test_claim_of_the_peer_lasts_until_it_returns(machine: ScriptedMachine, claimant: Any, has_returned: bool) -> None:
    machine.put({MEMBERS: ["a", "b"], CLAIM_KEY: claimant})
    machine.put({heartbeat_key(node): {DEPARTED: not has_returned} for node in ("a", "b", "removed")})
    assert is_peer_leaving(machine.snapshot, "a") == (claimant == "b" and not has_returned)


def test_paused_member_is_copied_before_its_removal(machine: ScriptedMachine) -> None:
    machine.files[f"{OUTDATED_DIRECTORY}/member/snap"] = "of the last departure"
    machine.before[REMOVAL] = lambda: machine.files.update({LOG_FILE: "with its own removal"})
    machine.run(leave_pair(Takeover()))
    assert machine.has_done(
        COMMIT_CLAIM,
        "RemovePath current.json",
        "kill --signal=STOP etcd",
        "CopyPath hacore hacore.outdated",
        "kill --signal=CONT etcd",
        f"MoveLeader id-b through {A}",
        REMOVAL,
        COMMIT_CLAIM,
    )
    assert {path: text for path, text in machine.files.items() if "/member/" in path} == {LOG_FILE: "old"}
    assert machine.get(CLAIM_KEY) is None
    assert not machine.list_asked(Pause)


def test_only_one_of_two_simultaneous_claims_succeeds(machine: ScriptedMachine) -> None:
    machine.before[COMMIT_CLAIM] = lambda: machine.put(PEER_LEAVES)
    machine.run(leave_pair(Takeover()))
    assert machine.effects == [COMMIT_CLAIM]
    assert machine.get(CLAIM_KEY) == "b"


def test_last_voter_stays_if_the_peer_has_left_just_before_the_read(machine: ScriptedMachine) -> None:
    call_store = machine.answers[CallStore]

    def answer_after_the_departure(request: CallStore[Any]) -> object:
        machine.members = [OWN]
        return call_store(request)

    machine.answers[CallStore] = answer_after_the_departure
    machine.run(leave_pair(Takeover()))
    assert machine.effects == []


def test_claim_is_repeated_until_the_store_confirms_it(machine: ScriptedMachine) -> None:
    machine.failing = {COMMIT_CLAIM}
    machine.answers[Pause] = lambda _: machine.failing.clear()
    machine.run(leave_pair(Takeover()))
    assert machine.has_done(COMMIT_CLAIM, COMMIT_CLAIM, REMOVAL)


@pytest.mark.parametrize("obstacle", ["no quorum", "the peer leaves", "the peer rejoins", "no list"])
def test_departure_waits_for_an_obstacle_that_may_end(machine: ScriptedMachine, obstacle: str) -> None:
    match obstacle:
        case "no quorum":
            del machine.stores[A]
        case "the peer leaves":
            machine.put(PEER_LEAVES)
        case "the peer rejoins":
            machine.members = [OWN, as_learner(PEER)]
        case "no list":
            machine.lists[A] = []
    machine.run(leave_pair(Takeover()))
    assert machine.effects == []
    assert machine.list_asked(Pause)


def test_learner_of_a_failed_invitation_is_removed_before_the_departure(machine: ScriptedMachine) -> None:
    machine.members = [OWN, PEER, as_learner(THIRD)]
    machine.run(leave_pair(Takeover()))
    assert machine.has_done(f"RemoveEtcdMember id-c through {A}", COMMIT_CLAIM, REMOVAL)


@pytest.mark.parametrize("obstacle", ["services", "no member"])
def test_machine_that_cannot_leave_removes_no_learner(machine: ScriptedMachine, obstacle: str) -> None:
    if obstacle == "services":
        machine.put({STATUS: FROZEN})
        machine.members = [OWN, PEER, as_learner(THIRD)]
    else:
        machine.members = [PEER, THIRD, as_learner(make_member("d", "192.0.2.4"))]
    machine.run(leave_pair(Takeover()))
    assert machine.effects == []


@pytest.mark.parametrize("members", [[OWN], [OWN, PEER, THIRD]])
def test_vote_is_kept_at_once_unless_two_members_vote(machine: ScriptedMachine, members: list[EtcdMember]) -> None:
    machine.members = members
    machine.run(leave_pair(Takeover()))
    assert machine.effects == []
    assert not machine.list_asked(Pause)


def test_member_continues_with_its_vote_if_the_copy_fails(machine: ScriptedMachine) -> None:
    machine.failing = {"CopyPath hacore hacore.outdated"}
    machine.run(leave_pair(Takeover()))
    assert machine.effects[-2:] == ["kill --signal=CONT etcd", "RemovePath hacore.outdated"]
    assert "keeps its vote" in machine.reports[-1]


def test_claim_that_cannot_be_ended_is_reported(machine: ScriptedMachine) -> None:
    del machine.stores[B]
    machine.run(leave_pair(Takeover()))
    assert "does not answer" in machine.reports[0]
    assert machine.effects[-1] == "RenamePath hacore.outdated hacore"
