"""Plans preview what the master would do, and change nothing."""

from collections.abc import Callable
from copy import deepcopy
from functools import partial
from unittest.mock import patch

import pytest
from hypothesis import given, settings

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS, OWNERS
from hacore.core.documents.instructions import append_command, parse_instruction
from hacore.core.documents.manager_status import Disarm, NodeFailure, ServiceRecord
from hacore.core.documents.operator_documents import commands_of
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity
from hacore.core.documents.settings_document import Settings
from hacore.core.errors import RefusedError
from hacore.core.manager import dry_run as module
from hacore.core.manager.dry_run import with_documents
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.owners import OwnerRecord, Owners
from hacore.services.registry import describe_service
from tests.unit.core.manager.cluster_state import (
    MASTER_NODE,
    VM,
    WEB,
    ClusterState,
    cluster_with,
    event_fields,
    plan,
    with_rules,
)
from tests.unit.core.manager.cluster_strategies import clusters

simulate_round = partial(module.simulate_round, describe=describe_service)

APART, TOGETHER = ResourceAffinity([WEB, VM], "negative"), ResourceAffinity([WEB, VM], "positive")


def running_cluster() -> ClusterState:
    cluster = cluster_with("started", "n1", "1", running=True)
    cluster.add_running(VM, "n2", "2")
    return cluster


RUNNING = running_cluster().snapshot()


def with_command(text: str) -> Callable[[Snapshot], Snapshot]:
    return lambda seen: with_documents(
        seen, {COMMANDS: dump(append_command(commands_of(seen), parse_instruction(text)))}
    )


def keep_documents(seen: Snapshot) -> Snapshot:
    return seen


def test_nothing_happens_without_a_change() -> None:
    found = plan(RUNNING, keep_documents)
    assert (found.events, found.unplaced, found.converged) == ((), {}, True)


def test_failed_node_is_fenced_and_its_services_are_recovered() -> None:
    found = plan(RUNNING, keep_documents, ["n1"])
    assert event_fields(found, "fence_done") == [{"node": "n1"}]
    assert event_fields(found, "service_recovered") == [{"sid": WEB, "node": "n1", "target": "n3"}]
    assert found.converged
    assert not found.unplaced


@pytest.mark.parametrize(("overcome", "target"), [(frozenset(), "n3"), (frozenset({NodeFailure("n1")}), "n1")])
def test_failed_node_is_avoided_until_its_delay_has_ended(overcome: frozenset[NodeFailure], target: str) -> None:
    cluster = running_cluster()
    cluster.add_running(WEB, "n2", "1")
    cluster.status.failures["n1"] = {"": 1}
    cluster.observe(overcome_failures=overcome)
    found = plan(cluster.settle(), with_rules(apart=APART))
    assert set(found.nodes.values()) == {"n2", target}


def test_plan_includes_delayed_returns_only_if_the_change_causes_them() -> None:
    prefer_n3 = with_rules(there=NodeAffinity([WEB], {"n3": 2, "n1": 1}, strict=True))
    cluster = running_cluster()
    cluster.status.failures["n3"] = {"": 1}
    assert event_fields(plan(cluster.snapshot(), prefer_n3), "service_state")[-1]["node"] == "n3"
    assert not event_fields(plan(prefer_n3(cluster.snapshot()), keep_documents), "service_state")


def test_failed_master_is_replaced() -> None:
    cluster = running_cluster()
    cluster.add_running("proc:c", MASTER_NODE, "3")
    found = plan(cluster.snapshot(), keep_documents, [MASTER_NODE])
    assert event_fields(found, "service_recovered")[0]["node"] == MASTER_NODE


def test_service_bound_to_a_failed_node_is_unplaced() -> None:
    before = with_rules(here=NodeAffinity([WEB], {"n1": 1}, strict=True))(RUNNING)
    found = plan(before, keep_documents, ["n1"])
    assert found.unplaced == {WEB: "n1"}


def test_plan_covers_all_steps_of_a_move() -> None:
    moves = event_fields(plan(RUNNING, with_command(f"migrate {VM} n1")), "service_state")
    assert [(move["from"], move["to"], move["node"]) for move in moves] == [
        ("started", "migrate", "n2"),
        ("migrate", "new", "n1"),
        ("new", "started", "n1"),
    ]


def test_plan_reports_refused_commands() -> None:
    [refusal] = plan(RUNNING, with_command(f"migrate {VM} n9")).refused_commands
    assert refusal["reason"] == "n9 is not online; see `hacore why n9`, or choose another node"


def test_maintenance_moves_services_away() -> None:
    found = plan(RUNNING, with_command("enable-node-maintenance n1"))
    assert [
        (event["sid"], event["target"]) for event in event_fields(found, "service_state") if event["to"] == "relocate"
    ] == [(WEB, "n3")]
    assert event_fields(found, "node_state") == [{"node": "n1", "from": "online", "to": "maintenance"}]


def test_plan_reports_moves_and_infeasible_rules() -> None:
    found = plan(RUNNING, with_rules(together=TOGETHER))
    assert {event["to"] for event in event_fields(found, "service_state")} & {"migrate", "relocate"}
    found = plan(RUNNING, with_rules(together=TOGETHER, apart=APART))
    assert set(found.infeasible) == {"apart", "together"}
    assert not found.events


def test_plan_reports_only_effects_of_the_change() -> None:
    cluster = running_cluster()
    cluster.resources["proc:new"] = Resource("n2")
    cluster.add_command(f"migrate {VM} n3")
    found = plan(cluster.snapshot(), with_command(f"relocate {WEB} n2"))
    assert {event["sid"] for event in event_fields(found, "service_state")} == {WEB}


def test_automatic_rebalancing_is_left_out() -> None:
    cluster = running_cluster()
    cluster.settings = Settings(rebalance=True, scheduler="static")
    assert plan(cluster.snapshot(), keep_documents).converged


def test_round_without_end_is_reported() -> None:
    """The simulated lock has the wrong owner, so the master never sees the node as fenced."""
    cluster = running_cluster()
    cluster.lose_nodes("n1")
    cluster.expire("n1")
    fenced = simulate_round(MASTER_NODE, cluster.snapshot(), cluster.observations)[0]
    assert fenced.revision > cluster.snapshot().revision
    with patch.object(module, "FENCING_OWNER", "unknown owner"), pytest.raises(RuntimeError, match="still writes"):
        simulate_round(MASTER_NODE, cluster.snapshot(), cluster.observations)


def test_stale_record_in_fence_does_not_cause_fencing() -> None:
    """The record is removed only after the disarm; until then its node would be fenced again and again."""
    cluster = running_cluster()
    cluster.lose_nodes("n1")
    cluster.status.services[WEB] = ServiceRecord("fence", "n1", "1")
    del cluster.resources[WEB]
    cluster.status.disarm = Disarm("freeze", "disarming")
    found = plan(cluster.snapshot(), keep_documents, ["n1"])
    assert found.converged
    assert not event_fields(found, "fence_started")


@settings(max_examples=10)
@given(clusters())
def test_any_plan_ends_and_leaves_the_documents_unchanged(cluster: ClusterState) -> None:
    before = cluster.snapshot()
    kept = deepcopy(before)
    plan(before, keep_documents, ["n1"])
    assert before == kept


def test_service_in_error_does_not_leave_for_a_maintenance() -> None:
    cluster = running_cluster()
    cluster.add(WEB, "error", "n1", "1")
    found = plan(cluster.snapshot(), with_command("enable-node-maintenance n1"))
    advice = f"fix the cause, and run `hacore stop {WEB}`"
    assert found.stranded == {WEB: f"cannot leave n1, because it could not be stopped; {advice}"}


def test_removal_of_a_node_advises_to_remove_its_unmanaged_service() -> None:
    cluster = ClusterState(resources={WEB: Resource("n1", "ignored")})
    with pytest.raises(RefusedError, match=f"run `hacore remove {WEB}`"):
        module.check_node_can_leave(cluster.snapshot(), "n1")


@pytest.mark.parametrize("record", [OwnerRecord("frozen", "n3", since=1), OwnerRecord("guarded", "n1", "n3", 1)])
def test_node_cannot_be_removed_while_an_owner_record_names_it(record):
    cluster = running_cluster()
    cluster.lose_nodes("n3")
    snapshot = cluster.snapshot()
    module.check_node_can_leave(snapshot, "n3")
    with pytest.raises(RefusedError, match=f"{WEB} may still run on n3"):
        module.check_node_can_leave(with_documents(snapshot, {OWNERS: dump(Owners([], {WEB: record}))}), "n3")


def test_node_that_does_not_return_from_a_reboot() -> None:
    cluster = cluster_with("freeze", "n1", "1")
    cluster.add(VM, "freeze", "n1", "2")
    cluster.answer("success", "1")
    cluster.lose_nodes("n1")
    found = plan(cluster.snapshot(), keep_documents, ["n1"])
    assert found.nodes == {WEB: "n2", VM: "n1"}
    assert found.stranded == {VM: f"is not recovered from n1, because it may still run there; see `hacore why {VM}`"}
