"""How the record of a timer's runs passes from node to node."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.timer_records import (
    MAX_CLOCK_LAG_S,
    MAX_MOVE_DELAY_S,
    TimerObservation,
    TimerRecord,
    TimerRun,
    note_delay,
    read_timer_record,
    take_record,
    timer_key,
    update_record,
)
from hacore.core.protocol.store_requests import Document, Snapshot

JOB = "it.service"
ON_A = TimerRecord(JOB, "a", 100.5, 200, last_run=TimerRun(100, "a", "success"))
"""The timer runs each 100 s."""
STOPPED = TimerObservation(JOB, False, False, 100.5, 0, False, 0, "success", booted_at_s=50)
WAITING = replace(STOPPED, is_active=True, next_run_at_s=200, began_at_s=100)
RUNNING = replace(WAITING, stamp_s=200.5, next_run_at_s=0, is_running=True, began_at_s=200)
LOST = TimerRun(200, "a", "unknown")
RUNS_ON_A = update_record(ON_A, "a", RUNNING, 201)


def test_new_timer_catches_up_on_nothing() -> None:
    assert take_record(None, "a", STOPPED, 950) == TimerRecord(JOB, "a", 950, 950)


def test_timer_that_is_found_running_keeps_its_stamp() -> None:
    assert update_record(None, "a", WAITING, 150) == ON_A


def test_record_changes_only_when_a_run_begins_or_ends() -> None:
    assert update_record(ON_A, "a", WAITING, 150) == ON_A
    assert replace(ON_A, stamp_s=200.5, running_since_s=200) == RUNS_ON_A
    assert update_record(RUNS_ON_A, "a", RUNNING, 250) == RUNS_ON_A
    ended = update_record(RUNS_ON_A, "a", replace(RUNNING, is_running=False, result="timeout", next_run_at_s=300), 260)
    assert ended == TimerRecord(JOB, "a", 200.5, 300, last_run=TimerRun(200, "a", "timeout"))


@pytest.mark.parametrize("own_stamp_s", [0, 10, 240])
def test_move_keeps_the_stamp_of_the_last_run(own_stamp_s: float) -> None:
    released = update_record(ON_A, "a", replace(STOPPED, stamp_s=200.5), 201)
    taken = take_record(released, "b", replace(STOPPED, stamp_s=own_stamp_s), 350)
    assert (taken.holder, taken.stamp_s, taken.last_run) == ("b", 200.5, TimerRun(200, "a", "success"))


def test_only_the_holder_releases_the_record_and_only_after_its_job() -> None:
    assert update_record(ON_A, "b", STOPPED, 150) == ON_A
    assert update_record(ON_A, "a", STOPPED, 150) == replace(ON_A, holder=None)
    assert update_record(ON_A, "a", replace(RUNNING, is_active=False), 201) == RUNS_ON_A


def test_failover_before_the_next_run_changes_only_the_holder() -> None:
    assert take_record(ON_A, "b", STOPPED, 199) == replace(ON_A, holder="b")


@pytest.mark.parametrize("record", [ON_A, RUNS_ON_A], ids=["due", "running"])
def test_failover_repeats_no_run_that_may_have_begun(record: TimerRecord) -> None:
    assert take_record(record, "b", STOPPED, 210) == TimerRecord(JOB, "b", 210, 210, last_run=LOST)


@pytest.mark.parametrize("own_stamp_s", [10, 100.5], ids=["lost with the power", "kept"])
def test_node_catches_up_after_its_own_boot(own_stamp_s: float) -> None:
    assert take_record(ON_A, "a", replace(STOPPED, stamp_s=own_stamp_s, booted_at_s=900), 950) == ON_A


def test_run_that_a_boot_has_cut_off_is_no_success() -> None:
    taken = take_record(ON_A, "a", replace(STOPPED, stamp_s=200.5, booted_at_s=220), 230)
    assert (taken.stamp_s, taken.last_run) == (200.5, LOST)


def test_run_whose_job_has_not_begun_is_no_success() -> None:
    assert update_record(ON_A, "a", replace(WAITING, stamp_s=200.5), 201) == replace(ON_A, stamp_s=200.5, last_run=LOST)


def test_only_a_later_run_replaces_a_failure() -> None:
    failed = replace(ON_A, last_run=TimerRun(100, "a", "exit-code"))
    assert update_record(failed, "a", WAITING, 150) == failed
    by_hand = update_record(failed, "a", replace(WAITING, began_at_s=140), 150)
    assert by_hand == replace(ON_A, last_run=TimerRun(140, "a", "success"))


def test_elapsed_timer_has_no_next_run_and_loses_none() -> None:
    elapsed = update_record(ON_A, "a", replace(WAITING, is_elapsed=True, next_run_at_s=0), 150)
    assert take_record(elapsed, "b", STOPPED, 950) == replace(ON_A, holder="b", next_run_at_s=None)


def test_stamp_from_the_future_is_kept_unless_it_is_absurd() -> None:
    assert take_record(ON_A, "b", STOPPED, 97).stamp_s == ON_A.stamp_s
    absurd = replace(ON_A, stamp_s=151 + MAX_CLOCK_LAG_S)
    assert take_record(absurd, "b", STOPPED, 150) == TimerRecord(JOB, "b", 150, 150)


def test_damaged_record_counts_as_missing() -> None:
    assert read_timer_record(Snapshot({timer_key("unit:it.timer"): Document([], 1)}, 1), "unit:it.timer") is None


def test_running_job_delays_moves_up_to_a_limit() -> None:
    assert RUNS_ON_A
    assert note_delay(ON_A, RUNS_ON_A, "unit:it.timer", 201).delayed_service == "unit:it.timer"
    assert not note_delay(ON_A, RUNS_ON_A, "unit:it.timer", 200 + MAX_MOVE_DELAY_S).delayed_service


def test_runs_without_a_pause_share_the_limit() -> None:
    assert RUNS_ON_A
    first = note_delay(ON_A, RUNS_ON_A, "unit:it.timer", 201)
    later = replace(RUNS_ON_A, running_since_s=int(MAX_MOVE_DELAY_S))
    assert not note_delay(first, later, "unit:it.timer", 200 + MAX_MOVE_DELAY_S).delayed_service
    assert note_delay(ON_A, later, "unit:it.timer", 200 + MAX_MOVE_DELAY_S).delayed_service


def test_only_a_rare_job_delays_moves_just_before_its_run() -> None:
    nightly = replace(ON_A, next_run_at_s=86500)
    assert note_delay(nightly, nightly, "unit:it.timer", 86490).delayed_service
    assert not note_delay(nightly, nightly, "unit:it.timer", 80000).delayed_service
    assert not note_delay(ON_A, ON_A, "unit:it.timer", 190).delayed_service
