"""Services of type ``proc``, as real processes."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from hacore.core.evidence.verdicts import judge
from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search, procfs
from hacore.linux.control_group import ControlGroup
from hacore.node.reports import service_logs
from hacore.node.reports.service_logs import cap_logs
from hacore.services import service_processes
from hacore.services.proc import ProcessDriver
from hacore_lab.testing import ServiceCalls
from tests.support.needs import needs
from tests.support.read_only_directory import make_read_only
from tests.support.waiting import wait_until
from tests.system.drivers.proc_services import (
    CONFIG,
    DAEMON,
    SID,
    TOKEN,
    assert_broken,
    find_pids,
    leave_daemon,
    python_service,
    read_log,
    service_pids,
)
from tests.system.drivers.zombies import find_zombies

# ------------------------------------------------------------------------------------------------- start, probe, stop


def test_start_probe_stop(resource: ServiceCalls) -> None:
    config = {"command": "echo hello; echo trouble >&2; sleep 300"}
    assert not resource.probe(SID, config)
    resource.start(SID, config)
    assert resource.probe(SID, config)
    wait_until(lambda: read_log(resource) == "hello\ntrouble\n")
    resource.stop(SID, config, 5)
    assert not service_pids(resource)
    assert not resource.probe(SID, config)


@needs(namespaces=True)
def test_service_on_a_read_only_disk_can_be_stopped_but_not_started(resource: ServiceCalls) -> None:
    resource.start(SID, CONFIG)
    with make_read_only(resource.home):
        resource.stop(SID, CONFIG, 5)
        assert not resource.probe(SID, CONFIG)
        with pytest.raises(ServiceError, match="Read-only file system"):
            resource.start(SID, CONFIG)


def test_running_service_is_not_started_again(resource: ServiceCalls) -> None:
    config = {"command": f"echo up; exec sleep {TOKEN}"}
    resource.start(SID, config)
    wait_until(lambda: find_pids(f"sleep\0{TOKEN}", "cmdline"))
    before = service_pids(resource)
    resource.start(SID, config)
    assert (service_pids(resource), read_log(resource)) == (before, "up\n")


def test_exited_service_is_not_running_and_leaves_no_zombie(resource: ServiceCalls) -> None:
    before = find_zombies()
    with pytest.raises(ServiceError, match=r"proc:web: exited right after its start; see .*web\.log"):
        resource.start(SID, {"command": ["true"]})
    assert not resource.probe(SID, {})
    assert find_zombies() <= before


@pytest.mark.parametrize(("number", "cause"), [(signal.SIGUSR1, "exit code 7"), (signal.SIGKILL, "signal 9")])
def test_crash_is_reported_with_its_exit_code(resource: ServiceCalls, number: int, cause: str) -> None:
    driver, config = ProcessDriver(resource.home, resource.node), {"command": "trap 'exit 7' USR1; sleep 300 & wait"}
    driver.start(SID, config)
    os.kill(judge(SID, driver.observe(SID, config)).list_main_pids()[0], number)
    wait_until(lambda: f"its main process has ended ({cause})" in judge(SID, driver.observe(SID, config)).explain())


def test_error_contains_the_last_log_line(resource: ServiceCalls) -> None:
    for word in ("old", "no such database"):
        with pytest.raises(ServiceError, match=f"exited right after its start: '{word}'; see"):
            resource.start(SID, {"command": f"echo {word}; echo; exit 3"})
    with pytest.raises(ServiceError, match="exited right after its start; see"):  # no output this time
        resource.start(SID, {"command": "exit 3"})


def test_services_do_not_see_each_other(resource: ServiceCalls) -> None:
    resource.start(SID, CONFIG)
    assert not resource.probe("proc:we", {}) | resource.probe("proc:web2", {})
    assert not ServiceCalls(resource.home.with_name("node2"), "node2").probe(SID, {})


def test_stop_of_an_unknown_service_succeeds(resource: ServiceCalls) -> None:
    resource.stop(SID, {}, None)
    assert not resource.probe(SID, {})


def test_log_is_capped_while_the_service_has_it_open(
    resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(service_logs, "LOG_CAP_BYTES", 6)
    wait = f"until [ -e {tmp_path}/capped ]; do sleep 0.02; done"
    resource.start(SID, {"command": f"echo first; echo second; {wait}; echo third; exec sleep {TOKEN}"})
    wait_until(lambda: read_log(resource) == "first\nsecond\n")
    cap_logs(resource.home)
    (tmp_path / "capped").touch()
    wait_until(lambda: read_log(resource) == "third\n")
    cap_logs(resource.home)
    assert read_log(resource) == "third\n"
    assert (resource.home / "services" / "proc%3Aweb.log.1").read_text() == "econd\n"


def test_service_cannot_fill_the_disk_beyond_the_end_of_its_log(resource: ServiceCalls) -> None:
    keep_size, length = 1, service_logs.SPACE_CAP_BYTES + 1  # FALLOC_FL_KEEP_SIZE
    call = f"fallocate(1, {keep_size}, ctypes.c_long(0), ctypes.c_long({length}))"
    resource.start(
        SID, python_service(f"import ctypes, time; print(ctypes.CDLL(None).{call}, flush=True); time.sleep(300)")
    )
    wait_until(lambda: read_log(resource) == "0\n")
    log = resource.home / "services" / "proc%3Aweb.log"
    assert log.stat().st_blocks * 512 > service_logs.SPACE_CAP_BYTES
    cap_logs(resource.home)
    assert log.stat().st_blocks == 0
    assert log.with_name(f"{log.name}.1").read_text() == "0\n"


# ------------------------------------------------------------------------------------------------- what a service gets


def test_missing_secret_is_named(resource: ServiceCalls, tmp_path: Path) -> None:
    """It prevents the start, but neither a check nor a stop."""
    config = {**CONFIG, "environment": {"PASSWORD": {"file": f"{tmp_path}/none"}}}
    ProcessDriver.validate(SID, config)
    with pytest.raises(ServiceError, match=f"cannot read the secret in {tmp_path}/none: No such file"):
        resource.start(SID, config)
    assert not resource.probe(SID, config)
    resource.stop(SID, config, None)


def test_service_has_a_clean_environment(
    resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """It inherits no descriptors or systemd variables from this process, nor the signals that Python ignores."""
    monkeypatch.setenv("HACORE_NODE", "the-node's-marker")
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/systemd/notify")
    (tmp_path / "password").write_text("s3cret\n")
    variables = {"COLOUR": "green", "PASSWORD": {"file": f"{tmp_path}/password"}}
    config = {"command": f"exec sleep {TOKEN}", "directory": "/usr", "environment": variables}
    leaked = os.dup(0)
    os.set_inheritable(leaked, True)
    try:
        resource.start(SID, config)
    finally:
        os.close(leaked)
    wait_until(lambda: find_pids(f"sleep\0{TOKEN}", "cmdline") & service_pids(resource))
    (pid,) = service_pids(resource)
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


STUBBORN = {"command": "trap '' TERM; echo ready; while :; do sleep 0.2; done"}

CLOSES_ALL = python_service(  # identified by its environment only
    """
import os, time
if os.fork(): os._exit(0)
os.setsid()
print("ready", flush=True)
os.closerange(0, 4096)
time.sleep(300)
"""
)

DROPS_EVERYTHING = python_service(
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

FIRST_THREAD_ENDS = python_service(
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

HARD_TO_STOP = [STUBBORN, DAEMON, CLOSES_ALL, DROPS_EVERYTHING, FIRST_THREAD_ENDS]


@pytest.mark.usefixtures("search")
@pytest.mark.parametrize("config", HARD_TO_STOP)
def test_service_is_found_and_stopped(resource: ServiceCalls, config: dict[str, Any]) -> None:
    is_daemon = config in (DAEMON, CLOSES_ALL, FIRST_THREAD_ENDS)
    if is_daemon:
        leave_daemon(resource, config)
    else:
        resource.start(SID, config)
    wait_until(lambda: "ready" in read_log(resource))
    time.sleep(0.05)
    if is_daemon:
        assert_broken(resource)
    else:
        assert resource.probe(SID, config)
    resource.stop(SID, config, 0.2)
    assert not service_pids(resource) | find_pids(TOKEN, "cmdline")
    assert not resource.probe(SID, config)


def test_sigkill_is_sent_only_after_the_timeout(resource: ServiceCalls) -> None:
    resource.start(SID, {"command": "trap 'sleep 0.3; echo bye; exit' TERM; echo ready; while :; do sleep 0.01; done"})
    wait_until(lambda: read_log(resource))
    resource.stop(SID, {"stop_timeout_s": 5}, None)
    assert read_log(resource).endswith("bye\n")


def test_script_gets_sigterm_before_its_children(resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch) -> None:
    send_signal, find = procfs.send_signal, process_search.with_descendants

    def send_slowly(process: procfs.Process, number: int) -> None:
        send_signal(process, number)
        time.sleep(0.1)

    resource.start(SID, {"command": "trap 'echo bye; exit' TERM; sleep 0.02; sleep 300 & echo ready; wait"})
    wait_until(lambda: read_log(resource))
    monkeypatch.setattr(procfs, "send_signal", send_slowly)
    monkeypatch.setattr(process_search, "with_descendants", lambda roots: sorted(find(roots), reverse=True))
    resource.stop(SID, {"stop_timeout_s": 5}, None)
    assert read_log(resource).endswith("bye\n")


def test_frozen_service_can_stop_in_order(resource: ServiceCalls) -> None:
    resource.start(
        SID, python_service("import os, signal; print('ready', flush=True); os.kill(os.getpid(), signal.SIGSTOP)")
    )
    wait_until(lambda: read_log(resource))
    time.sleep(0.05)
    before_s = time.monotonic()
    resource.stop(SID, {}, 30)
    assert time.monotonic() < before_s + 15


FORKS_ENDLESSLY = python_service(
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
    resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        service_processes, "KILL_WAIT_S", 60.0
    )  # on a busy machine its process is often gone before it is found
    with suppress(ServiceError):  # its main process exits
        resource.start(SID, FORKS_ENDLESSLY)
    wait_until(lambda: read_log(resource))
    for _ in range(100):
        assert_broken(resource)
    resource.stop(SID, {}, 0)
    assert not resource.probe(SID, {})


def test_service_with_surviving_processes_is_not_reported_as_stopped(
    resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As if its processes were in an uninterruptible sleep, or invisible to this user."""
    resource.start(SID, CONFIG)
    with monkeypatch.context() as patch:
        patch.setattr(service_processes, "KILL_WAIT_S", 0.1)
        patch.setattr(procfs, "send_signal", lambda *_: None)
        patch.setattr(ControlGroup, "kill", lambda _: None)
        with pytest.raises(ServiceError, match=r"its processes run: \d+ \(sleep\), despite SIGKILL"):
            resource.stop(SID, {}, 0)
        patch.setattr(procfs, "read_process", lambda _: None)
        with pytest.raises(ServiceError, match="not visible to this user"):
            resource.stop(SID, {}, 0)
    assert resource.probe(SID, {})


def test_unreadable_processes_are_an_error(resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(24, "Too many open files")

    with monkeypatch.context() as patch:
        patch.setattr(procfs, "pids", full)
        with pytest.raises(ServiceError, match=r"^proc:web: .*Too many open files"):
            resource.probe(SID, {})
