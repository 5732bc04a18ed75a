"""For each code of a finding, a cluster that has it."""

from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.core.documents.checks import UNMONITORED
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, RESOURCES, RULES, STATIC_STATS, STATUS
from hacore.core.documents.findings_report import (
    AUTHORITY,
    LOST_PATHS,
    POOLS,
    UNTESTED_WATCHDOG,
    LostPath,
)
from hacore.core.documents.lrm_status import JobWait
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.documents.timing_records import timing_key
from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import WHOLE
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.node.reporter.inspections.disk_space import warn_of_full_disk
from hacore.node.reporter.inspections.hanging_mounts import warn_of_hanging_mounts
from hacore.node.reporter.inspections.pinned_disks import warn_of_pin
from hacore.node.reporter.inspections.read_only_disks import warn_of_read_only_disk
from hacore.node.reporter.inspections.state_space import warn_of_state_disk
from hacore.node.reporter.inspections.watchdog_doubts import warn_of_softdog
from tests.support.reasons import make_reason
from tests.support.reported import report_fact, report_findings
from tests.unit.admin.cli.fake_cluster import NODES, make_check_report, make_report, make_success, resource

WEB, NOW_S, GIB = "proc:web", 1_000_000.0, 2**30
SECOND_NETWORK = "10.0.1.0/24"
RUNNING = {"state": "started", "node": "node1", "request_id": "1", "running": True}
UNANSWERED = {"running": False, "request_id": "2"}
_DISK_REASON = Reason(Cause.OTHER, WEB, "the disk UUID=0b1c is missing", advice="connect it there")
NO_DISK = dump(Lack(_DISK_REASON))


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
    report: Mapping[str, Any] = {}
    """Fields of its ``ServiceReport`` on the service."""
    answer: Mapping[str, Any] = {}
    """Fields of its ``RequestAnswer`` to the request in the record. Only the request of RUNNING has a result."""
    view: Mapping[str, Any] = {}
    """Fields of the ``ClusterView``."""
    revision: int = 1
    """The store's revision. All documents have the revision 1."""

    def build_documents(self) -> dict[str, Any]:
        record = {**RUNNING, **self.record}
        nodes = {**dict.fromkeys(NODES, "online"), **self.nodes}
        report = make_success(**self.report)
        if self.answer:
            report["answers"].setdefault(record["request_id"], {}).update(self.answer)
        documents: dict[str, Any] = {
            MEMBERS: NODES,
            MANAGER_LOCK_KEY: Lock("node3", 1, 0, 9.0).to_document(),
            RESOURCES: {WEB: {**resource("node1"), **self.config}},
            STATUS: {"master": "node3", "nodes": nodes, "services": {WEB: record}, **self.status},
            **make_report("node1", {WEB: report}, **self.lrm),
            **self.documents,
        }
        for node in NODES:
            key = f"prerequisites/{node}"
            documents[key] = make_check_report(documents[RESOURCES]) | self.documents.get(key, {})
        return documents

    def build_view(self) -> ClusterView:
        documents = {key: Document(value, 1) for key, value in self.build_documents().items()}
        return ClusterView(Snapshot(documents, self.revision), NOW_S, **self.view)

    def list_findings(self) -> list[Finding]:
        return list_findings(self.build_view())


def report_pause(cause: Cause, pause_s: float) -> dict[str, Any]:
    """Return the field of a ``RequestAnswer`` by which an LRM reports a pause of proc:web."""
    return {"wait": dump(JobWait(Reason(cause, WEB, "it has failed"), pause_s))}


def report_problem(reason: Reason, **flags: object) -> dict[str, Any]:
    """Return the field of a ``ServiceReport`` by which an LRM reports a failed operation."""
    return {"problem": {"detail": dump(reason), "at_s": NOW_S, **flags}}


def in_state(state: str, documents: Mapping[str, Any] = {}, **changes: Any) -> Example:
    """The service is in this state, and its node has not answered the master's request."""
    return Example(documents, record={"state": state, **UNANSWERED}, **changes)


def with_hold(state: str) -> Example:
    return Example(config={"holds": ["container:web"]}, report={"holds": {"states": {"container:web": state}}})


def with_health(state: str) -> Example:
    return Example(answer={"health": {WHOLE: {"state": state, "reason": "refused"}}})


def with_members(health: Mapping[str, Any], **settings: Any) -> Example:
    """The service is a group of proc:a and proc:b, which have this health."""
    return Example(config={"config": {"members": ["proc:a", "proc:b"]}, **settings}, answer={"health": health})


def with_copy(state: str) -> Example:
    return Example({"copies/node2": {WEB: {"state": state, "at_s": NOW_S - 60, "count": 1}}})


def with_replica(**changes: object) -> Example:
    healthy = {"is_primary": True, "link": "connected", "is_current": True, "is_peer_current": True}
    report = {"name": "drbd:r0", "nodes": NODES[:2], **healthy, **changes}
    return Example(status=REPLICATED, documents={"replica/node/node1": {"drbd:r0": report}})


def make_rule(kind: str, **fields: object) -> dict[str, Any]:
    return {RULES: {"rule": {"type": kind, "resources": [WEB], **fields}}}


def lose_network(*paths: tuple[str, str]) -> dict[str, Any]:
    """Return the reports of nodes that no longer reach a peer in SECOND_NETWORK."""
    documents = {}
    for node, peer in paths:
        documents |= report_fact(node, LOST_PATHS, [LostPath(SECOND_NETWORK, peer, NOW_S)])
    return documents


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
NO_SPACE = make_reason("no space left")
FAILURE = report_problem(NO_SPACE)
BACKUP = {"busy": {"operation": "backup"}}
CLONE = {"instance": "1", "hostname": "clone", "firmware_id": "", "mac_addresses": [], "directory": "/etc/hacore"}
REFUSED_MACHINE = {"refused/node1": [{"machine": CLONE, "at_s": NOW_S, "has_seen_node": True}]}
STRANDED = in_state("recovery", ONLY_ON_NODE1, nodes=NODE1_LOST)
EXAMPLES = {
    WarningCode.LOCAL_CLUSTER_STOPPED: Example(view={"local_cluster": None}),
    WarningCode.NO_ACTIVE_MASTER: Example(view={"has_master": False}),
    WarningCode.DISARMED: Example(status={"disarm": {"mode": "freeze", "state": "disarmed"}}),
    WarningCode.SHUT_DOWN: Example(status={"shutdown": True}),
    WarningCode.TIMING_CHANGE: Example({timing_key("node1"): {"round_s": 0.7}}),
    WarningCode.MIGRATION_UNFINISHED: Example({"format": {"number": 3, "migrating_from": 2}}, revision=5000),
    WarningCode.INVALID_DOCUMENT: Example({RULES: {"rule": 1}}),
    WarningCode.DECISIONS_BLOCKED: Example({RESOURCES: "damaged"}),
    WarningCode.ETCD_MEMBER_DOWN: Example(view={"etcd": make_etcd("no answer")}),
    **{code: Example(view={"etcd": health}) for code, health in ETCD_EXAMPLES.items()},
    WarningCode.MACHINE_OUTDATED: Example(view={"outdated_machine": ("this machine is outdated", "join again")}),
    WarningCode.LOST_MACHINE_RETURNED: Example({"lost/node2": {"node1": "powered"}}),
    WarningCode.AUTHORITY_SINGLE_COPY: Example(
        report_fact("node1", AUTHORITY, True) | report_fact("node2", AUTHORITY, False)
    ),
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
    WarningCode.MOUNT_HANGING: Example(report_findings("node1", *warn_of_hanging_mounts("node1", ["/mnt/backup"], []))),
    WarningCode.AUTOSTART_UNOWNED: Example(
        {"autostart/node1": [{"names": ["guest:db"], "cause": "libvirt starts it at boot", "advice": "disable that"}]}
    ),
    WarningCode.DISK_FULL: Example(
        report_findings("node1", warn_of_state_disk("node1", "/var/lib/hacore has less than 200 MiB free"))
    ),
    WarningCode.SAFETY_TASK_FAILED: Example({"tasks/lrm/node1": {"search for shared storage": "KeyError"}}),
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
    WarningCode.SERVICE_PROBLEM: in_state("started", report=FAILURE),
    WarningCode.SERVICE_UNHEALTHY: with_health("unhealthy"),
    WarningCode.HEALTH_UNKNOWN: with_health("unknown"),
    WarningCode.STEP_PENDING: with_health("starting"),
    WarningCode.MEMBER_STUCK: with_members({"proc:b": {"state": "stuck", "reason": "busy"}}),
    WarningCode.NOT_MONITORED: with_health(UNMONITORED),
    WarningCode.LAST_FAILURE: Example(record={"state": "migrate", "target": "node2"}, report=FAILURE),
    WarningCode.WAITS_FOR_FENCING: in_state("fence", nodes={"node1": "fence"}),
    WarningCode.NO_SUITABLE_NODE: STRANDED,
    WarningCode.NODE_UNSUITABLE: STRANDED,
    WarningCode.NO_ROOM: in_state("request_start", config={"memory": "2G"}, documents=SMALL_NODES),
    WarningCode.STOPPED_FOR_REBOOT: in_state("stopped", nodes=NODE1_LOST, status={"booting_nodes": ["node1"]}),
    WarningCode.SERVICE_FROZEN: in_state("freeze"),
    WarningCode.WAITS_FOR_NODE: in_state("new", nodes=NODE1_LOST),
    WarningCode.WAITS_FOR_OWNER: in_state(
        "started",
        answer={"wait": dump(JobWait(Reason(Cause.AWAITS_OWNER, "node2", "it has not released the service")))},
    ),
    WarningCode.MAY_RUN_ELSEWHERE: in_state("new", {"presence/node2": {"2": "running"}}),
    WarningCode.WAITS_FOR_SERVICE: in_state("started", make_rule("start-order", after=["proc:db"])),
    WarningCode.WAITS_FOR_OPERATION: in_state("request_stop", config={"state": "stopped"}, report=BACKUP),
    WarningCode.SERVICE_LOCKED: Example(report={"busy": {"operation": "backup", "is_in_progress": False}}),
    WarningCode.LOCAL_DATA: Example({"localdata/node1": {WEB: ["/var/lib/web"]}}),
    WarningCode.LATE_MOUNT: Example({"latemounts/node1": {"mount:/srv/web": {"sids": [WEB], "uuids": ["0b1c"]}}}),
    WarningCode.SIDE_EFFECT: Example(report={"side_effects": ["mount:/backup"]}),
    WarningCode.HOLD_MISSING: with_hold("missing"),
    WarningCode.HOLD_UNKNOWN: with_hold("unknown"),
    WarningCode.MOVE_FAILED: Example(
        record={"failed_target": "node2"}, status={"failures": {"node2": {WEB: 1}}}, documents=PREFERS_NODE2
    ),
    WarningCode.RETURN_DELAYED: Example(status={"failures": {"node2": {"": 1}}}, documents=PREFERS_NODE2),
    WarningCode.RULE_UNMET: Example(
        status={"services": {WEB: RUNNING, "proc:db": {**RUNNING, "node": "node2"}}},
        documents=make_rule("resource-affinity", affinity="positive", resources=[WEB, "proc:db"])
        | make_report("node2", {"proc:db": make_success()}),
    ),
    WarningCode.WAITS_FOR_DEPENDENTS: Example(
        config={"version": 1, "restart_version": 1},
        status={"services": {WEB: RUNNING, "proc:app": RUNNING}, "dependent_stops": {"proc:app": WEB}},
        documents=make_rule("start-order", resources=["proc:app"], after=[WEB], restart=True),
    ),
    WarningCode.TIMER_FAILING: Example(
        {f"timer/{WEB}": {"job": "web.service", "holder": "node1", "stamp_s": 1, "next_run_at_s": None}}
    ),
    WarningCode.DISK_NEARLY_FULL: Example(report_findings("node1", warn_of_full_disk(WEB, "node1", "/srv/web", 93))),
    WarningCode.DISK_READ_ONLY: Example(report_findings("node1", warn_of_read_only_disk(WEB, "node1", "/srv/web"))),
    WarningCode.DISK_PINNED: Example(report_findings("node1", warn_of_pin(WEB, "node1", "/srv/web", "812 (exporter)"))),
    WarningCode.NEED_UNMET: Example(FAILING_CHECK),
    WarningCode.NETWORK_LOST: Example(lose_network(("node1", "node2"), ("node3", "node1"))),
    WarningCode.STORE_IMPAIRED: Example(view={"extenders": dict.fromkeys(NODES, NODES)}),
    WarningCode.RESTART_NEEDED: Example(config={"version": 1}),
    WarningCode.BLOCKS_MAINTENANCE: Example(nodes={"node1": "maintenance"}),
    WarningCode.IN_TRANSITION: in_state("request_start"),
    WarningCode.NODES_UNCHECKED: Example(nodes={"node2": "unknown"}),
    WarningCode.WATCHDOG_FALLBACK: Example(report_findings("node1", warn_of_softdog("node1"))),
    WarningCode.WATCHDOG_UNTESTED: Example(report_fact("node1", UNTESTED_WATCHDOG, "i6300ESB timer")),
    WarningCode.MOVE_CANCELLED: Example(record={"state": "migrate", "target": "node2", "cancellation": "it hangs"}),
    WarningCode.MOVE_INTERRUPTED: Example(
        record={"failed_target": "node2", "was_stopped_for_move": True}, status={"failures": {"node2": {WEB: 1}}}
    ),
    WarningCode.BOOT_STARTER: Example(
        {"bootstarters/node2": {WEB: dump(Reason(Cause.OTHER, WEB, "/etc/fstab mounts it", advice="remove that"))}}
    ),
    WarningCode.POOL_UNPROTECTED: Example(
        report_fact("node1", POOLS, {"without_multihost": ["tank"]}), config={"holds": ["pool:tank"]}
    ),
    WarningCode.UNSTABLE_DISK_NAME: Example(
        config={
            "config": {"members": ["ocf:a"], "a": {"agent": "heartbeat:sfex", "parameters": {"device": "/dev/sdb"}}}
        }
    ),
    WarningCode.START_MAY_FAIL: Example({f"prerequisites/{node}": {WEB: "timed out"} for node in NODES}),
    WarningCode.NO_STANDBY: Example({f"prerequisites/{node}": {WEB: NO_DISK} for node in NODES[1:]}),
    WarningCode.STANDBY_NOT_READY: Example(status={"failed_starts": {WEB: {"node2": None}}}),
}
LAST_TO_RUN = {agent_lock_key("node1"): {"owner": "node1", "token": 1, "peers": ["node1"]}}
