"""Each code of a condition has an example, and all commands agree on it."""

import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from msgspec import Struct
from msgspec.structs import replace

from hacore import Cluster
from hacore.admin.api import doctor, metrics, status_reader, store_checks
from hacore.admin.api.goals import check_goal, reach_states
from hacore.admin.api.status_reader import build_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, Severity, Subject, WarningCode
from hacore.admin.explain.conditions import find_conditions
from hacore.admin.explain.request_conditions import find_request_warnings
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.admin.explain.why import explain
from hacore.core.documents.checks import UNMONITORED
from hacore.core.documents.schema import MEMBERS, PAIR_KEY, RESOURCES, RULES, STATIC_STATS, STATUS, UPDATE
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.core.manager.node_lifecycle import timing_key
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.core.protocol.requests import WHOLE, Document, Snapshot
from hacore.node.history.cluster_history import ClusterHistory
from hacore.proxmox.backend import CorosyncError
from hacore.services.proc import ProcessDriver
from hacore_lab.local.sqlite import SqliteBackend
from tests.support.repository import ROOT
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, make_report, resource

__all__ = ["cluster"]

WEB, NOW_S, GIB = "proc:web", 1_000_000.0, 2**30
RUNNING = {"state": "started", "node": "node1", "request_id": "1", "running": True}
UNANSWERED = {"running": False, "request_id": "2"}
SUBJECTS = {Subject.CLUSTER: "", Subject.DOCUMENT: RULES, Subject.RULE: "rule", Subject.SERVICE: WEB}
"""The subject that the condition of each example must have. For all other kinds, that is node1."""


class Example(Struct, frozen=True):
    """How a cluster differs from a healthy one, in which proc:web runs on node1, and node2 and node3 are idle."""

    documents: Mapping[str, Any] = {}
    """Whole documents, by key."""
    config: Mapping[str, Any] = {}
    """Fields of the service's configuration, a ``Resource``."""
    record: Mapping[str, Any] = {}
    """Fields of the master's ``ServiceRecord``."""
    nodes: Mapping[str, str] = {}
    """The states of nodes."""
    status: Mapping[str, Any] = {}
    """Fields of the master's ``Status``."""
    lrm: Mapping[str, Any] = {}
    """Fields of the ``LrmStatus`` of node1."""
    view: Mapping[str, Any] = {}
    """Fields of the ``ClusterView``."""

    def build_documents(self) -> dict[str, Any]:
        record = {**RUNNING, **self.record}
        nodes = {**dict.fromkeys(NODES, "online"), **self.nodes}
        return {
            MEMBERS: NODES,
            MANAGER_LOCK_KEY: Lock("node3", 1, 0, 9.0).to_document(),
            RESOURCES: {WEB: {**resource("node1"), **self.config}},
            STATUS: {"master": "node3", "nodes": nodes, "services": {WEB: record}, **self.status},
            **make_report("node1", "1", **self.lrm),
            **self.documents,
        }

    def build_view(self) -> ClusterView:
        documents = {key: Document(value, 1) for key, value in self.build_documents().items()}
        return ClusterView(Snapshot(documents, 1), NOW_S, **self.view)

    def list_conditions(self) -> list[Condition]:
        return list(find_conditions(self.build_view()))


def in_state(state: str, documents: Mapping[str, Any] = {}, **changes: Any) -> Example:
    """The service is in this state, and its node has not answered the master's request."""
    return Example(documents, record={"state": state, **UNANSWERED}, **changes)


def with_health(state: str) -> Example:
    return Example(lrm={"health": {"1": {WHOLE: {"state": state, "reason": "refused"}}}})


def with_members(*, lrm: dict[str, Any], **settings: Any) -> Example:
    return Example(config={"config": {"members": ["proc:a", "proc:b"]}, **settings}, lrm=lrm)


def with_copy(state: str) -> Example:
    return Example({"copies/node2": {WEB: {"state": state, "at_s": NOW_S - 60, "count": 1}}})


def with_replica(**changes: object) -> Example:
    healthy = {"is_primary": True, "link": "connected", "is_current": True, "is_peer_current": True}
    report = {"name": "drbd:r0", "nodes": NODES[:2], **healthy, **changes}
    return Example(status=REPLICATED, documents={"replica/node/node1": {"drbd:r0": report}})


def make_rule(kind: str, **fields: object) -> dict[str, Any]:
    return {RULES: {"rule": {"type": kind, "resources": [WEB], **fields}}}


def make_etcd(problem: str = "", expiry_s: float = 2e9, **observed: Any) -> EtcdHealth:
    return EtcdHealth([EtcdMemberHealth("node1", "https://10.0.0.1:2379", problem, **observed)], {"node1": expiry_s})


ETCD_EXAMPLES = {
    WarningCode.QUOTA_EXCEEDED: replace(make_etcd(), has_space_alarm=True),
    WarningCode.ETCD_PACKETS_LOST: make_etcd("timed out", contact=EtcdContact.STALLED, answers_in_small_packets=True),
    WarningCode.ETCD_CLOCK_DIFFERS: make_etcd("expired", contact=EtcdContact.DATE_REJECTED_THERE),
    WarningCode.ETCD_CERTIFICATE_REJECTED: make_etcd("expired", contact=EtcdContact.DATE_REJECTED_HERE),
    WarningCode.ETCD_NO_MAJORITY: replace(make_etcd("refused", contact=EtcdContact.REFUSED), is_listed_by_etcd=False),
    WarningCode.ETCD_TOO_FEW_MEMBERS: replace(make_etcd(), endpoint_count=3),
}
NODE1_LOST = {"node1": "unknown"}
REPLICATED = {"replicas": {WEB: ["drbd:r0"]}}
ONLY_ON_NODE1 = {RULES: {f"{WEB}/only_on": make_rule("node-affinity", nodes={"node1": 0}, strict=True)[RULES]["rule"]}}
PREFERS_NODE2 = make_rule("node-affinity", nodes={"node2": 0})
CURRENT_ON_NODE1 = {"replica/record/drbd:r0": {"current": ["node1"]}}
SMALL_NODES = {STATIC_STATS: {"nodes": {node: {"maxcpu": 1, "maxmem": GIB} for node in NODES}}}
FAILING_CHECK = {
    **make_rule("node-check", check={"command": "false"}),
    **{f"checks/{node}": {"rule": {"state": "failing", "reason": "exit code 1"}} for node in NODES},
}
PROBLEM = {"reason": "no space left", "at_s": NOW_S}
FAILURE = {"problems": {WEB: PROBLEM}}
BACKUP = {"busy": {WEB: {"operation": "backup"}}}
CLONE = {"instance": "1", "hostname": "clone", "firmware_id": "", "mac_addresses": [], "directory": "/etc/hacore"}
REFUSED_MACHINE = {"refused/node1": [{"machine": CLONE, "at_s": NOW_S, "has_seen_node": True}]}

STRANDED = in_state("recovery", ONLY_ON_NODE1, nodes=NODE1_LOST)

EXAMPLES = {
    WarningCode.LOCAL_CLUSTER_STOPPED: Example(view={"local_cluster": None}),
    WarningCode.NO_ACTIVE_MASTER: Example(view={"has_master": False}),
    WarningCode.DISARMED: Example(status={"disarm": {"mode": "freeze", "state": "disarmed"}}),
    WarningCode.SHUT_DOWN: Example(status={"shutdown": True}),
    WarningCode.TIMING_CHANGE: Example({timing_key("node1"): {"round_s": 0.7}}),
    WarningCode.INVALID_DOCUMENT: Example({RULES: {"rule": 1}}),
    WarningCode.DECISIONS_BLOCKED: Example({RESOURCES: "damaged"}),
    WarningCode.ETCD_MEMBER_DOWN: Example(view={"etcd": make_etcd("no answer")}),
    **{code: Example(view={"etcd": health}) for code, health in ETCD_EXAMPLES.items()},
    WarningCode.MACHINE_OUTDATED: Example(view={"outdated_machine": ("this machine is outdated", "join again")}),
    WarningCode.LOST_MACHINE_RETURNED: Example({"lost/node2": {"node1": "powered"}}),
    WarningCode.AUTHORITY_SINGLE_COPY: Example({"authority/node1": True, "authority/node2": False}),
    WarningCode.PAIR_WITHOUT_FENCE_DEVICE: Example({PAIR_KEY: True}),
    WarningCode.FENCE_DEVICE_FAILED: Example({"devices/node2": {"node1": ["fence_x status timed out"]}}),
    WarningCode.NODE_WITHOUT_VOTE: Example(
        {ETCD_KEY: {"node1": ""}}, view={"etcd": EtcdHealth([EtcdMemberHealth("node2", "", "")], {})}
    ),
    WarningCode.CERTIFICATE_EXPIRING: Example(view={"etcd": make_etcd(expiry_s=NOW_S + 86400)}),
    WarningCode.RULE_INFEASIBLE: Example(make_rule("resource-affinity", affinity="positive")),
    WarningCode.MACHINE_REFUSED: Example(REFUSED_MACHINE),
    WarningCode.NODE_FENCING: Example(nodes={"node1": "fence"}),
    WarningCode.NODE_OFFLINE: Example(nodes=NODE1_LOST),
    WarningCode.NODE_DEFECTIVE: Example({"defects/node1": {"watchdog": "its watchdog cannot be opened"}}),
    WarningCode.NODE_SHUTTING_DOWN: Example(lrm={"mode": "shutdown"}),
    WarningCode.NODE_HANGING: Example({"hangs/node1": {WEB: False}}),
    WarningCode.CRASH_LOOP: Example(status={"crash_loops": {WEB: {"crashes": 2, "is_looping": True}}}),
    WarningCode.MOUNT_HANGING: Example({"mounts/node1": ["/mnt/backup"]}),
    WarningCode.DISK_FULL: Example({"disk/node1": "/var/lib/hacore has less than 200 MiB free"}),
    WarningCode.REPORT_OUTDATED: Example({agent_lock_key("node1"): Lock().to_document()}),
    WarningCode.NODE_MAINTENANCE: Example(status={"maintenance": ["node1"]}),
    WarningCode.NODE_OVERCOMMITTED: Example(config={"memory": "2G"}, documents=SMALL_NODES),
    WarningCode.NODE_CHECK_FAILING: Example({**FAILING_CHECK, "checks/node2": {"rule": {"state": "passing"}}}),
    WarningCode.LEASE_EXTENDED: Example(view={"extenders": {"node1": ["node2", "node3"]}}),
    WarningCode.LEASE_NOT_EXTENDED: Example(nodes=NODE1_LOST, view={"extenders": {"node1": [], "node2": ["node3"]}}),
    WarningCode.SECOND_COPY_RUNNING: with_copy("found"),
    WarningCode.SECOND_COPY_ENDED: with_copy("stopped"),
    WarningCode.REPLICA_SPLIT_BRAIN: with_replica(link="split_brain"),
    WarningCode.REPLICA_UNSAFE: with_replica(risk="it uses protocol A"),
    WarningCode.REPLICA_SUSPENDED: with_replica(is_suspended=True),
    WarningCode.REPLICA_DISCONNECTED: with_replica(link="disconnected"),
    WarningCode.REPLICA_OUTDATED: Example(
        status=REPLICATED, documents={**with_replica().documents, **CURRENT_ON_NODE1}
    ),
    WarningCode.SERVICE_CONFLICT: Example(status={"held_back": {WEB: "proc:db manages its address"}}),
    WarningCode.SERVICE_UNREADABLE: Example(config={"state": "on"}),
    WarningCode.SERVICE_UNPROCESSED: Example(status={"services": {}}),
    WarningCode.SERVICE_ERROR: in_state("error"),
    WarningCode.SERVICE_PROBLEM: in_state("started", lrm=FAILURE),
    WarningCode.SERVICE_UNHEALTHY: with_health("unhealthy"),
    WarningCode.HEALTH_UNKNOWN: with_health("unknown"),
    WarningCode.STEP_PENDING: with_health("starting"),
    WarningCode.MEMBER_STUCK: with_members(lrm={"health": {"1": {"proc:b": {"state": "stuck", "reason": "busy"}}}}),
    WarningCode.NOT_MONITORED: with_health(UNMONITORED),
    WarningCode.LAST_FAILURE: Example(record={"state": "migrate", "target": "node2"}, lrm=FAILURE),
    WarningCode.WAITS_FOR_FENCING: in_state("fence", nodes={"node1": "fence"}),
    WarningCode.NO_SUITABLE_NODE: STRANDED,
    WarningCode.NODE_UNSUITABLE: STRANDED,
    WarningCode.NO_ROOM: in_state("request_start", config={"memory": "2G"}, documents=SMALL_NODES),
    WarningCode.STOPPED_FOR_REBOOT: in_state("stopped", nodes=NODE1_LOST, status={"awaited_nodes": ["node1"]}),
    WarningCode.SERVICE_FROZEN: in_state("freeze"),
    WarningCode.WAITS_FOR_NODE: in_state("new", nodes=NODE1_LOST),
    WarningCode.MAY_RUN_ELSEWHERE: in_state("new", {"presence/node2": {"2": "running"}}),
    WarningCode.WAITS_FOR_SERVICE: in_state("started", make_rule("start-order", after=["proc:db"])),
    WarningCode.WAITS_FOR_OPERATION: in_state("request_stop", config={"state": "stopped"}, lrm=BACKUP),
    WarningCode.SERVICE_LOCKED: Example(lrm={"busy": {WEB: {"operation": "backup", "is_in_progress": False}}}),
    WarningCode.SIDE_EFFECT: Example(lrm={"side_effects": {WEB: ["mount:/backup"]}}),
    WarningCode.MOVE_FAILED: Example(
        record={"failed_target": "node2"}, status={"failures": {"node2": {WEB: 1}}}, documents=PREFERS_NODE2
    ),
    WarningCode.RETURN_DELAYED: Example(status={"failures": {"node2": {"": 1}}}, documents=PREFERS_NODE2),
    WarningCode.RULE_UNMET: Example(
        status={"services": {WEB: RUNNING, "proc:db": {**RUNNING, "node": "node2"}}},
        documents=make_rule("resource-affinity", affinity="positive", resources=[WEB, "proc:db"])
        | make_report("node2", "1"),
    ),
    WarningCode.WAITS_FOR_DEPENDENTS: Example(
        config={"version": 1, "restart_version": 1},
        status={"services": {WEB: RUNNING, "proc:app": RUNNING}, "dependent_stops": {"proc:app": WEB}},
        documents=make_rule("start-order", resources=["proc:app"], after=[WEB], restart=True),
    ),
    WarningCode.TIMER_FAILING: Example(
        {f"timer/{WEB}": {"job": "web.service", "holder": "node1", "stamp_s": 1, "next_run_at_s": None}}
    ),
    WarningCode.RESTART_NEEDED: Example(config={"version": 1}),
    WarningCode.BLOCKS_MAINTENANCE: Example(nodes={"node1": "maintenance"}),
    WarningCode.IN_TRANSITION: in_state("request_start"),
    WarningCode.NODES_UNCHECKED: Example(nodes={"node2": "unknown"}),
    WarningCode.WATCHDOG_FALLBACK: Example({"softdog/node1": True}),
    WarningCode.MOVE_CANCELLED: Example(record={"state": "migrate", "target": "node2", "cancellation": "it hangs"}),
    WarningCode.MOVE_INTERRUPTED: Example(
        record={"failed_target": "node2", "was_stopped_for_move": True}, status={"failures": {"node2": {WEB: 1}}}
    ),
    WarningCode.START_MAY_FAIL: Example({"prerequisites/node2": {WEB: "no image"}}),
}
FURTHER_EXAMPLES = [
    (WarningCode.NODE_DEFECTIVE, Example({"heartbeat/node1": {"at_s": NOW_S}})),
    (WarningCode.SECOND_COPY_RUNNING, with_copy("stuck")),
    (WarningCode.REPLICA_OUTDATED, with_replica(link="resyncing", is_current=False)),
    (WarningCode.STEP_PENDING, with_members(lrm={}, version=2, added_versions={"proc:b": 2})),
    (WarningCode.SERVICE_ERROR, Example(config={"state": "disabled"}, record={"state": "error", "stop_tried": True})),
    (WarningCode.NO_SUITABLE_NODE, Example(record={"state": "new", "node": "typo", "running": False})),
    (WarningCode.NO_SUITABLE_NODE, replace(STRANDED, documents=FAILING_CHECK)),
    (WarningCode.NO_SUITABLE_NODE, replace(STRANDED, status=REPLICATED, documents=CURRENT_ON_NODE1)),
    (WarningCode.STEP_PENDING, Example(lrm=BACKUP)),
    (
        WarningCode.RULE_UNMET,
        Example(
            status={"services": {WEB: RUNNING, "proc:db": RUNNING}},
            documents=make_rule("resource-affinity", affinity="negative", strict=False, resources=[WEB, "proc:db"]),
        ),
    ),
    (WarningCode.WAITS_FOR_SERVICE, in_state("request_stop", status={"dependent_stops": {WEB: "proc:db"}})),
    (WarningCode.STEP_PENDING, Example(nodes=NODE1_LOST)),
    (WarningCode.BLOCKS_MAINTENANCE, Example(status={"maintenance": ["node1"]})),
    (WarningCode.STOPPED_FOR_REBOOT, Example(record={"state": "freeze"})),
    (WarningCode.NODE_MAINTENANCE, Example({UPDATE: {"node": "node1"}})),
]


def test_healthy_cluster_has_no_condition() -> None:
    assert Example().list_conditions() == []


def after_boot() -> ClusterView:
    documents = {**Example().build_view().snapshot.documents, "machine/node1": Document(CLONE, 2)}
    return ClusterView(Snapshot(documents, 2), NOW_S)


@pytest.mark.parametrize(
    "view",
    [
        after_boot(),
        EXAMPLES[WarningCode.REPORT_OUTDATED].build_view(),
        EXAMPLES[WarningCode.NODE_OFFLINE].build_view(),
        EXAMPLES[WarningCode.NODE_HANGING].build_view(),
        Example(lrm={"results": {"1": "unknown"}, **FAILURE}).build_view(),
    ],
    ids=["earlier boot", "no lock", "offline", "check hangs", "check fails"],
)
def test_old_report_does_not_show_that_a_service_runs(view: ClusterView) -> None:
    status = build_status(view)
    assert status.warnings
    assert ("hacore_service_running", [WEB], False) in list_state_samples(view)
    assert describe_wait(view)
    assert explain(view, ClusterHistory(), WEB).obstacles


def after_failure(tries: int = 0, result: str = "", **record: object) -> Example:
    """An operation has failed on node1, which may have answered the master's request with ``result``."""
    lrm = {"results": {"1": result} if result else {}, "problems": {WEB: {**PROBLEM, "tries": tries}}}
    return Example(record={"running": False, **record}, lrm=lrm)


def with_voters(*problems: str) -> Example:
    return Example(
        view={"etcd": EtcdHealth([EtcdMemberHealth(f"m{at}", "", it) for at, it in enumerate(problems)], {})}
    )


def with_departure(is_switched_off: bool) -> Example:
    return Example(nodes=NODE1_LOST, documents={"heartbeat/node1": {"departed": True, "switched_off": is_switched_off}})


FAILING_STOP = {"problems": {WEB: {**PROBLEM, "is_for_shutdown": True}}}
LAST_TO_RUN = {agent_lock_key("node1"): {"owner": "node1", "token": 1, "peers": ["node1"]}}
WARNINGS = [
    (after_failure(), "has failed on node1: no space left; it is started again"),
    (after_failure(tries=9), "could not be started on node1: no space left; another attempt in "),
    (after_failure(failed_nodes=["node2"]), "started on node2 and node1: on node1, no space left; another attempt now"),
    (after_failure(failed_cycles=9), "could not be started on any node: on node1, no space left; another attempt in "),
    (after_failure(result="unknown", running=True), "cannot be monitored on node1: no space left; it is left alone"),
    (after_failure(state="relocate", target="node2", failed_nodes=["node1"]), "on node1: no space left"),
    (after_failure(node="node2", failed_nodes=["node1"]), "on node1: no space left"),
    (after_failure(state="error", target="node2"), "may still run on node1 or node2"),
    (Example(lrm={"mode": "shutdown", **FAILING_STOP}), "cannot be stopped for the shutdown of node1"),
    (in_state("freeze", lrm={"mode": "restart", **FAILING_STOP}), "cannot be stopped for the shutdown of node1"),
    (Example(nodes={"node1": "fence"}, documents=LAST_TO_RUN), "hacore node fence node1 --already-off"),
    (with_departure(False), "node1 is offline: it has shut down in order"),
    (with_departure(True), "node1 is offline: it does not answer"),
    (with_voters("", "", "timed out"), "(timed out); if it is down, the quorum needs all of m0, m1"),
    (with_voters("", "timed out", "timed out"), "(timed out); run `hacore doctor` and `journalctl -u etcd` there"),
]


@pytest.mark.parametrize(("example", "text"), WARNINGS)
def test_warning_has_its_facts(example: Example, text: str) -> None:
    assert any(it.code.is_warning and text in it.text for it in example.list_conditions())


def test_problem_of_a_running_service_is_history() -> None:
    assert after_failure(result="success", running=True).list_conditions() == []


@pytest.mark.parametrize(
    ("failures", "strict"),
    [({"node3": {"": 1}}, False), ({"node2": {"proc:other": 1}}, False), ({"node2": {"": 1}}, True)],
)
def test_other_failure_delays_no_return(failures: object, strict: bool) -> None:
    rule = make_rule("node-affinity", nodes={"node2": 0}, strict=strict)
    assert Example(status={"failures": failures}, documents=rule).list_conditions() == []


@pytest.mark.parametrize(("code", "example"), [*EXAMPLES.items(), *FURTHER_EXAMPLES])
def test_all_commands_agree(code: WarningCode, example: Example) -> None:
    view, subject = example.build_view(), SUBJECTS.get(code.subject, "node1")
    condition = next(it for it in find_conditions(view) if (it.code, it.subject) == (code, subject))
    status = build_status(view)

    assert not re.search(r"(?i)\b(lrm|crm|master|token|lease|heartbeat|frozen|disarm\w*|maintenance)\b", condition.text)
    assert (condition in status.warnings) == code.is_warning
    assert (("hacore_warning", [code, subject], 1) in metrics._cluster_samples(status)) == code.is_warning
    assert (condition in doctor.select_warnings(view)) == (code.is_warning or code is WarningCode.START_MAY_FAIL)
    for sid in ("", WEB):
        answer = explain(view, ClusterHistory(), sid)
        if code.subject is Subject.SERVICE or not sid:
            assert (code in answer.obstacles) == code.is_waited_for
            is_named = (code.is_waited_for or code.is_warning) and code is not WarningCode.IN_TRANSITION
            is_implied = sid and code is WarningCode.NODE_UNSUITABLE  # another sentence has its cause
            words = condition.cause if is_implied else condition.problem.removeprefix(sid)
            assert words.lower() in answer.text.lower() or not is_named
    if code.subject is Subject.SERVICE and code.severity in {Severity.WARNING, Severity.ADVICE}:
        assert condition in find_request_warnings(view, {WEB: [code]})


def describe_wait(view: ClusterView) -> str:
    progress = check_goal(partial(reach_states, view, {WEB: "started"}), view)
    assert progress.done is None
    return progress.text


@pytest.mark.parametrize(
    "code", [WarningCode.SERVICE_PROBLEM, WarningCode.NO_ROOM, WarningCode.NO_SUITABLE_NODE, WarningCode.SERVICE_FROZEN]
)
def test_wait_names_the_obstacle_and_its_cause_once(code: WarningCode) -> None:
    condition = next(it for it in EXAMPLES[code].list_conditions() if it.code is code)
    text = describe_wait(EXAMPLES[code].build_view())
    assert (condition.problem in text, text.count(condition.cause)) == (True, 1)


@pytest.mark.parametrize("sid", [WEB, ""])
def test_dead_master_is_named_for_a_service_that_was_added_later(sid: str) -> None:
    view = Example(status={"services": {}}, view={"has_master": False}).build_view()
    assert "node3 was in charge, and has stopped responding" in explain(view, ClusterHistory(), sid).text


def test_stop_has_not_failed_before_it_was_tried() -> None:
    view = in_state("error", config={"state": "disabled"}).build_view()
    warnings = [condition for condition in find_conditions(view) if condition.code.is_warning]
    assert [(condition.code, condition.remedy) for condition in warnings] == [(WarningCode.SERVICE_ERROR, "")]
    assert find_request_warnings(view, {WEB: []}) == ()


def test_answer_for_the_cluster_only_names_further_services() -> None:
    services = {f"proc:s{number}": resource("node1") for number in range(5)}
    view = Example(status={"services": {}}, documents={RESOURCES: services}).build_view()
    short = explain(view, ClusterHistory(), "").text
    assert short.count("has not been taken up") == 3
    assert "proc:s3 and proc:s4" in short


def test_alerts_name_declared_warnings() -> None:
    alerts = (ROOT / "packaging/monitoring/alerts.yml").read_text()
    for patterns in re.findall(r'code=~?"(.+?)"', alerts):
        for pattern in patterns.split("|"):
            assert any(re.fullmatch(pattern, code) for code in WarningCode if code.is_warning), pattern


# --------------------------------------------------------------------- advice that depends on more than the cluster


REQUEST_CODES = {
    WarningCode.WILL_NOT_STAY,
    WarningCode.LOCAL_DATA,
    WarningCode.STORE_UNCHECKED,
    WarningCode.NEEDED_FOR_QUORUM,
    WarningCode.NODES_DIFFER,
}


def test_requests_have_their_advice(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.write(**Example(make_rule("node-affinity", nodes={"node1": 0})).build_documents())
    (cluster.directory / "hacore.toml").write_text(f'node = "node1"\nstate = "{cluster.directory}"\n')
    monkeypatch.setattr(ProcessDriver, "check_recovery", lambda *_: "its disk is local")
    monkeypatch.setattr(status_reader, "read_health", lambda _: make_etcd())
    monkeypatch.setattr(store_checks, "PmxcfsBackend", SqliteBackend)
    monkeypatch.setattr(store_checks, "read_timeouts", Mock(side_effect=CorosyncError("corosync does not run")))
    with Cluster.open(cluster.directory) as api:
        operations = [
            api.move(WEB, "node2"),
            api.add("proc:new", "node1", command="exec sleep 5", check_timeout_s=0),
            api.change_settings({"timing.outage": "7s"}),
            api.drain("node1"),
            api.apply(Path(cluster.write_file('nodes = ["node1"]'))),
        ]
    assert {warning.code for it in operations for warning in it.warnings} >= REQUEST_CODES


def test_each_code_has_an_example() -> None:
    of_cluster = {code for code in WarningCode if code.subject is not Subject.MACHINE}  # test_doctor.py has the others
    assert of_cluster <= {*EXAMPLES, *REQUEST_CODES}, "add it to EXAMPLES"


def test_group_that_is_starting_shows_its_progress() -> None:
    example = replace(with_members(lrm={"health": {"2": {"proc:b": {"state": "waiting"}}}}), record=UNANSWERED)
    assert [member.state for member in example.build_view().services[WEB].members] == ["running", "waiting"]
    assert [it.code for it in example.list_conditions()] == [WarningCode.IN_TRANSITION]
