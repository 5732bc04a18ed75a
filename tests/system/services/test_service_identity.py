"""Which processes belong to a ``proc`` service: no other user and no service can influence that, nor can a file system
that has failed."""

import errno
import os
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from hacore.linux import process_search, procfs
from hacore.linux.clock import boot_id
from tests.support.needs import needs_control_groups, needs_fuse
from tests.support.other_user import NOBODY_UID, needs_root, open_path, run_as_nobody
from tests.support.processes import run_command, run_process
from tests.support.systemd_machine import ROOT
from tests.support.waiting import wait_until
from tests.system.services.proc_services import (
    SID,
    ProcService,
    find_sleepers,
    python_command,
)

__all__ = ["open_path"]


def running(
    *command: str, user: int = NOBODY_UID, variables: Mapping[str, str] | None = None
) -> AbstractContextManager[subprocess.Popen[bytes]]:
    """Run a command that prints a line, with no other environment variables; kill it in the end."""
    return run_process(*command, cwd="/", env=variables or {}, user=user, group=user, extra_groups=())


SLEEPER = ("/bin/sh", "-c", "echo; exec sleep 1000")


@needs_root
@pytest.mark.usefixtures("search")
def test_process_of_another_user_does_not_pass_for_the_service(open_path: Path) -> None:
    """It has the service's environment, as far as that is known to other users."""
    service = ProcService(open_path / "node1")
    service.start()
    wait_until(find_sleepers)
    (pid,) = find_sleepers()
    mark = service.open_processes().file(".mark")
    assert mark.exists()
    for secret in (f"/proc/{pid}/environ", mark):
        assert "Permission denied" in run_as_nobody("cat", secret).stderr
    known = {"HACORE_SERVICE": f"{service.home}/{SID}/"}
    with running(*SLEEPER, variables=known) as forger:
        os.kill(pid, 9)
        wait_until(lambda: not service.probe())
        service.start()
        assert find_sleepers()
        service.calls.stop(SID, {}, 1)
        assert not service.probe()
        assert forger.poll() is None


@needs_root
@needs_control_groups
def test_environment_does_not_count_where_control_groups_are_available(service: ProcService) -> None:
    """Even if the service has disclosed it to another user."""
    service.start()
    with running(*SLEEPER, variables=service.open_processes().read_mark()) as forger:
        service.calls.stop(SID, {}, 1)
        assert forger.poll() is None


WRITES_TO_ITS_DESCRIPTORS = """
import os, time
from contextlib import suppress
os.setgroups([]); os.setgid({user}); os.setuid({user})
for fd in map(int, os.listdir("/proc/self/fd")):
    with suppress(OSError):
        os.pwrite(fd, {record!r}, 0)
        os.ftruncate(fd, {size})
print("ready", flush=True)
time.sleep(1000)
"""


@pytest.mark.usefixtures("search")
@pytest.mark.parametrize("starts", [0, 1])
def test_running_service_is_found_after_the_loss_of_its_disk(service: ProcService, starts: int) -> None:
    """It is neither started a second time, nor left behind by a stop."""
    service.start()
    running = service.find_pids()
    service.home.rename(service.home.with_name("lost"))
    for _ in range(starts):
        service.start()
        assert service.probe()
        assert service.find_pids() == running
    service.stop(5)


@needs_root
@pytest.mark.usefixtures("search")
def test_service_cannot_name_another_process_as_its_own(service: ProcService) -> None:
    with running(*SLEEPER, user=0) as victim:
        process = procfs.read_process(victim.pid)
        assert process
        record = f"{process.pid} {process.start_ticks} {boot_id()}\n".encode()
        source = WRITES_TO_ITS_DESCRIPTORS.format(user=NOBODY_UID, record=record, size=len(record))
        service.start(python_command(source))
        service.wait_until_ready()
        service.stop(1)
        assert victim.poll() is None


@pytest.fixture
def mount(open_path: Path) -> Iterator[tuple[Path, Path, subprocess.Popen[bytes]]]:
    """A file system, the log of its requests, and its server."""
    point, log = open_path / "mount", open_path / "log"
    point.mkdir()
    with log.open("wb") as output:
        command = [sys.executable, "-m", "tests.support.fuse_file", str(point)]
        server = subprocess.Popen(command, cwd=ROOT, stdout=output, stderr=output)
    try:
        wait_until((point / "file").exists)
        yield point, log, server
    finally:
        server.kill()  # pending requests fail now
        server.wait()
        run_command("fusermount3", "-u", "-z", str(point))


@needs_fuse
@pytest.mark.usefixtures("search")
def test_file_systems_of_other_processes_are_not_accessed(
    service: ProcService, mount: tuple[Path, Path, subprocess.Popen[bytes]]
) -> None:
    """So it does not matter whether they answer, with an error or at all."""
    point, log, server = mount

    def use_service() -> None:
        service.start()
        assert service.probe()
        service.stop(1)
        assert holder.pid in process_search.with_open_files(device)
        assert holder.pid not in process_search.with_open_files(device + 1)

    device = point.stat().st_dev
    with running("/bin/sh", "-c", f"exec 3< {point}/file; cd {point}; echo; exec /bin/sleep 1000") as holder:
        before = log.read_text()
        use_service()
        assert log.read_text() == before
        file = Path(f"/proc/{holder.pid}/fd/3")
        file.stat()
        assert log.read_text() != before
        server.kill()
        server.wait()
        with pytest.raises(OSError, match=os.strerror(errno.ENOTCONN)):
            file.stat()
        use_service()
