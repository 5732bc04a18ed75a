"""A worker examines the holds of its service. Real ones are in tests/system/engines/test_declared_containers.py."""

from typing import Any

import pytest

from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown, Unmonitored
from hacore.core.evidence.side_effects import Footprint
from hacore.core.operations.driver import Config, Starters
from hacore.core.protocol.job_requests import Outcome
from hacore.core.protocol.service_results import NO_HOLDS, HoldState
from tests.unit.core.supervision.scripted_node import BROKEN, PLAIN, RUNS, ScriptedNode

SHOP = "container:shop"
BOTH = Activity(("db", "web"))
SILENT = Unknown("docker does not answer")


def launch(activity: Activity | Unknown, *members: str) -> ScriptedNode:
    node = ScriptedNode(*members)
    node.side_effects.activities[SHOP] = activity
    return node.launch(holds=(SHOP,))


def check(node: ScriptedNode, activity: Activity | Unknown, state: str = "watch", target: str = "") -> Outcome:
    node.side_effects.activities[SHOP] = activity
    return node.run(state, holds=(SHOP,), target=target)


@pytest.mark.parametrize(
    ("activity", "failure"),
    [
        (Activity(), f"it has lost {SHOP}"),
        (Activity(("db",)), f"it has lost web of {SHOP}"),
        (Activity(("db", "web"), crashed=("worker",)), f"it has lost worker of {SHOP}"),
        (Activity(completed=("db", "web")), f"it has lost {SHOP}"),
        (Activity(completed=("db", "web"), finished=("db",)), f"it has lost {SHOP}"),
        (Activity(("web",), completed=("db",), crashed=("db",)), f"it has lost db of {SHOP}"),
    ],
)
def test_end_of_a_hold_is_a_failure_also_for_the_next_lrm(activity: Activity, failure: str) -> None:
    node = launch(BOTH)
    node.restart_lrm()
    assert check(node, activity).code == "down"
    assert (node.problems, node.changes) == ([f"{PLAIN}: {failure}"], "stop db")
    assert node.calls.index("excuse db") < node.calls.index("stop db")


@pytest.mark.parametrize(
    "activities",
    [
        [Activity(("web",), completed=("db",)), Activity(("web",))],
        [Activity(completed=("db", "web"), is_pending=True), Activity(("app",))],
        [SILENT, BOTH],
        [Activity(("web",), finished=("db",)), Activity(("web",))],
        [Activity(finished=("db", "web")), Activity(), BOTH],
    ],
    ids=["one-shot", "server after one-shot", "silent engine", "removed one-shot", "only one-shots"],
)
def test_service_is_left_alone(activities: list[Activity | Unknown]) -> None:
    node = launch(BOTH)
    for activity in activities:
        outcome = check(node, activity)
        assert (outcome.code, node.changes, outcome.holds.missing) == ("success", "", [])


def test_end_during_an_outage_of_the_engine_counts_afterwards() -> None:
    node = launch(BOTH)
    assert [check(node, activity).code for activity in (SILENT, Activity(("db",)))] == ["success", "down"]


def test_hold_that_was_never_seen_restarts_nothing_and_refuses_a_move() -> None:
    node = launch(Activity())
    outcome = check(node, Activity())
    assert (outcome.code, outcome.holds.missing, outcome.holds.is_adopted) == ("success", [SHOP], False)
    assert (check(node, Activity(), "relocate", "n2").code, node.changes) == ("ignored", "")
    assert (check(node, BOTH, "relocate", "n2").code, node.changes) == ("success", "stop db")


def test_each_start_may_create_its_hold_late() -> None:
    node = launch(BOTH)
    assert check(node, Activity()).code == "down"
    assert check(node, Activity(), "started").code == "success"
    assert check(node, Activity()).code == "success"


def test_adoption_forgets_an_earlier_run() -> None:
    node = launch(BOTH)
    assert check(node, Activity(), "new").holds.is_adopted
    assert (check(node, Activity()).code, node.changes) == ("success", "")


def test_proposed_hold_has_no_effect() -> None:
    node = ScriptedNode().launch()
    node.side_effects.activities[SHOP] = BOTH
    assert node.run("watch", proposed_holds=(SHOP,)).holds.states == {SHOP: HoldState.ACTIVE}
    node.side_effects.activities.clear()
    assert node.answer("watch", proposed_holds=(SHOP,)) == "success"
    assert node.answer("relocate", target="n2", proposed_holds=(SHOP,)) == "success"


def test_one_shot_that_has_finished_before_the_first_probe_was_seen() -> None:
    node = launch(Activity(completed=("job",), finished=("job",)))
    assert check(node, Activity()).holds.states == {SHOP: HoldState.INTERMITTENT}
    assert (check(node, Activity(), "relocate", "n2").code, node.changes) == ("success", "stop db")


class TimerNode(ScriptedNode):
    """Its group has the members app and backup.timer."""

    def __init__(self, activity: Activity, *, is_job_running: bool = False) -> None:
        super().__init__("app", "backup.timer")
        self.side_effects.activities[SHOP] = activity
        self.set_job(is_running=is_job_running)
        self.launch(holds=(SHOP,))

    def set_job(self, *, is_running: bool) -> None:
        self.side_effects.held = {"unit:backup.service": Leftover("it runs")} if is_running else {}

    def list_exclusive_uses(self, sid: str, _: Config) -> list[str]:
        return [sid, "backup.timer", "backup.service"] if sid.endswith(".timer") else [sid]


@pytest.mark.parametrize("is_job_running", [False, True])
def test_job_of_a_timer_has_its_holds_only_while_it_runs(is_job_running: bool) -> None:
    node = TimerNode(BOTH if is_job_running else Activity(), is_job_running=is_job_running)
    node.set_job(is_running=False)
    for activity in (Activity(), BOTH, Activity(crashed=("db",))):  # a job may leave its container running for a while
        outcome = check(node, activity)
        assert (outcome.code, node.changes, outcome.holds.states) == ("success", "", {SHOP: HoldState.INTERMITTENT})


def test_lasting_hold_is_monitored_between_the_runs_of_a_timer() -> None:
    node = TimerNode(BOTH)
    node.set_job(is_running=True)
    assert check(node, BOTH).holds.states == {SHOP: HoldState.ACTIVE}
    assert (check(node, Activity(("web",))).code, node.changes) == ("success", "")  # a backup stops the database
    node.set_job(is_running=False)
    check(node, Activity(("web",)))
    assert node.problems == [f"ocf:app: it has lost db of {SHOP}"]
    assert "stop app" in node.changes


@pytest.mark.parametrize(
    ("activity", "states"), [(BOTH, {}), *((other, {"": "unmonitored"}) for other in (SILENT, Activity()))]
)
def test_only_an_active_hold_is_evidence_of_life(activity: Activity | Unknown, states: dict[str, str]) -> None:
    node = launch(activity)
    node.shown["db"] = [*RUNS, Unmonitored()]
    assert (check(node, activity).code, node.states) == ("success", states)


def test_container_of_an_agent_restarts_only_its_member_and_the_later_ones() -> None:
    node = ScriptedNode("disk", "app", "proxy").launch()
    node.side_effects.footprints["ocf:app"] = Footprint(managed=(SHOP,))
    node.side_effects.activities[SHOP] = BOTH
    assert node.work("watch") == ("success", "")
    node.side_effects.activities[SHOP] = Activity(("db",))
    assert node.work("watch") == ("success", "stop proxy, stop app, start app, start proxy")
    assert "excuse app" not in node.calls


def test_stop_command_of_another_member_is_not_excused() -> None:
    node = launch(BOTH, "first", "app", "last")
    for member in ("ocf:first", "ocf:app"):
        node.side_effects.footprints[member] = Footprint(appeared=(SHOP,))
    check(node, Activity())
    assert [call for call in node.calls if call.startswith("excuse")] == ["excuse app"]
    assert node.changes == "stop last, stop app, stop first"


@pytest.mark.parametrize(("failed", "is_recorded"), [("disk", True), ("db", False)])
def test_later_part_records_the_loss_of_its_disk_before_its_stop(failed: str, is_recorded: bool) -> None:
    node = ScriptedNode("disk", "db", "app").launch()
    node.side_effects.footprints["ocf:disk"] = Footprint(("mount:/srv",))
    node.shown[failed] = BROKEN
    node.run("watch")
    before_stop = node.calls[: node.calls.index("stop app")]
    assert ("lose disk of app" in before_stop) == is_recorded


def test_adopted_service_without_holds_has_no_report_of_them() -> None:
    assert ScriptedNode(db=RUNS).run("new").holds == NO_HOLDS


def test_report_names_what_else_would_start_an_undeclared_side_effect(node: ScriptedNode) -> None:
    machine: Any = node.side_effects
    machine.footprints[PLAIN] = Footprint(appeared=(SHOP,))
    machine.held[SHOP] = Leftover("a container")
    machine.check_starters = lambda names: Starters(tuple(f"Docker restarts {name}" for name in names))
    assert f"Docker restarts {SHOP}" in str(node.run("watch").holds.starter)
