"""The two verdicts, for all combinations of up to three observations."""

from collections.abc import Iterator
from itertools import product
from typing import get_args

import pytest

from hacore.evidence.observations import (
    Evidence,
    HeldResource,
    Leftover,
    MainProcess,
    Observations,
    PendingStart,
    PendingWrites,
    Processes,
    Report,
    Unknown,
    Unmonitored,
)
from hacore.evidence.verdicts import YES, Context, judge, judge_end, judge_group

RUNNING, STOPPED, FAILED, ERROR, SILENT, MISSING = REPORTS = (
    *(Report("running"), Report("stopped"), Report("failed")),
    *(Report("error"), Report("silent"), Report("missing")),
)
ALIVE, DEAD, CHILD, EMPTY = MainProcess(True), MainProcess(False), Processes("7 (sleep)"), Processes("")
NO_ADDRESS, NO_MOUNT, UNKNOWN = HeldResource("", is_exact=True), HeldResource(""), Unknown("no answer")
REMAINS = (ALIVE, CHILD, PendingStart(), HeldResource("mounted"), Leftover("a container"), PendingWrites("a disk"))
EXAMPLES = (*REPORTS, *REMAINS, DEAD, EMPTY, NO_ADDRESS, NO_MOUNT, UNKNOWN, Unmonitored())
CONTEXTS = [Context(*values) for values in product((False, True), repeat=3)]
STANDBY = Context(was_started=False, lacks_prerequisites=True)


def list_combinations() -> Iterator[Observations]:
    for count in range(4):
        yield from product(EXAMPLES, repeat=count)


def test_unknown_observation_or_any_remains_never_give_ended() -> None:
    for observations, context in product(list_combinations(), CONTEXTS):
        if not {UNKNOWN, *REMAINS}.isdisjoint(observations):
            assert judge("proc:a", observations, context).ended.answer is not YES, (observations, context)


def test_end_needs_an_observation_that_shows_it() -> None:
    for observations in list_combinations():
        if judge_end(observations).answer is YES:
            assert {STOPPED, EMPTY, NO_ADDRESS, NO_MOUNT} & {*observations}
            assert {FAILED, ERROR, SILENT, MISSING}.isdisjoint(observations)


def test_service_never_works_without_its_main_process_or_in_doubt() -> None:
    for observations, context in product(list_combinations(), CONTEXTS):
        if judge("proc:a", observations, context).works.answer is YES:
            assert {DEAD, UNKNOWN, STOPPED, FAILED, ERROR, SILENT, MISSING}.isdisjoint(observations)


def test_examples_cover_the_basic_kinds_of_observations() -> None:
    assert {type(example) for example in EXAMPLES} == {*get_args(Evidence)}


@pytest.mark.parametrize(
    ("observations", "context", "state"),
    [
        ([], Context(), "unknown"),
        ([ALIVE], Context(), "running"),
        ([DEAD, CHILD], Context(), "broken"),
        ([DEAD, EMPTY], Context(), "stopped"),
        ([STOPPED, EMPTY, UNKNOWN], Context(), "unknown"),
        ([RUNNING, NO_ADDRESS, EMPTY], Context(), "stopped"),
        ([RUNNING, NO_MOUNT], Context(), "running"),
        ([SILENT, EMPTY], Context(), "unknown"),
        ([SILENT, EMPTY], STANDBY, "unknown"),
        ([SILENT, EMPTY], Context(was_just_stopped=True), "stopped"),
        ([SILENT], Context(was_just_stopped=True), "unknown"),
        ([MISSING, EMPTY], Context(), "unknown"),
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


def test_group_runs_or_is_stopped_only_if_all_its_members_are() -> None:
    for reports in product((RUNNING, STOPPED, FAILED, ERROR), repeat=3):
        state = judge_group([judge(f"ocf:{number}", [it]) for number, it in enumerate(reports)]).state
        assert (state == "running") == ({*reports} == {RUNNING})
        assert (state == "stopped") == ({*reports} == {STOPPED})
