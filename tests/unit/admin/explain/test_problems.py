"""One cause is one problem, with the right level, and the worst comes first."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.admin.api.doctor import select_warnings
from hacore.admin.api.node_queries import PeerStatus
from hacore.admin.api.status_reader import build_status
from hacore.admin.api.store_outage import diagnose_outage
from hacore.admin.cli.status_text import judge_for_plugin
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.problems import ClusterProblem, ProblemLevel
from hacore.admin.machine import etcd_health
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.node_list import Listener
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.evidence.observations import EtcdContact
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.store_requests import Votes
from hacore.node.reporter.inspections.watchdog_doubts import warn_of_softdog
from hacore.node.runtime.lease_messages import PeerDirectory
from tests.support.etcd.stand_in import write_store_config
from tests.support.finding_examples import (
    EXAMPLES,
    NODE1_LOST,
    NOW_S,
    ONLY_ON_NODE1,
    SECOND_NETWORK,
    STRANDED,
    UNANSWERED,
    WEB,
    Example,
    in_state,
    lose_network,
    with_copy,
)
from tests.support.reported import report_findings
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster
from tests.unit.admin.explain.problem_examples import (
    ADDRESSES,
    DEAD,
    FAILED_JOB,
    GONE,
    LOST_DISK,
    SLOW,
    UP,
    WAITING,
    probe,
    with_dependent,
)

__all__ = ["cluster"]

CRITICAL, WARNING = ProblemLevel


def list_problems(example: Example) -> list[ClusterProblem]:
    view = example.build_view()
    return build_status(replace(view, votes=Votes(3, dict.fromkeys(filter(view.is_online, NODES), 1)))).problems


MOVED = {"node": "node2", "running": False}
CAUSES = {
    "a machine stops answering": (Example(nodes=NODE1_LOST, view=DEAD), "machine/node1", CRITICAL),
    "it is fenced": (in_state("fence", nodes={"node1": "fence"}, view=DEAD), "machine/node1", CRITICAL),
    "its service has left": (Example(record=MOVED, nodes=NODE1_LOST, view=DEAD), "machine/node1", WARNING),
    "its service has no other node": (replace(STRANDED, view=DEAD), "machine/node1", CRITICAL),
    "it was the master": (Example(view={**DEAD, "has_master": False}), "cluster", CRITICAL),
    "it reboots in order": (
        Example({"heartbeat/node3": {"departed": True}}, nodes={"node3": "unknown"}, view=probe(UP, UP, GONE)),
        "machine/node3",
        WARNING,
    ),
    "its BMC is dead, too": (
        Example({"devices/node1": {"node3": ["timed out"]}}, nodes={"node3": "unknown"}, view=probe(UP, UP, GONE)),
        "machine/node3",
        WARNING,
    ),
    "a pair has lost a machine": (
        Example(
            {
                **{PAIR_KEY: True, "members": NODES[:2], ETCD_KEY: dict.fromkeys(NODES[:2], "")},
                "settings": {"fencing": {node: [[{"agent": "fence_ipmilan", "parameters": {}}]] for node in NODES[:2]}},
            },
            status={"nodes": {"node1": "online", "node2": "unknown"}},
            view=probe(UP),
        ),
        "machine/node2",
        WARNING,
    ),
    "a dependent waits on another node": (
        with_dependent(in_state("fence", nodes={"node1": "fence"}), WAITING),
        "machine/node1",
        CRITICAL,
    ),
    "a dependent waits for a normal start": (
        with_dependent(Example(record=UNANSWERED), WAITING),
        f"waits_for_service/{WEB}",
        WARNING,
    ),
    "a disk is lost": (LOST_DISK, f"service/{WEB}", CRITICAL),
    "the disks of etcd are slow": (
        Example(view={**probe(SLOW, SLOW, UP), "extenders": dict.fromkeys(NODES, NODES)}),
        "cluster",
        WARNING,
    ),
    "the master stalls with them": (
        Example(view={**probe(SLOW, SLOW, SLOW), "has_master": False}),
        "cluster",
        CRITICAL,
    ),
    "a needed check fails everywhere": (EXAMPLES[WarningCode.NEED_UNMET], "check/rule", CRITICAL),
    "the second switch is dead": (
        Example(lose_network(("node1", "node2"), ("node2", "node3"), ("node3", "node1"))),
        f"network_lost/{SECOND_NETWORK}",
        WARNING,
    ),
    "no standby has the disk": (EXAMPLES[WarningCode.NO_STANDBY], f"no_standby/{WEB}", WARNING),
    "a rule allows one node": (Example(ONLY_ON_NODE1), "redundancy_lost", WARNING),
    "a job has failed": (Example(FAILED_JOB), f"timer_failing/{WEB}/{WEB}", WARNING),
    "a disk is nearly full": (EXAMPLES[WarningCode.DISK_NEARLY_FULL], f"disk_nearly_full/{WEB}//srv/web", WARNING),
    "hacore restarts": (in_state("freeze"), "machine/node1", WARNING),
    "the configuration is invalid": (
        EXAMPLES[WarningCode.SERVICE_UNREADABLE],
        f"invalid_document/resources/{WEB}",
        WARNING,
    ),
    "the cluster is shut down": (in_state("stopped", status={"shutdown": True}), "shut_down", CRITICAL),
}


@pytest.mark.parametrize("cause", CAUSES)
def test_one_cause_is_one_problem(cause: str) -> None:
    example, source, level = CAUSES[cause]
    assert [(problem.id, problem.level) for problem in list_problems(example)] == [(source, level)]


@pytest.mark.parametrize("cause", CAUSES)
def test_doctor_has_each_warning_of_the_status(cause: str) -> None:
    view = CAUSES[cause][0].build_view()
    assert {*build_status(view).warnings} <= {*select_warnings(view)}


@pytest.mark.parametrize("example", EXAMPLES.values(), ids=EXAMPLES)
def test_plugin_has_the_level_of_the_worst_problem(example: Example) -> None:
    status = build_status(example.build_view())
    if status.problems:
        assert judge_for_plugin(status, None)[0] == min(problem.level for problem in status.problems).upper()


def test_lost_disk_is_the_cause_and_the_failing_stop_is_the_next_step() -> None:
    (problem,) = list_problems(LOST_DISK)
    assert "the disk UUID=0b1c has failed" in problem.cause
    assert (problem.outlook, problem.services) == ("the stop is retried", [WEB])
    assert "hacore node fence node1" in problem.remedy


def test_dead_machine_needs_no_replacement_yet() -> None:
    (problem,) = list_problems(CAUSES["it reboots in order"][0])
    assert (problem.cause, "--replace" in problem.remedy) == ("it has shut down in order", False)


def test_separate_causes_stay_separate_and_past_events_come_last() -> None:
    softdog = report_findings("node2", warn_of_softdog("node2"))
    documents = {**with_copy("stopped").documents, **softdog, **lose_network(("node3", "node2"))}
    problems = list_problems(replace(EXAMPLES[WarningCode.SERVICE_ERROR], documents=documents))
    codes = ["service_error", "watchdog_fallback", "network_lost", "second_copy_ended"]
    assert [problem.code for problem in problems] == codes
    assert [problem.is_past for problem in problems] == [False, False, False, True]


def test_machine_does_not_call_itself_off() -> None:
    (problem,) = list_problems(Example(record=MOVED, nodes=NODE1_LOST, view={**DEAD, "own_node": "node1"}))
    assert "off or cut off" not in str(problem.fields)
    assert "switch it on" not in problem.remedy


@pytest.mark.parametrize(
    ("contacts", "answering", "cause", "advice"),
    [
        ((GONE, GONE, GONE), NODES, "the network of etcd fails or is blocked", "switch"),
        ((GONE, GONE, GONE), NODES[:1], "no majority", "hacore cluster recover"),
        ((SLOW, SLOW, EtcdContact.NO_LEADER), NODES, "does not serve requests in time", "disks"),
    ],
    ids=["dead switch", "cut off", "slow disks"],
)
def test_outage_of_the_store_is_one_problem(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    contacts: tuple[EtcdContact, ...],
    answering: list[str],
    cause: str,
    advice: str,
) -> None:
    write_store_config(tmp_path, [f"http://{address}:2379" for address in ADDRESSES])
    config = tmp_path / "hacore.toml"
    config.write_text(f'node = "node1"\nstate = "{tmp_path}"\n{config.read_text()}')
    PeerDirectory(listeners={node: Listener([address], 9) for address, node in ADDRESSES.items()}).save(tmp_path)
    by_name = dict(zip(NODES, contacts, strict=True))
    monkeypatch.setattr(etcd_health._MemberProbe, "observe", lambda it, _: it._report(by_name[it.name], "timed out"))
    peers = {node: PeerStatus(9, ["10.0.1.1"] * answering.count(node), []) for node in NODES}
    monkeypatch.setattr("hacore.admin.api.store_outage.ask_peers", lambda _: peers)
    outage = diagnose_outage(tmp_path)
    assert (cause in outage.problem.cause, advice in outage.problem.remedy) == (True, True)
    assert "http" not in str(outage.problem)
    called_off = {warning.subject for warning in outage.warnings if "off or cut off" in warning.text}
    assert called_off == {*NODES} - {*answering}


@pytest.mark.parametrize(
    ("event", "name", "next_event"),
    [
        (with_copy("stopped").documents, WEB, {"copies/node2": {WEB: {"state": "stopped", "at_s": 2e9, "count": 2}}}),
        (FAILED_JOB, WEB, json.loads(json.dumps(FAILED_JOB).replace('"began_at_s": 1', '"began_at_s": 9'))),
        (lose_network(("node1", "node2")), SECOND_NETWORK, None),
    ],
    ids=["second copy", "failed job", "retired network"],
)
def test_past_event_can_be_dismissed_once(
    cluster: FakeCluster,
    monkeypatch: pytest.MonkeyPatch,
    event: dict[str, object],
    name: str,
    next_event: dict[str, object] | None,
) -> None:
    def list_subjects() -> list[str]:
        return [warning.subject for warning in build_status(ClusterView(cluster.snapshot(), NOW_S)).warnings]

    monkeypatch.setattr("hacore.admin.api.service_edits.time_of_day_s", lambda: NOW_S)
    cluster.write(**Example(event).build_documents())
    cluster.run_ok(f"node dismiss {name} --dry-run")
    cluster.run_refused(f"node dismiss {name} mount:/other")
    assert list_subjects() == [name]
    cluster.run_ok(f"node dismiss {name}")
    assert list_subjects() == []
    assert "no warning that can be dismissed" in cluster.run_refused(f"node dismiss {name}")
    if next_event:
        cluster.write(**next_event)
        assert list_subjects() == [name]


def test_running_copy_cannot_be_dismissed(cluster: FakeCluster) -> None:
    cluster.write(**with_copy("stuck").build_documents())
    cluster.run_refused(f"node dismiss {WEB}")
