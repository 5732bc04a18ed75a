"""Each verdict of the black-box test accepts what is right, and fails for what is wrong."""

import ast
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.system.blackbox import checker
from tests.system.blackbox.checker import Fault, Node, Report, Run, Service, World
from tests.unit.admin.cli.transcript import GOLDEN

WEB, DB = "proc:web", "proc:db"
RUNNING, ENDED = Run(WEB, "a"), Run(WEB, "a", is_alive=False)
HEALTHY = Report("status", {"a": "online", "b": "online"}, {WEB: "a"}, {WEB}, set())
OFF, DRAINED, FULL = Node({Fault.OFF}), Node(is_in_maintenance=True), Node({Fault.FULL_DISK})
STALLED = Node({Fault.STALLED_MOUNT})


def make_world(a: Node | None = None, b: Node | None = None, node: str = "a", **web: Any) -> World:
    """Return two nodes with one service. The service that it may start after is stopped."""
    services = {WEB: Service(WEB, node, **web)}
    if "after" in web:
        services[DB] = Service(DB, "b", requested="stopped")
    return World({"a": a or Node(), "b": b or Node()}, services)


def test_checker_imports_only_the_standard_library() -> None:
    nodes = list(ast.walk(ast.parse(Path(checker.__file__).read_text())))
    modules = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    modules += [node.module or "" for node in nodes if isinstance(node, ast.ImportFrom)]
    assert {module.partition(".")[0] for module in modules} <= sys.stdlib_module_names


def test_safety_fails_even_if_the_second_copy_has_ended() -> None:
    assert not any(checker.check_safety([ENDED, Run(WEB, "b")]))
    assert any(checker.check_safety([RUNNING, Run(WEB, "b", is_alive=False, was_alone=False)]))


@pytest.mark.parametrize(
    ("world", "run", "holds"),
    [
        (make_world(), RUNNING, True),
        (make_world(), ENDED, False),
        (make_world(members=(WEB, DB)), RUNNING, False),
        (make_world(OFF), ENDED, False),
        (make_world(OFF, is_pinned=True), ENDED, True),
        (make_world(OFF, start_fails_on={"b"}), ENDED, True),
        (make_world(OFF, DRAINED), ENDED, True),
        (make_world(after=DB), ENDED, True),
        (make_world(memory_percent=100), ENDED, False),
        (make_world(memory_percent=101), ENDED, True),
        (make_world(Node({Fault.FROZEN_DISK})), RUNNING, False),
        (make_world(FULL), RUNNING, True),
        (make_world(STALLED, STALLED), ENDED, False),
        (make_world(STALLED, STALLED, uses_file_server=True), ENDED, True),
        (make_world(STALLED, uses_file_server=True), ENDED, False),
        (make_world(monitor_fails_on={"a"}), ENDED, False),
        (make_world(is_crashing=True), ENDED, True),
        (make_world(DRAINED), RUNNING, False),
        (make_world(DRAINED, stop_fails_on={"a"}), RUNNING, True),
        (make_world(DRAINED, stop_fails_on={"a"}), ENDED, False),
        (make_world(Node({Fault.SHUTTING_DOWN})), ENDED, False),
        (make_world(Node({Fault.SHUTTING_DOWN}), stop_fails_on={"a"}), ENDED, True),
        (make_world(requested="stopped"), RUNNING, False),
        (make_world(requested="stopped"), ENDED, True),
        (replace(make_world(), is_shut_down=True), RUNNING, False),
        (replace(make_world(), is_disarmed=True), ENDED, True),
    ],
)
def test_availability(world: World, run: Run, holds: bool) -> None:
    assert any(checker.check_availability(world, [run])) != holds


@pytest.mark.parametrize(
    ("world", "holds"),
    [
        (make_world(), False),
        (make_world(OFF), True),
        (make_world(b=OFF), False),
        (make_world(FULL), False),
        (make_world(STALLED), False),
        (make_world(STALLED, uses_file_server=True), True),
        (make_world(is_crashing=True), True),
        (make_world(monitor_fails_on={"a"}), True),
        (make_world(monitor_fails_on={"b"}), False),
        (make_world(after=DB), False),
        (make_world(after=DB, restarts_with_earlier=True), True),
        (make_world(requested="stopped"), True),
        (make_world(DRAINED), True),
        (make_world(DRAINED, OFF), False),
        (make_world(DRAINED, is_pinned=True), False),
        (make_world(prefers_node=True), False),
        (make_world(node="b", prefers_node=True), True),
        (make_world(node="b", prefers_node=True, after=DB), False),
        (make_world(drained_from={"b"}), True),
        (make_world(b=DRAINED, drained_from={"b"}), False),
    ],
)
def test_calm_after_a_stop(world: World, holds: bool) -> None:
    assert any(checker.check_calm(world, [ENDED], checker.find_allowed_stops(world))) != holds


@pytest.mark.parametrize(
    ("world", "resets", "holds"),
    [
        (make_world(), ["a"], False),
        (make_world(OFF), ["a"], True),
        (make_world(OFF), ["b"], False),
        (make_world(STALLED, STALLED), ["a"], False),
        (make_world(STALLED, STALLED, uses_file_server=True), ["a"], True),
        (make_world(STALLED, STALLED, uses_file_server=True), ["a", "b"], False),
        (make_world(STALLED, OFF, uses_file_server=True), ["a"], False),
    ],
)
def test_calm_after_resets(world: World, resets: list[str], holds: bool) -> None:
    failed = {name for name, node in world.nodes.items() if node.has_failed}
    assert any(checker.check_resets(resets, checker.find_allowed_resets(world), failed)) != holds


def test_one_step_is_no_reason_for_repeated_stops_or_resets() -> None:
    healthy, sick = map(checker.find_sick_programs, (make_world(DRAINED), make_world(is_crashing=True)))
    assert not any(checker.check_repetitions([ENDED] * 2, healthy, ["a"], step_count=1))
    assert any(checker.check_repetitions([ENDED] * 3, healthy, [], step_count=1))
    assert any(checker.check_repetitions([], healthy, ["a"] * 3, step_count=1))
    assert not any(checker.check_repetitions([ENDED] * 3, sick, [], step_count=1))


@pytest.mark.parametrize(
    ("history", "holds"),
    [
        ("12:00 UTC  b  proc:web, proc:db moved from a to b: a was fenced", True),
        ("12:00 UTC  b  proc:web moved from a to b", False),
        ("proc:db moved from a to b: proc:db returns; proc:web moved from a to b: proc:web returns", True),
        ("proc:db moved from a to b: it follows proc:web; proc:web moved from a to b", False),
        ("12:00 UTC  b  proc:web2 moved from a to b: a was fenced", False),
        ("proc:web moved from a to b: a was fenced\nproc:web moved from b to a: it prefers a", False),
    ],
)
def test_history_has_the_reason(history: str, holds: bool) -> None:
    assert any(checker.check_history({WEB: "b"}, history)) != holds


@pytest.mark.parametrize(
    ("run", "changes", "holds"),
    [
        (RUNNING, {}, True),
        (ENDED, {}, False),
        (ENDED, {"warnings": {("service_problem", WEB)}}, False),
        (Run(WEB, "b"), {}, False),
        (RUNNING, {"assigned": {}}, False),
        (RUNNING, {"running": ()}, False),
        (ENDED, {"running": ()}, False),
        (ENDED, {"running": (), "warnings": {("service_problem", DB)}}, False),
        (ENDED, {"running": (), "warnings": {("service_problem", WEB)}}, True),
    ],
)
def test_truth_about_a_service(run: Run, changes: dict[str, Any], holds: bool) -> None:
    assert any(checker.check_report(make_world(), [run], replace(HEALTHY, **changes))) != holds


@pytest.mark.parametrize("world", [make_world(is_crashing=True), make_world(monitor_fails_on={"a"})])
def test_sick_service_needs_a_warning_even_while_it_runs(world: World) -> None:
    assert any(checker.check_report(world, [RUNNING], HEALTHY))
    assert not any(checker.check_report(world, [RUNNING], replace(HEALTHY, warnings={("service_problem", WEB)})))


def test_running_expires() -> None:
    assert any(checker.check_expiry({WEB}, replace(HEALTHY, warnings={("node_hanging", "a")})))
    assert not any(checker.check_expiry({WEB}, replace(HEALTHY, running=())))


@pytest.mark.parametrize(
    ("node", "state", "code", "holds"),
    [
        (Node(), "offline", "", False),
        (Node(), "online", "node_defective", False),
        (Node(), "online", "disk_full", False),
        (OFF, "offline", "node_offline", True),
        (OFF, "offline", "", False),
        (OFF, "drained", "node_offline", False),
        (DRAINED, "drained", "", True),
        (DRAINED, "online", "", False),
        (FULL, "online", "disk_full", True),
        (FULL, "online", "", False),
        (STALLED, "online", "mount_hanging", True),
        (STALLED, "online", "", False),
        (Node(), "online", "mount_hanging", False),
        (Node({Fault.FROZEN_DISK}), "online", "node_defective", True),
        (Node({Fault.FROZEN_DISK}), "online", "", False),
        (Node({Fault.SHUTTING_DOWN}), "online", "node_shutting_down", True),
        (Node({Fault.SHUTTING_DOWN}), "online", "", False),
    ],
)
def test_truth_about_a_node(node: Node, state: str, code: str, holds: bool) -> None:
    report = replace(HEALTHY, node_states={"a": state, "b": "online"}, warnings={(code, "a")} if code else set())
    assert any(checker.check_report(make_world(node), [RUNNING], report)) != holds


def test_only_metrics_with_the_value_one_count() -> None:
    samples = {'hacore_service_running{service="proc:web"}': 1.0, 'hacore_service_running{service="proc:db"}': 0.0}
    assert checker.parse_metrics(samples).running == {WEB}


@pytest.mark.parametrize(
    ("run", "text", "obstacles", "holds"),
    [
        (RUNNING, "proc:web is running on a.", [], True),
        (RUNNING, "proc:web is running on b.", [], False),
        (RUNNING, "proc:web is running on a.", ["node_fencing"], False),
        (RUNNING, "", [], False),
        (ENDED, "proc:web is running on a.", [], False),
        (ENDED, "proc:web is stopped, as requested.", [], False),
    ],
)
def test_truth_of_why(run: Run, text: str, obstacles: list[str], holds: bool) -> None:
    assert any(checker.check_why(Service(WEB, "a"), [run], obstacles, text, HEALTHY)) != holds


def test_checker_understands_the_golden_files() -> None:
    """The checker judges some sentences, because no field has their facts. New wording must fail here first."""
    history, why, status = ((GOLDEN / f"{name}.txt").read_text() for name in ("history", "why", "status"))
    assert not any(checker.check_history({"ct:3": "n1"}, history))
    (answer, *_) = (line for line in why.splitlines() if line.startswith("vm:1 "))
    run = replace(RUNNING, program="vm:1", node="n1")
    assert not any(checker.check_why(Service("vm:1", "n1"), [run], [], answer, HEALTHY))
    runs = [replace(RUNNING, node=node) for node in ("node1", "node2")]
    assert not any(checker.check_status_without_store(runs, status))


def test_truth_without_the_store() -> None:
    assert not any(checker.check_status_without_store([RUNNING], "a  yes  may be running"))
    assert any(checker.check_status_without_store([RUNNING], "a  yes  no guarded service runs"))
