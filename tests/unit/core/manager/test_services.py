"""Every row of the service table fires in a decision over real documents, and sets what it should, and no more."""

from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.load_figures import Capacity
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Disarm, ServiceRecord
from hacore.core.documents.resources import Resource
from hacore.core.manager.queries import read_state
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.tables.service_table import SERVICE
from tests.support.reasons import make_reason
from tests.unit.core.manager.cluster_state import (
    MASTER_NODE,
    REQUEST_ID,
    VM,
    WEB,
    ClusterState,
    cluster_with,
    event_fields,
    event_kinds,
    record_fired_rows,
)

STALE = {"running": True, "generation": 3, "timeout_s": 9.0}
STALE_DOWN = {"generation": 3, "timeout_s": 9.0}
"""Fields left over from an earlier state: a change of state must reset them."""


@dataclass(frozen=True)
class ServiceCase:
    """A record on n1 in a situation, and the record after the decision (without defaults, n1 and request id)."""

    name: str
    """The id of the row that must fire, without the table's name."""
    before: str | dict[str, Any]
    """The fields of the record, or only its state. By default, the state is that of the row."""
    after: str | dict[str, Any] = ""
    """Empty if the record stays as it is, with its request id."""
    lrm_result: str = ""
    can_migrate_live: bool = False
    """The service is of a type that can move while it runs, and that is registered with its node."""
    requested_state: str = "started"
    command: str = ""
    node: str = "online"
    """The state of n1: online, away (for short), lost, off, maintenance, fenced."""
    mode: str = "active"
    generation: int = 4
    disarm: bool = False
    disarm_mode: str = "freeze"
    resource: dict[str, Any] = field(default_factory=dict)
    rebalance: bool = False
    has_no_target: bool = False
    """No node is fit to run services."""
    expected_requested_state: str = ""
    """The requested state afterwards, if another than before."""
    keeps_request_id: bool = False
    """The LRM gets no new request."""
    presence: str = "absent"
    """What n2 reports, if the service is new."""
    holder: str = ""
    small_nodes: tuple[str, ...] = ()
    """Nodes with 1 MiB of memory."""

    @property
    def row(self) -> str:
        return f"service.{self.name}"

    @property
    def old(self) -> dict[str, Any]:
        return record(SERVICE.by_id[self.row].state) | list_fields(self.before)

    @property
    def new(self) -> dict[str, Any]:
        return list_fields(self.after or self.old)

    @property
    def sid(self) -> str:
        return VM if self.can_migrate_live else WEB

    def build_cluster(self) -> ClusterState:
        cluster = ClusterState()
        cluster.lrms["n1"] = LrmStatus(self.mode, self.generation)
        cluster.put_report(self.sid, result=self.lrm_result, holder=self.holder)
        cluster.settings.rebalance_on_start = self.rebalance
        record = ServiceRecord(**{"node": "n1", "request_id": REQUEST_ID, **self.old})
        cluster.add_service(
            self.sid, record, Resource(**{"node": "n1", "state": self.requested_state, **self.resource})
        )
        cluster.presence["n2"] = self.presence
        cluster.static.nodes.update(dict.fromkeys(self.small_nodes, Capacity(1, 1 << 20)))
        if self.rebalance:
            cluster.add_running("proc:other", "n1", "8")
        if self.disarm:
            cluster.status.disarm = Disarm(self.disarm_mode, "disarming")
        if self.node == "maintenance":
            cluster.status.nodes["n1"] = "maintenance"
            cluster.status.maintenance = ["n1"]
        elif self.node == "fenced":
            cluster.fence("n1")
        elif self.node != "online":
            cluster.lose_nodes("n1", condition=self.node)
        if self.has_no_target:
            cluster.lose_nodes(*{"n1", "n2"} - {record.node if self.node == "fenced" else ""})
            cluster.status.nodes[MASTER_NODE] = "maintenance"
            cluster.status.maintenance = [MASTER_NODE]
            cluster.set_mode(MASTER_NODE, "maintenance")
        if self.command:
            cluster.add_command(self.command.format(sid=self.sid))
        return cluster


to_stop = partial(ServiceCase, requested_state="stopped")
to_disable = partial(ServiceCase, requested_state="disabled")
guest = partial(ServiceCase, can_migrate_live=True)


def record(state: str, /, **more: Any) -> dict[str, Any]:
    return {"state": state, **more}


def list_fields(found: str | dict[str, Any]) -> dict[str, Any]:
    return record(found) if isinstance(found, str) else found


def move_cases(state: str) -> list[ServiceCase]:
    """Cases of a service that moves from n1 to n2."""
    stayed = {"failed_nodes": ["n3"]}
    kept = {"maintenance_node": "n1", **stayed}
    before = record(state, target="n2", **kept)
    failed = {} if state == "request_start_balance" else {"failed_target": "n2"}
    interrupted = {"was_stopped_for_move": True, "is_move_held": True} if state == "relocate" else {}
    moving = {"target": "n2"} if state == "migrate" else {}
    arrived = record("new", arrived=True) if state == "migrate" else record("started")
    refused = record("migrate", **kept, **moving) if state == "migrate" else record("error", **stayed)
    stopped = (
        []
        if state == "migrate"
        else [
            to_stop(f"{state}.done_stop", before, record("request_stop", node="n2", **kept), "success"),
            guest(f"{state}.registered", before, record("new", node="n2", arrived=True, **kept), "success"),
        ]
    )
    return [
        *stopped,
        ServiceCase(f"{state}.done", before, {**arrived, "node": "n2", **kept}, "success", node="maintenance"),
        ServiceCase(f"{state}.wrong_node", before, refused, "wrong_node"),
        ServiceCase(f"{state}.failed", before, record("started", **stayed, **failed, **interrupted), "stuck"),
        to_disable(f"{state}.failed_stop", before, record("request_stop", **stayed, **failed), "ignored"),
        ServiceCase(f"{state}.lost", before, record("fence", **kept, **moving), node="lost"),
        ServiceCase(f"{state}.wait", before),
        ServiceCase(
            f"{state}.done", record(state, target="n2", maintenance_node="n2"), {**arrived, "node": "n2"}, "success"
        ),
    ]


FROZEN = record("freeze", generation=4)
ARRIVED, OLD_FREEZE, STOP_TRIED = {"arrived": True}, {"generation": 3}, {"stop_tried": True}
MAY_FENCE = {"fence_if_stuck": True}
FOLLOWED = {"arrived": True, "followed": True}
ARRIVED_AT_N2 = record("new", node="n2", arrived=True)
STARTED_ON_N2 = record("started", node="n2")
GUEST_ARRIVALS: list[tuple[str, Any, dict[str, Any]]] = [
    ("recovery.registered", "fence", {"node": "fenced"}),
    ("new.lost", ARRIVED, {"node": "lost"}),
    ("stopped.registered", "stopped", {"resource": {"node": "n2"}}),
]
WAS_STARTED = record("started", failed_nodes=["n2"], **STALE)
KEPT = {"failed_nodes": ["n2"]}

CASES = [
    *(
        ServiceCase(f"{state}.follow", state, record("new", node="n2", **FOLLOWED), "success", holder="n2")
        for state in ("started", "request_stop", "stopped", "relocate", "request_start_balance")
    ),
    *(ServiceCase("new.node_off", notes, STARTED_ON_N2, node="off") for notes in (FOLLOWED, ARRIVED, {})),
    ServiceCase("new.wait", "new", node="off", presence=""),
    *(
        ServiceCase("new.wait", notes, node=node)
        for notes, node in ((FOLLOWED, "lost"), (FOLLOWED, "fenced"), ({}, "lost"), ({}, "fenced"))
    ),
    ServiceCase("new.start", "new", "started", "success"),
    ServiceCase("new.start", ARRIVED, "started", "success", rebalance=True),
    *(guest(row, before, ARRIVED_AT_N2, **situation) for row, before, situation in GUEST_ARRIVALS),
    *(
        ServiceCase("new.wait", notes, can_migrate_live=is_guest, node="lost")
        for notes, is_guest in ((FOLLOWED, True), ({}, True), (ARRIVED, False))
    ),
    to_disable(
        "stopped.end_releases", {"released_by": ["n2"]}, "stopped", can_migrate_live=True, keeps_request_id=True
    ),
    ServiceCase("new.balance", "new", record("request_start_balance", target="n2"), "success", rebalance=True),
    to_stop("new.stop", "new", "request_stop", "success"),
    *(
        ServiceCase(
            "new.found_elsewhere",
            "new",
            record("new", blocked_reported=True),
            "success",
            presence=presence,
            keeps_request_id=True,
        )
        for presence in ("running", "unknown")
    ),
    ServiceCase("new.start", ARRIVED, "started", "success", presence="unknown"),
    ServiceCase("new.wait", "new"),
    ServiceCase("new.wait", "new", lrm_result="success", presence=""),
    # ------------------------------------------------------------------------------------------------- to be started
    ServiceCase("request_start.disarm", STALE, FROZEN, disarm=True, mode="disarm"),
    ServiceCase("request_start.balance", STALE, record("request_start_balance", target="n2"), rebalance=True),
    ServiceCase("request_start.no_room", "request_start", resource={"memory": "1G"}, small_nodes=("n1", "n2", "n3")),
    ServiceCase("request_start.start", STALE, "started"),
    ServiceCase("request_start_balance.disarm", {"target": "n2"}, FROZEN, disarm=True),
    *move_cases("request_start_balance"),
    # ------------------------------------------------------------------------------------------------------- started
    ServiceCase("started.lost", WAS_STARTED, record("fence", **KEPT), node="lost"),
    ServiceCase("started.disarm", WAS_STARTED, record("freeze", **KEPT, generation=4), disarm=True, mode="disarm"),
    ServiceCase("started.node_offline", WAS_STARTED, node="away", lrm_result="down"),
    to_disable("started.stop", WAS_STARTED, record("request_stop", **KEPT)),
    guest(
        "started.migrate",
        WAS_STARTED,
        record("migrate", **KEPT, target="n2", is_commanded=True),
        command="migrate {sid} n2",
    ),
    guest(
        "started.relocate",
        WAS_STARTED,
        record("relocate", **KEPT, target="n2", is_commanded=True),
        command="relocate {sid} n2",
    ),
    ServiceCase(
        "started.relocate",
        WAS_STARTED,
        record("relocate", **KEPT, target="n2", is_commanded=True),
        command="migrate {sid} n2",
    ),
    ServiceCase(
        "started.command_stop",
        WAS_STARTED,
        record("request_stop", **KEPT, timeout_s=30.0),
        command="stop {sid} 30",
        expected_requested_state="stopped",
    ),
    ServiceCase("started.freeze", WAS_STARTED, record("freeze", **KEPT, generation=4), mode="restart"),
    guest("started.start_elsewhere", STALE, record("relocate", target="n2", failed_nodes=["n1"]), "failed"),
    ServiceCase("started.start_elsewhere", STALE, record("relocate", target="n2", failed_nodes=["n1"]), "wrong_node"),
    ServiceCase(
        "started.retry",
        {"failed_nodes": ["n2", "n3"], "failed_cycles": 1, **STALE},
        record("started", failed_cycles=2, **STALE_DOWN),
        "failed",
    ),
    ServiceCase("started.found_down", WAS_STARTED, record("started", **KEPT, **STALE_DOWN), "down"),
    ServiceCase("started.fence", WAS_STARTED, record("fence", **KEPT), "stuck", resource=MAY_FENCE),
    ServiceCase("started.error", WAS_STARTED, record("error", **KEPT), "stuck"),
    ServiceCase("started.stay", WAS_STARTED, lrm_result="unknown"),
    ServiceCase(
        "started.record_start",
        {"failed_nodes": ["n2"], "failed_cycles": 3},
        record("started", running=True),
        "success",
        keeps_request_id=True,
    ),
    ServiceCase(
        "started.pause_move",
        record("migrate", target="n2"),
        record("started", failed_target="n2"),
        "stuck",
        node="maintenance",
    ),
    guest(
        "started.drain_live",
        WAS_STARTED,
        record("migrate", **KEPT, target="n3", maintenance_node="n1"),
        node="maintenance",
    ),
    ServiceCase(
        "started.drain",
        WAS_STARTED,
        record("relocate", **KEPT, target="n3", maintenance_node="n1"),  # its start has failed on n2
        node="maintenance",
    ),
    guest(
        "started.move_live", {"maintenance_node": "n2", **STALE}, record("migrate", target="n2", maintenance_node="n2")
    ),
    ServiceCase(
        "started.move", {"maintenance_node": "n2", **STALE}, record("relocate", target="n2", maintenance_node="n2")
    ),
    ServiceCase("started.stay", WAS_STARTED),
    # -------------------------------------------------------------------------------------------------- to be stopped
    to_stop("request_stop.done", STALE, "stopped", "success"),
    to_stop("request_stop.fence", STALE, "fence", "stuck", resource=MAY_FENCE),
    ServiceCase("relocate.fence", {"target": "n2"}, "fence", "stuck", resource=MAY_FENCE),
    to_disable("request_stop.stuck", STALE, record("error", stop_tried=True), "stuck"),
    ServiceCase("request_stop.retry", {"failed_stops": 1}, record("request_stop", failed_stops=2), "stuck"),
    to_stop("request_stop.failed", STALE, "error", "stuck"),
    to_stop("request_stop.lost", STALE, "fence", node="lost"),
    to_stop("request_stop.freeze", "request_stop", FROZEN, mode="restart"),
    to_stop("request_stop.freeze", "request_stop", FROZEN, disarm=True),
    to_stop("request_stop.wait", STALE),
    # ------------------------------------------------------------------------------------------------------- stopped
    to_stop("stopped.configured_elsewhere", "stopped", record("stopped", node="n2"), resource={"node": "n2"}),
    ServiceCase("stopped.disarm_lost", "stopped", disarm=True, node="away"),
    to_disable("stopped.disarm_lost", "stopped", disarm=True, node="lost"),
    to_stop("stopped.disarm", "stopped", FROZEN, disarm=True),
    to_stop(
        "stopped.migrate",
        "stopped",
        record("migrate", target="n2", is_commanded=True, is_cold_move=True),
        can_migrate_live=True,
        command="migrate {sid} n2",
    ),
    to_stop(
        "stopped.relocate", "stopped", record("relocate", target="n2", is_commanded=True), command="migrate {sid} n2"
    ),
    to_disable("stopped.disabled", "stopped", node="lost"),
    to_stop("stopped.lost", "stopped", "fence", node="lost"),
    ServiceCase("stopped.start", {"failed_nodes": ["n2"], "failed_cycles": 3}, "started"),
    to_stop("stopped.freeze", "stopped", FROZEN, mode="restart"),
    to_stop("stopped.stay", "stopped"),
    # -------------------------------------------------------------------------------------------------------- moving
    *move_cases("migrate"),
    *move_cases("relocate"),
    # -------------------------------------------------------------------------------------------------------- frozen
    ServiceCase(
        "freeze.hand_over",
        FROZEN,
        FROZEN | {"handed_over": True},
        disarm=True,
        disarm_mode="ignore",
        keeps_request_id=True,
    ),
    ServiceCase(
        "freeze.take_back",
        {"generation": 4, "handed_over": True},
        record("new", node="n2", followed=True),
        resource={"node": "n2"},
    ),
    ServiceCase("freeze.take_back", {"generation": 4, "handed_over": True}, record("new", followed=True), node="off"),
    ServiceCase("freeze.node_off", FROZEN, STARTED_ON_N2, mode="restart", node="off"),
    ServiceCase("freeze.not_returned", OLD_FREEZE, STARTED_ON_N2, "success", mode="restart", node="overdue"),
    ServiceCase("freeze.acknowledge", OLD_FREEZE, FROZEN, mode="restart"),
    ServiceCase("freeze.acknowledge", OLD_FREEZE, FROZEN, mode="disarm", disarm=True),
    ServiceCase("freeze.thaw", OLD_FREEZE, "started"),
    to_disable("freeze.thaw_stop", OLD_FREEZE, "request_stop"),
    ServiceCase("freeze.stay", FROZEN, mode="restart"),
    ServiceCase("freeze.stay", FROZEN, disarm=True),
    ServiceCase("freeze.stay", FROZEN, mode="idle", node="lost"),
    # ------------------------------------------------------------------------------------------------------- fencing
    ServiceCase("fence.moved_live", {"target": "n2"}, ARRIVED_AT_N2, node="fenced"),
    ServiceCase("fence.fenced", STALE, record("recovery", blocked_reported=True), node="fenced", has_no_target=True),
    ServiceCase("fence.wait", "fence", node="lost"),
    ServiceCase("recovery.start", record("fence", **STALE), STARTED_ON_N2, node="fenced"),
    to_stop("recovery.stop", "recovery", record("request_stop", node="n2"), node="lost"),
    to_disable("recovery.disabled", "recovery", "stopped", has_no_target=True),
    ServiceCase(
        "recovery.blocked",
        "recovery",
        record("recovery", blocked_reported=True),
        has_no_target=True,
        keeps_request_id=True,
    ),
    ServiceCase("recovery.wait", {"blocked_reported": True}, has_no_target=True),
    # --------------------------------------------------------------------------------------------------------- error
    to_disable("error.disabled", {"failed_nodes": ["n1", "n2"]}, "request_stop"),
    to_stop("error.changed", STOP_TRIED, "error", keeps_request_id=True),
    to_disable("error.stay", STOP_TRIED),
    ServiceCase("error.stay", STALE, lrm_result="success"),
    ServiceCase("error.lost", STOP_TRIED, "fence", node="lost"),
]


each_case = pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])


@each_case
def test_row_fires_with_the_expected_result(case: ServiceCase) -> None:
    cluster = case.build_cluster()
    with record_fired_rows() as rows:
        after = read_state(cluster.apply())
    made, resource = dump(after.records[case.sid]), after.resources[case.sid]
    request_id = made.pop("request_id")
    assert case.row in rows
    has_left = made["node"] != "n1"
    is_recovered = has_left and any(row.startswith(("service.fence.", "service.recovery.")) for row in rows)
    assert made.pop("has_moved", False) == has_left
    assert made.pop("released_by", []) == (["n1"] if is_recovered else [])
    assert made.pop("recovered", False) == is_recovered
    is_moving = made["state"] in {"migrate", "relocate", "request_start_balance"}
    begins_move = is_moving and not case.row.startswith(f"service.{made['state']}.")
    can_wait = begins_move and "start_elsewhere" not in case.row
    assert made.pop("tolerated_mounts", None) == ([] if can_wait else None)
    assert made == {"node": "n1", **case.new}
    assert (request_id == REQUEST_ID) == (case.keeps_request_id or not case.after)
    assert (resource.node, resource.state) == (made["node"], case.expected_requested_state or case.requested_state)


def test_every_row_of_the_service_table_has_a_case() -> None:
    assert set(SERVICE.by_id) <= {case.row for case in CASES}


@each_case
def test_outcomes_of_other_requests_change_nothing(case: ServiceCase) -> None:
    """Outcomes of old requests do not change any decision."""
    cluster = case.build_cluster()
    decision = cluster.decide()
    others = dict.fromkeys(("1", "6", f"{REQUEST_ID}0", "shutdown proc:web"), "success") | {"5": "failed", "4": "down"}
    for request_id, result in others.items():
        cluster.put_report(case.sid, request_id, result=result)
        cluster.put_report(case.sid, request_id, node="n2", result=result)
    cluster.put_report(case.sid, "6", holder="n2")
    cluster.put_report(case.sid, node="n2", result="failed")
    assert cluster.decide() == decision


@each_case
def test_change_of_state_is_reported(case: ServiceCase) -> None:
    changes = event_fields(case.build_cluster().decide(), "service_state")
    own = [fields for fields in changes if fields["sid"] == case.sid]
    path = [case.old["state"], *(fields["to"] for fields in own)]
    assert [fields["from"] for fields in own] == path[:-1]
    assert path[-1] == case.new["state"]


def test_case_fails_without_its_row() -> None:
    """The cases can fail: if the row cannot fire, its case notices."""
    case = next(case for case in CASES if case.row == "service.started.lost")
    with record_fired_rows() as rows:
        replace(case, node="away").build_cluster().decide()
    assert "service.started.lost" not in rows


@pytest.mark.parametrize("is_cleanup", [False, True])
@pytest.mark.parametrize("fence_if_stuck", [False, True])
def test_failed_cleanup_may_fence_but_a_failed_monitor_never_does(is_cleanup: bool, fence_if_stuck: bool) -> None:
    cluster = cluster_with("started", "n1", "1", resource=Resource("n1", fence_if_stuck=fence_if_stuck))
    cluster.answer("unknown", "1")
    cluster.put_report(WEB, problem=Problem(make_reason("no route"), 1.0, is_cleanup=is_cleanup))
    is_fenced = "fence_started" in event_kinds(cluster.decide())
    assert is_fenced == (is_cleanup and fence_if_stuck)


def test_releases_last_until_the_service_runs() -> None:
    def step(state: str, **fields: Any) -> list[str]:
        cluster = cluster_with(state, **fields)
        cluster.answer("success")
        return cluster.decide_status().services[WEB].released_by

    assert step("relocate", target="n2", released_by=["n2", "n3"]) == ["n3"]
    assert step("request_stop", released_by=["n2"]) == ["n2"]
    assert step("started", released_by=["n2"]) == []


def test_guests_that_are_recovered_together_are_spread() -> None:
    cluster = ClusterState()
    for number in range(100, 104):
        cluster.add(f"vm:{number}", "fence", "n1", str(number))
    cluster.fence("n1")
    records = cluster.decide_status().services.values()
    assert sorted((record.state, record.node) for record in records) == [("new", "n2")] * 2 + [("new", "n3")] * 2
