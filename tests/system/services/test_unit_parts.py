"""What the start of a unit activates, with a real systemd: units that can start it again, and several daemons."""

import time
from collections.abc import Iterator

import pytest

from tests.support.service_handle import fails
from tests.support.systemd_machine import UNITS
from tests.system.services.unit_machine import INIT_SCRIPT, UnitMachine

SERVER = "ExecStart=sleep 1000"
STUBBORN_JOB = "Type=oneshot\nExecStart=env --ignore-signal=TERM sleep 1001"
TRIGGERS = {
    "it-job.timer": "[Timer]\nOnActiveSec=1d",
    "it-job.socket": "[Socket]\nListenStream=/run/it-job.sock",
    "it-job.path": "[Path]\nPathExists=/run/it-never",
}
STOP, KILL = ("stop", 0.2), ("kill",)


@pytest.fixture
def machine(shared_machine: UnitMachine) -> Iterator[UnitMachine]:
    yield shared_machine
    shared_machine.remove_units()


def write_backup(machine: UnitMachine, trigger: str, job: str, dependency: str = "Wants=it.service") -> None:
    """Write a server whose start activates the trigger of a job, as Debian does for pg_dump."""
    machine.write_file(f"{UNITS}/{trigger}", TRIGGERS[trigger])
    machine.write_unit("it-job.service", job, f"[Unit]\n{dependency}\nAfter=it.service")
    machine.write_unit("it.service", SERVER, f"[Unit]\nWants={trigger}")


def run_job(machine: UnitMachine) -> None:
    machine.run_shell("systemctl start --no-block it-job")
    machine.wait_until("pgrep -xf 'sleep 1001'")


def list_active(machine: UnitMachine) -> list[str]:
    listed = machine.run("systemctl", "list-units", "--plain", "--no-legend", "--state=active,activating", "it*")
    return [line.split()[0] for line in listed.stdout.splitlines()]


@pytest.mark.parametrize(
    ("trigger", "dependency", "action"),
    [
        ("it-job.timer", "Wants", STOP),
        ("it-job.timer", "Wants", KILL),
        ("it-job.socket", "Requires", STOP),
        ("it-job.path", "Upholds", KILL),
    ],
)
def test_trigger_that_the_start_activates_ends_with_its_running_job(
    machine: UnitMachine, trigger: str, dependency: str, action: tuple[str]
) -> None:
    write_backup(machine, trigger, STUBBORN_JOB, f"{dependency}=it.service")
    machine.start_service()
    run_job(machine)
    assert machine.is_running()
    machine.call(*action)
    assert not machine.has_process("sleep 100.")
    assert list_active(machine) == []


def test_job_may_finish_while_its_server_still_runs(machine: UnitMachine) -> None:
    finish = f"ExecStopPost=sh -c 'sleep 0.5; pgrep -xf \"sleep 1000\" && mkdir {UNITS}/it-finished'"
    write_backup(machine, "it-job.timer", f"Type=oneshot\nExecStart=sleep 1001\n{finish}")
    machine.start_service()
    run_job(machine)
    machine.stop_service()
    machine.run_shell(f"rmdir {UNITS}/it-finished")


def test_failed_job_is_no_failure_and_a_remaining_timer_is_a_second_copy(machine: UnitMachine) -> None:
    write_backup(machine, "it-job.timer", "Type=oneshot\nExecStart=false")
    machine.start_service()
    machine.run("systemctl", "start", "it-job", check=False)
    assert machine.is_running()
    machine.run_shell("systemctl stop it")
    assert machine.call("probe_copy")
    machine.stop_service()
    assert list_active(machine) == []


@pytest.mark.parametrize("between", ["it-between.service", "it-between.target"])
def test_stop_ends_a_timer_that_an_operator_has_started(machine: UnitMachine, between: str) -> None:
    write_backup(machine, "it-job.timer", STUBBORN_JOB, f"Wants={between}")
    machine.write_file(f"{UNITS}/{between}", "[Unit]\nWants=it.service\n[Service]\nExecStart=sleep 1002")
    machine.start_unit(SERVER)
    machine.run_shell("systemctl start it-job.timer")
    run_job(machine)
    machine.stop_service(0.2)
    assert not machine.has_process("sleep 100.")
    assert "it-job.timer" not in list_active(machine)


def test_timer_that_cannot_start_the_unit_is_left_alone(machine: UnitMachine) -> None:
    write_backup(machine, "it-job.timer", STUBBORN_JOB, dependency="")
    machine.start_service()
    machine.stop_service()
    assert list_active(machine) == ["it-job.timer"]


@pytest.mark.parametrize(("dependency", "left"), [("Wants=it.service", []), ("", ["it-job.socket"])])
def test_socket_with_a_unit_per_connection_ends_if_that_would_start_the_server(
    machine: UnitMachine, dependency: str, left: list[str]
) -> None:
    write_backup(machine, "it-job.socket", SERVER, dependency="")
    machine.write_file(f"{UNITS}/it-job.socket", f"{TRIGGERS['it-job.socket']}\nAccept=yes")
    machine.write_unit("it-job@.service", "ExecStart=sleep 1001", f"[Unit]\n{dependency}")
    machine.start_service()
    assert machine.is_running()
    machine.stop_service()
    assert list_active(machine) == left


@pytest.mark.parametrize("handler", ["OnFailure", "OnSuccess"])
def test_timer_ends_if_the_result_of_its_job_would_start_the_unit(machine: UnitMachine, handler: str) -> None:
    write_backup(machine, "it-job.timer", STUBBORN_JOB, f"{handler}=it.service")
    machine.start_service()
    run_job(machine)
    machine.stop_service(0.2)
    assert list_active(machine) == []


def test_service_whose_restart_would_start_the_unit_ends_with_it(machine: UnitMachine) -> None:
    """As Debian's pg_receivewal@.service. The server does not need it."""
    archiver = "ExecStart=false\nRestart=on-failure\nRestartSec=1000"
    machine.write_unit("it-archiver.service", archiver, "[Unit]\nWants=it.service\nAfter=it.service")
    machine.start_unit(SERVER, "[Unit]\nWants=it-archiver.service")
    machine.wait_until("systemctl show it-archiver | grep -x SubState=auto-restart")
    assert machine.is_running()
    machine.stop_service()
    assert list_active(machine) == []


# --------------------------------------------------------------------------------------------------------- daemons


def start_script(machine: UnitMachine, start: str, reload: str = "") -> None:
    machine.write_file(f"{UNITS}/it-start", start)
    machine.write_file(f"{UNITS}/it-reload", reload)
    machine.start_unit(f"{INIT_SCRIPT}\nExecStart=sh {UNITS}/it-start\nExecReload=sh {UNITS}/it-reload")


def end_process(machine: UnitMachine, command: str) -> None:
    machine.wait_until(f"pkill -KILL -xf '{command}'")
    machine.wait_until(f"! pgrep -xf '{command}'")


def assert_crash_is_noticed(machine: UnitMachine, daemon: str) -> None:
    assert machine.is_running()
    end_process(machine, daemon)
    with fails("has lost its main process"):
        machine.is_running()


@pytest.mark.parametrize("first", ["setsid sh -c 'sleep 1001 &'", "setsid --fork sleep 1001"])
def test_each_daemon_of_an_init_script_is_monitored(machine: UnitMachine, first: str) -> None:
    start_script(machine, f"{first}; setsid sh -c 'sleep 1002 &'")
    assert_crash_is_noticed(machine, "sleep 1002")


def test_workers_background_jobs_and_a_new_program_are_no_crash(machine: UnitMachine) -> None:
    machine.write_file(f"{UNITS}/it-daemon", "(sleep 1003 &); setsid sleep 1004 & sleep 1005; exec sleep 1001")
    start_script(machine, f"setsid sh -c 'sh {UNITS}/it-daemon &'; setsid sh -c 'sleep 1002 &'; sleep 1006 &")
    for number in (1003, 1004, 1005, 1006):
        end_process(machine, f"sleep {number}")
    assert_crash_is_noticed(machine, "sleep 1001")


@pytest.mark.parametrize("crashing", ["sleep 1001", "sleep 1003"])
def test_reload_may_replace_one_of_two_daemons(machine: UnitMachine, crashing: str) -> None:
    replace = "while pkill -xf 'sleep 1002'; do sleep 0.05; done; setsid sh -c 'sleep 1003 &'; sleep 1004 &"
    start_script(machine, "setsid sh -c 'sleep 1001 &'; setsid sh -c 'sleep 1002 &'", replace)
    machine.run_shell("systemctl reload it")
    assert machine.is_running()
    end_process(machine, "sleep 1004")
    assert_crash_is_noticed(machine, crashing)


# ---------------------------------------------------------------------------------------------------------- starts


@pytest.mark.parametrize("order", ["", "[Unit]\nAfter=it-before.service"], ids=["activating", "queued"])
def test_unit_that_never_becomes_active_fails(machine: UnitMachine, order: str) -> None:
    for name, more in (("it-before.service", ""), ("it.service", order)):
        machine.write_unit(name, f"Type=notify\nTimeoutStartSec=infinity\n{SERVER}", more)
    machine.run_shell("systemctl start --no-block it-before it")
    if not order:  # the time of a queued start begins anew when its command does
        machine.wait_for_state("it", "activating")
    assert machine.is_running()
    time.sleep(0.001)
    impatient = machine.open("unit:it", {"start_timeout_s": 0.001})
    with fails(r"it\.service is still starting after start_timeout"):
        impatient.probe()
    machine.stop_service()
    machine.run_shell("systemctl start --no-block it")
    assert impatient.probe(), "the next start has its own time"
