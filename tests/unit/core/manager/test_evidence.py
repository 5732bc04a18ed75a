"""The evidence on which the master admits, moves and forgets a service."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import ADMITTED, STATUS, machine_key
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import UNREADABLE, Disarm, PowerRecord, ServiceRecord, StuckNode, status_of
from hacore.core.documents.node_reports import DEFECTS_REPORT, PRESENCE_REPORT
from hacore.core.documents.operator_documents import Command
from hacore.core.documents.resources import Admitted, Resource, admitted_of
from hacore.core.documents.rules import NodeAffinity
from hacore.core.documents.service_facts import collect_facts
from hacore.core.manager import nodes
from hacore.core.manager.admission import admit, apply_admitted
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.round import _build_decision
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.services import ACTIONS, FACTS, ServiceStep
from hacore.core.protocol.description_requests import ServiceDescription
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Health
from hacore.core.protocol.store_requests import Votes
from hacore.core.protocol.table import CompiledTable, Fact
from hacore.core.protocol.tables import MAINTENANCE_REQUESTED, SERVICES_MAY_HAVE_MOVED, node_table
from hacore.core.protocol.tables.service_table import (
    ASSIGN_FOUND_NODE,
    CHANGE_HELD_BACK,
    CONFIGURED_ELSEWHERE,
    END_RELEASES,
    FENCE_IF_STUCK,
    FOUND_ELSEWHERE,
    NODE_LOST,
    NODE_OVERDUE,
    REBALANCE,
    RECORD_RELEASE,
    RECORD_RUNNING,
    RELEASE_OUTDATED,
    REPORT_BLOCKED,
    REPORT_FOUND_ELSEWHERE,
    SERVICE,
    START_RECORDED,
    SUCCEEDED,
)
from hacore.interlock.locks import Lock, agent_lock_key
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.manager.cluster_state import (
    MASTER_NODE,
    NODES,
    WEB,
    ClusterState,
    cluster_with,
    configured_cluster,
    only_event,
    with_rules,
)


def describe(sid: str, config: Any) -> ServiceDescription:
    """Describe a service that uses one disk per letter. The disk ? stands for a missing driver."""
    disks = tuple(config.get("disks", ""))
    return ServiceDescription(False, sid.startswith("ocf:"), disks, disks, is_complete="?" not in disks)


def begin_round(cluster: ClusterState, more: dict[str, object] | None = None) -> RoundState:
    snapshot = with_documents(cluster.snapshot(), dump(more or {}))
    state = RoundState.from_snapshot(MASTER_NODE, snapshot, cluster.observations)
    state.facts = collect_facts(snapshot, describe)
    return state


def make_cluster(condition: str) -> ClusterState:
    """Return a cluster whose node n1 is in this condition."""
    cluster = ClusterState(locks={"n1": Lock("n1")})
    if condition in {"idle", "expired"}:
        cluster.expire("n1")
    if condition == "fenced":
        cluster.fence("n1")
    elif condition not in {"online", "idle"}:
        cluster.lose_nodes("n1", condition=condition)
    return cluster


# ------------------------------------------------------------------------------------------------------------ nodes


@pytest.mark.parametrize("condition", ["online", "idle", "lost", "overdue", "expired", "fenced", "off"])
def test_search_needs_each_node_whose_services_may_run(condition: str) -> None:
    cluster = make_cluster(condition)
    cluster.members = ["n3", "n4"]
    asked = {} if condition in {"expired", "fenced", "off"} else {"n1": "absent"}
    assert begin_round(cluster).collect_reports("ct:1", "7", "n2") == {**asked, "n3": "absent", "n4": ""}


@pytest.mark.parametrize("condition", ["fenced", "off"])
def test_decision_depends_on_the_lock_of_a_node_that_is_down(condition: str) -> None:
    cluster = make_cluster(condition)
    cluster.add(WEB, "started", "n2")
    assert agent_lock_key("n1") in _build_decision(begin_round(cluster)).basis
    decision = cluster.decide()
    assert {STATUS, agent_lock_key("n1"), *decision.writes} == decision.basis.keys()
    assert not decision.confirmed_off


def test_confirmation_is_passed_on() -> None:
    state = begin_round(make_cluster("lost"))
    state.powered_off.add("n1")
    assert _build_decision(state).confirmed_off == {"n1"}


def test_power_on_is_passed_on() -> None:
    state = begin_round(make_cluster("fenced"))
    state.power_ons["n1"] = PowerRecord("switched_on")
    assert _build_decision(state).power_ons == {"n1": PowerRecord("switched_on")}


def test_power_off_does_not_count_for_the_node_of_an_added_service() -> None:
    cluster = make_cluster("off")
    cluster.resources[WEB] = Resource("n1")
    assert cluster.decide().holders == {"n1"}


@pytest.mark.parametrize(("state", "is_asked"), [("started", True), ("stopped", False)])
def test_search_needs_an_expired_node_on_which_the_service_was_left_running(state: str, is_asked: bool) -> None:
    cluster = make_cluster("online")
    cluster.status.services[WEB] = ServiceRecord(state, "n1", "7")
    left_running = cluster.decide_status().left_running
    cluster = make_cluster("expired")
    cluster.status.left_running = left_running
    cluster.add(WEB, "new", "n2")
    assert ("n1" in begin_round(cluster).collect_reports(WEB, "7", "n2")) == is_asked


def test_only_a_stuck_node_without_an_obstacle_is_evacuated() -> None:
    state = begin_round(ClusterState())
    state.status.stuck = {"n1": StuckNode([WEB]), "n2": StuckNode(["proc:db"], "the store would lose its quorum")}
    assert [state.node_condition(node).is_evacuated for node in ("n1", "n2", "n3")] == [True, False, False]


def test_only_a_node_that_is_listed_has_lost_a_network() -> None:
    state = begin_round(ClusterState())
    state.status.lost_networks = {"n1": ["192.0.2.0/24"]}
    assert [state.node_condition(node).has_lost_network for node in ("n1", "n2")] == [True, False]


def test_move_to_a_preferred_node_is_no_failure_of_the_node_that_is_left() -> None:
    cluster = ClusterState()
    cluster.add_running(WEB)
    status = cluster.decide_status(with_rules(home=NodeAffinity([WEB], {"n2": 1}))(cluster.snapshot()))
    assert (status.services[WEB].target, status.failures) == ("n2", {})


def test_power_off_does_not_count_for_a_node_that_has_received_a_service() -> None:
    cluster = make_cluster("off")
    cluster.add("proc:a", "stopped", "n1", "6", resource=Resource("n1", "disabled"))
    cluster.add(WEB, "started", "n2")
    cluster.put_report(WEB, node="n2", result="down", holder="n1")
    decision = cluster.decide()
    assert ({*decision.holders}, decision.writes[STATUS]["services"][WEB]["node"]) == ({"n1"}, "n1")
    assert only_event(decision, "service_followed") == {"sid": WEB, "node": "n2", "target": "n1"}


def test_node_with_a_defect_or_a_command_is_lost_but_not_fenced() -> None:
    state = begin_round(ClusterState(), {DEFECTS_REPORT.key("n1"): {"watchdog": "absent"}})
    state.observations = replace(state.observations, expired=frozenset({"n1"}))
    state.judge_faults()
    state.fence_commands["n2"] = Command(1, "")
    found = [(it.online, it.lost, it.overdue, it.fenced) for it in map(state.node_condition, ("n1", "n2"))]
    assert found == [(False, True, True, False), (False, True, False, False)]


@pytest.mark.parametrize("obstacle", ["", "guarded", "not overdue", "disarmed", "master"])
def test_overdue_node_is_powered_off_for_a_frozen_service(obstacle: str) -> None:
    cluster = make_cluster("lost" if obstacle == "not overdue" else "overdue")
    cluster.give_devices(*NODES)
    cluster.add(WEB, "started" if obstacle == "guarded" else "freeze")
    cluster.status.disarm = Disarm("freeze", "disarmed") if obstacle == "disarmed" else None
    state = begin_round(cluster)
    state.own_node = "n1" if obstacle == "master" else "n3"
    assert nodes.next_to_power_off(state) == ("" if obstacle else "n1")


@pytest.mark.parametrize(
    ("condition", "record", "requested", "is_needed"),
    [
        ("lost", ServiceRecord("fence", "n1", "7"), "started", True),
        ("lost", ServiceRecord("fence", "n1", "7"), "stopped", False),
        ("lost", ServiceRecord("fence", "n1", "7"), None, False),
        ("lost", ServiceRecord("migrate", "n2", "7", target="n1"), "started", True),
        ("lost", ServiceRecord("new", "n2", "7"), "started", True),
        ("lost", ServiceRecord("freeze", "n2", "7"), "started", False),
        ("lost", ServiceRecord("freeze", "n1", "7"), "stopped", True),
        ("booted", ServiceRecord("freeze", "n1", "7"), "stopped", False),
        ("booted", ServiceRecord("fence", "n1", "7"), "started", True),
        ("commanded", ServiceRecord("fence", "n1", "7"), "stopped", True),
        ("online", ServiceRecord("fence", "n1", "7"), "stopped", True),
    ],
)
def test_marked_node_that_may_be_booting_is_powered_off_only_for_a_service_or_an_operator(
    condition: str, record: ServiceRecord, requested: Any, is_needed: bool
) -> None:
    cluster = make_cluster("lost" if condition in {"lost", "commanded"} else "online")
    cluster.give_devices("n1")
    cluster.add("proc:idle", "stopped", "n1", "6", resource=Resource("n1", "stopped"))
    cluster.status.nodes["n1"] = "fence"
    cluster.status.services[WEB] = record
    if requested:
        cluster.resources[WEB] = Resource(record.node, requested)
    if condition == "commanded":
        cluster.status.power["n1"] = PowerRecord("commanded")
    state = begin_round(cluster, {machine_key("n1"): {}} if condition == "booted" else {})
    assert nodes.next_to_power_off(state) == ("n1" if is_needed else "")


# ---------------------------------------------------------------------------------------------------------- records


@pytest.mark.parametrize(
    ("state", "condition", "lrm", "is_kept"),
    [
        (UNREADABLE, "online", LrmStatus(), True),
        ("started", "online", LrmStatus("restart"), False),
        ("migrate", "lost", LrmStatus(), True),
        ("migrate", "expired", LrmStatus(), False),
        ("migrate", "online", make_lrm_status(WEB, "7", result="success"), False),
        ("freeze", "expired", LrmStatus("restart"), True),
        ("freeze", "off", LrmStatus("restart"), False),
        ("freeze", "lost", LrmStatus("restart", 1), False),
        ("freeze", "lost", LrmStatus("active"), False),
    ],
)
def test_record_is_kept_while_a_search_would_miss_it(state: str, condition: str, lrm: LrmStatus, is_kept: bool) -> None:
    cluster = make_cluster(condition)
    cluster.status.services[WEB], cluster.lrms["n1"] = ServiceRecord(state, "n1", "7"), lrm
    assert (WEB in cluster.decide_status().services) == is_kept


@pytest.mark.parametrize("is_disarmed", [False, True])
def test_disarm_or_repeated_decision_admits_changes_but_no_records(is_disarmed: bool) -> None:
    cluster = configured_cluster()
    cluster.add("unit:a", "freeze")
    cluster.status.disarm = Disarm("freeze", "disarmed") if is_disarmed else None
    cluster.observe(repeated=not is_disarmed)
    after = cluster.apply()
    assert [*status_of(after).services] == [*admitted_of(after)] == ["unit:a"]


# -------------------------------------------------------------------------------------------------------- admission

A, B = "ocf:a", "ocf:b"


class Admissions:
    """Successive decisions. At first, A runs on n1 with the disk x."""

    def __init__(self) -> None:
        self.cluster = ClusterState()
        self.resources = self.cluster.resources
        self.admitted: dict[str, Admitted] = {}
        self.configure(A, "x")
        assert self.decide() == {}

    @property
    def records(self) -> dict[str, ServiceRecord]:
        return self.cluster.status.services

    def configure(self, sid: str, disks: str, **fields: Any) -> None:
        self.resources[sid] = Resource("n1", config={"disks": disks}, **fields)

    def decide(self, **answers: str) -> dict[str, str]:
        """Return why services are held back, after these answers of nodes to the current searches."""
        searches = [entry.proposal_id for entry in self.admitted.values()]
        reports = {PRESENCE_REPORT.key(node): dict.fromkeys(searches, answer) for node, answer in answers.items()}
        state = begin_round(self.cluster, {ADMITTED: self.admitted, **reports})
        for sid in admit(state, state.resources.keys() - state.status.services.keys()):
            state.status.services[sid] = ServiceRecord("started", "n1", "7")
        self.cluster.status, self.admitted, self.events = state.status, state.admitted, state.events
        return state.status.held_back

    def get_effective(self, sid: str = A) -> Resource:
        return apply_admitted(self.resources, self.admitted)[sid]


@pytest.fixture
def master() -> Admissions:
    return Admissions()


def test_service_waits_until_the_holder_of_its_disk_has_no_record(master: Admissions) -> None:
    master.configure(B, "xy")
    assert master.decide() == {B: "its configuration conflicts with ocf:a"}
    assert [event.fields for event in master.events] == [{"sid": B, "reason": master.decide()[B]}]
    assert not master.events
    state = begin_round(master.cluster, {ADMITTED: master.admitted})
    admit(state, ())  # a decision that creates no records
    assert B in state.status.held_back
    del master.resources[A]
    assert master.get_effective(B).config == {"disks": "xy"}
    assert ([*master.decide()], [*master.records], [*master.admitted]) == ([B], [A], [A])
    del master.records[A]
    assert (master.decide(), [*master.records]) == ({}, [B])


@pytest.mark.parametrize("first", [B, "ct:1"])
def test_only_one_of_two_new_services_gets_a_disk(master: Admissions, first: str) -> None:
    master.configure(first, "y")
    master.configure("ocf:c", "y")
    assert [*master.decide()] == [*master.decide()] == ["ocf:c"]
    assert (first in master.admitted) == (first == B)
    del master.resources["ocf:c"]
    assert not master.decide()


def test_unknown_uses_may_conflict_with_anything(master: Admissions) -> None:
    master.configure(B, "?")
    assert "driver for ocf:b" in master.decide()[B]
    master.admitted[A].earlier_configs = [{"disks": "?"}]
    master.configure(A, "")
    master.configure(B, "y")
    assert [*master.decide()] == [B]
    assert "driver for ocf:a" in master.decide()[B]


def test_change_takes_effect_when_all_other_nodes_report_it_absent(master: Admissions) -> None:
    before = master.get_effective()
    master.configure(A, "y", version=2, restart_version=2)
    for answer in ("", "running", "unknown"):
        assert "n2" in master.decide(n2=answer, n3="absent")[A]
        assert (master.get_effective(), bool(master.events)) == (before, bool(answer))
    assert not master.decide(n2="absent", n3="absent")
    assert master.get_effective() == master.resources[A]


@pytest.mark.parametrize("meanwhile", ["other change", "undone", "conflict"])
def test_reports_about_an_interrupted_search_do_not_count(master: Admissions, meanwhile: str) -> None:
    master.configure(B, "z")
    master.configure(A, "y")
    master.decide()
    master.configure(A, {"other change": "w", "undone": "x", "conflict": "z"}[meanwhile])
    master.decide()
    assert bool(master.admitted[A].proposal_id or master.admitted[A].proposed_config) == (meanwhile == "other change")
    master.configure(A, "y")
    assert "not yet checked" in master.decide(n2="absent", n3="absent")[A]


@pytest.mark.parametrize(
    ("version", "searched", "lost", "is_admitted"),
    [(1, 1, (), True), (2, 1, (), False), (0, 0, (), False), (1, 1, ("n2",), False)],
)
def test_waived_search_covers_one_version_and_no_lost_node(
    master: Admissions, version: int, searched: int, lost: tuple[str, ...], is_admitted: bool
) -> None:
    master.cluster.lose_nodes(*lost)
    master.configure(A, "xy", version=version, searched_version=searched)
    assert (not master.decide()) == is_admitted
    assert not master.admitted[A].earlier_configs


def test_restart_needs_no_search(master: Admissions) -> None:
    master.configure(A, "x", version=1, restart_version=1)
    assert (master.decide(), master.get_effective().restart_version) == ({}, 1)
    master.admitted[A].revision = 1
    master.decide()
    assert master.admitted[A].revision == 1


@pytest.mark.parametrize(
    ("state", "evidence", "target", "has_stopped"),
    [
        *(("started", "success", "", False), ("started", "down", "", True), ("started", "fenced", "", False)),
        *(("request_stop", "stuck", "", False), ("request_stop", "success", "", True), ("stopped", "", "", True)),
        *(("fence", "", "", False), ("fence", "fenced", "", True), ("fence", "fenced", "n2", False)),
        ("migrate", "success", "n2", False),
    ],
)
def test_earlier_disk_is_held_until_the_service_has_stopped(
    master: Admissions, state: str, evidence: str, target: str, has_stopped: bool
) -> None:
    for version, disks in enumerate(("", "x", ""), 1):
        master.configure(A, disks, version=version, searched_version=version)
        master.decide()
        assert master.admitted[A].earlier_configs == [{"disks": "x"}]
    master.records[A] = ServiceRecord(state, "n1", "7", target)
    master.cluster.lrms["n1"] = make_lrm_status(A, "7", result=evidence)
    if evidence == "fenced":
        master.cluster.fence("n1")
    master.decide()
    master.configure(B, "x")
    assert (not master.decide()) == has_stopped


@pytest.mark.parametrize(
    ("state", "disks", "admitted"),
    [("stopped", "x", [B]), ("new", "x", [B]), ("started", "x", [A, B]), ("new", "y", [A, B]), (UNREADABLE, "y", [B])],
)
def test_running_services_come_first_if_the_admissions_are_lost(
    master: Admissions, state: str, disks: str, admitted: list[str]
) -> None:
    master.configure(B, disks)
    records = {A: state, B: "started", "ocf:removed": "migrate"}
    master.cluster.status.services = {sid: ServiceRecord(it, "n1", "7") for sid, it in records.items()}
    master.admitted = {}
    is_removed = A in master.decide()
    assert sorted(master.admitted) == admitted
    assert (A not in master.records) == is_removed
    assert ({"sid": A, "reason": "held back"} in [event.fields for event in master.events]) == is_removed


def test_service_whose_record_is_lost_keeps_its_admitted_configuration(master: Admissions) -> None:
    del master.records[A]
    master.admitted[A].earlier_configs = [{"disks": "w"}]
    master.configure(A, "y")
    assert master.decide()[A].endswith("n1, n2, n3")
    assert master.get_effective().config == {"disks": "x"}


def test_change_cannot_take_the_disk_of_another_service(master: Admissions) -> None:
    master.configure(B, "y")
    master.decide()
    master.configure(A, "y", version=1, searched_version=1)
    assert master.decide() == {A: "its configuration conflicts with ocf:b"}
    assert master.get_effective().config == {"disks": "x"}
    master.configure(A, "x")
    assert not master.decide()


def test_each_adopted_service_holds_its_disk(master: Admissions) -> None:
    master.admitted = {}
    for sid, state in ((B, "started"), ("ocf:c", "stopped"), ("ocf:d", "stopped"), ("ocf:e", "stopped")):
        master.configure(sid, "y" if sid < "ocf:d" else "z")
        master.records[sid] = ServiceRecord(state, "n1", "7")
    assert [*master.decide()] == ["ocf:c", "ocf:e"]


# ----------------------------------------------------------------------------------------------- facts of a service


def begin_step(cluster: ClusterState, state: str = "started", **fields: Any) -> ServiceStep:
    cluster.add(WEB, state, **fields)
    return ServiceStep(begin_round(cluster), WEB)


@pytest.mark.parametrize("state", ["started", "request_stop"])
def test_start_has_not_succeeded_before_the_service_is_healthy(state: str) -> None:
    lrm = make_lrm_status(WEB, "7", result="success", health={"": Health("starting")})
    assert FACTS[SUCCEEDED](begin_step(ClusterState(lrms={"n1": lrm}), state)) == (state != "started")


@pytest.mark.parametrize(
    "rest", [{}, {"running": False}, {"failed_nodes": ["n2"]}, {"failed_cycles": 1}, {"released_by": ["n2"]}]
)
def test_start_is_recorded_when_nothing_of_earlier_attempts_is_left(rest: dict[str, Any]) -> None:
    fields: dict[str, Any] = {"running": True, **rest}
    assert FACTS[START_RECORDED](begin_step(ClusterState(), **fields)) == (not rest)


def test_successful_start_ends_the_failure_on_its_node() -> None:
    reason = Reason(Cause.OTHER, WEB, "it has exited")
    step = begin_step(ClusterState())
    step.round_state.status.failed_starts = {WEB: {"n1": reason, "n2": reason}}
    ACTIONS[RECORD_RUNNING](step)
    assert step.round_state.status.failed_starts == {WEB: {"n2": reason}}


@pytest.mark.parametrize(("state", "answer"), [("relocate", ""), ("request_stop", "stuck")])
def test_move_of_a_service_that_cannot_be_stopped_stays_unanswered(state: str, answer: str) -> None:
    cluster = ClusterState(lrms={"n1": make_lrm_status(WEB, "7", result="stuck")})
    cluster.add(WEB, state)
    round_state = begin_round(cluster)
    round_state.unstoppable = {WEB}
    assert ServiceStep(round_state, WEB).answer == answer


@pytest.mark.parametrize(
    ("condition", "mode", "is_overdue"),
    [("lost", "restart", False), ("lost", "shutdown", True), ("away", "shutdown", False), ("overdue", "restart", True)],
)
def test_only_a_rebooting_node_is_awaited(condition: str, mode: str, is_overdue: bool) -> None:
    cluster = make_cluster(condition)
    cluster.set_mode("n1", mode)
    assert FACTS[NODE_OVERDUE](begin_step(cluster)) == is_overdue
    assert nodes.FACTS[node_table.LRM_LEAVING](nodes.NodeStep(begin_round(cluster), "n1", ()))


def has_fact(cluster: ClusterState, fact: Fact) -> bool:
    """Whether the fact holds for WEB in a round that has read the side effects."""
    state = begin_round(cluster)
    state.tables = {"service": CompiledTable(SERVICE, FACTS)}
    state.begin_steps()
    return FACTS[fact](ServiceStep(state, WEB))


@pytest.mark.parametrize("fact", [NODE_LOST, NODE_OVERDUE], ids=str)
@pytest.mark.parametrize(("owner", "is_off"), [("n1", False), ("", False), ("", True)])
def test_service_with_a_side_effect_is_lost_only_with_a_reset_or_a_power_off(
    fact: Fact, owner: str, is_off: bool
) -> None:
    cluster = ClusterState(locks={"n1": Lock(owner, 5)})
    cluster.lose_nodes("n1", condition="overdue")
    cluster.observe(powered_off=frozenset({"n1"} if is_off else ()))
    cluster.put_report(WEB, result="success", side_effects=["mount:/srv"])
    cluster.add(WEB, "started")
    assert has_fact(cluster, fact) == bool(owner or is_off)


@pytest.mark.parametrize("side_effects", [[], ["mount:/srv"]])
def test_stopped_service_with_a_side_effect_does_not_follow_its_configured_node(side_effects: list[str]) -> None:
    cluster = ClusterState(lrms={"n1": make_lrm_status(WEB, side_effects=side_effects)})
    cluster.add(WEB, "stopped", resource=Resource("n2"))
    assert has_fact(cluster, CONFIGURED_ELSEWHERE) == (not side_effects)


def test_facts_follow_the_status_and_the_settings() -> None:
    cluster = ClusterState()
    facts = (CHANGE_HELD_BACK, REBALANCE, MAINTENANCE_REQUESTED, SERVICES_MAY_HAVE_MOVED)
    assert not any(FACTS[fact](begin_step(cluster)) for fact in facts)
    cluster.status.held_back, cluster.settings.rebalance_on_start = {WEB: "a conflict"}, True
    cluster.status.maintenance, cluster.status.disarm = ["n1"], Disarm("ignore", "disarmed")
    assert all(FACTS[fact](begin_step(cluster)) for fact in facts)


@pytest.mark.parametrize("arrived", [False, True])
def test_reports_count_unless_the_service_has_arrived_by_a_move(arrived: bool) -> None:
    step = begin_step(ClusterState(presence={"n2": "running"}), "new", arrived=arrived)
    assert FACTS[FOUND_ELSEWHERE](step) == step.depends_on_other_nodes != arrived


@pytest.mark.parametrize(
    ("may_fence", "is_counting", "answer"), [(True, True, ""), (True, False, "stuck"), (False, True, "stuck")]
)
def test_only_an_answer_that_may_fence_waits_for_the_votes(may_fence: bool, is_counting: bool, answer: str) -> None:
    cluster = cluster_with("request_stop", resource=Resource("n1", fence_if_stuck=may_fence))
    cluster.answer("stuck")
    cluster.observe(is_counting_votes=is_counting)
    assert ServiceStep(begin_round(cluster), WEB).answer == answer


@pytest.mark.parametrize("is_registered", [False, True])
@pytest.mark.parametrize("followed", [False, True])
def test_only_a_followed_guest_waits_just_for_the_nodes_that_have_released_it(
    is_registered: bool, followed: bool
) -> None:
    step = begin_step(make_cluster("online"), "new", followed=followed, released_by=["n2"])
    step.facts = replace(step.facts, is_registered=is_registered)
    assert [*step.reports] == (["n2"] if is_registered and followed else ["n2", "n3"])


@pytest.mark.parametrize(("released_by", "is_outdated"), [(["n1"], False), (["n1", "n2"], True)])
def test_release_ends_only_for_nodes_that_are_online(released_by: list[str], is_outdated: bool) -> None:
    cluster = make_cluster("fenced")
    cluster.add(WEB, "stopped", "n3", released_by=released_by, resource=Resource("n3"))
    step = ServiceStep(begin_round(cluster), WEB)
    assert FACTS[RELEASE_OUTDATED](step) == is_outdated
    ACTIONS[END_RELEASES](step)
    assert step.new.released_by == ["n1"]


@pytest.mark.parametrize(("new_node", "released_by"), [("n2", ["n1", "n3"]), ("n1", ["n3"])])
def test_recovery_keeps_earlier_releases_and_adds_only_a_node_that_it_leaves(
    new_node: str, released_by: list[str]
) -> None:
    step = begin_step(make_cluster("fenced"), "recovery")
    step.new = ServiceRecord("new", new_node, "8", released_by=["n3"])
    ACTIONS[RECORD_RELEASE](step)
    assert step.new.released_by == released_by


def test_events_name_the_service_and_its_nodes() -> None:
    cluster = make_cluster("fenced")
    cluster.presence["n3"] = "running"
    step = begin_step(cluster, "recovery")
    for action in (REPORT_BLOCKED, REPORT_FOUND_ELSEWHERE, ASSIGN_FOUND_NODE):
        ACTIONS[action](step)
    about = {"sid": WEB, "node": "n1"}
    assert [it.fields for it in step.round_state.events] == [
        about,
        about | {"elsewhere": "n3"},
        about | {"target": "n2"},
    ]


def test_request_ids_continue_those_of_earlier_masters() -> None:
    state = begin_round(ClusterState())
    assert [state.new_request_id() for _ in range(2)] == ["10", "11"]


# --------------------------------------------------------------------------------------------------- steps of nodes


@pytest.mark.parametrize(("new", "lost"), [("n1", "n2"), ("n2", "n1")])
def test_changes_of_nodes_are_recorded_online_ones_first(new: str, lost: str) -> None:
    cluster = ClusterState()
    del cluster.status.nodes[new]
    cluster.observe(online=frozenset({new, "n3"}))
    assert begin_round(cluster).lrm(new).mode == "active"
    decision = cluster.decide()
    assert [it.subject for it in decision.row_decisions] == [new, lost]
    assert decision.writes[STATUS]["failures"] == {lost: {"": 1}}


@pytest.mark.parametrize("condition", ["lost", "expired", "off", "fenced"])
def test_marking_ends_at_a_node_that_can_be_fenced(condition: str) -> None:
    cluster = make_cluster(condition)
    cluster.add("proc:a", "fence")
    cluster.add("proc:b", "fence", "n2", "8")
    cluster.status.services["proc:removed"] = ServiceRecord("fence", "n3", "9")
    state = begin_round(cluster)
    state.tables = {"node": CompiledTable(node_table.NODE, nodes.FACTS, nodes.ACTIONS)}
    assert state.node_condition("n2").online
    assert nodes.mark_nodes(state) == state.node_condition("n2").online == (condition != "lost")
    assert state.node_state("n3") == "online"


def test_node_with_waiting_services_is_fenced_first_and_once() -> None:
    cluster = ClusterState()
    cluster.expire(*NODES)
    cluster.status.nodes |= {"n1": "fence", "n2": "fence"}
    assert nodes.mark_nodes(begin_round(cluster))
    cluster.add(WEB, "fence", "n2")
    assert nodes.next_to_fence(begin_round(cluster)) == "n2"
    cluster.fence("n2")
    assert nodes.next_to_fence(begin_round(cluster)) == "n1"


def test_node_is_not_fenced_before_its_mark_is_written() -> None:
    cluster = make_cluster("expired")
    cluster.add(WEB, "fence")
    assert (cluster.decide().writes[STATUS]["nodes"]["n1"], cluster.decide().node_to_fence) == ("fence", "")


@pytest.mark.parametrize(
    ("votes", "third_node", "holds"),
    [
        (None, "online", True),
        (None, "unknown", False),
        (Votes(), "unknown", True),
        (Votes(1, {"n1": 1}), "online", False),
    ],
)
def test_stuck_service_has_no_node_fenced_that_the_quorum_needs(
    votes: Votes | None, third_node: str, holds: bool
) -> None:
    cluster = configured_cluster(fence_if_stuck=True)
    cluster.status.nodes["n3"] = third_node
    cluster.observe(votes=votes)
    state = begin_round(cluster)
    state.status.services[WEB] = ServiceRecord("request_stop", "n1", "7")
    assert FACTS[FENCE_IF_STUCK](ServiceStep(state, WEB)) == holds
