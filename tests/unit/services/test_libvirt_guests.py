"""The type ``libvirt``, with a process for QEMU and a script for virsh. tests/system/engines has the real ones."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hacore.core.operations.driver import MoveFailedError
from hacore.linux import procfs
from hacore.services import engines, libvirt
from hacore.services.holds import find_held, make_hold
from hacore.services.libvirt import LibvirtDriver, guest
from hacore_lab.testing.driver_contract import DriverContract, ExampleService
from tests.support.processes import run_with_title
from tests.support.service_handle import ServiceHandle, fails, open_local
from tests.support.waiting import wait_until

SID = "libvirt:web"
VIRSH = """#!/bin/sh
cd "$(dirname "$0")"
[ "$1" = --connect ] || set -- --connect qemu:///system "$@"
place=here; [ "$2" = qemu:///system ] || place=target
echo "$place $3" >> calls
[ ! -e "fail-$3" ] || exit 1
set_state() { echo "<domstatus state='$1' reason='unknown'><domain/></domstatus>" > run/web.xml; }
case "$place $3" in
    "here create")
        rm -f ready; mkfifo ready
        setsid sh -c 'echo $$ > ready; read _ < forever' guest=web, < /dev/null > /dev/null 2>&1 &
        cat ready > run/web.pid
        case "$*" in *--paused*) set_state paused ;; *) set_state running ;; esac ;;
    "here migrate") case "$*" in *--suspend*) ;; *) touch twice ;; esac ;;
    "here resume") set_state running ;;
    "here shutdown") [ -e deaf ] || kill "$(cat run/web.pid)" ;;
    "here destroy") kill -KILL "$(cat run/web.pid)" ;;
    "here domuuid") echo 0b1c ;;
    "target list") [ ! -e defined ] || echo web ;;
    "target resume") grep -qs guest=web "/proc/$(cat run/web.pid)/cmdline" && touch twice; true ;;
esac
"""


class Host:
    """The files of libvirt. ``fail-COMMAND`` lets a command fail, and ``twice`` shows that both copies have run."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.config = {"file": str(path / "web.xml")}
        self.service = open_local(path, SID, self.config)
        self.driver = LibvirtDriver(path, "node1")

    def list_pids(self) -> list[int]:
        pids = map(int, procfs.read_text(self.path / "run/web.pid").split())
        return [pid for pid in pids if "guest=web" in procfs.read_text(f"/proc/{pid}/cmdline")]

    def crash(self) -> None:
        for pid in self.list_pids():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not guest.LibvirtGuest(SID, self.config).find_processes(), 60)

    def set_status(self, state: str, reason: str = "unknown", job: str = "none") -> None:
        status = f"<domstatus state='{state}' reason='{reason}'><job async='{job}'/></domstatus>"
        (self.path / "run/web.xml").write_text(status)

    def list_calls(self) -> list[str]:
        return (self.path / "calls").read_text().splitlines()


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    (tmp_path / "run").mkdir()
    (tmp_path / "virsh").write_text(VIRSH)
    (tmp_path / "virsh").chmod(0o755)
    (tmp_path / "web.xml").write_text("<domain><name>web</name></domain>")
    os.mkfifo(tmp_path / "forever")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(guest, "LOG_DIR", tmp_path)
    monkeypatch.setattr(libvirt, "REPEAT_INTERVAL_S", 0.05)
    monkeypatch.setattr(guest, "find_root", lambda: None)  # this machine may have a real guest of that name
    for module in (guest, engines):
        monkeypatch.setattr(module, "QEMU_PID_DIR", tmp_path / "run")
    for module in (libvirt, engines):
        monkeypatch.setattr(module, "LIBVIRT_DIR", tmp_path)
    yield (made := Host(tmp_path))
    made.crash()


@pytest.fixture
def running(host: Host) -> ServiceHandle:
    return host.service.start()


class TestContract(DriverContract):
    @pytest.fixture
    def service(self, host: Host) -> ExampleService:
        return ExampleService(SID, host.config, host.list_pids, host.crash)


def test_guest_that_ignores_the_shutdown_is_killed(host: Host, running: ServiceHandle) -> None:
    (host.path / "deaf").touch()
    running.stop(0.1)
    assert host.list_pids() == []


def test_guest_whose_start_was_interrupted_is_a_copy_and_is_never_resumed(host: Host) -> None:
    (host.path / "fail-resume").touch()
    with fails("virsh resume"):
        host.service.start()
    (host.path / "fail-resume").unlink()
    assert host.service("probe_copy")
    for method in ("probe", "start"):
        with fails("it is paused"):
            host.service(method)
    host.service.stop()
    assert host.list_calls().count("here resume") == 1


def test_paused_guest_is_locked_unless_its_disk_has_failed(host: Host, running: ServiceHandle) -> None:
    host.set_status("paused", "user")
    assert running.probe()
    assert host.driver.find_lock(SID, host.config, ())
    host.set_status("paused", "ioerror")
    assert not host.driver.find_lock(SID, host.config, ())
    with fails("ioerror"):
        running.probe()


def test_qemu_that_is_exiting_has_not_ended(host: Host) -> None:
    """It has lost its command line, but the kernel may still hold its writes."""
    with run_with_title("") as pid:
        (host.path / "run/web.pid").write_text(str(pid))
        assert host.service("probe_copy")
    assert not host.service("probe_copy")


def test_guest_whose_pid_file_cannot_be_read_has_not_ended(host: Host, running: ServiceHandle) -> None:
    pid_file = host.path / "run/web.pid"
    saved = pid_file.rename(host.path / "saved.pid")
    pid_file.symlink_to(pid_file)  # unlike a mode, a loop also keeps root from reading
    try:
        with fails("web.pid"):
            running.probe()
        with fails("web.pid"):
            running("stop", 0)
    finally:
        saved.replace(pid_file)


def test_guest_that_was_migrated_by_hand_has_not_ended(host: Host, running: ServiceHandle) -> None:
    host.crash()
    (host.path / "web.log").write_text("2026-01-01 00:00:00.000+0000: shutting down, reason=migrated\n")
    with fails("migrated without hacore"):
        running.probe()


@pytest.mark.usefixtures("running")
def test_target_is_resumed_only_after_the_end_of_the_source(host: Host) -> None:
    assert host.driver.migrate(SID, host.config, "node2")
    assert host.list_calls()[-1] == "target resume"
    assert not (host.path / "twice").exists()


def test_target_of_a_failed_migration_is_destroyed(host: Host, running: ServiceHandle) -> None:
    (host.path / "fail-migrate").touch()
    with pytest.raises(MoveFailedError):
        host.driver.migrate(SID, host.config, "node2")
    assert "target resume" not in host.list_calls()
    assert host.list_calls()[-1] == "target destroy"
    assert running.probe()


@pytest.mark.usefixtures("running")
def test_guest_is_not_migrated_to_a_node_that_could_start_it_by_itself(host: Host) -> None:
    (host.path / "defined").touch()
    with pytest.raises(MoveFailedError, match="could start it, too"):
        host.driver.migrate(SID, host.config, "node2")
    assert "here migrate" not in host.list_calls()


def test_definition_and_autostart_are_starters(host: Host) -> None:
    (host.path / "qemu/autostart").mkdir(parents=True)
    (host.path / "qemu/web.xml").symlink_to(host.path / "web.xml")
    assert host.service("check_starters").found
    assert not make_hold("guest:web").check_starters(SID).found
    (host.path / "qemu/autostart/web.xml").symlink_to(host.path / "web.xml")
    assert make_hold("guest:web").check_starters(SID).found


@pytest.mark.usefixtures("running")
def test_guest_is_held_until_its_copy_is_stopped(host: Host) -> None:
    assert list(find_held(["guest:web", "guest:no-such-guest"])) == ["guest:web"]
    make_hold("guest:web").stop_copy()
    assert host.list_calls()[-1] == "here destroy"
