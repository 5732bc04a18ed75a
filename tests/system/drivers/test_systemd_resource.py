"""Services of type ``unit``, with a real systemd, and with a systemctl that answers as it should not."""

import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.drivers.services import ServiceError
from hacore.drivers.services.execution import helper_process, systemctl
from hacore.drivers.services.types import systemd
from hacore.linux import procfs
from hacore.linux.procfs import read_file
from hacore.testing.calls import ServiceCalls
from tests.support.systemd_machine import ROOT, UNITS, SystemdMachine, needs_systemd

START_SERVICE = """
from pathlib import Path
from hacore.testing.calls import ServiceCalls
ServiceCalls(Path("/run/hacore"), "node1").start("proc:web", {"command": ["sleep", "1000"]})
"""
LEAVE_BEHIND = "Type=forking\nKillMode=process\nExecStart=/bin/sh -c 'sleep 1000 & sleep 1000 &'"


@pytest.fixture(scope="module")
def shared_machine() -> Iterator[SystemdMachine]:
    machine = SystemdMachine()
    try:
        machine.wait_until_up()
        yield machine
    finally:
        machine.close()


@pytest.fixture
def machine(shared_machine: SystemdMachine) -> Iterator[SystemdMachine]:
    """Whatever a test starts is called ``unit:it``, and is down before the next."""
    yield shared_machine
    shared_machine.call_resource("stop", "unit:it", {}, 0)
    shared_machine.run(
        "sh",
        "-c",
        f"rm -rf {UNITS}/it* {UNITS}/multi-user.target.wants; systemctl daemon-reload; systemctl reset-failed",
    )


def is_running(machine: SystemdMachine, sid: str = "unit:it") -> bool:
    answer = machine.call_resource("probe", sid, {})
    assert isinstance(answer, bool)
    return answer


# ------------------------------------------------------------------------------------------------ with a real systemd


@needs_systemd
def test_start_probe_stop(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    assert not is_running(machine)
    machine.call_resource("start", "unit:it", {})
    assert is_running(machine)
    machine.call_resource("start", "unit:it", {})
    assert machine.call_resource("find_control_group", "unit:it", {}) == "/sys/fs/cgroup/system.slice/it.service"
    machine.call_resource("stop", "unit:it", {}, None)
    assert not is_running(machine)
    machine.call_resource("stop", "unit:it", {}, None)


@needs_systemd
@pytest.mark.slow
def test_group_waits_for_a_unit_that_starts_slowly(machine: SystemdMachine) -> None:
    machine.write_unit(
        "it.service", f"ExecStartPre=/bin/sh -c 'sleep 12; mkdir {UNITS}/it-up'\nExecStart=/bin/sleep 1000"
    )
    config = {"members": ["unit:it", "proc:next"], "next": {"command": "exec sleep 99", "directory": f"{UNITS}/it-up"}}
    machine.call_resource("start", "group:it", config)
    assert machine.call_resource("probe", "group:it", config)
    machine.call_resource("kill", "group:it", config)
    assert not machine.call_resource("probe", "group:it", config)


@needs_systemd
def test_kill_ends_a_unit_that_ignores_sigterm_and_runs_its_stop_command(machine: SystemdMachine) -> None:
    machine.call_resource("kill", "unit:unknown", {})
    start = "ExecStart=/usr/bin/env --ignore-signal=TERM sleep 1000\nRestart=always"
    machine.write_unit("it.service", f"{start}\nExecStop=/bin/sh -c 'sleep 0.3; mkdir {UNITS}/it-stopped'")
    machine.call_resource("start", "unit:it", {})
    machine.call_resource("kill", "unit:it", {})
    assert not is_running(machine)
    assert machine.run("rmdir", f"{UNITS}/it-stopped").returncode == 0


@needs_systemd
def test_unit_may_be_named_and_an_instance_or_an_alias(machine: SystemdMachine) -> None:
    machine.write_unit("it@.service", LEAVE_BEHIND)
    machine.run("ln", "-s", f"{UNITS}/it@.service", f"{UNITS}/it-alias@.service")
    for sid, config in (("unit:it@1", {}), ("unit:any", {"unit": "it@2.service"}), ("unit:it-alias@3.service", {})):
        machine.call_resource("start", sid, config)
        machine.run("systemctl", "stop", str(config.get("unit", sid[5:])))
        assert machine.call_resource("probe", sid, config), "processes left behind are found in the slice of instances"
        machine.call_resource("stop", sid, config, 5)
        assert not machine.call_resource("probe", sid, config)


@needs_systemd
def test_killed_unit_is_down_and_failed_start_is_explained(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.call_resource("start", "unit:it", {})
    machine.run("systemctl", "kill", "--signal", "KILL", "it.service")
    while is_running(machine):  # a kill takes a moment; limited by the test's timeout
        time.sleep(0.02)
    machine.write_unit("it.service", "ExecStart=/bin/false")
    for _ in range(6):  # systemd's own limit is five starts in ten seconds
        with pytest.raises(
            ServiceError, match=r"^unit:it: it.service exited right after its start \(exit-code\); see journalctl"
        ):
            machine.call_resource("start", "unit:it", {})
        assert not is_running(machine)


@needs_systemd
@pytest.mark.parametrize(
    ("service", "begin"),
    [
        ("Type=oneshot\nExecStart=/bin/sleep 1000", "start"),  # activating
    ],
)
def test_starting_unit_counts_as_running(machine: SystemdMachine, service: str, begin: str) -> None:
    machine.write_unit("it.service", service)
    machine.run("systemctl", begin, "--no-block", "it.service")
    time.sleep(0.1)
    assert is_running(machine)
    machine.call_resource("stop", "unit:it", {}, 0.2)
    assert not is_running(machine)


@needs_systemd
@pytest.mark.parametrize(
    ("service", "begin", "state"),
    [
        ("ExecStart=/bin/false\nRestart=always\nRestartSec=1000", "start", "auto-restart"),
        ("ExecStart=/bin/sleep 1000\nExecStop=/bin/sleep 1000", "start stop", "stop"),
    ],
)
def test_unit_that_systemd_stops_or_restarts_has_failed(
    machine: SystemdMachine, service: str, begin: str, state: str
) -> None:
    machine.write_unit("it.service", service)
    for verb in begin.split():
        machine.run("systemctl", verb, "--no-block", "it.service")
        time.sleep(0.1)
    with pytest.raises(ServiceError, match=f"it.service has ended, and is {state}"):
        is_running(machine)
    machine.call_resource("stop", "unit:it", {}, 0.2)
    assert not is_running(machine)


@needs_systemd
def test_unit_with_a_queued_start_counts_as_running(machine: SystemdMachine) -> None:
    machine.write_unit(
        "it.service", "ExecStart=/bin/sleep 1000", "[Unit]\nWants=it-before.service\nAfter=it-before.service"
    )
    machine.write_unit("it-before.service", "Type=oneshot\nExecStart=/bin/sleep 1000")
    machine.run("systemctl", "start", "--no-block", "it.service")
    shown = machine.run("systemctl", "show", "--property", "ActiveState", "it.service").stdout
    assert shown == "ActiveState=inactive\n", "otherwise this test shows nothing"
    assert is_running(machine)
    machine.call_resource("stop", "unit:it", {}, 0)
    assert not is_running(machine)
    machine.call_resource("stop", "unit:it-before", {}, 0)


@needs_systemd
@pytest.mark.parametrize("name", ["it.service", "memory.service"])
@pytest.mark.parametrize("within", ["", "Slice=it-deep-er.slice\n", "Slice=-.slice\n"])
def test_processes_left_by_systemd_count_as_running_and_are_killed(
    machine: SystemdMachine, name: str, within: str
) -> None:
    sid = f"unit:{name.removesuffix('.service')}"
    machine.write_unit(name, within + LEAVE_BEHIND)
    machine.call_resource("start", sid, {})
    machine.run("systemctl", "stop", name)
    shown = machine.run("systemctl", "show", "--property", "ActiveState,ControlGroup", name).stdout.split()
    assert "ActiveState=inactive" in shown
    assert is_running(machine, sid)
    machine.call_resource("stop", sid, {}, 1000)
    assert not is_running(machine, sid)
    assert machine.run("pgrep", "-x", "sleep", check=False).stdout == ""


@needs_systemd
@pytest.mark.parametrize(
    "service",
    [
        "ExecStart=/bin/sh -c 'trap \"\" TERM; while :; do sleep 1; done'",
        "ExecStart=/bin/sleep 1000\nExecStop=/bin/sleep 1000",
        "ExecStart=/bin/sleep 1000\nExecStopPost=/bin/sleep 1000",
        "ExecStart=/bin/sleep 1000\nRestart=always\nKillSignal=SIGCONT",
    ],
)
def test_unit_that_does_not_stop_is_killed(machine: SystemdMachine, service: str) -> None:
    machine.write_unit("it.service", service)
    machine.call_resource("start", "unit:it", {})
    began_s = time.monotonic()
    machine.call_resource("stop", "unit:it", {"stop_timeout_s": 0.5}, None)
    assert 0.5 <= time.monotonic() - began_s < systemd.KILL_WAIT_S
    assert not is_running(machine)


@needs_systemd
def test_restart_by_systemd_between_two_probes_is_a_failure(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000\nRestart=always")
    machine.call_resource("start", "unit:it", {})
    machine.run("systemctl", "kill", "it.service")
    restarted = "systemctl show it | grep -qx NRestarts=1 && systemctl is-active it"
    machine.run("sh", "-c", f"until {restarted}; do sleep 0.1; done")
    with pytest.raises(ServiceError, match="has ended, and systemd restarted it"):
        is_running(machine)
    machine.call_resource("stop", "unit:it", {}, 0.2)
    assert not is_running(machine)
    machine.call_resource("start", "unit:it", {})
    assert is_running(machine)


@needs_systemd
def test_services_run_below_the_unit_of_the_daemon(machine: SystemdMachine) -> None:
    """As with hacore.service: its services have groups of their own, and end with it if it dies."""
    machine.write_file("/run/start.py", START_SERVICE)
    settings = "Type=oneshot\nRemainAfterExit=yes\nDelegate=yes\nKillMode=mixed"
    machine.write_unit(
        "it.service", f"{settings}\nEnvironment=PYTHONPATH={ROOT}\nExecStart={sys.executable} -B /run/start.py"
    )
    machine.run("systemctl", "start", "it.service")
    groups = machine.run("sh", "-c", "cat /proc/$(pgrep -x sleep)/cgroup").stdout
    assert re.search(r"^0::/system.slice/it.service/hacore-proc:web-\w+$", groups, re.MULTILINE), groups
    assert machine.call_resource("probe", "proc:web", {}), "found by a process in another group"
    machine.run("systemctl", "stop", "it.service")
    assert not machine.call_resource("probe", "proc:web", {})


@needs_systemd
def test_unit_that_systemd_starts_automatically_is_refused(machine: SystemdMachine) -> None:
    def refusal(sid: str = "unit:it") -> str:
        with pytest.raises(ServiceError) as error:
            machine.call_resource("start", sid, {})
        assert not is_running(machine, sid)
        return str(error.value)

    assert "it.service cannot be started: it is not-found" in refusal()
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.run("mkdir", f"{UNITS}/multi-user.target.wants")
    machine.run("ln", "-s", "../it.service", f"{UNITS}/multi-user.target.wants/")
    machine.run("systemctl", "daemon-reload")
    assert "systemd starts it.service automatically, with" in refusal()
    machine.run("rm", f"{UNITS}/multi-user.target.wants/it.service")
    machine.write_file(f"{UNITS}/it.timer", "[Timer]\nOnActiveSec=1000\n")
    machine.run("systemctl", "start", "it.timer")
    assert "automatically, with it.timer; use systemctl disable or mask" in refusal()
    machine.run("systemctl", "stop", "it.timer")
    machine.run("sh", "-c", f"rm {UNITS}/it.*; ln -s /dev/null {UNITS}/it.service; systemctl daemon-reload")
    assert "it.service cannot be started: it is masked" in refusal()


@needs_systemd
def test_unit_whose_file_is_gone_still_runs(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.call_resource("start", "unit:it", {})
    machine.run("sh", "-c", f"rm {UNITS}/it.service; systemctl daemon-reload")
    assert is_running(machine)
    machine.call_resource("stop", "unit:it", {}, 5)
    assert not is_running(machine)


# --------------------------------------------------------------------------------- with a systemctl that is none


INACTIVE_UNIT = "Id=it.service\\nActiveState=inactive\\nJob=\\nSlice=system.slice\\n"


def install_systemctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    (tmp_path / "systemctl").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("exit 0", "systemctl does not report whether it.service is active"),
        ("echo Id=it.service", "systemctl does not report whether it.service is active"),
        (f"printf '{INACTIVE_UNIT}'; echo sorry >&2; exit 1", r"systemctl show: sorry \(exit code 1\)"),
        (f"printf '{INACTIVE_UNIT}'; kill -9 $$", "systemctl show: Id=it.service|exit code -9"),
        (f"printf '{INACTIVE_UNIT}'; exec sleep 1000", "timed out after 0.5 s"),
        (f"printf '{INACTIVE_UNIT}'; sleep 1000 & trap '' TERM; wait; sleep 1000", "timed out after 0.5 s"),
        ("exec 2>&-; exec >&-; exec sleep 1000", "timed out after 0.5 s"),
    ],
)
def test_unclear_state_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, message: str) -> None:
    install_systemctl(tmp_path, monkeypatch, script)
    monkeypatch.setattr(systemctl, "CALL_TIMEOUT_S", 0.5)
    monkeypatch.setattr(helper_process, "GRACE_S", 0.1)
    resource = ServiceCalls(tmp_path, "node1")
    for unclear in (
        lambda: resource.probe("unit:it", {}),
        lambda: resource.start("unit:it", {}),
        lambda: resource.stop("unit:it", {}, 0),
    ):
        with pytest.raises(ServiceError, match=f"^unit:it: .*({message})"):
            unclear()


@pytest.mark.parametrize("state", ["refreshing", "maintenance", "somewhat-active"])
def test_unknown_unit_state_is_not_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str) -> None:
    install_systemctl(tmp_path, monkeypatch, f"printf '{INACTIVE_UNIT.replace('inactive', state)}'")
    assert ServiceCalls(tmp_path, "node1").probe("unit:it", {})


def test_unreadable_control_groups_are_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """For example because /proc is mounted with hidepid."""
    install_systemctl(tmp_path, monkeypatch, f"printf '{INACTIVE_UNIT}'")
    resource = ServiceCalls(tmp_path, "node1")
    assert not resource.probe("unit:it", {})
    monkeypatch.setattr(procfs, "read_file", lambda path: None if path == "/proc/1/cgroup" else read_file(path))
    with pytest.raises(ServiceError, match=r"^unit:it: cannot read the control groups of processes"):
        resource.probe("unit:it", {})


def test_missing_systemctl_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ServiceError, match=r"^unit:it: cannot run systemctl: No such file"):
        ServiceCalls(tmp_path, "node1").probe("unit:it", {})
