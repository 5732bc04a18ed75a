"""Services of type ``unit``, with a real systemd."""

import re
import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext

import pytest

from hacore.services.unit.unit_stop import KILL_WAIT_S
from tests.support.service_handle import fails
from tests.support.systemd_machine import ROOT, UNITS
from tests.system.services.unit_machine import INIT_SCRIPT, ONESHOT, SLEEP, UnitMachine

START_SERVICE = """
from pathlib import Path
from hacore_lab.testing import ServiceCalls
ServiceCalls(Path("/run/hacore"), "node1").start("proc:web", {"command": ["sleep", "1000"]})
"""
SHOW_OUTPUT = """
from pathlib import Path
from hacore.core.operations.driver import Part
from hacore.services.last_output import read_last_output
from hacore.services.unit import SystemdDriver
print(read_last_output(SystemdDriver(Path("/run/hacore"), "node1"), Part("unit:it", {})))
"""
CLIENT = "[Service]\nExecStart=/bin/sleep 1001\n[Unit]\nAfter=it.service\n"
LEAVE_BEHIND = "Type=forking\nKillMode=process\nExecStart=/bin/sh -c 'sleep 1000 & sleep 1000 &'"


@pytest.fixture
def machine(shared_machine: UnitMachine) -> Iterator[UnitMachine]:
    """Whatever a test starts is called ``unit:it``, and is down before the next."""
    yield shared_machine
    shared_machine.call("stop", 0)
    shared_machine.run_shell(
        f"rm -rf {UNITS}/it* {UNITS}/multi-user.target.wants; systemctl daemon-reload; systemctl reset-failed"
    )


def write_wrapper(machine: UnitMachine, instance: str) -> None:
    """Write the empty it.service, which wants it@1.service, as Debian does for PostgreSQL."""
    machine.write_unit("it@.service", instance, "[Unit]\nPartOf=it.service\nBefore=it.service")
    machine.write_unit("it.service", f"{ONESHOT}\nExecStart=true", "[Unit]\nWants=it@1.service")


def test_details_have_the_control_group(machine: UnitMachine) -> None:
    machine.start_unit()
    assert machine.call("read_details").control_group == "/sys/fs/cgroup/system.slice/it.service"


@pytest.mark.slow
def test_group_waits_for_a_unit_that_starts_slowly(machine: UnitMachine) -> None:
    machine.write_unit(
        "it.service", f"ExecStartPre=/bin/sh -c 'sleep 12; mkdir {UNITS}/it-up'\nExecStart=/bin/sleep 1000"
    )
    config = {"members": ["unit:it", "proc:next"], "next": {"command": "exec sleep 99", "directory": f"{UNITS}/it-up"}}
    group = machine.open("group:it", config).start()
    assert group.probe()
    group("kill")
    assert not group.probe()


def test_kill_ends_a_unit_that_ignores_sigterm_and_runs_its_stop_command(machine: UnitMachine) -> None:
    machine.call_resource("kill", "unit:unknown", {})
    start = "ExecStart=/usr/bin/env --ignore-signal=TERM sleep 1000\nRestart=always"
    machine.start_unit(f"{start}\nExecStop=/bin/sh -c 'sleep 0.3; mkdir {UNITS}/it-stopped'")
    machine.call("kill")
    assert not machine.is_running()
    machine.run_shell(f"rmdir {UNITS}/it-stopped")


def test_unit_may_be_named_and_an_instance_or_an_alias(machine: UnitMachine) -> None:
    machine.write_unit("it@.service", LEAVE_BEHIND)
    machine.run_shell(f"ln -s {UNITS}/it@.service {UNITS}/it-alias@.service")
    for sid, config in (("unit:it@1", {}), ("unit:any", {"unit": "it@2.service"}), ("unit:it-alias@3.service", {})):
        service = machine.open(sid, config).start()
        machine.run("systemctl", "stop", str(config.get("unit", sid[5:])))
        with fails("has processes"):  # they are found in the slice of instances
            service.probe()
        service.stop(5)


def test_killed_unit_is_down_and_failed_start_is_explained(machine: UnitMachine) -> None:
    machine.start_unit()
    machine.run_shell("systemctl kill --signal KILL it.service")
    machine.wait_for_state("it", "failed")
    assert not machine.is_running()
    machine.write_unit("it.service", "ExecStart=/bin/false")
    for _ in range(6):  # systemd's own limit is five starts in ten seconds
        with fails(r"^unit:it: it.service exited right after its start \(exit-code\); see `journalctl"):
            machine.start_service()
        assert not machine.is_running()


def test_last_output_is_that_of_the_program_and_not_of_systemd(machine: UnitMachine) -> None:
    machine.write_unit("journal.service", "Type=notify\nExecStart=/lib/systemd/systemd-journald")
    machine.run_shell("mkdir -p /run/systemd/journal /run/log/journal; systemctl start journal")
    machine.start_unit("StandardOutput=journal\nExecStart=/bin/sh -c 'seq 5; exec sleep 1000'")
    machine.wait_until("journalctl --unit it --output cat | grep -x 5")
    machine.run_shell("systemctl kill --signal KILL it.service")
    machine.wait_for_state("it", "failed")
    output = machine.run_shell(f"PYTHONPATH={ROOT} {sys.executable} -Bc '{SHOW_OUTPUT}'; systemctl stop journal")
    assert output.split() == ["3", "4", "5"]


def test_starting_unit_counts_as_running(machine: UnitMachine) -> None:
    machine.write_unit("it.service", f"Type=oneshot\n{SLEEP}")
    machine.run_shell("systemctl start --no-block it.service; sleep 0.1")
    assert machine.is_running()
    machine.stop_service(0.2)


@pytest.mark.parametrize(
    ("service", "begin", "state"),
    [
        (
            "ExecStart=/bin/false\nRestart=always\nRestartSec=1000",
            "start",
            "has ended, and systemd is about to restart it",
        ),
        ("ExecStart=/bin/sleep 1000\nExecStop=/bin/sleep 1000", "start stop", "is stopping"),
    ],
)
def test_unit_that_systemd_stops_or_restarts_has_failed(
    machine: UnitMachine, service: str, begin: str, state: str
) -> None:
    machine.write_unit("it.service", service)
    for verb in begin.split():
        machine.run("systemctl", verb, "--no-block", "it.service")
        time.sleep(0.1)
    with fails(f"it.service {state}"):
        machine.is_running()
    machine.stop_service(0.2)


def test_stop_cancels_the_queued_job_of_an_aborted_start(machine: UnitMachine) -> None:
    machine.write_unit("it.service", SLEEP, "[Unit]\nWants=it-before.service\nAfter=it-before.service")
    machine.write_unit("it-before.service", "Type=oneshot\nExecStart=/bin/sleep 1000")
    machine.open("unit:it")("start_and_abort", "/")
    assert "it.service" in machine.run_shell("systemctl list-jobs")
    machine.stop_service(0)
    machine.call_resource("stop", "unit:it-before", {}, 0)
    assert not machine.is_running()


def test_unit_with_a_queued_start_counts_as_running(machine: UnitMachine) -> None:
    machine.write_unit("it.service", SLEEP, "[Unit]\nWants=it-before.service\nAfter=it-before.service")
    machine.write_unit("it-before.service", "Type=oneshot\nExecStart=/bin/sleep 1000")
    machine.run_shell("systemctl start --no-block it.service")
    shown = machine.run_shell("systemctl show --property ActiveState it.service")
    assert shown == "ActiveState=inactive\n", "otherwise this test shows nothing"
    assert machine.is_running()
    machine.stop_service(0)
    machine.call_resource("stop", "unit:it-before", {}, 0)


@pytest.mark.parametrize("name", ["it.service", "memory.service"])
@pytest.mark.parametrize("within", ["", "Slice=it-deep-er.slice\n", "Slice=-.slice\n"])
def test_processes_left_by_systemd_are_found_and_killed(machine: UnitMachine, name: str, within: str) -> None:
    machine.write_unit(name, within + LEAVE_BEHIND)
    service = machine.open(f"unit:{name.removesuffix('.service')}").start()
    machine.run("systemctl", "stop", name)
    shown = machine.run("systemctl", "show", "--property", "ActiveState,ControlGroup", name).stdout.split()
    assert "ActiveState=inactive" in shown
    assert service("probe_copy")
    service.stop(1000)
    assert not machine.has_process("sleep .*")


@pytest.mark.thorough
@pytest.mark.parametrize(
    "service",
    [
        "ExecStart=/bin/sh -c 'trap \"\" TERM; while :; do sleep 1; done'",
        "ExecStart=/bin/sleep 1000\nExecStop=/bin/sleep 1000",
        "ExecStart=/bin/sleep 1000\nExecStopPost=/bin/sleep 1000",
        "ExecStart=/bin/sleep 1000\nRestart=always\nKillSignal=SIGCONT",
    ],
)
def test_unit_that_does_not_stop_is_killed(machine: UnitMachine, service: str) -> None:
    machine.start_unit(service)
    began_s = time.monotonic()
    machine.open("unit:it", {"stop_timeout_s": 0.5}).stop()
    assert 0.5 <= time.monotonic() - began_s < KILL_WAIT_S


def test_restart_by_systemd_between_two_probes_is_a_failure(machine: UnitMachine) -> None:
    machine.start_unit("ExecStart=/bin/sleep 1000\nRestart=always")
    machine.run_shell("systemctl kill it.service")
    machine.wait_until("systemctl show it | grep -qx NRestarts=1 && systemctl is-active it")
    with fails("has ended, and systemd has restarted it"):
        machine.is_running()
    machine.stop_service(0.2)
    machine.start_service()
    assert machine.is_running()


def test_services_run_below_the_unit_of_the_daemon(machine: UnitMachine) -> None:
    """As with hacore.service: its services have groups of their own, and end with it if it dies."""
    machine.write_file("/run/start.py", START_SERVICE)
    settings = "Type=oneshot\nRemainAfterExit=yes\nDelegate=yes\nKillMode=mixed"
    machine.write_unit(
        "it.service", f"{settings}\nEnvironment=PYTHONPATH={ROOT}\nExecStart={sys.executable} -B /run/start.py"
    )
    machine.run_shell("systemctl start it.service")
    groups = machine.run_shell("cat /proc/$(pgrep -x sleep)/cgroup")
    assert re.search(r"^0::/system.slice/it.service/hacore-proc:web-\w+$", groups, re.MULTILINE), groups
    assert machine.open("proc:web").probe(), "found by a process in another group"
    machine.run_shell("systemctl stop it.service")
    assert not machine.open("proc:web").probe()


def test_unit_that_systemd_starts_automatically_is_refused(machine: UnitMachine) -> None:
    def refusal() -> str:
        with fails("^unit:it: ") as error:
            machine.start_service()
        assert not machine.is_running()
        return str(error.value)

    assert "it.service does not exist on this node" in refusal()
    machine.write_unit("it.service", SLEEP)
    machine.run_shell(f"mkdir {UNITS}/multi-user.target.wants")
    machine.run_shell(f"ln -s ../it.service {UNITS}/multi-user.target.wants/")
    machine.run_shell("systemctl daemon-reload; systemctl start --job-mode=ignore-dependencies multi-user.target")
    assert "systemd starts it.service with multi-user.target; remove the dependency of multi-user.target" in refusal()
    machine.run_shell(f"rm {UNITS}/multi-user.target.wants/it.service")
    machine.write_file(f"{UNITS}/it.timer", "[Timer]\nOnActiveSec=1000\n")
    machine.run_shell("systemctl start it.timer")
    assert "with it.timer; on every node, run `systemctl stop it.service it.timer`" in refusal()
    machine.run_shell("systemctl stop it.timer")
    machine.run_shell(f"rm {UNITS}/it.*; ln -s /dev/null {UNITS}/it.service; systemctl daemon-reload")
    assert "it.service is masked; on every node, run `systemctl unmask it.service`" in refusal()


@pytest.mark.parametrize(
    ("starter", "content", "outlasts_stop"),
    [
        ("it.timer", "[Timer]\nOnActiveSec=1000", False),
        ("it.target", "[Unit]\nWants=it.service", True),
        ("it-client.service", f"{CLIENT}Wants=it.service", True),
        ("it-client.service", f"{CLIENT}Requires=it.service", False),
        ("it-client.service", f"{CLIENT}BindsTo=it.service", False),
    ],
)
def test_search_predicts_whether_a_restart_fails(
    machine: UnitMachine, starter: str, content: str, outlasts_stop: bool
) -> None:
    machine.start_unit()
    machine.write_file(f"{UNITS}/{starter}", content)
    machine.run("systemctl", "start", starter)
    try:
        search = machine.call("check_starters")
        machine.call("check_prerequisites")
        machine.stop_service(60)
        with fails("only hacore may start") if outlasts_stop else nullcontext():
            machine.start_service()
    finally:
        machine.run("systemctl", "stop", starter)
    assert search.found
    assert search.outlasts_stop is outlasts_stop


def test_missing_masked_or_enabled_unit_is_a_lack(machine: UnitMachine) -> None:
    def expect_lack(text: str) -> None:
        machine.run_shell("systemctl daemon-reload")
        with fails(text):
            machine.call("check_prerequisites")

    expect_lack("does not exist")
    machine.write_unit("it.service", SLEEP)
    machine.call("check_prerequisites")
    machine.run_shell("mount -t tmpfs tmpfs /etc/systemd/system")
    try:
        machine.run_shell("systemctl add-wants multi-user.target it.service")
        expect_lack("systemctl disable it.service")
        assert machine.call("check_starters").outlasts_stop
    finally:
        machine.run_shell("umount /etc/systemd/system")
    machine.write_file(f"{UNITS}/it.target", "[Unit]\nWants=it.service")
    machine.write_file(f"{UNITS}/it-boot.target", "[Unit]\nWants=it.target")
    machine.run_shell("systemctl start it-boot.target")
    expect_lack("remove the dependency of it.target")
    machine.run("systemctl", "stop", "it*")
    machine.run_shell(f"ln -sf /dev/null {UNITS}/it.service")
    expect_lack("is masked")


@pytest.mark.parametrize("action", [("stop", 0.3), ("kill",)])
def test_stop_of_a_wrapper_ends_all_instances(machine: UnitMachine, action: tuple[str]) -> None:
    write_wrapper(machine, "ExecStart=env --ignore-signal=TERM sleep 100%i")
    machine.run_shell("systemctl start it@2")
    assert machine.call("probe_copy")
    machine.start_service()
    assert machine.call("read_details").output == "it.service it@1.service it@2.service"
    machine.call(*action)
    assert not machine.has_process("sleep 100.")


def test_parts_stop_in_the_order_of_systemd(machine: UnitMachine) -> None:
    write_wrapper(machine, f"ExecStart=sleep 1000\nExecStop=rmdir {UNITS}/it-stopped")
    stop = f"ExecStop=sh -c 'sleep 0.3; mkdir {UNITS}/it-stopped'"
    machine.start_unit(f"{ONESHOT}\nExecStart=true\n{stop}", "[Unit]\nWants=it@1.service")
    machine.run_shell("systemd-run --property=PartOf=it.service sleep 1001")
    machine.stop_service()
    assert not machine.has_process("sleep 100.")


def test_wrapper_fails_with_its_instance(machine: UnitMachine) -> None:
    write_wrapper(machine, "ExecStart=sleep 1000\nExecStop=kill $MAINPID")
    machine.start_service()
    (pid,) = machine.call("list_main_pids")
    machine.run("kill", "-KILL", str(pid))
    machine.wait_for_state("it@1", "failed")
    with fails(r"it@1\.service has failed \(signal\)$"):
        machine.is_running()
    machine.stop_service()
    write_wrapper(machine, "Type=forking\nExecStart=false")
    with fails(r"it@1\.service exited right after its start"):
        machine.start_service()


def test_init_script_fails_with_its_daemon_although_a_child_lives(machine: UnitMachine) -> None:
    daemon = "ExecStart=setsid --fork sh -c 'sleep 1001 & exec sleep 1000'"
    machine.start_unit(f"{INIT_SCRIPT}\n{daemon}\nExecStop=pkill -xf 'sleep 1000'")
    (pid,) = machine.call("list_main_pids")
    machine.run_shell(f"kill -KILL {pid}; while [ -e /proc/{pid} ]; do sleep 0.02; done")
    with fails(r"it\.service has lost its main process"):
        machine.is_running()
    machine.stop_service()
    assert not machine.has_process("sleep 1001")


def test_daemon_may_finish_after_its_init_script_has_returned(machine: UnitMachine) -> None:
    daemon = f"trap 'sleep 0.5; mkdir {UNITS}/it-saved; exit' TERM; while :; do sleep 0.1; done"
    commands = f"ExecStart=setsid --fork sh {UNITS}/it.sh\nExecStop=pkill -oxf 'sh {UNITS}/it.sh'"
    machine.write_file(f"{UNITS}/it.sh", daemon)
    machine.start_unit(f"{INIT_SCRIPT}\n{commands}")
    machine.stop_service()
    machine.run_shell(f"rmdir {UNITS}/it-saved")


@pytest.mark.slow
def test_stop_succeeds_although_its_command_has_given_up_on_the_daemon(machine: UnitMachine) -> None:
    machine.start_unit("Type=forking\nExecStart=setsid --fork sleep 1000\nExecStop=sh -c 'sleep 6; false'")
    machine.stop_service()


@pytest.mark.parametrize("dependency", ["BindsTo", pytest.param("Requires", marks=pytest.mark.slow)])
def test_helper_and_socket_are_stopped_but_no_unit_that_is_only_wanted(machine: UnitMachine, dependency: str) -> None:
    machine.write_file(f"{UNITS}/it.socket", "[Socket]\nListenStream=/run/it.sock")
    machine.write_unit("it-helper.service", "ExecStart=sleep 1001", f"[Unit]\n{dependency}=it.service")
    machine.write_unit("it-shared.service", "ExecStart=sleep 1002")
    machine.write_unit("it-client.service", "ExecStart=sleep 1003", "[Unit]\nRequires=it.service")
    machine.write_unit(
        "it.service", "ExecStart=sleep 1000", "[Unit]\nWants=it.socket it-helper.service it-shared.service"
    )
    machine.run_shell("systemctl start it-shared")
    machine.start_service()
    machine.run_shell("systemctl start it-client")
    assert machine.call("check_starters").found == ["systemd starts it.service with it-client.service"]
    machine.stop_service()
    states = machine.run_shell("systemctl is-active it it.socket it-helper it-shared").split()
    machine.run_shell("systemctl stop it-shared")
    assert states == ["inactive", "inactive", "inactive", "active"]


def test_skipped_start_is_explained(machine: UnitMachine) -> None:
    machine.write_unit("it.service", "ExecCondition=false\nExecStart=sleep 1000")
    with fails("a condition or a dependency has prevented its start"):
        machine.start_service()


def test_unit_whose_file_is_gone_still_runs(machine: UnitMachine) -> None:
    machine.start_unit()
    machine.run_shell(f"rm {UNITS}/it.service; systemctl daemon-reload")
    assert machine.is_running()
    machine.stop_service(5)
