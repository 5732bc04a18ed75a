"""Conditions for updating a node, and the differences that are reported afterwards."""

from collections.abc import Mapping
from typing import Any

import pytest

from hacore.core.documents.document_keys import MEMBERS, RESOURCES, STATUS, UPDATE, lrm_key
from hacore.core.documents.lrm_status import has_released_lock
from hacore.core.manager.node_lifecycle import first_difference, refusal_reason
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from tests.unit.core.manager.cluster_state import make_snapshot

WEB = {"state": "started", "node": "node1", "request_id": "1", "running": True}
LRM = lrm_key("node1")


def snapshot(changed: Mapping[str, object] = {}) -> Snapshot:
    """A healthy cluster whose node1 runs a service; ``changed`` replaces documents."""
    services = {
        "proc:web": WEB,
        "proc:far": {"state": "error", "node": "node2", "request_id": "2"},
    }
    documents = {
        MEMBERS: ["node1", "node2"],
        RESOURCES: {"proc:web": {"node": "node1"}, "proc:far": {"node": "node2"}},
        STATUS: {"master": "node2", "nodes": {"node1": "online", "node2": "online"}, "services": services},
        MANAGER_LOCK_KEY: Lock("node2", 1, 1, 9.0).to_document(),
        agent_lock_key("node1"): Lock("node1", 1, 1, 9.0).to_document(),
        LRM: {"mode": "active", "generation": 0, "services": {}},
        **changed,
    }
    return make_snapshot(documents)


def status(**changed: Any) -> dict[str, Any]:
    """Return the changed status of a cluster whose only service is proc:web."""
    return {STATUS: {**snapshot()[STATUS].value, "services": {"proc:web": WEB}, **changed}}


def web(**changed: Any) -> dict[str, Any]:
    """Return the status, with changes to the record of proc:web."""
    return status(services={"proc:web": WEB | changed})


def find_difference(changed: Mapping[str, object]) -> str:
    return first_difference(snapshot(), snapshot(changed), "node1")


def test_healthy_node_may_be_updated_despite_problems_elsewhere() -> None:
    assert refusal_reason(snapshot(), "node1") == ""


def test_service_that_waits_for_room_neither_prevents_an_update_nor_fails_it() -> None:
    waiting = snapshot(web(state="request_start", running=False))
    assert refusal_reason(waiting, "node1") == ""
    assert first_difference(waiting, snapshot(), "node1") == ""


def test_update_without_services_needs_no_master() -> None:
    empty: dict[str, Any] = {MEMBERS: ["node1"], RESOURCES: {}, STATUS: {}, MANAGER_LOCK_KEY: None}
    assert refusal_reason(snapshot(empty), "node1") == ""


REFUSALS: dict[str, tuple[dict[str, Any], str]] = {
    "no member": ({MEMBERS: ["node2"]}, "node1 is not a node of this cluster: node2"),
    "another": ({UPDATE: {"node": "node2"}}, "hacore node update node2 --clear"),
    "itself": ({UPDATE: {"node": "node1"}}, "hacore node update node1 --clear"),
    "disarmed": (status(disarm={"mode": "freeze", "state": "disarmed"}), "the cluster is paused"),
    "no master": ({MANAGER_LOCK_KEY: Lock("", 1).to_document()}, "no node manages the cluster"),
    "unhealthy": (status(nodes={"node1": "unknown"}), "node1 is not online"),
    "error": (web(state="error"), "proc:web is FAILED"),
    "frozen": (web(state="freeze"), "proc:web is between two states"),
    "leaving": (web(state="migrate", target="node2"), "proc:web is between two states"),
    "coming": (web(state="migrate", node="node2", target="node1"), "proc:web is between two states"),
}


@pytest.mark.parametrize("how", REFUSALS)
def test_update_is_refused(how: str) -> None:
    changed, expected = REFUSALS[how]
    assert expected in refusal_reason(snapshot(changed), "node1")


def test_lrm_has_released_its_node_when_it_no_longer_owns_the_lock() -> None:
    assert not has_released_lock(snapshot(), "node1")
    assert has_released_lock(snapshot({agent_lock_key("node1"): Lock("", 1, 1, 9.0).to_document()}), "node1")


DIFFERENCES: dict[str, tuple[dict[str, Any], str]] = {
    "gone": (status(services={}), "proc:web is no longer managed"),
    "moved": (web(node="node2"), "proc:web is on node2"),
    "frozen": (web(state="freeze"), "proc:web is still left alone for the update"),
    "failed": (web(state="error"), "proc:web has another status than before"),
    "down": (web(running=False), "proc:web is not running"),
    "silent": ({LRM: {"mode": "restart"}}, "hacore has not yet reported that it is back"),
    "idle": ({LRM: {"mode": "idle"}}, "hacore does not monitor its services"),
    "no lock": ({agent_lock_key("node1"): Lock().to_document()}, "hacore does not monitor its services"),
    "lost": (status(nodes={"node1": "unknown"}), "it is not online"),
}


@pytest.mark.parametrize("how", DIFFERENCES)
def test_difference_after_the_update_is_reported(how: str) -> None:
    changed, expected = DIFFERENCES[how]
    assert expected in find_difference(changed)


def test_draining_node_that_keeps_a_service_is_no_difference() -> None:
    draining = snapshot({LRM: {"mode": "maintenance"}})
    assert first_difference(draining, draining, "node1") == ""


def test_service_that_a_backup_has_stopped_is_no_difference() -> None:
    lrm = {"mode": "active", "services": {"proc:web": {"busy": {"operation": "backup"}}}}
    assert find_difference(web(running=False) | {LRM: lrm}) == ""


def test_other_request_ids_are_no_difference() -> None:
    assert find_difference(web(request_id="7")) == ""


@pytest.mark.parametrize(("old", "new"), [("started", "stopped"), ("stopped", "started")])
def test_request_during_the_update_is_no_difference_once_the_freeze_has_ended(old: str, new: str) -> None:
    def build(requested: str, state: str) -> Snapshot:
        resources = {"proc:web": {"node": "node1", "state": requested}}
        return snapshot({RESOURCES: resources} | web(state=state, running=state == "started"))

    before = build(old, old)
    assert first_difference(before, build(new, new), "node1") == ""
    for after in (build(new, "freeze"), build(new, "error"), build(old, new)):
        assert first_difference(before, after, "node1")
