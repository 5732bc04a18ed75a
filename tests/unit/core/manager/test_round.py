"""A round of the master: every row of the node table, and safety properties of decisions for any documents."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from msgspec.structs import replace

from hacore.core.documents.document_codec import DocumentError
from hacore.core.documents.document_keys import COMMANDS, RESOURCES, STATUS
from hacore.core.documents.load_figures import Capacity, StaticStats
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, status_of
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.documents.settings_document import Settings
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.round import MASTER_TABLES, can_be_master, has_pending_work
from hacore.core.manager.round_state import NodeObservations
from hacore.core.protocol.table import ALWAYS
from hacore.core.protocol.tables.node_table import NODE
from hacore.core.protocol.tables.service_table import ADOPT_CONFIGURED_NODE, NEW_REQUEST_ID, SERVICE, WANT_STOP
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key
from tests.unit.core.manager.cluster_state import (
    MASTER_NODE,
    VM,
    WEB,
    ClusterState,
    cluster_with,
    configured_cluster,
    decide,
    event_fields,
    event_kinds,
    make_snapshot,
    only_event,
    record_fired_rows,
)
from tests.unit.core.manager.cluster_strategies import clusters
from tests.unit.core.manager.decision_properties import (
    SAFETY_PROPERTIES,
    DecisionRun,
    check_converges,
    check_error_untouched,
    check_fence_needs_evidence,
    check_frozen_untouched,
    check_no_move_while_running,
    check_operator_settings_kept,
    check_power_off,
)

# ------------------------------------------------------------------------------------------------- the node table


@dataclass(frozen=True)
class NodeCase:
    """A row of n1's state, what is seen of n1, and its state after the decision; "" is forgotten."""

    row: str
    expected: str
    visibility: str = "online"
    """online, away (for short), lost, gone (for long)."""
    member: bool = True
    mode: str = "active"
    maintenance_requested: bool = False
    """Maintenance is requested for it."""
    service_in_fence: bool = False
    """A service of it is in fence."""
    lock_fenced: bool = False
    """Its lock is held for fencing."""
    has_record: bool = False
    """It has the guarded owner record of a service that should run on another node."""
    event: str = ""
    """What is reported besides a change of the state, unless that is to fence."""

    def build_cluster(self) -> ClusterState:
        cluster = ClusterState()
        if self.visibility != "online":
            cluster.lose_nodes("n1", condition=self.visibility)
        cluster.status.nodes["n1"] = NODE.by_id[self.row].state
        cluster.lrms["n1"] = LrmStatus(self.mode)
        cluster.members = ["n1", "n2", "n3"] if self.member else ["n2", "n3"]
        cluster.status.maintenance = ["n1"] if self.maintenance_requested else []
        cluster.locks["n1"] = Lock(FENCING_OWNER if self.lock_fenced else "n1", 5, 3, 9.0)
        if self.service_in_fence:
            cluster.add(WEB, "fence")
        if self.has_record:
            cluster.add(WEB, "started", node="n2")
            cluster.observations = replace(cluster.observations, lost_owners={WEB: "n1"})
        return cluster


CASES = [
    NodeCase("node.unknown.fence", "fence", "lost", service_in_fence=True),
    NodeCase("node.unknown.maintenance", "maintenance", maintenance_requested=True),
    NodeCase("node.unknown.online", "online"),
    NodeCase("node.unknown.free_record", "fence", "lost", has_record=True),
    NodeCase("node.unknown.gone", "gone", "lost", member=False),
    NodeCase("node.unknown.wait", "unknown", "lost"),
    NodeCase("node.online.fence", "fence", "lost", service_in_fence=True),
    NodeCase("node.online.maintenance", "maintenance", mode="maintenance", maintenance_requested=True),
    NodeCase("node.online.lost", "unknown", "away"),
    NodeCase("node.online.stay", "online"),
    NodeCase("node.maintenance.fence", "fence", "lost", mode="maintenance", service_in_fence=True),
    NodeCase("node.maintenance.back", "online"),
    NodeCase("node.maintenance.lost", "unknown", "away", mode="maintenance"),
    NodeCase("node.maintenance.stay", "maintenance", mode="shutdown"),
    NodeCase("node.maintenance.stay", "maintenance", mode="maintenance"),
    NodeCase("node.maintenance.stay", "maintenance", maintenance_requested=True),
    NodeCase("node.fence.done", "unknown", "lost", lock_fenced=True, event="fence_done"),
    NodeCase("node.fence.wait", "fence", service_in_fence=True),
    NodeCase("node.gone.fence", "fence", "lost", member=False, service_in_fence=True),
    NodeCase("node.gone.online", "online"),
    NodeCase("node.gone.forget", "", "gone", member=False, event="node_removed"),
    NodeCase("node.gone.stay", "gone", "lost", member=False),
]


@pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])
def test_row_fires_with_the_expected_result(case: NodeCase) -> None:
    cluster = case.build_cluster()
    with record_fired_rows() as rows:
        decision = cluster.decide()
    assert case.row in rows
    assert cluster.decide_status().nodes.get("n1", "") == case.expected
    event = "fence_started" if case.expected == "fence" else case.event
    events = [each.kind for each in decision.events if each.fields.get("node") == "n1"]
    assert events == ([] if NODE.by_id[case.row].state == case.expected else ["node_state", *event.split()])
    freed = decision.writes.get(agent_lock_key("n1"))
    assert freed == (Lock("", 5, 3, 9.0).to_document() if case.row == "node.fence.done" else None)


def test_every_row_of_the_node_table_has_a_case() -> None:
    assert set(NODE.by_id) <= {case.row for case in CASES}


# ---------------------------------------------------------------------------------------------- what a round is like


def test_records_follow_the_configured_services() -> None:
    cluster = ClusterState(
        resources={"proc:a": Resource("n1"), "proc:b": Resource("n2", "stopped"), "proc:c": Resource("n1", "ignored")}
    )
    cluster.status.services = {
        "proc:c": ServiceRecord("started", "n1", "3"),
        "proc:d": ServiceRecord("started", "n1", "4"),
    }
    decision = cluster.decide()
    made = cluster.decide_status().services
    assert {sid: (record.state, record.node) for sid, record in made.items()} == {
        "proc:a": ("new", "n1"),
        "proc:b": ("new", "n2"),
    }
    assert event_fields(decision, "service_added") == [{"sid": "proc:a", "node": "n1"}, {"sid": "proc:b", "node": "n2"}]
    removed = event_fields(decision, "service_removed")
    assert removed == [{"sid": "proc:c", "reason": "ignored"}, {"sid": "proc:d", "reason": "unconfigured"}]


def test_fenced_nodes_services_are_recovered_and_its_lock_freed_in_one_transaction() -> None:
    cluster = cluster_with("fence")
    cluster.fence("n1")
    before = cluster.snapshot()
    decision = cluster.decide()
    assert set(decision.writes) == {STATUS, RESOURCES, agent_lock_key("n1")}
    assert decision.basis == {key: before[key].revision for key in decision.writes}
    assert resources_of(cluster.apply())[WEB].node == "n2"
    assert only_event(decision, "service_recovered") == {"sid": WEB, "node": "n1", "target": "n2"}


def test_node_is_marked_before_its_expired_lock_is_taken() -> None:
    cluster = ClusterState(locks={"n1": Lock("n1", 4, 9, 9.0)})
    cluster.add_running(WEB)
    cluster.lose_nodes("n1")
    marking = cluster.decide()
    assert (marking.node_to_fence, [*marking.writes]) == ("", [STATUS])
    marked = cluster.apply()
    assert cluster.decide(marked).node_to_fence == ""
    cluster.expire("n1", "n2")
    decision = cluster.decide(marked)
    assert (decision.node_to_fence, decision.writes) == ("n1", {})


def test_marked_node_is_powered_off_once_while_its_lock_cannot_be_taken() -> None:
    cluster = ClusterState(locks={"n1": Lock("n1", 4, 9, 9.0), "n2": Lock("n2", 4, 9, 9.0)})
    cluster.give_devices("n1")
    cluster.add_running(WEB)
    cluster.add_running(VM, "n2", "8")
    cluster.lose_nodes("n1", "n2")
    marking = cluster.decide()
    assert (marking.node_to_power_off, [*marking.writes]) == ("", [STATUS]), "the mark is written first"
    marked = cluster.settle()

    def due(**observations: Any) -> tuple[str, str]:
        decision = decide(MASTER_NODE, marked, replace(cluster.observations, **observations))
        assert decision.writes == {}
        return decision.node_to_power_off, decision.node_to_fence

    n1 = frozenset({"n1"})
    assert due() == ("n1", ""), "n2 has no devices"
    assert due(power_off_requested=n1) == ("", "")
    assert due(power_off_requested=n1, powered_off=n1) == ("", "n1")
    assert due(expired=n1) == ("", "n1"), "its watchdog was first"


def test_lock_that_is_held_already_is_not_taken_again() -> None:
    cluster = cluster_with("recovery", "n2")
    cluster.fence("n1")
    cluster.observations = NodeObservations(
        online=frozenset({MASTER_NODE}), lost=frozenset({"n1", "n2"}), expired=frozenset({"n1"})
    )
    assert cluster.decide().node_to_fence == ""


def test_unknown_node_of_a_service_is_fenced() -> None:
    cluster = cluster_with("started", "n9")
    settled = cluster.settle()
    assert status_of(settled).nodes["n9"] == "fence"
    cluster.expire("n9")
    assert cluster.decide(settled).node_to_fence == "n9"


def test_fencing_lock_is_kept_until_it_was_used() -> None:
    cluster = cluster_with("fence")
    cluster.fence("n1")
    cluster.lose_nodes(MASTER_NODE, condition="away")
    assert agent_lock_key("n1") not in cluster.decide().writes


def test_unchanged_documents_are_not_written() -> None:
    cluster = ClusterState()
    cluster.add_running(WEB)
    decision = cluster.decide()
    assert (decision.writes, decision.events, decision.node_to_fence) == ({}, (), "")
    assert decision.basis == {STATUS: cluster.snapshot()[STATUS].revision}


def test_first_status_has_the_records() -> None:
    cluster = ClusterState(resources={WEB: Resource("n1")})
    assert WEB in cluster.decide_status(with_documents(cluster.snapshot(), {STATUS: None})).services


def test_absent_documents_are_not_created() -> None:
    """Operators write them; the master creates only the manager status."""
    decision = decide(
        MASTER_NODE,
        make_snapshot({"members": [MASTER_NODE]}),
        NodeObservations(online=frozenset({MASTER_NODE})),
    )
    assert [*decision.writes] == [STATUS]


@pytest.mark.parametrize("key", [STATUS, RESOURCES, COMMANDS, "settings", "members", "lrm/n1"])
def test_malformed_document_is_named(key: str) -> None:
    broken = with_documents(ClusterState().snapshot(), {key: 7})
    with pytest.raises(DocumentError, match=f"document '{key}': "):
        decide(MASTER_NODE, broken, NodeObservations())


def is_eligible(cluster: ClusterState, node: str = MASTER_NODE) -> bool:
    return can_be_master(node, cluster.snapshot(), cluster.observations)


def test_node_with_work_that_is_not_being_fenced_can_be_master() -> None:
    assert not is_eligible(ClusterState())
    assert is_eligible(configured_cluster())
    fencing = cluster_with("fence")
    assert not is_eligible(fencing, "n1")
    assert is_eligible(fencing)


def test_master_clears_the_mark_of_its_own_node() -> None:
    """Otherwise it could never decide again, because an LRM that guards nothing is not reset by its watchdog."""
    cluster = configured_cluster()
    cluster.status.nodes[MASTER_NODE] = "fence"
    cluster.give_devices(MASTER_NODE)
    assert cluster.decide().node_to_power_off == "", "that would be the end of the master"
    cluster.expire(MASTER_NODE)
    assert cluster.decide(cluster.settle()).node_to_fence == MASTER_NODE
    cluster.locks[MASTER_NODE] = Lock(FENCING_OWNER, 5, 0, 9.0)
    assert status_of(cluster.settle()).nodes[MASTER_NODE] == "online"


# --------------------------------------------------------------------------- whatever the documents hold: properties


@pytest.mark.thorough
@given(clusters())
@settings(max_examples=100)
def test_any_decision_has_the_safety_properties(cluster: ClusterState) -> None:
    trial = DecisionRun.of(cluster)
    for check in SAFETY_PROPERTIES:
        check(trial)


@pytest.mark.parametrize(
    ("row", "changes", "check"),
    [
        ("service.fence.fenced", {"guard": ALWAYS}, check_fence_needs_evidence),
        ("service.freeze.thaw", {"guard": ALWAYS}, check_frozen_untouched),
        ("service.freeze.stay", {"do": (ADOPT_CONFIGURED_NODE,)}, check_frozen_untouched),
        ("service.freeze.stay", {"do": (ADOPT_CONFIGURED_NODE,)}, check_no_move_while_running),
        ("service.error.stay", {"target": "started"}, check_error_untouched),
        ("service.started.stay", {"do": (NEW_REQUEST_ID,)}, check_converges),
        ("service.started.stay", {"do": (WANT_STOP,)}, check_operator_settings_kept),
    ],
)
def test_violation_by_a_broken_row_is_detected(
    row: str, changes: dict[str, Any], check: Callable[[DecisionRun], None]
) -> None:
    """With a broken row in the service table, a small cluster is enough to show it."""
    rows = tuple(replace(each, **changes) if each.id == row else each for each in SERVICE.rows)
    cluster = ClusterState()
    for sid, state in (("proc:a", "fence"), ("proc:b", "freeze"), ("proc:c", "error"), ("proc:d", "started")):
        node = "n2" if state == "started" else "n1"
        cluster.add(sid, state, node, sid[-1], running=True, resource=Resource(node))
    cluster.resources["proc:b"].node = "n2"
    cluster.lrms["n1"] = LrmStatus("idle")
    check(DecisionRun.of(cluster))
    with patch.dict(MASTER_TABLES, service=replace(SERVICE, rows=rows)), pytest.raises(AssertionError):
        check(DecisionRun.of(cluster))


@pytest.mark.parametrize("powered_off", [(), ("n9",)])
def test_frozen_service_leaves_a_removed_node_only_if_that_is_off(powered_off: tuple[str, ...]) -> None:
    cluster = cluster_with("freeze", "n9")
    cluster.observe(powered_off=frozenset(powered_off))
    run = DecisionRun.of(cluster)
    check_frozen_untouched(run)
    assert run.steps[0].new.state == ("recovery" if powered_off else "freeze")


def test_power_off_of_an_unmarked_node_is_detected() -> None:
    cluster = ClusterState()
    cluster.give_devices("n1")
    check_power_off(DecisionRun.of(cluster))
    with patch("hacore.core.manager.nodes._unfenced_nodes", lambda *_: iter(["n1"])), pytest.raises(AssertionError):
        check_power_off(DecisionRun.of(cluster))


def test_master_records_its_own_name() -> None:
    cluster = ClusterState()
    cluster.status.master = "n1"
    assert cluster.decide_status().master == MASTER_NODE
    assert event_kinds(cluster.decide()) == []


def test_work_without_services_is_left_to_the_recorded_master() -> None:
    cluster = ClusterState()
    cluster.status.master = "n1"
    cluster.add_command("enable-node-maintenance n2")
    assert not is_eligible(cluster)
    assert is_eligible(cluster, "n1")
    cluster.lose_nodes("n1")
    assert is_eligible(cluster)


def test_configured_services_are_pending_work_and_commands_are_not() -> None:
    cluster = ClusterState()
    cluster.add_command("enable-node-maintenance n2")
    assert not has_pending_work(cluster.snapshot())
    assert has_pending_work(configured_cluster().snapshot())


def test_nodes_are_marked_and_fenced_one_at_a_time() -> None:
    """A node whose lock can be taken is fenced before the next one is marked, in the order of the services."""
    cluster = ClusterState()
    cluster.add("proc:a", "fence", "n2")
    cluster.add("proc:b", "fence", "n1", "8")
    cluster.lose_nodes("n1", "n2")
    cluster.observe(expired=frozenset({"n1", "n2"}), repeated=True)
    status = cluster.decide_status()
    assert (status.nodes["n2"], status.nodes["n1"]) == ("fence", "unknown")
    assert cluster.decide(cluster.apply()).node_to_fence == "n2"


@pytest.mark.parametrize(("type_name", "how"), [("vm", "migrate"), ("ct", "relocate")])
def test_rebalancing_must_be_enabled_and_migrates_only_services_that_can_move_live(type_name: str, how: str) -> None:
    cluster = ClusterState(settings=Settings(scheduler="static", rebalance_hold_rounds=0))
    for number in range(100, 104):
        cluster.add_running(f"{type_name}:{number}", "n1", str(number))
    cluster.static = StaticStats(
        dict.fromkeys(cluster.members, Capacity(8, 8)), dict.fromkeys(cluster.resources, Capacity(1, 1))
    )
    assert not cluster.decide().events
    cluster.settings.rebalance = True
    assert only_event(cluster.decide(), "rebalance")["how"] == how


def test_confirmed_start_ends_the_move() -> None:
    cluster = ClusterState()
    cluster.add("proc:a", "started", has_moved=True)
    cluster.answer("success")
    assert not cluster.decide_status().services["proc:a"].has_moved
