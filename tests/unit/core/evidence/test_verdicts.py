"""The two verdicts, for all combinations of up to three observations."""

from collections.abc import Iterator
from itertools import product
from typing import get_args

import pytest

from hacore.core.evidence.observations import (
    Evidence,
    HeldResource,
    Leftover,
    LinkDown,
    MainProcess,
    Observations,
    PackageActivity,
    PendingStart,
    PendingWrites,
    Processes,
    Report,
    Software,
    Unit,
    UnitLinks,
    Unknown,
    Unmonitored,
)
from hacore.core.evidence.verdicts import YES, Context, find_holder, is_being_upgraded, judge, judge_end
from hacore.core.protocol.reasons import Cause, Reason

RUNNING, STOPPED, FAILED, ERROR, SILENT, MISSING = REPORTS = (
    *(Report("running"), Report("stopped"), Report("failed")),
    *(Report("error"), Report("silent"), Report("missing")),
)
ALIVE, DEAD, CHILD, EMPTY = MainProcess(True), MainProcess(False), Processes("7 (sleep)"), Processes("")
NO_ADDRESS, NO_MOUNT, UNKNOWN = HeldResource("", is_exact=True), HeldResource(""), Unknown("no answer")
REMAINS = (ALIVE, CHILD, PendingStart(), HeldResource("mounted"), Leftover("a container"), PendingWrites("a disk"))
EXAMPLES = (*REPORTS, *REMAINS, DEAD, EMPTY, NO_ADDRESS, NO_MOUNT, UNKNOWN, Unmonitored(), LinkDown())
CONTEXTS = [Context(*values) for values in product((False, True), repeat=2)]
STARTED = Context()
STANDBY = Context(was_started=False, lacks_prerequisites=True)


def list_combinations() -> Iterator[Observations]:
    for count in range(4):
        yield from product(EXAMPLES, repeat=count)


@pytest.mark.thorough
def test_unknown_observation_or_any_remains_never_give_ended() -> None:
    for observations, context in product(list_combinations(), CONTEXTS):
        if not {UNKNOWN, *REMAINS}.isdisjoint(observations):
            assert judge("proc:a", observations, context).ended.answer is not YES, (observations, context)


@pytest.mark.thorough
def test_end_needs_an_observation_that_shows_it() -> None:
    for observations in list_combinations():
        if judge_end(observations).answer is YES:
            assert {STOPPED, EMPTY, NO_ADDRESS, NO_MOUNT} & {*observations}
            assert {FAILED, ERROR, SILENT, MISSING}.isdisjoint(observations)


@pytest.mark.thorough
def test_service_never_works_without_its_main_process_or_in_doubt() -> None:
    for observations, context in product(list_combinations(), CONTEXTS):
        if judge("proc:a", observations, context).works.answer is YES:
            assert {DEAD, UNKNOWN, STOPPED, FAILED, ERROR, SILENT, MISSING}.isdisjoint(observations)


def test_examples_cover_the_basic_kinds_of_observations() -> None:
    assert {type(example) for example in EXAMPLES} == {*get_args(Evidence)}


@pytest.mark.parametrize(
    ("observations", "context", "state"),
    [
        ([], STARTED, "unknown"),
        ([ALIVE], STARTED, "running"),
        ([DEAD, CHILD], STARTED, "broken"),
        ([DEAD, EMPTY], STARTED, "stopped"),
        ([STOPPED, EMPTY, UNKNOWN], STARTED, "unknown"),
        ([RUNNING, NO_ADDRESS, EMPTY], STARTED, "stopped"),
        ([RUNNING, NO_MOUNT], STARTED, "running"),
        ([SILENT, EMPTY], STARTED, "unknown"),
        ([SILENT, EMPTY], STANDBY, "unknown"),
        ([MISSING, EMPTY], STARTED, "unknown"),
        ([MISSING, EMPTY], Context(was_started=False), "stopped"),
        ([ERROR, EMPTY], STANDBY, "stopped"),
        ([FAILED, EMPTY], STANDBY, "stopped"),
        ([FAILED], STANDBY, "broken"),
        ([ERROR, EMPTY], Context(was_started=False), "unknown"),
        ([ERROR, EMPTY], Context(lacks_prerequisites=True), "unknown"),
    ],
)
def test_state(observations: Observations, context: Context, state: str) -> None:
    assert judge("ocf:a", observations, context).state == state


def test_only_the_service_itself_counts_as_a_copy() -> None:
    shown = {example for example in EXAMPLES if judge("ocf:a", [example]).is_present}
    assert shown == {RUNNING, ALIVE, CHILD, PendingStart()}
    assert not judge("ocf:a", [RUNNING, NO_ADDRESS]).is_present


@pytest.mark.parametrize("status", [None, "stopped", "running", "unknown"])
def test_other_node_holds_a_service_unless_hacore_has_ended_it_there(status: str | None) -> None:
    holders = [find_holder("n1", owner, ["n2"], lambda _: status) for owner in ("", "n1", "n2", "n3")]
    assert holders == ["", "", "n2" if status in {"running", "unknown"} else "", "n3"]


def test_silence_counts_only_if_nothing_else_decides() -> None:
    cases: list[Observations] = [[EMPTY, ERROR, SILENT], [ERROR], [SILENT, DEAD, CHILD]]
    assert [judge("ocf:a", observations).is_silent for observations in cases] == [True, False, False]


def test_explanation_has_the_first_reason_of_each_verdict() -> None:
    assert str(judge("a", [STOPPED]).explain()) == "a: it is not running"
    assert str(judge("a", [DEAD, Leftover("x"), CHILD]).explain()) == "a: its main process has ended, but x"


def test_main_processes_are_those_that_live_and_are_known() -> None:
    assert judge("a", [MainProcess(False, 6), EMPTY, ALIVE, MainProcess(True, 7)]).list_main_pids() == [7]


OTHER_PACKAGE = PackageActivity(["other"])
UP = Unit("a.service", "active")
DOWN = Unit("a.service", "inactive", links=UnitLinks(consists_of=("b.service",), pulls_in=("b.service",)))


@pytest.mark.parametrize(
    ("activity", "units", "was_started", "is_upgraded"),
    [
        (PackageActivity(["program"]), [], False, True),
        (PackageActivity(["program"], may_wait_for_hacore=True), [], True, False),
        (PackageActivity(["unit"]), [UP], True, True),
        (PackageActivity(["other"], ["unit"]), [UP], True, True),
        (PackageActivity(["other"], ["program"]), [UP], True, False),
        (OTHER_PACKAGE, [DOWN], True, True),
        (OTHER_PACKAGE, [DOWN], False, False),
        (OTHER_PACKAGE, [DOWN, Unit("b.service", "failed")], True, False),
        (PackageActivity(), [DOWN, Unit("b.service", "deactivating", has_job=True)], True, True),
        (PackageActivity(), [DOWN], True, False),
        (PackageActivity(has_just_worked=True), [DOWN], True, True),
        (PackageActivity(has_just_worked=True), [UP], True, False),
    ],
)
def test_upgrade(activity: PackageActivity, units: list[Unit], was_started: bool, is_upgraded: bool) -> None:
    software = Software(("program",), ("unit",), units)
    assert is_being_upgraded(activity, software, frozenset, was_started=was_started) == is_upgraded


@pytest.mark.parametrize("observation", EXAMPLES)
def test_only_the_kernel_shows_a_held_resource(observation: Evidence) -> None:
    judgement = judge("proc:a", (STOPPED, observation), STARTED)
    assert judgement.has_held_resource == (observation == HeldResource("mounted"))


def test_reason_has_the_output_and_the_first_advice() -> None:
    seen: Observations = [DEAD, Report("failed", "x", output="no route"), Unknown("y", "start it")]
    expected = Reason(Cause.FAILED, "a", "its main process has ended, but x", "no route", "start it")
    assert judge("a", seen).explain_failure() == expected
    assert judge("a", [Unknown("y"), Report("error", advice="fix it")]).explain().advice == "fix it"
