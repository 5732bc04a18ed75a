"""The status and the waits name the real cause, promise only what will happen, and report each problem once."""

from functools import partial
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from hacore.admin.api.cluster_goals import drain_node
from hacore.admin.api.goals import STILL_REQUESTED, Obstacle, check_goal
from hacore.admin.api.service_goals import abort_move, arrive, complete_move, reach_states
from hacore.admin.api.status_reader import build_status
from hacore.admin.cli.status_text import format_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.move_findings import describe_delayed_return
from hacore.admin.explain.problem_changes import assign_notices, find_changes, record_changes
from hacore.admin.explain.problems import ClusterProblem, find_problems
from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.admin.explain.why import explain
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES, SETTINGS
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.notices import Notice
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.traits import Subject
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.store_requests import Votes
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.reporter.inspections.disk_space import warn_of_full_disk
from hacore.services.file_system_advice import FileSystemFault
from tests.support.finding_examples import (
    EXAMPLES,
    FAILURE,
    NO_SPACE,
    NODE1_LOST,
    NOW_S,
    ONLY_ON_NODE1,
    UNANSWERED,
    WEB,
    Example,
    in_state,
    report_problem,
    with_members,
)
from tests.support.reasons import make_reason
from tests.support.reported import report_findings
from tests.unit.admin.cli.fake_cluster import NODES, make_report
from tests.unit.admin.explain.problem_examples import (
    DB,
    FAILED_JOB,
    FILE_SYSTEM_COMMANDS,
    LOST_DISK,
    WAITING,
    fail_on_file_system,
    with_dependent,
)

CRASH = {"crashes": 1, "detail": dump(Reason(Cause.FAILED, WEB, "the earlier error"))}
FAILS_BESIDE_DISK = Example(
    report_findings("node1", warn_of_full_disk(WEB, "node1", "/srv/web", 91), request_id="2"),
    record=UNANSWERED,
    report=report_problem(make_reason("bad option")),
)


def build_view(example: Example) -> ClusterView:
    return replace(example.build_view(), votes=Votes(3, dict.fromkeys(NODES, 1)))


def list_problems(example: Example) -> list[ClusterProblem]:
    return build_status(build_view(example)).problems


def list_titles(*examples: Example, notices: dict[str, Notice] | None = None) -> list[list[str]]:
    """Return the changes that each state causes, if it lasts."""
    known = notices or {}
    titles = []
    for example in examples:
        problems = list_problems(example)
        known = assign_notices(known, problems)
        changes = find_changes(build_view(example), problems, ClusterHistory(), known)
        known = record_changes(known, changes, NOW_S)
        titles.append([change.title for change in changes.values()])
    return titles


# --------------------------------------------------------------------------------------------------------- findings


def test_each_finding_survives_json() -> None:
    findings = [finding for example in EXAMPLES.values() for finding in example.list_findings()]
    assert any(finding.caused_by and finding.is_outage for finding in findings)
    assert msgspec.json.decode(msgspec.json.encode(findings), type=list[Finding]) == findings


def test_codes_name_only_states_that_their_subjects_have() -> None:
    states = {Subject.SERVICE: {*ServiceState}, Subject.NODE: {*NodeState}}
    assert [code for code in WarningCode if not {*code.traits.states} <= states.get(code.subject, set())] == []


def test_wording_does_not_change_the_problems() -> None:
    for example in EXAMPLES.values():
        findings = example.list_findings()
        reworded = [replace(finding, problem="a", cause="b", remedy="c", outlook="") for finding in findings]
        shapes = [
            [(problem.id, problem.level, problem.list_findings()) for problem in find_problems(variant)]
            for variant in (findings, reworded)
        ]
        assert shapes[0] == shapes[1]


# ------------------------------------------------------------------------------------------------------------ items


def with_copies(*nodes: str) -> Example:
    return Example({f"copies/{node}": {WEB: {"state": "stuck", "at_s": NOW_S, "count": 1}} for node in nodes})


@pytest.mark.parametrize(
    ("first", "both"),
    [
        (with_copies("node2"), with_copies("node2", "node3")),
        (Example({RULES: {"a": 1}}), Example({RULES: {"a": 1, "b": 1}})),
        (Example({"devices/node2": {"node1": ["no", ""]}}), Example({"devices/node2": {"node1": ["no", "no"]}})),
    ],
    ids=["second copies", "invalid entries", "fence devices"],
)
def test_second_problem_of_a_kind_is_reported_and_ends_by_itself(first: Example, both: Example) -> None:
    assert len({problem.id for problem in list_problems(both)}) == 2
    titles = list_titles(first, both, first)
    assert [len(changes) for changes in titles] == [1, 1, 1]
    assert titles[2][0].startswith("RESOLVED")


def test_notice_without_an_item_is_not_repeated() -> None:
    stored = {f"second_copy_running/{WEB}": Notice("critical", "a second copy runs")}
    titles = list_titles(with_copies("node2"), with_copies("node2", "node3"), notices=stored)
    assert [len(changes) for changes in titles] == [0, 1]


def test_stored_dismissals_still_hold() -> None:
    copy = {"copies/node2": {WEB: {"state": "stopped", "at_s": NOW_S, "count": 1}}}
    occurrences = [finding.occurrence for finding in Example({**copy, **FAILED_JOB}).list_findings()]
    assert occurrences == [f"second_copy_ended {WEB} node2 1", f"timer_failing {WEB} {WEB} 1"]


# ----------------------------------------------------------------------------------------------------------- causes


def list_answers(example: Example) -> list[str]:
    """Return the texts of `status` and `why`, each as one line."""
    view = build_view(example)
    texts = [format_status(view, ClusterHistory(), verbose=False), explain(view, ClusterHistory(), WEB).text]
    return [" ".join(text.split()) for text in texts]


@pytest.mark.parametrize("fault", FILE_SYSTEM_COMMANDS)
def test_failed_start_names_its_file_system_and_the_next_command(fault: FileSystemFault) -> None:
    for text in list_answers(fail_on_file_system(fault)):
        assert f"the file system on /srv/web {fault.value}" in text
        assert FILE_SYSTEM_COMMANDS[fault] in text


def test_full_file_system_is_the_cause_for_a_dependent_too() -> None:
    (problem,) = list_problems(with_dependent(fail_on_file_system(FileSystemFault.NO_SPACE), WAITING))
    assert (problem.id, problem.level, problem.services) == (f"service/{WEB}", "critical", [DB, WEB])
    assert problem.cause.startswith("the file system on /srv/web is full")


def test_nearly_full_disk_is_not_the_cause_of_another_failure() -> None:
    failure, disk = list_problems(FAILS_BESIDE_DISK)
    assert (failure.id, failure.cause, failure.consequences) == (f"service/{WEB}", "bad option", [])
    assert failure.remedy == f"see `hacore logs {WEB} --node node1`"
    assert (disk.id, disk.level, disk.services) == (f"disk_nearly_full/{WEB}//srv/web", "warning", [])


def test_full_disk_does_not_explain_the_loss_of_a_node() -> None:
    disk = WarningCode.DISK_NEARLY_FULL(WEB, "a disk is full", item="/srv")
    problems = find_problems([*in_state("fence", nodes={"node1": "fence"}).list_findings(), disk])
    assert [problem.id for problem in problems] == ["machine/node1", f"disk_nearly_full/{WEB}//srv"]


def test_nearly_full_disk_begins_apart_from_a_failure_and_ends_once_it_is_mounted() -> None:
    failing = replace(FAILS_BESIDE_DISK, documents={})
    assert list_titles(failing, FAILS_BESIDE_DISK, failing, Example()) == [
        [f"CRITICAL: {WEB} has failed on node1"],
        [f"WARNING: a disk of {WEB} is nearly full"],
        [],
        [
            f"RESOLVED (was CRITICAL): {WEB} has failed on node1; {WEB} is now running on node1",
            f"RESOLVED (was WARNING): a disk of {WEB} is nearly full",
        ],
    ]


def test_advice_names_the_node_that_has_the_log() -> None:
    loop = {"crash_loops": {WEB: {**CRASH, "crashes": 2, "is_looping": True}}}
    has_moved_on = Example(make_report("node2", {WEB: {"exits": 2}}), status=loop)
    for text in list_answers(has_moved_on):
        assert f"`hacore logs {WEB} --node node2`" in text


def test_warning_does_not_end_because_an_outage_includes_it() -> None:
    no_standby = replace(Example(), documents=LOST_DISK.documents)
    assert [title.partition(":")[0] for title in list_titles(no_standby, LOST_DISK)[1]] == ["CRITICAL"]


def test_wait_for_a_slow_move_names_the_moving_service() -> None:
    moving = Example(record={"state": "relocate", "target": "node2", **UNANSWERED})
    (problem,) = list_problems(with_dependent(moving, WAITING))
    assert (problem.subject, problem.headline) == (WEB, f"{WEB} is moving from node1 to node2")
    assert (WarningCode.WAITS_FOR_SERVICE, DB) in problem.list_findings()


def test_group_that_starts_again_has_its_failure_as_the_cause() -> None:
    starting = with_members({"proc:b": {"state": "waiting"}})
    (problem,) = list_problems(replace(starting, status={"crash_loops": {WEB: CRASH}}))
    assert (problem.headline, problem.cause) == (f"{WEB} is being started again on node1", "the earlier error")


def test_failed_member_is_the_cause_although_another_waits() -> None:
    parts = {"proc:a": {"state": "waiting"}, "proc:b": {"state": "failed", "reason": "exit code 3"}}
    assert "exit code 3" in list_problems(with_members(parts))[0].cause


# ------------------------------------------------------------------------------------------------------- first line

NO_NETWORK = dump(Lack(Reason(Cause.OTHER, WEB, "its network is lost"), is_network=True))


@pytest.mark.parametrize(
    "example",
    [
        EXAMPLES[WarningCode.SERVICE_PROBLEM],
        EXAMPLES[WarningCode.SERVICE_UNHEALTHY],
        EXAMPLES[WarningCode.SERVICE_ERROR],
        EXAMPLES[WarningCode.IN_TRANSITION],
        EXAMPLES[WarningCode.WAITS_FOR_SERVICE],
        EXAMPLES[WarningCode.REPORT_OUTDATED],
        EXAMPLES[WarningCode.REPLICA_SUSPENDED],
        in_state("recovery", ONLY_ON_NODE1, nodes=NODE1_LOST),
        Example({"prerequisites/node1": {WEB: NO_NETWORK}}),
    ],
)
def test_first_line_gives_no_assurance_while_a_service_is_down(example: Example) -> None:
    assert build_status(build_view(Example())).summary.can_lose_node
    summary = build_status(build_view(example)).summary
    assert not summary.can_lose_node
    assert "can lose" not in summary.text


def test_no_example_of_an_outage_has_an_assurance() -> None:
    statuses = {code: build_status(build_view(example)) for code, example in EXAMPLES.items()}
    outages = {code: status for code, status in statuses.items() if any(entry.services for entry in status.problems)}
    assert WarningCode.NEED_UNMET in outages
    assert [code for code, status in outages.items() if "can lose" in status.summary.text] == []


@pytest.mark.parametrize(("age_s", "is_shown"), [(30, True), (600, False)])
def test_refusal_is_shown_only_while_it_is_fresh(age_s: float, is_shown: bool) -> None:
    refusal = {"id": 1, "text": f"migrate {WEB} node2", "reason": "it is stopping", "queued_at_s": NOW_S - age_s}
    text = format_status(build_view(Example(status={"refusals": [refusal]})), ClusterHistory(), verbose=False)
    assert ("it is stopping" in text) == is_shown


# ----------------------------------------------------------------------------------------------------- what follows

RECOVERS_STUCK = {SETTINGS: {"recover_stuck": True}}
HELD_MOVE = {"failed_target": "node2", "move_problem": "/srv is busy", "is_move_held": True}
STUCK = replace(LOST_DISK, documents=RECOVERS_STUCK)


@pytest.mark.parametrize(
    ("example", "is_fenced"),
    [
        (STUCK, True),
        (Example(RECOVERS_STUCK, record={**HELD_MOVE, **UNANSWERED}, report=FAILURE), True),
        (Example(RECOVERS_STUCK, record={**HELD_MOVE, **UNANSWERED}), True),
        (
            replace(STUCK, answer={**STUCK.answer, "result": "down"}, status={"stuck": {"node1": {"services": [WEB]}}}),
            True,
        ),
        (Example(RECOVERS_STUCK, record=HELD_MOVE), False),
        (replace(STUCK, documents={SETTINGS: {"recover_stuck": False}}), False),
        (replace(STUCK, status={"failures": {"node2": {"fault hang": 1}}}), False),
    ],
)
def test_coming_fencing_is_announced(example: Example, is_fenced: bool) -> None:
    view = build_view(example)
    for text in (format_status(view, ClusterHistory(), verbose=False), explain(view, ClusterHistory(), WEB).text):
        assert ("fenced" in text) == is_fenced


def test_return_after_crashes_needs_no_failure_of_the_node() -> None:
    view = Example(status={"crash_loops": {WEB: {**CRASH, "crashes": 2, "is_looping": True}}}).build_view()
    finding = describe_delayed_return(view, WEB, "node2")
    assert (finding.cause, finding.caused_by) == (f"{WEB} has crashed recently", f"service/{WEB}")
    assert "without a crash" in finding.outlook
    assert describe_delayed_return(Example().build_view(), WEB, "node2").cause == ""


def test_planned_return_is_in_the_answer_of_why() -> None:
    view = EXAMPLES[WarningCode.RETURN_DELAYED].build_view()
    assert "it returns when node2" in explain(view, ClusterHistory(), WEB).text


@pytest.mark.parametrize(("writes", "migrating_from"), [(5, 2), (5000, None)])
def test_only_a_long_migration_is_a_warning(writes: int, migrating_from: int | None) -> None:
    documents = {"format": {"number": 3, "migrating_from": migrating_from}}
    assert Example(documents, revision=writes).list_findings() == []


# ------------------------------------------------------------------------------------------------------------ waits


def test_failed_start_after_a_move_does_not_promise_the_move() -> None:
    failed = Example(make_report("node2", {WEB: FAILURE}), record={"node": "node2", **UNANSWERED})
    progress = check_goal(partial(complete_move, Example().build_view(), WEB, "node2", "node2"), failed.build_view())
    assert (progress.done, "no space left" in progress.text, "remains in effect" in progress.text) == (
        False,
        True,
        False,
    )


def test_move_that_has_given_way_to_a_recovery_is_not_promised() -> None:
    obstacle = next(arrive(WEB, "node2", EXAMPLES[WarningCode.NO_SUITABLE_NODE].build_view()))
    assert isinstance(obstacle, Obstacle)
    assert obstacle.sequel != STILL_REQUESTED


def test_drain_whose_stop_has_failed_is_not_promised() -> None:
    view = Example(record=HELD_MOVE, status={"maintenance": ["node1"]}).build_view()
    progress = check_goal(partial(drain_node, "node1"), view)
    assert (progress.done, STILL_REQUESTED in progress.text) == (False, False)


def test_move_that_is_aborted_too_late_names_the_way_back() -> None:
    progress = check_goal(partial(abort_move, WEB, "node2"), Example().build_view())
    assert (progress.done, f"`hacore move {WEB} node2`" in progress.text) == (False, True)


RESTART = {"version": 1, "restart_version": 1}
JUST_EXITED = Example(answer={"health": {"": {"state": "unobserved"}}})


@pytest.mark.parametrize(
    ("record", "report", "done"),
    [
        (UNANSWERED, {"exits": 1, **FAILURE}, None),
        ({}, {"exits": 1, "version": 1}, True),
        ({}, {"exits": 2, "version": 1}, False),
        (UNANSWERED, {"exits": 1, **report_problem(NO_SPACE, tries=1)}, False),
    ],
    ids=["crash is reported", "restart has worked", "new run has crashed", "new start has failed"],
)
def test_restart_is_not_blamed_for_the_crash_before_it(
    record: dict[str, Any], report: dict[str, Any], done: bool | None
) -> None:
    view = Example(config=RESTART, record=record, report=report, status={"crash_loops": {WEB: CRASH}}).build_view()
    progress = check_goal(partial(reach_states, JUST_EXITED.build_view(), {WEB: "started"}), view)
    assert progress.done is done
    assert "the earlier error" not in progress.text
