"""Every row of the service table fires in a decision over real documents, and sets what it should, and no more."""

from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from hacore.core.documents.schema import Capacity, Disarm, LrmStatus, Resource, ServiceRecord, dump, status_of
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.requests import Problem
from hacore.core.protocol.tables.service_table import SERVICE
from tests.unit.manager.cluster_state import (
    MASTER_NODE,
    REQUEST_ID,
    VM,
    WEB,
    ClusterState,
    apply_decision,
    decide,
    record_fired_rows,
)

STALE = {"running": True, "generation": 3, "timeout_s": 9.0}
STALE_DOWN = {"generation": 3, "timeout_s": 9.0}
"""Fields left over from an earlier state: a change of state must reset them."""


@dataclass(frozen=True)
class ServiceCase:
    """A record in a situation, and the record after the decision (without defaults and request id)."""

    row: str
    record: dict[str, Any]
    expected: dict[str, Any]
    can_migrate_live: bool = False
    """The service is of a type that can move while it runs, and that is registered with its node."""
    requested_state: str = "started"
    lrm_result: str = ""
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
    expected_node: str = ""
    """Where the resources document places the service afterwards, if anywhere else than before."""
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
    def sid(self) -> str:
        return VM if self.can_migrate_live else WEB

    def build_cluster(self) -> ClusterState:
        cluster = ClusterState()
        results = {REQUEST_ID: self.lrm_result} if self.lrm_result else {}
        cluster.lrms["n1"] = LrmStatus(
            self.mode, self.generation, results, holders={REQUEST_ID: self.holder} if self.holder else {}
        )
        cluster.settings.rebalance_on_start = self.rebalance
        record = ServiceRecord(**{"node": "n1", "request_id": REQUEST_ID, **self.record})
        cluster.add_service(
            self.sid, record, Resource(**{"node": "n1", "state": self.requested_state, **self.resource})
        )
        cluster.presence["n2"] = self.presence
        cluster.static.nodes.update(dict.fromkeys(self.small_nodes, Capacity(1, 1 << 20)))
        if self.rebalance:
            cluster.add_service("proc:other", ServiceRecord("started", "n1", "8", running=True))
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
            cluster.lrms[MASTER_NODE].mode = "maintenance"
        if self.command:
            cluster.add_command(self.command.format(sid=self.sid))
        return cluster


def record(state: str, /, **more: Any) -> dict[str, Any]:
    return {"state": state, **more}


def move_cases(state: str) -> list[ServiceCase]:
    """Cases of a service that moves from n1 to n2."""
    row, before = f"service.{state}", record(state, target="n2", maintenance_node="n1", failed_nodes=["n3"])
    kept = {"maintenance_node": "n1", "failed_nodes": ["n3"]}
    stayed = {"node": "n1", "failed_nodes": ["n3"]}
    failed = {} if state == "request_start_balance" else {"failed_target": "n2"}
    interrupted = {"was_stopped_for_move": True, "is_move_held": True} if state == "relocate" else {}
    moving = {"target": "n2"} if state == "migrate" else {}
    arrived = record("new", arrived=True) if state == "migrate" else record("started")
    refused = record("migrate", node="n1", **kept, **moving) if state == "migrate" else record("error", **stayed)
    stopped = (
        []
        if state == "migrate"
        else [
            ServiceCase(
                f"{row}.done_stop",
                before,
                record("request_stop", node="n2", **kept),
                lrm_result="success",
                requested_state="stopped",
                expected_node="n2",
            ),
            ServiceCase(
                f"{row}.registered",
                before,
                record("new", node="n2", arrived=True, **kept),
                lrm_result="success",
                expected_node="n2",
                can_migrate_live=True,
            ),
        ]
    )
    return [
        *stopped,
        ServiceCase(
            f"{row}.done",
            before,
            {**arrived, "node": "n2", **kept},
            node="maintenance",
            lrm_result="success",
            expected_node="n2",
        ),
        ServiceCase(f"{row}.wrong_node", before, refused, lrm_result="wrong_node"),
        ServiceCase(f"{row}.failed", before, record("started", **stayed, **failed, **interrupted), lrm_result="stuck"),
        ServiceCase(
            f"{row}.failed_stop",
            before,
            record("request_stop", **stayed, **failed),
            lrm_result="ignored",
            requested_state="disabled",
        ),
        ServiceCase(
            f"{row}.lost",
            before,
            record("fence", node="n1", **kept, **moving),
            node="lost",
        ),
        ServiceCase(f"{row}.wait", before, record(state, node="n1", target="n2", **kept), keeps_request_id=True),
        ServiceCase(
            f"{row}.done",
            record(state, target="n2", maintenance_node="n2"),
            {**arrived, "node": "n2"},
            lrm_result="success",
            expected_node="n2",
        ),
    ]


FROZEN = record("freeze", node="n1", generation=4)
FOLLOWED = {"arrived": True, "followed": True}
ARRIVED_AT_N2 = record("new", node="n2", arrived=True)
GUEST_ARRIVALS: list[tuple[str, dict[str, Any], dict[str, Any]]] = [
    ("recovery.registered", record("fence"), {"node": "fenced"}),
    ("new.lost", record("new", arrived=True), {"node": "lost"}),
    ("stopped.registered", record("stopped"), {"resource": {"node": "n2"}}),
]
WAS_STARTED = record("started", failed_nodes=["n2"], **STALE)
AT_N1 = {"node": "n1", "failed_nodes": ["n2"]}

CASES = [
    *(
        ServiceCase(
            f"service.{state}.follow",
            record(state),
            record("new", node="n2", **FOLLOWED),
            lrm_result="success",
            holder="n2",
            expected_node="n2",
        )
        for state in ("started", "request_stop", "stopped", "relocate", "request_start_balance")
    ),
    ServiceCase(
        "service.new.node_off", record("new", **FOLLOWED), record("started", node="n2"), node="off", expected_node="n2"
    ),
    *(
        ServiceCase(
            "service.new.wait",
            record("new", **notes),
            record("new", node="n1", **notes),
            node=node,
            keeps_request_id=True,
        )
        for notes, node in ((FOLLOWED, "lost"), (FOLLOWED, "fenced"), ({}, "off"))
    ),
    ServiceCase("service.new.start", record("new"), record("started", node="n1"), lrm_result="success"),
    ServiceCase(
        "service.new.start",
        record("new", arrived=True),
        record("started", node="n1"),
        lrm_result="success",
        rebalance=True,
    ),
    *(
        ServiceCase(f"service.{row}", before, ARRIVED_AT_N2, can_migrate_live=True, expected_node="n2", **situation)
        for row, before, situation in GUEST_ARRIVALS
    ),
    *(
        ServiceCase(
            "service.new.wait",
            record("new", **notes),
            record("new", node="n1", **notes),
            can_migrate_live=is_guest,
            node="lost",
            keeps_request_id=True,
        )
        for notes, is_guest in ((FOLLOWED, True), ({}, True), ({"arrived": True}, False))
    ),
    ServiceCase(
        "service.stopped.end_releases",
        record("stopped", released_by=["n2"]),
        record("stopped", node="n1"),
        can_migrate_live=True,
        requested_state="disabled",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.new.balance",
        record("new"),
        record("request_start_balance", node="n1", target="n2"),
        lrm_result="success",
        rebalance=True,
    ),
    ServiceCase(
        "service.new.stop",
        record("new"),
        record("request_stop", node="n1"),
        lrm_result="success",
        requested_state="stopped",
    ),
    *(
        ServiceCase(
            "service.new.found_elsewhere",
            record("new"),
            record("new", node="n1", blocked_reported=True),
            lrm_result="success",
            presence=presence,
            keeps_request_id=True,
        )
        for presence in ("running", "unknown")
    ),
    ServiceCase(
        "service.new.start",
        record("new", arrived=True),
        record("started", node="n1"),
        lrm_result="success",
        presence="unknown",
    ),
    ServiceCase("service.new.wait", record("new"), record("new", node="n1"), keeps_request_id=True),
    ServiceCase(
        "service.new.wait",
        record("new"),
        record("new", node="n1"),
        lrm_result="success",
        presence="",
        keeps_request_id=True,
    ),
    # ------------------------------------------------------------------------------------------------- to be started
    ServiceCase("service.request_start.disarm", record("request_start", **STALE), FROZEN, disarm=True, mode="disarm"),
    ServiceCase(
        "service.request_start.balance",
        record("request_start", **STALE),
        record("request_start_balance", node="n1", target="n2"),
        rebalance=True,
    ),
    ServiceCase(
        "service.request_start.no_room",
        record("request_start"),
        record("request_start", node="n1"),
        resource={"memory": "1G"},
        small_nodes=("n1", "n2", "n3"),
        keeps_request_id=True,
    ),
    ServiceCase("service.request_start.start", record("request_start", **STALE), record("started", node="n1")),
    ServiceCase(
        "service.request_start_balance.disarm", record("request_start_balance", target="n2"), FROZEN, disarm=True
    ),
    *move_cases("request_start_balance"),
    # ------------------------------------------------------------------------------------------------------- started
    ServiceCase("service.started.lost", WAS_STARTED, record("fence", **AT_N1), node="lost"),
    ServiceCase(
        "service.started.disarm", WAS_STARTED, record("freeze", **AT_N1, generation=4), disarm=True, mode="disarm"
    ),
    ServiceCase(
        "service.started.node_offline",
        WAS_STARTED,
        record("started", **AT_N1, **STALE),
        node="away",
        keeps_request_id=True,
        lrm_result="down",
    ),
    ServiceCase("service.started.stop", WAS_STARTED, record("request_stop", **AT_N1), requested_state="disabled"),
    ServiceCase(
        "service.started.migrate",
        WAS_STARTED,
        record("migrate", **AT_N1, target="n2"),
        can_migrate_live=True,
        command="migrate {sid} n2",
    ),
    ServiceCase(
        "service.started.relocate",
        WAS_STARTED,
        record("relocate", **AT_N1, target="n2"),
        can_migrate_live=True,
        command="relocate {sid} n2",
    ),
    ServiceCase(
        "service.started.relocate", WAS_STARTED, record("relocate", **AT_N1, target="n2"), command="migrate {sid} n2"
    ),
    ServiceCase(
        "service.started.command_stop",
        WAS_STARTED,
        record("request_stop", **AT_N1, timeout_s=30.0),
        command="stop {sid} 30",
        expected_requested_state="stopped",
    ),
    ServiceCase("service.started.freeze", WAS_STARTED, record("freeze", **AT_N1, generation=4), mode="restart"),
    ServiceCase(
        "service.started.start_elsewhere",
        record("started", **STALE),
        record("relocate", node="n1", target="n2", failed_nodes=["n1"]),
        lrm_result="failed",
        can_migrate_live=True,
    ),
    ServiceCase(
        "service.started.start_elsewhere",
        record("started", **STALE),
        record("relocate", node="n1", target="n2", failed_nodes=["n1"]),
        lrm_result="wrong_node",
    ),
    ServiceCase(
        "service.started.retry",
        record("started", failed_nodes=["n2", "n3"], failed_cycles=1, **STALE),
        record("started", node="n1", failed_cycles=2, **STALE_DOWN),
        lrm_result="failed",
    ),
    ServiceCase("service.started.found_down", WAS_STARTED, record("started", **AT_N1, **STALE_DOWN), lrm_result="down"),
    ServiceCase(
        "service.started.fence",
        WAS_STARTED,
        record("fence", **AT_N1),
        lrm_result="stuck",
        resource={"fence_if_stuck": True},
    ),
    ServiceCase("service.started.error", WAS_STARTED, record("error", **AT_N1), lrm_result="stuck"),
    ServiceCase(
        "service.started.stay",
        WAS_STARTED,
        record("started", **AT_N1, **STALE),
        lrm_result="unknown",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.started.record_start",
        record("started", failed_nodes=["n2"], failed_cycles=3),
        record("started", node="n1", running=True),
        lrm_result="success",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.started.pause_move",
        record("migrate", target="n2"),
        record("started", node="n1", failed_target="n2"),
        lrm_result="stuck",
        node="maintenance",
    ),
    ServiceCase(
        "service.started.drain_live",
        WAS_STARTED,
        record("migrate", **AT_N1, target="n3", maintenance_node="n1"),
        can_migrate_live=True,
        node="maintenance",
    ),
    ServiceCase(
        "service.started.drain",
        WAS_STARTED,
        record("relocate", **AT_N1, target="n3", maintenance_node="n1"),  # its start has failed on n2
        node="maintenance",
    ),
    ServiceCase(
        "service.started.move_live",
        record("started", maintenance_node="n2", **STALE),
        record("migrate", node="n1", target="n2", maintenance_node="n2"),
        can_migrate_live=True,
    ),
    ServiceCase(
        "service.started.move",
        record("started", maintenance_node="n2", **STALE),
        record("relocate", node="n1", target="n2", maintenance_node="n2"),
    ),
    ServiceCase("service.started.stay", WAS_STARTED, record("started", **AT_N1, **STALE), keeps_request_id=True),
    # -------------------------------------------------------------------------------------------------- to be stopped
    ServiceCase(
        "service.request_stop.done",
        record("request_stop", **STALE),
        record("stopped", node="n1"),
        lrm_result="success",
        requested_state="stopped",
    ),
    ServiceCase(
        "service.request_stop.fence",
        record("request_stop", **STALE),
        record("fence", node="n1"),
        lrm_result="stuck",
        requested_state="stopped",
        resource={"fence_if_stuck": True},
    ),
    ServiceCase(
        "service.relocate.fence",
        record("relocate", target="n2"),
        record("fence", node="n1"),
        lrm_result="stuck",
        resource={"fence_if_stuck": True},
    ),
    ServiceCase(
        "service.request_stop.stuck",
        record("request_stop", **STALE),
        record("error", node="n1", stop_tried=True),
        lrm_result="stuck",
        requested_state="disabled",
    ),
    ServiceCase(
        "service.request_stop.retry",
        record("request_stop", failed_stops=1),
        record("request_stop", node="n1", failed_stops=2),
        lrm_result="stuck",
    ),
    ServiceCase(
        "service.request_stop.failed",
        record("request_stop", **STALE),
        record("error", node="n1"),
        lrm_result="stuck",
        requested_state="stopped",
    ),
    ServiceCase(
        "service.request_stop.lost",
        record("request_stop", **STALE),
        record("fence", node="n1"),
        node="lost",
        requested_state="stopped",
    ),
    ServiceCase(
        "service.request_stop.freeze", record("request_stop"), FROZEN, mode="restart", requested_state="stopped"
    ),
    ServiceCase("service.request_stop.freeze", record("request_stop"), FROZEN, disarm=True, requested_state="stopped"),
    ServiceCase(
        "service.request_stop.wait",
        record("request_stop", **STALE),
        record("request_stop", node="n1", **STALE),
        requested_state="stopped",
        keeps_request_id=True,
    ),
    # ------------------------------------------------------------------------------------------------------- stopped
    ServiceCase(
        "service.stopped.configured_elsewhere",
        record("stopped"),
        record("stopped", node="n2"),
        requested_state="stopped",
        resource={"node": "n2"},
    ),
    ServiceCase(
        "service.stopped.disarm_lost",
        record("stopped"),
        record("stopped", node="n1"),
        disarm=True,
        node="away",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.stopped.disarm_lost",
        record("stopped"),
        record("stopped", node="n1"),
        disarm=True,
        requested_state="disabled",
        node="lost",
        keeps_request_id=True,
    ),
    ServiceCase("service.stopped.disarm", record("stopped"), FROZEN, disarm=True, requested_state="stopped"),
    ServiceCase(
        "service.stopped.migrate",
        record("stopped"),
        record("migrate", node="n1", target="n2", is_cold_move=True),
        can_migrate_live=True,
        requested_state="stopped",
        command="migrate {sid} n2",
    ),
    ServiceCase(
        "service.stopped.relocate",
        record("stopped"),
        record("relocate", node="n1", target="n2"),
        requested_state="stopped",
        command="migrate {sid} n2",
    ),
    ServiceCase(
        "service.stopped.disabled",
        record("stopped"),
        record("stopped", node="n1"),
        requested_state="disabled",
        node="lost",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.stopped.lost", record("stopped"), record("fence", node="n1"), requested_state="stopped", node="lost"
    ),
    ServiceCase(
        "service.stopped.start",
        record("stopped", failed_nodes=["n2"], failed_cycles=3),
        record("started", node="n1"),
    ),
    ServiceCase("service.stopped.freeze", record("stopped"), FROZEN, requested_state="stopped", mode="restart"),
    ServiceCase(
        "service.stopped.stay",
        record("stopped"),
        record("stopped", node="n1"),
        requested_state="stopped",
        keeps_request_id=True,
    ),
    # -------------------------------------------------------------------------------------------------------- moving
    *move_cases("migrate"),
    *move_cases("relocate"),
    # -------------------------------------------------------------------------------------------------------- frozen
    ServiceCase(
        "service.freeze.hand_over",
        record("freeze", generation=4),
        FROZEN | {"handed_over": True},
        disarm=True,
        disarm_mode="ignore",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.freeze.take_back",
        record("freeze", generation=4, handed_over=True),
        record("new", node="n2", followed=True),
        resource={"node": "n2"},
        expected_node="n2",
    ),
    ServiceCase(
        "service.freeze.take_back",
        record("freeze", generation=4, handed_over=True),
        record("new", node="n1", followed=True),
        node="off",
    ),
    ServiceCase(
        "service.freeze.node_off",
        record("freeze", generation=4),
        record("started", node="n2"),
        mode="restart",
        node="off",
        expected_node="n2",
    ),
    ServiceCase(
        "service.freeze.not_returned",
        record("freeze", generation=3),
        record("started", node="n2"),
        mode="restart",
        node="overdue",
        lrm_result="success",
        expected_node="n2",
    ),
    ServiceCase("service.freeze.acknowledge", record("freeze", generation=3), FROZEN, mode="restart"),
    ServiceCase("service.freeze.acknowledge", record("freeze", generation=3), FROZEN, mode="disarm", disarm=True),
    ServiceCase("service.freeze.thaw", record("freeze", generation=3), record("started", node="n1")),
    ServiceCase(
        "service.freeze.thaw_stop",
        record("freeze", generation=3),
        record("request_stop", node="n1"),
        requested_state="disabled",
    ),
    ServiceCase("service.freeze.stay", record("freeze", generation=4), FROZEN, mode="restart", keeps_request_id=True),
    ServiceCase("service.freeze.stay", record("freeze", generation=4), FROZEN, disarm=True, keeps_request_id=True),
    ServiceCase(
        "service.freeze.stay", record("freeze", generation=4), FROZEN, mode="idle", node="lost", keeps_request_id=True
    ),
    # ------------------------------------------------------------------------------------------------------- fencing
    ServiceCase(
        "service.fence.moved_live",
        record("fence", target="n2"),
        record("new", node="n2", arrived=True),
        node="fenced",
        expected_node="n2",
    ),
    ServiceCase(
        "service.fence.fenced",
        record("fence", **STALE),
        record("recovery", node="n1", blocked_reported=True),
        node="fenced",
        has_no_target=True,
    ),
    ServiceCase("service.fence.wait", record("fence"), record("fence", node="n1"), node="lost", keeps_request_id=True),
    ServiceCase(
        "service.recovery.start",
        record("fence", **STALE),
        record("started", node="n2"),
        node="fenced",
        expected_node="n2",
    ),
    ServiceCase(
        "service.recovery.stop",
        record("recovery"),
        record("request_stop", node="n2"),
        node="lost",
        requested_state="stopped",
        expected_node="n2",
    ),
    ServiceCase(
        "service.recovery.disabled",
        record("recovery"),
        record("stopped", node="n1"),
        requested_state="disabled",
        has_no_target=True,
    ),
    ServiceCase(
        "service.recovery.blocked",
        record("recovery"),
        record("recovery", node="n1", blocked_reported=True),
        has_no_target=True,
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.recovery.wait",
        record("recovery", blocked_reported=True),
        record("recovery", node="n1", blocked_reported=True),
        has_no_target=True,
        keeps_request_id=True,
    ),
    # --------------------------------------------------------------------------------------------------------- error
    ServiceCase(
        "service.error.disabled",
        record("error", failed_nodes=["n1", "n2"]),
        record("request_stop", node="n1"),
        requested_state="disabled",
    ),
    ServiceCase(
        "service.error.changed",
        record("error", stop_tried=True),
        record("error", node="n1"),
        requested_state="stopped",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.error.stay",
        record("error", stop_tried=True),
        record("error", node="n1", stop_tried=True),
        requested_state="disabled",
        keeps_request_id=True,
    ),
    ServiceCase(
        "service.error.stay",
        record("error", **STALE),
        record("error", node="n1", **STALE),
        lrm_result="success",
        keeps_request_id=True,
    ),
    ServiceCase("service.error.lost", record("error", stop_tried=True), record("fence", node="n1"), node="lost"),
]


@pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])
def test_row_fires_with_the_expected_result(case: ServiceCase) -> None:
    cluster = case.build_cluster()
    before = cluster.snapshot()
    with record_fired_rows() as rows:
        decision = decide(MASTER_NODE, before, cluster.observations)
    round_state = RoundState.from_snapshot(MASTER_NODE, apply_decision(before, decision), cluster.observations)
    made = dump(round_state.status.services[case.sid])
    request_id = made.pop("request_id")
    assert case.row in rows
    has_left = made["node"] != "n1"
    is_recovered = has_left and any(row.startswith(("service.fence.", "service.recovery.")) for row in rows)
    assert made.pop("has_moved", False) == has_left
    assert made.pop("released_by", []) == (["n1"] if is_recovered else [])
    assert made.pop("recovered", False) == is_recovered
    assert made == case.expected
    assert (request_id == REQUEST_ID) == case.keeps_request_id
    resource = cluster.resources[case.sid]
    assert round_state.resources[case.sid].node == (case.expected_node or resource.node)
    assert round_state.resources[case.sid].state == (case.expected_requested_state or case.requested_state)


def test_every_row_of_the_service_table_has_a_case() -> None:
    assert sorted(set(SERVICE.by_id) - {case.row for case in CASES}) == []


@pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])
def test_outcomes_of_other_requests_change_nothing(case: ServiceCase) -> None:
    """Outcomes of old requests do not change any decision."""
    cluster = case.build_cluster()
    decision = cluster.decide()
    lrm_status = cluster.lrms["n1"]
    others = dict.fromkeys(("1", "6", f"{REQUEST_ID}0", "shutdown proc:web"), "success") | {"5": "failed", "4": "down"}
    cluster.lrms["n1"] = LrmStatus(
        lrm_status.mode,
        lrm_status.generation,
        {**others, **lrm_status.results},
        holders={"6": "n2", **lrm_status.holders},
    )
    cluster.lrms["n2"].results = {REQUEST_ID: "failed", **others}
    assert cluster.decide() == decision


@pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])
def test_change_of_state_is_reported(case: ServiceCase) -> None:
    changes = [each.fields for each in case.build_cluster().decide().events if each.kind == "service_state"]
    path = [case.record["state"], *(fields["to"] for fields in changes if fields["sid"] == case.sid)]
    assert [fields["from"] for fields in changes if fields["sid"] == case.sid] == path[:-1]
    assert path[-1] == case.expected["state"]


def test_case_fails_without_its_row() -> None:
    """The cases can fail: if the row cannot fire, its case notices."""
    case = next(case for case in CASES if case.row == "service.started.lost")
    with record_fired_rows() as rows:
        replace(case, node="away").build_cluster().decide()
    assert "service.started.lost" not in rows


@pytest.mark.parametrize("is_cleanup", [False, True])
@pytest.mark.parametrize("fence_if_stuck", [False, True])
def test_failed_cleanup_may_fence_but_a_failed_monitor_never_does(is_cleanup: bool, fence_if_stuck: bool) -> None:
    cluster = ClusterState()
    cluster.add_service(WEB, ServiceRecord("started", "n1", "1"), Resource("n1", fence_if_stuck=fence_if_stuck))
    cluster.lrms["n1"].results["1"] = "unknown"
    cluster.lrms["n1"].problems[WEB] = Problem("no route", 1.0, is_cleanup=is_cleanup)
    is_fenced = any(event.kind == "fence_started" for event in cluster.decide().events)
    assert is_fenced == (is_cleanup and fence_if_stuck)


def test_releases_last_until_the_service_runs() -> None:
    def step(before: ServiceRecord) -> ServiceRecord:
        cluster = ClusterState()
        cluster.add_service(WEB, before, Resource("n1"))
        cluster.lrms["n1"].results["1"] = "success"
        return status_of(apply_decision(cluster.snapshot(), cluster.decide())).services[WEB]

    assert step(ServiceRecord("relocate", "n1", "1", "n2", released_by=["n2", "n3"])).released_by == ["n3"]
    assert step(ServiceRecord("request_stop", "n1", "1", released_by=["n2"])).released_by == ["n2"]
    assert step(ServiceRecord("started", "n1", "1", released_by=["n2"])).released_by == []


def test_guests_that_are_recovered_together_are_spread() -> None:
    cluster = ClusterState()
    for number in range(100, 104):
        cluster.add_service(f"vm:{number}", ServiceRecord("fence", "n1", str(number)), Resource("n1"))
    cluster.fence("n1")
    records = status_of(apply_decision(cluster.snapshot(), cluster.decide())).services.values()
    assert sorted((record.state, record.node) for record in records) == [("new", "n2")] * 2 + [("new", "n3")] * 2
