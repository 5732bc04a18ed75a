"""The text of ``hacore status`` and ``hacore doctor``, and the truth of the answer with which the status begins."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore import Cluster
from hacore.admin.api import status_reader
from hacore.admin.api.node_queries import PeerStatus
from hacore.admin.api.status_reader import build_status
from hacore.admin.api.store_access import describe_service, read_unchecked
from hacore.admin.explain.why import explain
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import PAIR_KEY, RULES, STATIC_STATS
from hacore.core.documents.lrm_status import advice_entry, reason_entry
from hacore.core.findings.codes import WarningCode
from hacore.core.manager.dry_run import plan
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import WHOLE
from hacore.core.protocol.store_requests import Unavailable, Votes
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore_lab.local.sqlite import SqliteStore
from tests.support.finding_examples import (
    EXAMPLES,
    FAILURE,
    GIB,
    NODE1_LOST,
    NOW_S,
    ONLY_ON_NODE1,
    RUNNING,
    SMALL_NODES,
    STRANDED,
    UNANSWERED,
    WEB,
    Example,
    in_state,
    make_rule,
    report_pause,
    report_problem,
    with_health,
    with_members,
)
from tests.unit.admin.cli.fake_cluster import (
    NODES,
    RESOURCES,
    FakeCluster,
    make_record,
    make_report,
    make_stored_rule,
    make_success,
    resource,
    run_hacore,
)
from tests.unit.admin.cli.healthy_host import HealthyHost
from tests.unit.admin.cli.transcript import compare_with_golden

DB, LONG = "proc:db", "unit:a-service-with-a-name-that-leaves-no-room-for-the-other-columns.service"
HISTORY = [
    Entry(NOW_S - 6 * 86400, "node1", "service_started", 1, [WEB]),
    Entry(NOW_S - 2400, "node2", "service_started", 2, [DB]),
]
FAILED_START = Entry(NOW_S - 180, "node1", "start_failed", 3, [WEB])


def report_crashes(reason: Reason, **more: bool) -> dict[str, Any]:
    loop = {"crashes": 3, "detail": dump(reason), "is_looping": True, **more}
    return {"crash_loops": {WEB: loop}}


NOT_FOUND = report_problem(Reason(Cause.OTHER, "", "/usr/bin/ngnix: not found (exit code 127)"))
PAUSED = report_pause(Cause.RETRY_PAUSE, 4)
FAILED_EVERYWHERE = {**UNANSWERED, "failed_cycles": 3}


def with_others(example: Example, *sids: str, node: str = "node2", **settings: Any) -> Example:
    """Add services that run on a node. On node1 they share the state of proc:web."""
    documents = example.build_documents()
    record = documents["manager/status"]["services"][WEB] if node == "node1" else {**RUNNING, "node": node}
    records = {**documents["manager/status"]["services"], **dict.fromkeys(sids, record)}
    resources = {**documents[RESOURCES], **dict.fromkeys(sids, resource(node, **settings))}
    added = {RESOURCES: resources}
    if node != "node1":
        added |= make_report(node, dict.fromkeys(sids, make_success()))
    return replace(example, status={**example.status, "services": records}, documents={**example.documents, **added})


def drain(*nodes: str) -> Example:
    return Example(nodes=dict.fromkeys(nodes, "maintenance"), status={"maintenance": [*nodes]})


GROUP = Example(
    config={"config": {"members": ["proc:a", "proc:b"]}, "comment": "the shop", "health": {"tcp": "127.0.0.1:80"}},
    answer={"health": {WHOLE: {"state": "healthy"}}},
    documents={
        RULES: {
            "home": make_stored_rule("node-affinity", WEB, nodes={"node1": 0}),
            "order": make_stored_rule("start-order", WEB, after=[DB], restart=True),
        }
    },
)
NO_USER = report_problem(
    Reason(Cause.OTHER, WEB, "this node has no user app", advice="run `useradd --system app` on each node")
)
EXIT = Reason(Cause.OTHER, WEB, "exited right after its start", "bad option; use -p")
CRASHING = in_state(
    "started",
    report=report_problem(EXIT),
    answer=report_pause(Cause.CRASH_PAUSE, 2),
    status=report_crashes(EXIT, is_down=True),
)
NO_SECRET = {
    "2": "unknown",
    reason_entry("2"): "cannot read the secret in /etc/key",
    advice_entry("2"): "fix that file on each node",
}
UNCHECKED = in_state("new", {"presence/node2": NO_SECRET, "presence/node3": NO_SECRET})
REQUIRING = with_others(
    in_state("started", make_rule("start-order", after=[DB], strict=True, restart=True)), DB, node="node1"
)
REQUIRED_STOPPED = replace(
    REQUIRING,
    status={"services": {**REQUIRING.status["services"], DB: make_record("stopped", "node2", "3")}},
    documents={**REQUIRING.documents, RESOURCES: {WEB: resource("node1"), DB: resource("node2", "stopped")}},
)
REFUSED = Reason(Cause.UNHEALTHY, WEB, "health check failed: Connection refused at 127.0.0.1:58081")
SICK = Example(
    record={"running": False, "failed_nodes": ["node2"]},
    answer={"health": {WHOLE: {"state": "starting"}}},
    status=report_crashes(REFUSED),
    documents={"lrm/node2": {"mode": "active", "services": {WEB: report_problem(REFUSED)}}},
)
EXITED = Example(answer={"health": {WHOLE: {"state": "unobserved", "reason": "a main process has exited"}}})


def stop_haproxy(*nodes: str) -> Example:
    """The service needs a unit that is stopped on these nodes."""
    entry = make_stored_rule("node-check", WEB, check={"unit": "haproxy.service"})
    stopped = {"state": "failing", "reason": "haproxy.service is stopped", "is_local": True}
    reports = {f"checks/{node}": {"haproxy": stopped if node in nodes else {"state": "passing"}} for node in NODES}
    return Example({RULES: {"haproxy": entry}, **reports})


DETAILS = ("status", f"status {WEB}", "status --check")
SCENES: dict[str, tuple[Example, *tuple[str, ...]]] = {
    "all is well": (with_others(GROUP, DB), *DETAILS, "status --verbose", f"status {WEB} --check", "status proc:wbe"),
    "a long name": (with_others(Example(), LONG), "status"),
    "the command is misspelt": (
        with_others(Example(record=FAILED_EVERYWHERE, report=NOT_FOUND, answer=PAUSED), DB),
        *DETAILS,
    ),
    "the user does not exist": (Example(record=FAILED_EVERYWHERE, report=NO_USER, answer=PAUSED), f"status {WEB}"),
    "it keeps crashing": (CRASHING, f"status {WEB}"),
    "it has crashed on each node": (
        replace(CRASHING, record={**CRASHING.record, "failed_nodes": ["node3", "node2"]}),
        f"status {WEB}",
    ),
    "it has just exited": (EXITED, f"status {WEB}"),
    "it never passes its health check": (SICK, f"status {WEB}"),
    "it was stopped after failed starts": (
        Example(config={"state": "stopped"}, record={"state": "stopped", "running": False, "failed_nodes": ["node2"]}),
        f"status {WEB}",
    ),
    "no node can check a new service": (UNCHECKED, f"status {WEB}"),
    "the health check fails": (with_health("unhealthy"), "status"),
    "the first health check is pending": (with_health("starting"), "status", "status --check"),
    "the only allowed node is lost": (STRANDED, "status"),
    "a rule blocks a drain": (replace(drain("node1"), documents=ONLY_ON_NODE1), "status"),
    "the service fits on no node": (with_others(EXAMPLES[WarningCode.NO_ROOM], DB), "status"),
    "a required service does not run": (REQUIRING, f"status {WEB}"),
    "a required service is stopped": (REQUIRED_STOPPED, "status", f"status {WEB}"),
    "an earlier service does not run": (
        with_others(in_state("started", make_rule("start-order", after=[DB], strict=True)), DB, node="node1"),
        f"status {WEB}",
    ),
    "no standby has the disk": (EXAMPLES[WarningCode.NO_STANDBY], "status", "status --check"),
    "the last start on a standby has failed": (EXAMPLES[WarningCode.STANDBY_NOT_READY], "status"),
    "the stop has failed": (in_state("error", report=FAILURE), "status"),
    "a node has just stopped responding": (Example(nodes=NODE1_LOST), "status"),
    "a node is lost": (with_others(in_state("fence", nodes={"node1": "fence"}), DB, node="node1"), "status"),
    "a disk is nearly full": (EXAMPLES[WarningCode.DISK_NEARLY_FULL], "status", "status --check"),
    "the second network is lost": (EXAMPLES[WarningCode.NETWORK_LOST], "status"),
    "a needed check fails on all nodes": (EXAMPLES[WarningCode.NEED_UNMET], "status", "status --check"),
    "a daemon is stopped on one node": (stop_haproxy("node2"), "status"),
    "a daemon is stopped on all nodes": (stop_haproxy(*NODES), "status"),
    "a rule allows only one node": (Example(ONLY_ON_NODE1), "status"),
    "a node is drained": (drain("node2"), "status"),
    "a node is being drained": (Example(status={"maintenance": ["node1"]}), "status"),
    "paused": (in_state("freeze", status={"disarm": {"mode": "freeze", "state": "disarmed"}}), "status"),
    "no master": (Example(view={"has_master": False}), "status", "status --check"),
    "no master, and a group": (replace(GROUP, view={"has_master": False}), f"status {WEB}"),
}


@pytest.fixture
def shown(monkeypatch: pytest.MonkeyPatch) -> list[Example]:
    """The last example in this list is what ``hacore status`` reads."""
    examples: list[Example] = []

    def read_view(reader: status_reader.StatusReader) -> object:
        read_unchecked(reader.store)
        view = examples[-1].build_view()
        return replace(view, votes=Votes(3, {node: 1 for node in NODES if view.is_online(node)}))

    def read_history(_: object) -> ClusterHistory:
        return ClusterHistory([*HISTORY, FAILED_START] if examples[-1].report == NOT_FOUND else HISTORY)

    monkeypatch.setattr(status_reader.StatusReader, "read_view", read_view)
    monkeypatch.setattr("hacore.admin.cli.status_commands.read_history", read_history)
    return examples


def test_status(cluster: FakeCluster, shown: list[Example], monkeypatch: pytest.MonkeyPatch) -> None:
    with compare_with_golden("status", cluster.directory) as transcript:
        for situation, (example, *lines) in SCENES.items():
            shown.append(example)
            transcript.note(situation)
            for line in lines:
                transcript.run(line)
        monkeypatch.setattr(SqliteStore, "read", lambda *_: Unavailable("timed out"))
        peers = {"node1": PeerStatus(9, ["10.0.0.1"], ["node2"]), "node2": PeerStatus(9, [], [])}
        monkeypatch.setattr("hacore.admin.api.store_outage.ask_peers", lambda _: peers)
        transcript.note("the store does not answer")
        transcript.run("status")
        transcript.run("status --check")


def test_why(cluster: FakeCluster, shown: list[Example], monkeypatch: pytest.MonkeyPatch) -> None:
    """The situations that the simulator's services do not get into."""
    monkeypatch.setattr(Cluster, "why", lambda _, sid: explain(shown[-1].build_view(), ClusterHistory(HISTORY), sid))
    scenes = {name: example for name, (example, *lines) in SCENES.items() if lines[-1] == f"status {WEB}"}
    moved = Example(record={"node": "node2"}, documents=make_report("node2", {WEB: make_success()}))
    with compare_with_golden("why causes", cluster.directory) as transcript:
        for situation, example in {**scenes, "the history lacks the failover so far": moved}.items():
            shown.append(example)
            transcript.note(situation)
            transcript.run(f"why {WEB}")
        shown.append(Example(status={"shutdown": True}, record={"state": "stopped", "running": False}))
        transcript.note("the cluster is shut down")
        transcript.run("why")


def test_states_have_colors_on_a_terminal(cluster: FakeCluster, shown: list[Example]) -> None:
    shown.append(in_state("error"))
    assert "\033[31m\033[1mFAILED" in run_hacore(cluster.directory, "status", color=True).output


@pytest.mark.parametrize(
    ("version", "restart_version", "note"),
    [
        (0, 0, "changes wait for a restart"),
        (1, 1, "changes wait for a restart"),
        (1, 2, "restart requested"),
        (2, 2, ""),
    ],
)
def test_pending_restart(
    cluster: FakeCluster, shown: list[Example], version: int, restart_version: int, note: str
) -> None:
    shown.append(Example(config={"version": 2, "restart_version": restart_version}, report={"version": version}))
    assert f"running node1 6 days {note} NODE".replace("  ", " ") in cluster.run_flat("status")


def test_health_of_each_member(cluster: FakeCluster, shown: list[Example]) -> None:
    shown.append(with_members({"proc:a": {"state": "unhealthy", "reason": "no answer"}}))
    assert "proc:a running 0 unhealthy: no answer proc:b running 0" in cluster.run_flat(f"status {WEB}")


def test_doctor(host: HealthyHost) -> None:
    host.run_doctor()
    with compare_with_golden("doctor", host.cluster.directory) as transcript:
        transcript.run("doctor")
        host.cluster.put(RULES, {"rule": 1})
        transcript.note("a document is damaged")
        transcript.run("doctor")


SIZES = {STATIC_STATS: {"nodes": {node: {"maxcpu": 1, "maxmem": 8 * GIB} for node in NODES}}}
APART = make_rule("resource-affinity", affinity="negative", resources=[WEB, DB, "proc:third"])
BIG = Example(config={"memory": "5G"}, documents=SIZES)


@pytest.mark.parametrize(
    ("example", "can_lose"),
    [
        (Example(), True),
        (drain("node2"), True),
        (drain("node2", "node3"), False),
        (Example(ONLY_ON_NODE1), False),
        (EXAMPLES[WarningCode.NO_STANDBY], False),
        (EXAMPLES[WarningCode.STANDBY_NOT_READY], True),
        (Example(status={"failed_starts": {WEB: {"node2": None, "node3": None}}}), False),
        (with_others(Example(make_rule("resource-affinity", affinity="negative", resources=[WEB, DB])), DB), True),
        (with_others(with_others(Example(APART), DB), "proc:third", node="node3"), False),
        (with_others(BIG, DB, memory="5G"), True),
        (with_others(with_others(BIG, DB, memory="5G"), "proc:third", node="node3", memory="5G"), False),
        (Example(config={"memory": "2G"}, documents=SMALL_NODES), False),
    ],
)
def test_answer_agrees_with_the_plans(example: Example, can_lose: bool) -> None:
    view = replace(example.build_view(), votes=Votes())
    assert build_status(view).summary.can_lose_node is can_lose
    plans = (plan(view.snapshot, lambda seen: seen, [node], describe=describe_service) for node in NODES)
    assert all(it.is_possible for it in plans) is can_lose


@pytest.mark.parametrize(
    ("example", "votes", "can_lose"),
    [
        (Example(), None, None),
        (Example(), Votes(3, {"node1": 1, "node2": 1}), False),
        (Example(), Votes(3, {"node1": 1, "node2": 1, "witness": 1}), True),
        (Example({PAIR_KEY: True}), Votes(2, {"node1": 1, "node2": 1}), False),
        (Example(nodes=NODE1_LOST), Votes(), None),
        (in_state("freeze"), Votes(), False),
        (EXAMPLES[WarningCode.DISARMED], Votes(), False),
        (EXAMPLES[WarningCode.REPLICA_OUTDATED], Votes(), False),
        (EXAMPLES[WarningCode.START_MAY_FAIL], Votes(), None),
        (EXAMPLES[WarningCode.NO_ACTIVE_MASTER], Votes(), None),
    ],
)
def test_answer_considers_what_plans_do_not(example: Example, votes: Votes | None, can_lose: bool | None) -> None:
    assert build_status(replace(example.build_view(), votes=votes)).summary.can_lose_node is can_lose
