"""Which nodes the rule for remedies lets the master fence, with each kind of store; and the times of a crash loop."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS, STATUS
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import CrashLoop, Status
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.evidence.observations import EtcdMemberHealth
from hacore.core.manager.remedies import add_crash, find_restart_pause_s, find_stable_run_s
from hacore.core.manager.round_state import NodeObservations, RoundState
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.store_requests import Votes
from hacore.node.stores.etcd_admin import count_etcd_votes
from tests.unit.core.manager.cluster_state import make_snapshot

HANG = {"hangs/n1": {"disk": True}}
PAIR = {PAIR_KEY: {"is_pair": True}}
DEVICE = {SETTINGS: Settings(fencing={"n1": [[FenceDevice("fence_ipmilan")]]})}


def count(total: int, working: str) -> Votes:
    return Votes(total, dict.fromkeys(working.split(), 1))


ALL_THREE, TWO_OF_THREE, BOTH = count(3, "n1 n2 n3"), count(3, "n1 n2"), count(2, "n1 n2")


def judge(states: str, votes: Votes | None, more: dict[str, object], expired: str = "") -> RoundState:
    """Judge the faults of the nodes n1, n2 and so on, which are in these states."""
    nodes = {f"n{number}": state for number, state in enumerate(states.split(), 1)}
    snapshot = make_snapshot({MEMBERS: [*nodes], STATUS: Status("n2", nodes), **more})
    state = RoundState.from_snapshot("n2", snapshot, NodeObservations(votes=votes, expired=frozenset(expired.split())))
    state.judge_faults()
    return state


CASES: dict[str, tuple[str, Votes | None, Any, str]] = {
    "three nodes": ("online online online", ALL_THREE, {}, ""),
    "a node is off": ("online online unknown", TWO_OF_THREE, {}, "quorum"),
    "a node is about to be reset": ("online online fence", ALL_THREE, {}, "quorum"),
    "maintenance": ("online online maintenance", ALL_THREE, {}, "quorum"),
    "shutdown": ("online online online", ALL_THREE, {"lrm/n3": LrmStatus("shutdown")}, "quorum"),
    "an online node's member is down": ("online online online", TWO_OF_THREE, {}, "quorum"),
    "its own member is down": ("online online online", count(3, "n2 n3"), {}, ""),
    "the count cannot be right": ("online online online", count(3, "n2"), {}, "quorum"),
    "no count": ("online online online", None, {}, "unknown whether"),
    "witness": ("online online", count(3, "n1 n2 witness"), {}, ""),
    "the witness is down": ("online online", TWO_OF_THREE, {}, "quorum"),
    "external etcd": ("online online unknown", count(3, "e1 e2"), {}, ""),
    "a store without votes": ("online online unknown", Votes(), {}, ""),
    "nodes without votes": ("online online unknown online online", TWO_OF_THREE, {}, "quorum"),
    "two votes": ("online online online", Votes(4, {"n1": 2, "n2": 1, "n3": 1}), {}, "quorum"),
    "pair": ("online online", BOTH, PAIR | DEVICE, ""),
    "pair without a device": ("online online", BOTH, PAIR, "quorum"),
    "pair with one member": ("online online", count(1, "n1"), PAIR | DEVICE, "quorum"),
    "two nodes that are no pair": ("online online", BOTH, DEVICE, "quorum"),
    "no other node": ("online maintenance", Votes(), {}, "no other node"),
    "shared": ("online online online", Votes(), {"hangs/n2": {"proc:a": False}}, "same fault"),
    "no gain": ("online online", Votes(), {"hangs/n1": {"proc:gone": True}}, "not expected"),
}


@pytest.mark.parametrize("name", CASES)
def test_hanging_node_is_fenced_or_has_a_reason(name: str) -> None:
    states, votes, more, reason = CASES[name]
    state = judge(states, votes, HANG | more)
    assert state.node_condition("n1").lost == (reason == "")
    assert reason in state.status.spared.get("n1", "")


def test_of_two_nodes_with_different_faults_only_one_is_fenced() -> None:
    state = judge("online online online", ALL_THREE, HANG | {"defects/n3": {"lrm": "its LRM fails"}})
    assert (state.faulty, [*state.status.spared]) == ({"n1"}, ["n3"])


def test_same_defect_on_two_nodes_spares_only_those_that_hold_their_lock() -> None:
    defects: dict[str, object] = {f"defects/{node}": {"lrm": "its LRM fails"} for node in ("n1", "n2", "n3")}
    state = judge("online online online online", Votes(), defects, expired="n3")
    assert (state.faulty, [*state.status.spared]) == ({"n3"}, ["n1", "n2"])


@pytest.mark.parametrize("more", [{"defects/n1": {"hang": "it has hung"}}, {"hangs/n1": {"disk": False}}])
def test_hang_that_has_ended_or_is_not_overdue_is_no_fault(more: dict[str, object]) -> None:
    state = judge("online online online", Votes(), more)
    assert (state.faulty, state.status.spared, state.status.failures) == (set(), {}, {})


def test_etcd_member_belongs_to_a_node_by_its_address_or_name() -> None:
    first = EtcdMemberHealth("etcd-a", "https://10.0.0.1:2379", "")
    others = (replace(first, name=name, url="https://elsewhere:2379") for name in ("n2.example.org", "witness"))
    votes = count_etcd_votes([first, *others, replace(first, problem="refused")], {"10.0.0.1": "n1"})
    assert votes == count(4, "n1 n2 witness")


def test_pauses_of_a_crash_loop_grow_and_its_first_cause_stays() -> None:
    loop, pauses_s = CrashLoop(), []
    for number in range(9):
        loop = add_crash(loop, Reason(Cause.FAILED, "", f"cause {number}"), run_s=2, limit=3)
        pauses_s.append(find_restart_pause_s(loop.crashes, Timing()))
        assert (loop.first_cause, loop.is_looping) == ("cause 0", number > 0)
    assert pauses_s == [0, 1, 2, 4, 8, 16, 32, 60, 60]


@pytest.mark.parametrize(("runs_s", "stable_s"), [([9], 300), ([900, 2], 60), ([2, 40, 2], 160), ([2, 200], 300)])
def test_stable_run_is_much_longer_than_the_runs_of_the_loop(runs_s: list[int], stable_s: float) -> None:
    loop = CrashLoop()
    for run_s in runs_s:
        loop = add_crash(loop, Reason(Cause.FAILED, "", ""), run_s, limit=3)
    assert find_stable_run_s(loop, Timing()) == stable_s


@pytest.mark.parametrize(
    ("first_output", "second_part", "shown"), [("", "db", "late"), ("early", "db", "early"), ("", "app", "")]
)
def test_repeated_crash_supplies_the_output_that_the_first_lacks(
    first_output: str, second_part: str, shown: str
) -> None:
    loop = add_crash(CrashLoop(), Reason(Cause.FAILED, "db", "exited", output=first_output), run_s=2, limit=3)
    loop = add_crash(loop, Reason(Cause.FAILED, second_part, "exited", output="late"), run_s=2, limit=3)
    assert loop.explain().output == shown
