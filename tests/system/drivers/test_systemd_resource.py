"""Services of type ``unit``, with a real systemd, and with a systemctl that answers as it should not."""

import re
import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from hacore.core.operations.driver import ServiceError
from hacore.linux import procfs
from hacore.linux.procfs import read_file
from hacore.services import systemctl
from hacore.services.execution import helper_process
from hacore.services.unit import KILL_WAIT_S
from hacore_lab.testing import ServiceCalls
from tests.support.systemd_machine import ROOT, UNITS, SystemdMachine, needs_systemd

START_SERVICE = """
from pathlib import Path
from hacore_lab.testing import ServiceCalls
ServiceCalls(Path("/run/hacore"), "node1").start("proc:web", {"command": ["sleep", "1000"]})
"""
CLIENT = "[Service]\nExecStart=/bin/sleep 1001\n[Unit]\nAfter=it.service\n"
ONESHOT = "Type=oneshot\nRemainAfterExit=yes"
INIT_SCRIPT = "Type=forking\nRemainAfterExit=yes\nGuessMainPID=no\nKillMode=process"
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


def wait_for_state(machine: SystemdMachine, unit: str, state: str) -> None:
    machine.run("sh", "-c", f"until systemctl is-active {unit} | grep -qx {state}; do sleep 0.02; done")


def write_wrapper(machine: SystemdMachine, instance: str) -> None:
    """Write the empty it.service, which wants it@1.service, as Debian does for PostgreSQL."""
    machine.write_unit("it@.service", instance, "[Unit]\nPartOf=it.service\nBefore=it.service")
    machine.write_unit("it.service", f"{ONESHOT}\nExecStart=true", "[Unit]\nWants=it@1.service")


def has_process(machine: SystemdMachine, command: str) -> bool:
    return machine.run("pgrep", "-xf", command, check=False).returncode == 0


# ------------------------------------------------------------------------------------------------ with a real systemd


@needs_systemd
def test_start_probe_stop(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    assert not is_running(machine)
    machine.call_resource("start", "unit:it", {})
    assert is_running(machine)
    machine.call_resource("start", "unit:it", {})
    assert (
        machine.call_resource("read_details", "unit:it", {})["control_group"]
        == "/sys/fs/cgroup/system.slice/it.service"
    )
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
        with pytest.raises(ServiceError, match="has processes"):  # they are found in the slice of instances
            machine.call_resource("probe", sid, config)
        machine.call_resource("stop", sid, config, 5)
        assert not machine.call_resource("probe", sid, config)


@needs_systemd
def test_killed_unit_is_down_and_failed_start_is_explained(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.call_resource("start", "unit:it", {})
    machine.run("systemctl", "kill", "--signal", "KILL", "it.service")
    wait_for_state(machine, "it", "failed")
    assert not is_running(machine)
    machine.write_unit("it.service", "ExecStart=/bin/false")
    for _ in range(6):  # systemd's own limit is five starts in ten seconds
        with pytest.raises(
            ServiceError, match=r"^unit:it: it.service exited right after its start \(exit-code\); see `journalctl"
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
        (
            "ExecStart=/bin/false\nRestart=always\nRestartSec=1000",
            "start",
            "has ended, and systemd is about to restart it",
        ),
        ("ExecStart=/bin/sleep 1000\nExecStop=/bin/sleep 1000", "start stop", "is stopping"),
    ],
)
def test_unit_that_systemd_stops_or_restarts_has_failed(
    machine: SystemdMachine, service: str, begin: str, state: str
) -> None:
    machine.write_unit("it.service", service)
    for verb in begin.split():
        machine.run("systemctl", verb, "--no-block", "it.service")
        time.sleep(0.1)
    with pytest.raises(ServiceError, match=f"it.service {state}"):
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
def test_processes_left_by_systemd_are_found_and_killed(machine: SystemdMachine, name: str, within: str) -> None:
    sid = f"unit:{name.removesuffix('.service')}"
    machine.write_unit(name, within + LEAVE_BEHIND)
    machine.call_resource("start", sid, {})
    machine.run("systemctl", "stop", name)
    shown = machine.run("systemctl", "show", "--property", "ActiveState,ControlGroup", name).stdout.split()
    assert "ActiveState=inactive" in shown
    assert machine.call_resource("probe_copy", sid, {})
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
    assert 0.5 <= time.monotonic() - began_s < KILL_WAIT_S
    assert not is_running(machine)


@needs_systemd
def test_restart_by_systemd_between_two_probes_is_a_failure(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000\nRestart=always")
    machine.call_resource("start", "unit:it", {})
    machine.run("systemctl", "kill", "it.service")
    restarted = "systemctl show it | grep -qx NRestarts=1 && systemctl is-active it"
    machine.run("sh", "-c", f"until {restarted}; do sleep 0.1; done")
    with pytest.raises(ServiceError, match="has ended, and systemd has restarted it"):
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

    assert "it.service does not exist on this node" in refusal()
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.run("mkdir", f"{UNITS}/multi-user.target.wants")
    machine.run("ln", "-s", "../it.service", f"{UNITS}/multi-user.target.wants/")
    machine.run("sh", "-c", "systemctl daemon-reload; systemctl start --job-mode=ignore-dependencies multi-user.target")
    assert "systemd starts it.service with multi-user.target; remove the dependency of multi-user.target" in refusal()
    machine.run("rm", f"{UNITS}/multi-user.target.wants/it.service")
    machine.write_file(f"{UNITS}/it.timer", "[Timer]\nOnActiveSec=1000\n")
    machine.run("systemctl", "start", "it.timer")
    assert "with it.timer; on every node, run `systemctl stop it.service it.timer`" in refusal()
    machine.run("systemctl", "stop", "it.timer")
    machine.run("sh", "-c", f"rm {UNITS}/it.*; ln -s /dev/null {UNITS}/it.service; systemctl daemon-reload")
    assert "it.service is masked; on every node, run `systemctl unmask it.service`" in refusal()


@needs_systemd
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
    machine: SystemdMachine, starter: str, content: str, outlasts_stop: bool
) -> None:
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.call_resource("start", "unit:it", {})
    machine.write_file(f"{UNITS}/{starter}", content)
    machine.run("systemctl", "start", starter)
    try:
        search = machine.call_resource("check_starters", "unit:it", {})
        machine.call_resource("check_prerequisites", "unit:it", {})
        machine.call_resource("stop", "unit:it", {}, 60)
        with pytest.raises(ServiceError, match="only hacore may start") if outlasts_stop else nullcontext():
            machine.call_resource("start", "unit:it", {})
    finally:
        machine.run("systemctl", "stop", starter)
    assert search["found"]
    assert search["outlasts_stop"] is outlasts_stop


@needs_systemd
def test_missing_masked_or_enabled_unit_is_a_lack(machine: SystemdMachine) -> None:
    def expect_lack(text: str) -> None:
        machine.run("systemctl", "daemon-reload")
        with pytest.raises(ServiceError, match=text):
            machine.call_resource("check_prerequisites", "unit:it", {})

    expect_lack("does not exist")
    machine.write_unit("it.service", "ExecStart=/bin/sleep 1000")
    machine.call_resource("check_prerequisites", "unit:it", {})
    machine.run("mount", "-t", "tmpfs", "tmpfs", "/etc/systemd/system")
    try:
        machine.run("systemctl", "add-wants", "multi-user.target", "it.service")
        expect_lack("systemctl disable it.service")
        assert machine.call_resource("check_starters", "unit:it", {})["outlasts_stop"]
    finally:
        machine.run("umount", "/etc/systemd/system")
    machine.write_file(f"{UNITS}/it.target", "[Unit]\nWants=it.service")
    machine.write_file(f"{UNITS}/it-boot.target", "[Unit]\nWants=it.target")
    machine.run("systemctl", "start", "it-boot.target")
    expect_lack("remove the dependency of it.target")
    machine.run("systemctl", "stop", "it*")
    machine.run("ln", "-sf", "/dev/null", f"{UNITS}/it.service")
    expect_lack("is masked")


@needs_systemd
@pytest.mark.parametrize("action", [("stop", 0.3), ("kill",)])
def test_stop_of_a_wrapper_ends_all_instances(machine: SystemdMachine, action: tuple[str]) -> None:
    write_wrapper(machine, "ExecStart=env --ignore-signal=TERM sleep 100%i")
    machine.run("systemctl", "start", "it@2")
    assert machine.call_resource("probe_copy", "unit:it", {})
    machine.call_resource("start", "unit:it", {})
    assert machine.call_resource("read_details", "unit:it", {})["output"] == "it.service it@1.service it@2.service"
    machine.call_resource(action[0], "unit:it", {}, *action[1:])
    assert not has_process(machine, "sleep 100.")


@needs_systemd
def test_parts_stop_in_the_order_of_systemd(machine: SystemdMachine) -> None:
    write_wrapper(machine, f"ExecStart=sleep 1000\nExecStop=rmdir {UNITS}/it-stopped")
    stop = f"ExecStop=sh -c 'sleep 0.3; mkdir {UNITS}/it-stopped'"
    machine.write_unit("it.service", f"{ONESHOT}\nExecStart=true\n{stop}", "[Unit]\nWants=it@1.service")
    machine.call_resource("start", "unit:it", {})
    machine.run("systemd-run", "--property=PartOf=it.service", "sleep", "1001")
    machine.call_resource("stop", "unit:it", {}, None)
    assert not has_process(machine, "sleep 100.")


@needs_systemd
def test_wrapper_fails_with_its_instance(machine: SystemdMachine) -> None:
    write_wrapper(machine, "ExecStart=sleep 1000\nExecStop=kill $MAINPID")
    machine.call_resource("start", "unit:it", {})
    (pid,) = machine.call_resource("list_main_pids", "unit:it", {})
    machine.run("kill", "-KILL", str(pid))
    wait_for_state(machine, "it@1", "failed")
    with pytest.raises(ServiceError, match=r"it@1\.service has failed \(signal\)$"):
        is_running(machine)
    machine.call_resource("stop", "unit:it", {}, None)
    write_wrapper(machine, "Type=forking\nExecStart=false")
    with pytest.raises(ServiceError, match=r"it@1\.service exited right after its start"):
        machine.call_resource("start", "unit:it", {})


@needs_systemd
def test_init_script_fails_with_its_daemon_although_a_child_lives(machine: SystemdMachine) -> None:
    daemon = "ExecStart=setsid --fork sh -c 'sleep 1001 & exec sleep 1000'"
    machine.write_unit("it.service", f"{INIT_SCRIPT}\n{daemon}\nExecStop=pkill -xf 'sleep 1000'")
    machine.call_resource("start", "unit:it", {})
    (pid,) = machine.call_resource("list_main_pids", "unit:it", {})
    machine.run("sh", "-c", f"kill -KILL {pid}; while [ -e /proc/{pid} ]; do sleep 0.02; done")
    with pytest.raises(ServiceError, match=r"it\.service has lost its main process"):
        is_running(machine)
    machine.call_resource("stop", "unit:it", {}, None)
    assert not has_process(machine, "sleep 1001")


@needs_systemd
def test_daemon_may_finish_after_its_init_script_has_returned(machine: SystemdMachine) -> None:
    daemon = f"trap 'sleep 0.5; mkdir {UNITS}/it-saved; exit' TERM; while :; do sleep 0.1; done"
    commands = f"ExecStart=setsid --fork sh {UNITS}/it.sh\nExecStop=pkill -oxf 'sh {UNITS}/it.sh'"
    machine.write_file(f"{UNITS}/it.sh", daemon)
    machine.write_unit("it.service", f"{INIT_SCRIPT}\n{commands}")
    machine.call_resource("start", "unit:it", {})
    machine.call_resource("stop", "unit:it", {}, None)
    machine.run("rmdir", f"{UNITS}/it-saved")


@needs_systemd
@pytest.mark.slow
def test_stop_succeeds_although_its_command_has_given_up_on_the_daemon(machine: SystemdMachine) -> None:
    machine.write_unit(
        "it.service", "Type=forking\nExecStart=setsid --fork sleep 1000\nExecStop=sh -c 'sleep 6; false'"
    )
    machine.call_resource("start", "unit:it", {})
    machine.call_resource("stop", "unit:it", {}, None)
    assert not is_running(machine)


@needs_systemd
@pytest.mark.parametrize("dependency", ["BindsTo", pytest.param("Requires", marks=pytest.mark.slow)])
def test_helper_and_socket_are_stopped_but_no_unit_that_is_only_wanted(
    machine: SystemdMachine, dependency: str
) -> None:
    machine.write_file(f"{UNITS}/it.socket", "[Socket]\nListenStream=/run/it.sock")
    machine.write_unit("it-helper.service", "ExecStart=sleep 1001", f"[Unit]\n{dependency}=it.service")
    machine.write_unit("it-shared.service", "ExecStart=sleep 1002")
    machine.write_unit("it-client.service", "ExecStart=sleep 1003", "[Unit]\nRequires=it.service")
    machine.write_unit(
        "it.service", "ExecStart=sleep 1000", "[Unit]\nWants=it.socket it-helper.service it-shared.service"
    )
    machine.run("systemctl", "start", "it-shared")
    machine.call_resource("start", "unit:it", {})
    machine.run("systemctl", "start", "it-client")
    assert machine.call_resource("check_starters", "unit:it", {})["found"] == [
        "systemd starts it.service with it-client.service"
    ]
    machine.call_resource("stop", "unit:it", {}, None)
    states = machine.run("systemctl", "is-active", "it", "it.socket", "it-helper", "it-shared").stdout.split()
    machine.run("systemctl", "stop", "it-shared")
    assert states == ["inactive", "inactive", "inactive", "active"]


@needs_systemd
def test_skipped_start_is_explained(machine: SystemdMachine) -> None:
    machine.write_unit("it.service", "ExecCondition=false\nExecStart=sleep 1000")
    with pytest.raises(ServiceError, match="a condition or a dependency has prevented its start"):
        machine.call_resource("start", "unit:it", {})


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
