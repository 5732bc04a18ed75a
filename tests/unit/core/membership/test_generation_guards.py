"""A node that meets a higher generation starts no daemons, and is reset if they run."""

from typing import Any

import pytest

from hacore.core.documents.generation import GENERATION_KEY, OUTDATED_FILE, Generation
from hacore.core.documents.node_reports import LOST_MACHINES_REPORT
from hacore.core.errors import StoreUnavailableError
from hacore.core.membership.generation_guards import (
    NoticeReceiver,
    ReadAnyStore,
    RunInBackground,
    RunLocked,
    SendNotices,
    StartGuard,
    explain_reload_wait,
    watch_lost_machines,
)
from hacore.core.membership.machine_requests import ReadFile
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Transact
from tests.unit.core.membership.scripted_machine import ScriptedMachine


@pytest.fixture
def machine(machine: ScriptedMachine) -> ScriptedMachine:
    """A current member of a store that was never recovered."""

    def run_in_time(request: RunInBackground) -> bool:
        machine.serve(request.steps)
        return True

    machine.note()
    machine.answers[ReadAnyStore] = lambda read: machine.store.read((read.prefix,))
    machine.answers[RunLocked] = lambda request: machine.serve(request.steps)
    machine.answers[RunInBackground] = run_in_time
    machine.answers[SendNotices] = []
    return machine


def test_daemons_start_on_their_own_store_without_the_lock(machine: ScriptedMachine) -> None:
    machine.answers[RunLocked] = BlockingIOError()
    assert machine.run(StartGuard().explain_wait([])) == ""


def test_only_a_start_needs_a_current_member(machine: ScriptedMachine) -> None:
    machine.remove("/run")
    assert "starts no services yet" in machine.run(StartGuard().explain_wait([]))
    assert machine.run(explain_reload_wait()) == ""


def test_daemons_do_not_start_on_a_newer_store(machine: ScriptedMachine) -> None:
    machine.put({GENERATION_KEY: Generation(7)})
    assert "this machine is outdated" in machine.run(StartGuard().explain_wait([]))


def test_daemons_wait_while_a_lost_machine_answers(machine: ScriptedMachine) -> None:
    machine.answers[SendNotices] = ["b"]
    assert "waiting for the reset of b" in machine.run(StartGuard().explain_wait([]))


def test_notice_is_recorded_even_without_a_store(machine: ScriptedMachine) -> None:
    machine.answers[ReadAnyStore] = StoreUnavailableError("no quorum")
    assert "no quorum" in machine.run(StartGuard().explain_wait([7, 5]))
    assert machine.generation == 7


def test_notice_is_remembered_until_it_is_on_disk(machine: ScriptedMachine) -> None:
    guard = StartGuard()
    machine.failing = {"WriteFile outdated"}
    assert "failed" in machine.run(guard.explain_wait([7]))
    machine.failing = set()
    assert "this machine is outdated" in machine.run(guard.explain_wait([]))
    machine.remove(OUTDATED_FILE)  # it joins another store
    machine.generation = 0
    assert machine.run(guard.explain_wait([])) == ""


@pytest.mark.parametrize(("number", "resets"), [(6, 0), (7, 0), (8, 1)])
def test_reload_enters_only_the_store_of_its_generation(machine: ScriptedMachine, number: int, resets: int) -> None:
    machine.generation = 7
    machine.put({GENERATION_KEY: Generation(number)})
    assert bool(machine.run(explain_reload_wait())) == (number != 7)
    assert machine.effects.count("ResetMachine") == resets


def test_reload_waits_if_the_disk_cannot_be_read(machine: ScriptedMachine) -> None:
    machine.answers[ReadFile] = OSError("bad sector")
    assert "bad sector" in machine.run(explain_reload_wait())


@pytest.mark.parametrize("outcome", [False, OSError()])
def test_reset_does_not_wait_for_a_stalled_disk(machine: ScriptedMachine, outcome: object) -> None:
    machine.put({GENERATION_KEY: Generation(7)})
    machine.answers[RunInBackground] = outcome
    machine.run(explain_reload_wait())
    assert machine.effects == ["ResetMachine"]


@pytest.mark.parametrize(
    ("powered", "serving", "report"),
    [(["b", "c"], [], {"b": "powered"}), (["b"], ["b"], {"b": "serving"}), ([], [], None)],
)
def test_report_of_lost_machines_is_written_when_it_changes(
    machine: ScriptedMachine, powered: list[str], serving: list[str], report: Any
) -> None:
    key = LOST_MACHINES_REPORT.key("a")
    machine.put({heartbeat_key("c"): {}, key: {"d": "serving"}})
    machine.answers[SendNotices] = serving
    change = machine.run(watch_lost_machines(machine.snapshot, "a", powered))
    assert change == Transact({key: machine.store.revision}, {key: report})
    machine.put({key: report})
    assert machine.run(watch_lost_machines(machine.snapshot, "a", powered)) is None


def test_only_a_higher_generation_is_answered(machine: ScriptedMachine) -> None:
    receiver = NoticeReceiver()
    assert receiver.accept(1)
    machine.generation = 7
    machine.run(receiver.load())
    assert [receiver.accept(number) for number in (6, 7, 8, 8)] == [False, False, True, True]


def test_reset_for_the_highest_notice_is_repeated_after_a_failure(machine: ScriptedMachine) -> None:
    receiver = NoticeReceiver()
    receiver.accept(8)
    receiver.accept(7)
    machine.failing = {"ResetMachine"}
    with pytest.raises(OSError, match="ResetMachine"):
        machine.run(receiver.leave())
    assert machine.generation == 8
    machine.failing = set()
    assert receiver.accept(8)
    machine.run(receiver.leave())
    assert machine.effects[-1] == "ResetMachine"


@pytest.mark.parametrize("recovered", [7, 8])
def test_machine_that_was_recovered_since_its_start_is_not_reset(machine: ScriptedMachine, recovered: int) -> None:
    receiver = NoticeReceiver()
    receiver.accept(7)
    machine.generation = recovered
    machine.run(receiver.leave())
    assert machine.effects == []
    assert not receiver.accept(7)
