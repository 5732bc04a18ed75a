"""Which messages a sequence of states causes. A step of the sequence is an example, and the seconds that it lasts."""

from collections.abc import Mapping, Sequence

import pytest
from msgspec.structs import replace

from hacore.admin.api.status_reader import build_status
from hacore.admin.explain.problem_changes import ChangeTimer, compose_message, find_changes, record_changes
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES, machine_key
from hacore.core.documents.findings_report import AUTHORITY, LOST_PATHS, REPORTER_PURPOSE
from hacore.core.documents.notices import Notice, Notification
from hacore.core.documents.registration import MachineBoot
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.protocol.store_requests import Votes
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore.node.reporter.inspections.disk_space import warn_of_full_disk
from hacore.node.reporter.inspections.watchdog_doubts import warn_of_softdog
from tests.support.finding_examples import (
    EXAMPLES,
    NODE1_LOST,
    NOW_S,
    SECOND_NETWORK,
    WEB,
    Example,
    in_state,
    lose_network,
)
from tests.support.reported import report_fact, report_findings
from tests.unit.admin.cli.fake_cluster import NODES, make_report, make_success
from tests.unit.admin.explain.problem_examples import DEAD, FAILED_JOB, LOST_DISK

HOUR_S = 3600
HEALTHY = Example()
SILENT = Example(nodes=NODE1_LOST, view=DEAD)
FENCING = in_state("fence", nodes={"node1": "fence"}, view=DEAD)
NO_MASTER = Example(view={**DEAD, "has_master": False})
STARTING = Example(record={"node": "node2", "running": False}, nodes=NODE1_LOST, view=DEAD)
RECOVERED = Example(make_report("node2", {WEB: make_success()}), record={"node": "node2"}, nodes=NODE1_LOST, view=DEAD)
RECOVERY = Entry(NOW_S, "node3", "service_state", 5, [WEB], "node1", {"from": "recovery", "moved_to": "node2"})
DOWN = "CRITICAL: node1 is being fenced; proc:web is possibly down"
RUNS_AGAIN = "WARNING (was CRITICAL): proc:web is running on node2; node1 is offline"


def list_messages(steps: Sequence[tuple[Example, int]], notices: Mapping[str, Notice] = {}) -> list[Notification]:
    timer = ChangeTimer()
    messages = []
    elapsed_s = 0
    for example, duration_s in steps:
        view = example.build_view()
        view = replace(view, votes=Votes(3, dict.fromkeys(filter(view.is_online, NODES), 1)))
        problems = build_status(view).problems
        history = ClusterHistory([RECOVERY] if example in (STARTING, RECOVERED) else [])
        for _ in range(0, duration_s, 5):
            elapsed_s += 5
            view = replace(view, time_of_day_s=NOW_S + elapsed_s)
            if due := timer.select_due(find_changes(view, problems, history, notices), elapsed_s):
                messages.append(compose_message(due.values(), "node3", view.time_of_day_s))
                notices = record_changes(notices, due, view.time_of_day_s)
    return messages


def list_titles(*steps: tuple[Example, int]) -> list[str]:
    return [message.title for message in list_messages(steps)]


def test_failover_makes_three_messages_that_name_the_service() -> None:
    steps = [(SILENT, 5), (FENCING, 20), (STARTING, 60), (RECOVERED, 300), (HEALTHY, 60)]
    messages = list_messages(steps)
    assert [(message.level, message.title) for message in messages] == [
        ("critical", DOWN),
        ("warning", RUNS_AGAIN),
        ("resolved", "RESOLVED (was WARNING): node1 is offline; proc:web is now running on node1"),
    ]
    assert "  Next: " in messages[0].body


def test_service_does_not_count_as_back_while_it_starts() -> None:
    assert list_titles((FENCING, 20), (STARTING, 300)) == [DOWN]


def test_failover_that_was_over_before_its_first_message_still_names_the_service() -> None:
    assert list_titles((NO_MASTER, 20), (RECOVERED, 300)) == ["WARNING: node1 is offline; proc:web is running on node2"]


@pytest.mark.parametrize("example", [FENCING, NO_MASTER, LOST_DISK, Example(FAILED_JOB)])
def test_lasting_problem_is_reported_once_and_a_brief_one_never(example: Example) -> None:
    assert [message.level for message in list_messages([(example, 300), (HEALTHY, 60)])][1:] == ["resolved"]
    assert list_titles((example, 5), (HEALTHY, 60)) == []


def test_start_that_waits_for_its_owner_record_is_reported() -> None:
    (message,) = list_messages([(EXAMPLES[WarningCode.WAITS_FOR_OWNER], 300)])
    assert "node2 has not verified that it has ended there" in message.body


def test_failed_job_is_a_warning_with_its_name() -> None:
    (title,) = list_titles((Example(FAILED_JOB), 60))
    assert title.startswith("WARNING: ")
    assert WEB in title


@pytest.mark.thorough
@pytest.mark.parametrize("pause_s", [5, 30, 100])
@pytest.mark.parametrize("example", [LOST_DISK, EXAMPLES[WarningCode.NO_STANDBY]])
def test_fault_that_flaps_for_an_hour_makes_at_most_three_messages(example: Example, pause_s: int) -> None:
    flapping = [(example, 40), (HEALTHY, pause_s)] * (HOUR_S // (40 + pause_s))
    during = list_messages(flapping)
    assert len(during) <= 3
    assert during[-1].level != "resolved"
    assert [message.level for message in list_messages([*flapping, (HEALTHY, 400)])[len(during) :]] == ["resolved"]


def test_problem_that_returns_much_later_is_a_new_one() -> None:
    messages = list_messages([(LOST_DISK, 20), (HEALTHY, 200)] * 2)
    assert [message.level for message in messages] == ["critical", "resolved"] * 2


def test_nothing_ends_while_the_states_are_unknown() -> None:
    titles = list_titles((Example(FAILED_JOB), 60), (Example(view={"has_master": False}), 300))
    assert [title.partition(":")[0] for title in titles] == ["WARNING", "CRITICAL"]
    assert "more)" not in titles[1]


def test_problems_that_begin_together_share_a_message_under_the_worst() -> None:
    softdog = report_findings("node2", warn_of_softdog("node2"))
    both = replace(LOST_DISK, documents={**LOST_DISK.documents, **softdog})
    messages = list_messages([(Example(softdog), 20), (both, 60)])
    assert [(message.level, message.title.endswith("(and 1 more)")) for message in messages] == [("critical", True)]
    assert "softdog" in messages[0].body


@pytest.mark.parametrize(
    ("node", "finding", "node_state", "tasks"),
    [
        ("node2", warn_of_softdog("node2"), "unknown", {}),
        ("node2", warn_of_softdog("node2"), "online", {REPORTER_PURPOSE: "TimeoutError"}),
        ("node1", warn_of_full_disk(WEB, "node1", "/srv", 95), "online", {REPORTER_PURPOSE: "TimeoutError"}),
    ],
)
def test_silence_of_a_node_does_not_resolve_what_it_has_found(
    node: str, finding: Finding, node_state: str, tasks: dict[str, str]
) -> None:
    reported = Example(report_findings(node, finding))
    silent = Example({**reported.documents, f"tasks/lrm/{node}": tasks}, nodes={node: node_state})
    messages = list_messages([(reported, 60), (silent, 300), (reported, 300), (HEALTHY, 600)])
    assert [message.level for message in messages if finding.problem in message.body] == ["warning", "resolved"]


FULL = Example(report_findings("node1", warn_of_full_disk(WEB, "node1", "/srv", 95)))
SOFTDOG = Example(report_findings("node2", warn_of_softdog("node2")))
FAILED_INSPECTION = {"Example": {"failed_purpose": "measure its disks", "error": "TimeoutError"}}
FAILED_TASK = Example({"tasks/lrm/node2": {"guard it": "KeyError"}})
BLIND_NODE2 = Example({"findings/node2": FAILED_INSPECTION})
SILENT_NODE2 = {"tasks/lrm/node2": {REPORTER_PURPOSE: "TimeoutError"}}
LOST_NETWORK = Example(lose_network(("node1", "node2"), ("node2", "node1")))
FAILING_CHECK = Example(
    EXAMPLES[WarningCode.NODE_CHECK_FAILING].documents
    | {f"checks/{node}": {"rule": {"state": "passing"}} for node in ("node1", "node3")}
    | {"checks/node2": {"rule": {"state": "failing", "reason": "exit code 1"}}}
)
REGISTERED = {machine_key(node): dump(MachineBoot("boot", node, "", [], "/etc/hacore")) for node in NODES}


def lose_node2(example: Example) -> Example:
    return replace(example, nodes={"node2": "unknown"})


def has_resolved(messages: Sequence[Notification], headline: str) -> bool:
    lines = [line for message in messages for line in message.body.splitlines()]
    return any(line.startswith("RESOLVED") and headline in line for line in lines)


GAPS = {
    "inspection of a disk fails": (FULL, Example({"findings/node1": FAILED_INSPECTION})),
    "inspection of the node fails": (SOFTDOG, BLIND_NODE2),
    "node has booted": (SOFTDOG, Example(REGISTERED)),
    "service starts elsewhere": (FULL, Example(record={"node": "node2", "running": False})),
    "service is on a silent node": (FULL, replace(RECOVERED, documents={**RECOVERED.documents, **SILENT_NODE2})),
    "service is stopped": (FULL, Example(config={"state": "stopped"}, record={"state": "stopped", "running": False})),
    "node with a failed task is off": (FAILED_TASK, lose_node2(FAILED_TASK)),
    "failed inspection falls silent": (BLIND_NODE2, Example({**BLIND_NODE2.documents, **SILENT_NODE2})),
    "peer in a lost network is off": (LOST_NETWORK, lose_node2(LOST_NETWORK)),
    "node with a failing check is off": (FAILING_CHECK, lose_node2(FAILING_CHECK)),
    "witness of a lost machine is off": (
        Example({"lost/node2": {"node4": "powered"}}),
        lose_node2(Example({"lost/node2": {"node4": "powered"}})),
    ),
}


@pytest.mark.parametrize("case", GAPS)
def test_problem_ends_only_with_evidence(case: str) -> None:
    reported, gap = GAPS[case]
    headline = list_titles((reported, 60))[0].removeprefix("WARNING: ").partition(" (and")[0]
    steps = [(reported, 60), (gap, 60)]
    assert not has_resolved(list_messages(steps), headline)
    assert has_resolved(list_messages([*steps, (HEALTHY, 60)]), headline)


def test_problem_of_a_removed_service_ends_without_a_report() -> None:
    removed = Example({RESOURCES: {}, "findings/node1": FAILED_INSPECTION}, status={"services": {}})
    assert has_resolved(list_messages([(FULL, 60), (removed, 60)]), "nearly full")


def test_failing_inspection_delays_no_end_that_other_documents_show() -> None:
    blind = Example({"findings/node1": FAILED_INSPECTION})
    headline = list_titles((Example(FAILED_JOB), 60))[0].removeprefix("WARNING: ")
    assert has_resolved(list_messages([(Example(FAILED_JOB), 60), (blind, 60)]), headline)


@pytest.mark.parametrize(
    "id_",
    [
        "watchdog_fallback/node2",
        f"disk_nearly_full/{WEB}",
        f"network_lost/{SECOND_NETWORK}",
        "authority_single_copy/node1",
    ],
)
def test_notice_of_the_previous_release_lasts_until_the_updated_nodes_report(id_: str) -> None:
    notices = {id_: Notice("warning", "the old warning")}
    assert not has_resolved(list_messages([(Example(REGISTERED), 60)], notices), "the old warning")
    reports = {}
    for node in NODES:
        key = f"findings/{node}"
        reports[key] = report_fact(node, AUTHORITY, True)[key] | report_fact(node, LOST_PATHS, [])[key]
    assert has_resolved(list_messages([(Example(REGISTERED | reports), 60)], notices), "the old warning")
