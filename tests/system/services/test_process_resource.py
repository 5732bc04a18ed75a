"""Services of type ``proc``, as real processes."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path
from unittest import mock

import pytest

from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search, procfs
from hacore.linux.control_group import ControlGroup
from hacore.node.reports import service_logs
from hacore.node.reports.service_logs import cap_logs
from hacore.services import service_processes
from hacore.services.proc import ProcessDriver
from tests.support.needs import needs
from tests.support.read_only_directory import make_read_only
from tests.support.service_handle import fails, open_local
from tests.support.waiting import wait_until
from tests.system.services.proc_services import (
    DAEMON,
    SID,
    SLEEP,
    TOKEN,
    ProcService,
    find_pids,
    find_sleepers,
    python_command,
)
from tests.system.services.zombies import find_zombies

# ------------------------------------------------------------------------------------------------- start, probe, stop


def test_output_and_errors_are_logged(service: ProcService) -> None:
    service.start("echo hello; echo trouble >&2; sleep 300")
    wait_until(lambda: service.log.read_text() == "hello\ntrouble\n")


@needs(namespaces=True)
def test_service_on_a_read_only_disk_can_be_stopped_but_not_started(service: ProcService) -> None:
    service.start()
    with make_read_only(service.home):
        service.stop(5)
        with fails("Read-only file system"):
            service.start()


def test_exited_service_is_not_running_and_leaves_no_zombie(service: ProcService) -> None:
    before = find_zombies()
    with fails(r"proc:web: exited right after its start; see `hacore logs proc:web --node node1`"):
        service.start(["true"])
    assert not service.probe()
    assert find_zombies() <= before


@pytest.mark.parametrize(("number", "cause"), [(signal.SIGUSR1, "exit code 7"), (signal.SIGKILL, "signal 9")])
def test_crash_is_reported_with_its_exit_code(service: ProcService, number: int, cause: str) -> None:
    service.start("trap 'exit 7' USR1; sleep 300 & wait")
    os.kill(service.calls.list_main_pids(SID, {})[0], number)
    wait_until(
        lambda: f"its main process has ended ({cause})" in str(judge(SID, service.driver.observe(SID, {})).explain())
    )


def test_error_contains_the_last_log_line(service: ProcService) -> None:
    for word in ("old", "no such database"):
        with fails(f"exited right after its start: '{word}'; see"):
            service.start(f"echo {word}; echo; exit 3")
    with fails("exited right after its start; see"):  # no output this time
        service.start("exit 3")


def test_services_do_not_see_each_other(service: ProcService) -> None:
    service.start()
    assert not service.calls.probe("proc:we", {}) | service.calls.probe("proc:web2", {})
    assert not ProcService(service.home.with_name("node2")).probe()


def test_log_is_capped_while_the_service_has_it_open(
    service: ProcService, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(service_logs, "LOG_CAP_BYTES", 6)
    wait = f"until [ -e {tmp_path}/capped ]; do sleep 0.02; done"
    service.start(f"echo first; echo second; {wait}; echo third; exec sleep {TOKEN}")
    wait_until(lambda: service.log.read_text() == "first\nsecond\n")
    cap_logs(service.home)
    (tmp_path / "capped").touch()
    wait_until(lambda: service.log.read_text() == "third\n")
    cap_logs(service.home)
    assert service.log.read_text() == "third\n"
    assert service.log.with_suffix(".log.1").read_text() == "econd\n"


def test_service_cannot_fill_the_disk_beyond_the_end_of_its_log(service: ProcService) -> None:
    keep_size, length = 1, service_logs.SPACE_CAP_BYTES + 1  # FALLOC_FL_KEEP_SIZE
    call = f"fallocate(1, {keep_size}, ctypes.c_long(0), ctypes.c_long({length}))"
    service.start(python_command(f"import ctypes, time; print(ctypes.CDLL(None).{call}, flush=True); time.sleep(300)"))
    wait_until(lambda: service.log.read_text() == "0\n")
    log = service.log
    assert log.stat().st_blocks * 512 > service_logs.SPACE_CAP_BYTES
    cap_logs(service.home)
    assert log.stat().st_blocks == 0
    assert log.with_name(f"{log.name}.1").read_text() == "0\n"


# ------------------------------------------------------------------------------------------------- what a service gets


def test_missing_secret_is_named(service: ProcService, tmp_path: Path) -> None:
    """It prevents the start, but neither a check nor a stop."""
    config = {"command": SLEEP, "environment": {"PASSWORD": {"file": f"{tmp_path}/none"}}}
    ProcessDriver.validate(SID, config)
    handle = open_local(service.home, SID, config)
    with fails(f"cannot read the secret in {tmp_path}/none: No such file"):
        handle.start()
    assert not handle.probe()
    handle.stop()


def test_service_has_a_clean_environment(service: ProcService, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """It inherits no descriptors or systemd variables from this process, nor the signals that Python ignores."""
    monkeypatch.setenv("HACORE_NODE", "the-node's-marker")
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/systemd/notify")
    (tmp_path / "password").write_text("s3cret\n")
    variables = {"COLOUR": "green", "PASSWORD": {"file": f"{tmp_path}/password"}}
    leaked = os.dup(0)
    os.set_inheritable(leaked, True)
    try:
        service.start(f"exec sleep {TOKEN}", directory="/usr", environment=variables)
    finally:
        os.close(leaked)
    wait_until(lambda: find_sleepers() & service.find_pids())
    (pid,) = service.find_pids()
    entry = Path(f"/proc/{pid}")
    assert (entry / "cwd").readlink() == Path("/usr")
    assert os.getsid(pid) == pid
    status = dict(line.split(":\t", 1) for line in (entry / "status").read_text().splitlines())
    assert int(status["SigIgn"], 16) & (1 << signal.SIGPIPE - 1 | 1 << signal.SIGXFSZ - 1) == 0
    assert sorted(fd.name for fd in (entry / "fd").iterdir()) == ["0", "1", "2"]
    assert (entry / "fd" / "0").readlink() == Path("/dev/null")
    environment = dict(item.split("=", 1) for item in (entry / "environ").read_text().rstrip("\0").split("\0"))
    assert environment.items() >= {"COLOUR": "green", "PASSWORD": "s3cret"}.items()
    assert environment["HACORE_NODE"] == "the-node's-marker"
    assert environment.items() >= {"HACORE_SID": SID, "HACORE_NODE_NAME": "node1"}.items()
    assert "NOTIFY_SOCKET" not in environment


# ------------------------------------------------------------------------------------------------- unwilling services


STUBBORN = "trap '' TERM; echo ready; while :; do sleep 0.2; done"

CLOSES_ALL = python_command(  # identified by its environment only
    """
import os, time
if os.fork(): os._exit(0)
os.setsid()
print("ready", flush=True)
os.closerange(0, 4096)
time.sleep(300)
"""
)

DROPS_EVERYTHING = python_command(
    f"""
import os
def sleep(): os.execve("/bin/sleep", ["sleep", "{TOKEN}"], {{}})
os.closerange(3, 4096)
if os.fork() == 0: # identified by its parent only
    os.setsid()
    sleep()
if os.fork() == 0: # identified by its session only
    if os.fork() == 0: sleep()
    os._exit(0)
print("ready", flush=True)
sleep()
"""
)

FIRST_THREAD_ENDS = python_command(
    """
import _thread, ctypes, os, time
if os.fork(): os._exit(0)
os.setsid()
def on():
    print("ready", flush=True)
    time.sleep(300)
_thread.start_new_thread(on, ())
ctypes.CDLL(None).pthread_exit(None)
"""
)


@pytest.mark.usefixtures("search")
@pytest.mark.parametrize("command", [STUBBORN, DAEMON, CLOSES_ALL, DROPS_EVERYTHING, FIRST_THREAD_ENDS])
def test_service_is_found_and_stopped(service: ProcService, command: list[str]) -> None:
    if command in (STUBBORN, DROPS_EVERYTHING):
        service.start(command)
        service.wait_until_ready()
        time.sleep(0.05)
        assert service.probe()
    else:
        service.leave_daemon(command)
        time.sleep(0.05)
        service.assert_broken()
    service.stop(0.2)
    assert not find_pids(TOKEN, "cmdline")


def test_sigkill_is_sent_only_after_the_timeout(service: ProcService) -> None:
    service.start("trap 'sleep 0.3; echo bye; exit' TERM; echo ready; while :; do sleep 0.01; done")
    wait_until(service.log.read_text)
    service.calls.stop(SID, {"stop_timeout_s": 5}, None)
    assert service.log.read_text().endswith("bye\n")


def test_script_gets_sigterm_before_its_children(service: ProcService, monkeypatch: pytest.MonkeyPatch) -> None:
    send_signal, find = procfs.send_signal, process_search.with_descendants

    def send_slowly(process: procfs.Process, number: int) -> None:
        send_signal(process, number)
        time.sleep(0.1)

    service.start("trap 'echo bye; exit' TERM; sleep 0.02; sleep 300 & echo ready; wait")
    wait_until(service.log.read_text)
    monkeypatch.setattr(procfs, "send_signal", send_slowly)
    monkeypatch.setattr(process_search, "with_descendants", lambda roots: sorted(find(roots), reverse=True))
    service.calls.stop(SID, {"stop_timeout_s": 5}, None)
    assert service.log.read_text().endswith("bye\n")


@pytest.mark.thorough
def test_frozen_service_can_stop_in_order(service: ProcService) -> None:
    service.start(python_command("import os, signal; print('ready', flush=True); os.kill(os.getpid(), signal.SIGSTOP)"))
    wait_until(service.log.read_text)
    time.sleep(0.05)
    before_s = time.monotonic()
    service.stop(30)
    assert time.monotonic() < before_s + 15


FORKS_ENDLESSLY = python_command(
    """
import os, signal, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
print("ready", flush=True)
while True:
    time.sleep(0.05)
    if os.fork(): os._exit(0)
    os.setsid()
"""
)


@pytest.mark.usefixtures("search")
def test_service_that_changes_its_pid_is_found_and_stopped(
    service: ProcService, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        service_processes, "KILL_WAIT_S", 60.0
    )  # on a busy machine its process is often gone before it is found
    with suppress(ServiceError):  # its main process exits
        service.start(FORKS_ENDLESSLY)
    wait_until(service.log.read_text)
    for _ in range(100):
        service.assert_broken()
    service.stop(0)


def test_service_with_surviving_processes_is_not_reported_as_stopped(
    service: ProcService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As if its processes were in an uninterruptible sleep, or invisible to this user."""
    service.start()
    with monkeypatch.context() as patch:
        patch.setattr(service_processes, "KILL_WAIT_S", 0.1)
        patch.setattr(procfs, "send_signal", lambda *_: None)
        patch.setattr(ControlGroup, "kill", lambda _: None)
        with fails(r"its processes run: \d+ \(sleep\), despite SIGKILL"):
            service.stop(0)
        patch.setattr(procfs, "read_process", lambda _: None)
        with fails("not visible to this user"):
            service.calls.stop(SID, {}, 0)  # without a probe, which would raise the same error
    assert service.probe()


def test_unreadable_processes_are_an_error(service: ProcService) -> None:
    error = OSError(24, "Too many open files")
    with mock.patch.object(procfs, "pids", side_effect=error), fails("^proc:web: .*Too many open files"):
        service.probe()
