"""Each code of a finding has an example, and all commands agree on it."""

import re
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hacore import Cluster
from hacore.admin.api import doctor, metrics, store_checks
from hacore.admin.api.goals import check_goal
from hacore.admin.api.service_goals import reach_states
from hacore.admin.api.status_reader import build_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import find_request_warnings, list_findings
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.admin.explain.why import explain
from hacore.core.documents.document_keys import RESOURCES, RULES, UPDATE
from hacore.core.evidence.observations import EtcdHealth, EtcdMemberHealth
from hacore.core.findings.codes import WarningCode
from hacore.core.findings.traits import Severity, Subject
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.node.history.cluster_history import ClusterHistory
from hacore.proxmox.backend import CorosyncError
from hacore.services.proc import ProcessDriver
from hacore_lab.local.sqlite import SqliteBackend
from tests.support.finding_examples import (
    BACKUP,
    CLONE,
    CURRENT_ON_NODE1,
    EXAMPLES,
    FAILING_CHECK,
    FAILURE,
    LAST_TO_RUN,
    NO_SPACE,
    NODE1_LOST,
    NOW_S,
    REPLICATED,
    RUNNING,
    SECOND_NETWORK,
    STRANDED,
    UNANSWERED,
    WEB,
    Example,
    in_state,
    make_etcd,
    make_rule,
    report_pause,
    report_problem,
    with_copy,
    with_members,
    with_replica,
)
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster, resource

__all__ = ["cluster"]

SUBJECTS = {
    Subject.CLUSTER: "",
    Subject.DOCUMENT: RULES,
    Subject.RULE: "rule",
    Subject.SERVICE: WEB,
    Subject.NETWORK: SECOND_NETWORK,
}
"""The subject that the finding of each example must have. For all other kinds, that is node1."""


FURTHER_EXAMPLES = [
    (WarningCode.SIDE_EFFECT, replace(EXAMPLES[WarningCode.SIDE_EFFECT], nodes=NODE1_LOST)),
    (WarningCode.HOLD_MISSING, replace(EXAMPLES[WarningCode.HOLD_MISSING], nodes=NODE1_LOST)),
    (WarningCode.NODE_DEFECTIVE, Example({"heartbeat/node1": {"at_s": NOW_S}})),
    (WarningCode.SECOND_COPY_RUNNING, with_copy("stuck")),
    (WarningCode.REPLICA_OUTDATED, with_replica(link="resyncing", is_current=False)),
    (WarningCode.STEP_PENDING, with_members({}, version=2, added_versions={"proc:b": 2})),
    (WarningCode.SERVICE_ERROR, Example(config={"state": "disabled"}, record={"state": "error", "stop_tried": True})),
    (WarningCode.NO_SUITABLE_NODE, Example(record={"state": "new", "node": "typo", "running": False})),
    (WarningCode.NO_SUITABLE_NODE, replace(STRANDED, documents=FAILING_CHECK)),
    (WarningCode.NO_SUITABLE_NODE, replace(STRANDED, status=REPLICATED, documents=CURRENT_ON_NODE1)),
    (WarningCode.STEP_PENDING, Example(report=BACKUP)),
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


def test_healthy_cluster_has_no_finding() -> None:
    assert Example().list_findings() == []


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
        Example(report=FAILURE, answer={"result": "unknown"}).build_view(),
    ],
    ids=["earlier boot", "no lock", "offline", "check hangs", "check fails"],
)
def test_old_report_does_not_show_that_a_service_runs(view: ClusterView) -> None:
    status = build_status(view)
    assert status.warnings
    assert ("hacore_service_running", [WEB], False) in list_state_samples(view)
    assert describe_wait(view)
    assert explain(view, ClusterHistory(), WEB).obstacles


def after_failure(tries: int = 0, result: str = "", pause_s: float = 0, **record: object) -> Example:
    """An operation has failed on node1, which may have answered the master's request with ``result``."""
    answer = {"result": result}
    if pause_s:
        answer |= report_pause(Cause.RETRY_PAUSE, pause_s)
    return Example(record={"running": False, **record}, report=report_problem(NO_SPACE, tries=tries), answer=answer)


def with_voters(*problems: str) -> Example:
    return Example(
        view={"etcd": EtcdHealth([EtcdMemberHealth(f"m{at}", "", it) for at, it in enumerate(problems)], {})}
    )


def with_departure(is_switched_off: bool) -> Example:
    return Example(nodes=NODE1_LOST, documents={"heartbeat/node1": {"departed": True, "switched_off": is_switched_off}})


FAILING_STOP = report_problem(NO_SPACE, is_for_shutdown=True)
WARNINGS = [
    (after_failure(), "has failed on node1: no space left; it is started again"),
    (after_failure(tries=9, pause_s=60), "could not be started on node1: no space left; another attempt in "),
    (
        after_failure(failed_nodes=["node2"]),
        "started on node2 and node1: on node1, no space left; another attempt follows",
    ),
    (
        after_failure(failed_cycles=9, pause_s=60),
        "could not be started on any node: on node1, no space left; another attempt in ",
    ),
    (after_failure(result="unknown", running=True), "cannot be monitored on node1: no space left; it is left alone"),
    (after_failure(state="relocate", target="node2", failed_nodes=["node1"]), "on node1: no space left"),
    (after_failure(node="node2", failed_nodes=["node1"]), "on node1: no space left"),
    (after_failure(state="error", target="node2"), "may still run on node1 or node2"),
    (Example(lrm={"mode": "shutdown"}, report=FAILING_STOP), "cannot be stopped for the shutdown of node1"),
    (in_state("freeze", lrm={"mode": "restart"}, report=FAILING_STOP), "cannot be stopped for the shutdown of node1"),
    (Example(nodes={"node1": "fence"}, documents=LAST_TO_RUN), "hacore node fence node1 --already-off"),
    (with_departure(False), "node1 is offline: it has shut down in order"),
    (with_departure(True), "node1 is offline: it does not answer"),
    (with_voters("", "", "timed out"), "(timed out); if it is down, the quorum needs all of m0, m1"),
    (with_voters("", "timed out", "timed out"), "(timed out); run `hacore doctor` and `journalctl -u etcd` there"),
]


@pytest.mark.parametrize(("example", "text"), WARNINGS)
def test_warning_has_its_facts(example: Example, text: str) -> None:
    assert any(it.code.is_warning and text in it.text for it in example.list_findings())


def test_problem_of_a_running_service_is_history() -> None:
    assert after_failure(result="success", running=True).list_findings() == []


@pytest.mark.parametrize(
    ("failures", "strict"),
    [({"node3": {"": 1}}, False), ({"node2": {"proc:other": 1}}, False), ({"node2": {"": 1}}, True)],
)
def test_other_failure_delays_no_return(failures: object, strict: bool) -> None:
    rule = make_rule("node-affinity", nodes={"node2": 0}, strict=strict)
    assert Example(status={"failures": failures}, documents=rule).list_findings() == []


@pytest.mark.parametrize(("code", "example"), [*EXAMPLES.items(), *FURTHER_EXAMPLES])
def test_all_commands_agree(code: WarningCode, example: Example) -> None:
    view, subject = example.build_view(), SUBJECTS.get(code.subject, "node1")
    finding = next(it for it in list_findings(view) if (it.code, it.subject) == (code, subject))
    status = build_status(view)

    assert not re.search(r"(?i)\b(lrm|crm|master|token|lease|heartbeat|frozen|disarm\w*|maintenance)\b", finding.text)
    assert (finding in status.warnings) == code.is_warning
    assert (("hacore_warning", [code, subject], 1) in metrics._cluster_samples(status)) == code.is_warning
    listed = [entry for problem in status.problems for entry in problem.list_findings()]
    assert (code, subject) in listed or not code.is_warning
    assert (finding in doctor.select_warnings(view)) == (code.is_warning or code is WarningCode.START_MAY_FAIL)
    for sid in ("", WEB):
        answer = explain(view, ClusterHistory(), sid)
        if code.subject is Subject.SERVICE or not sid:
            assert (code in answer.obstacles) == code.is_waited_for
            is_named = (code.is_waited_for or code.is_warning) and code is not WarningCode.IN_TRANSITION
            is_implied = sid and code is WarningCode.NODE_UNSUITABLE  # another sentence has its cause
            words = finding.cause if is_implied else finding.problem.removeprefix(sid)
            assert words.lower() in answer.text.lower() or not is_named
    if code.subject is Subject.SERVICE and code.severity in {Severity.WARNING, Severity.ADVICE}:
        assert finding in find_request_warnings(view, {WEB: [code]})


def describe_wait(view: ClusterView) -> str:
    progress = check_goal(partial(reach_states, view, {WEB: "started"}), view)
    assert progress.done is None
    return progress.text


@pytest.mark.parametrize(
    "code", [WarningCode.SERVICE_PROBLEM, WarningCode.NO_ROOM, WarningCode.NO_SUITABLE_NODE, WarningCode.SERVICE_FROZEN]
)
def test_wait_names_the_obstacle_and_its_cause_once(code: WarningCode) -> None:
    finding = next(it for it in EXAMPLES[code].list_findings() if it.code is code)
    text = describe_wait(EXAMPLES[code].build_view())
    assert (finding.problem in text, text.count(finding.cause)) == (True, 1)


@pytest.mark.parametrize("sid", [WEB, ""])
def test_dead_master_is_named_for_a_service_that_was_added_later(sid: str) -> None:
    view = Example(status={"services": {}}, view={"has_master": False}).build_view()
    assert "node3 was in charge, and has stopped responding" in explain(view, ClusterHistory(), sid).text


def test_stop_has_not_failed_before_it_was_tried() -> None:
    view = in_state("error", config={"state": "disabled"}).build_view()
    warnings = [finding for finding in list_findings(view) if finding.code.is_warning]
    assert [(finding.code, finding.remedy) for finding in warnings] == [(WarningCode.SERVICE_ERROR, "")]
    assert find_request_warnings(view, {WEB: []}) == ()


def test_answer_for_the_cluster_only_names_further_services() -> None:
    services = {f"proc:s{number}": resource("node1") for number in range(5)}
    view = Example(status={"services": {}}, documents={RESOURCES: services}).build_view()
    short = explain(view, ClusterHistory(), "").text
    assert short.count("has not been taken up") == 3
    assert "proc:s3 and proc:s4" in short


# --------------------------------------------------------------------- advice that depends on more than the cluster


REQUEST_CODES = {
    WarningCode.WILL_NOT_STAY,
    WarningCode.LOCAL_DATA,
    WarningCode.STORE_UNCHECKED,
    WarningCode.NEEDED_FOR_QUORUM,
    WarningCode.NODES_DIFFER,
    WarningCode.NO_HEALTH_CHECK,
}


def test_requests_have_their_advice(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.write(**Example(make_rule("node-affinity", nodes={"node1": 0})).build_documents())
    cluster.mark_updated()
    (cluster.directory / "hacore.toml").write_text(f'node = "node1"\nstate = "{cluster.directory}"\n')
    monkeypatch.setattr(ProcessDriver, "check_recovery", lambda *_: "its disk is local")
    monkeypatch.setattr("hacore.admin.api.etcd_view.read_store_health", lambda _: make_etcd())
    monkeypatch.setattr(store_checks, "PmxcfsBackend", SqliteBackend)
    monkeypatch.setattr(store_checks, "read_timeouts", Mock(side_effect=CorosyncError("corosync does not run")))
    with Cluster.open(cluster.directory) as api:
        operations = [
            api.move(WEB, "node2"),
            api.add("proc:new", "node1", command="exec sleep 5", check_timeout_s=0),
            api.add("proc:served", "node1", command="exec sleep 6", ips=["192.0.2.50/24"], dry_run=True),
            api.change_settings({"timing.outage": "7s"}),
            api.drain("node1"),
            api.apply(Path(cluster.write_file('nodes = ["node1"]'))),
        ]
    assert {warning.code for it in operations for warning in it.warnings} >= REQUEST_CODES


def test_each_code_has_an_example() -> None:
    of_cluster = {code for code in WarningCode if code.subject is not Subject.MACHINE}  # test_doctor.py has the others
    of_cluster.remove(WarningCode.REDUNDANCY_LOST)  # it follows from the summary: see test_problems.py
    assert of_cluster <= {*EXAMPLES, *REQUEST_CODES}, "add it to EXAMPLES"


def test_group_that_is_starting_shows_its_progress() -> None:
    example = replace(with_members({"proc:b": {"state": "waiting"}}), record=UNANSWERED)
    assert [member.state for member in example.build_view().services[WEB].members] == ["running", "waiting"]
    assert [it.code for it in example.list_findings()] == [WarningCode.IN_TRANSITION]


def test_commands_are_those_that_the_operator_reads() -> None:
    releasing = r"`hacore ((?:node fence|node dismiss|stop |cluster resume|cluster shutdown|remove \S+ --leave)[^`]*)`"
    for _, example in [*EXAMPLES.items(), *FURTHER_EXAMPLES]:
        for finding in list_findings(example.build_view()):
            assert list(finding.commands) == re.findall(releasing, finding.text)


def test_advice_for_a_failed_move_is_part_of_the_remedy() -> None:
    record = {"failed_target": "node2", "move_problem": "no route", "move_advice": "open the port"}
    view = replace(EXAMPLES[WarningCode.MOVE_FAILED], record=record).build_view()
    (failure,) = (finding for finding in list_findings(view) if finding.code is WarningCode.MOVE_FAILED)
    assert failure.cause == "no route"
    assert "open the port" in failure.remedy
