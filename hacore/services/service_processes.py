"""The processes of one service on this node: find all of them, and end them.

The processes in the service's *control group* belong to it, see :mod:`hacore.linux.control_group`. So do
processes that have the service's *mark*: the environment variable ``HACORE_SERVICE``, which ends with a random word.
Both are set before a process becomes the service, and the kernel passes them on in the fork itself. The mark finds
processes of root that have moved to another cgroup. Where control groups are unavailable, it is all there is, and
counts for processes of any user.

The main process of a ``proc`` service, its session, and all descendants count as well: under systemd, ``su`` moves its
process to another control group.

No other user can make a process count, and no service can make another process count. Only this user can enter the
cgroup, and read or write the files that contain the word (``SID.mark``) and the main process (``SID.lock``). Services
inherit neither of them.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from secrets import token_hex
from typing import TypeVar
from urllib.parse import quote

import msgspec

from hacore.core.evidence.observations import Processes, abbreviate
from hacore.core.operations.driver import Details
from hacore.linux import process_search, procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.control_group import create_cgroup, find_linked_cgroup
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.linux.procfs import Process
from hacore.services.execution import pause, record_kill

T = TypeVar("T")

KILL_WAIT_S = 10.0
"""How long to wait for processes to exit after SIGKILL: they may be in an uninterruptible sleep."""
CLEANUP_S = 5.0
"""How long a service gets to clean up after its killed containers."""

NEWEST_PROCESSES = 16
"""How many processes a kill examines one by one, before it relies on scans of all."""
MARK_VARIABLE = "HACORE_SERVICE"


def service_file(home: Path, sid: str, suffix: str) -> Path:
    """Return the path of a file about the service ``sid`` of the node whose files are below ``home``."""
    return home / f"services/{quote(sid, safe='')}{suffix}"


def write_service_file(path: Path, content: bytes) -> None:
    """Replace a file that only this user may access, and create its directory if necessary. Raises OSError."""
    make_private_directory(path.parent)
    replace_private(path, content)


def read_record(path: Path, kind: type[T], advice: str = "") -> T | None:
    """Return the content of a JSON file; None if there is none. Raises an OSError that ends with ``advice``."""
    try:
        return msgspec.json.decode(procfs.read_bytes(path), type=kind)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, msgspec.DecodeError) as problem:
        raise OSError(f"cannot read {path}: {problem}{advice}") from problem


class ServiceProcesses:
    """The processes of the service ``sid`` of the node whose files are below ``home``, a resolved path."""

    def __init__(self, home: Path, sid: str) -> None:
        self.home, self.sid = home, sid
        self._mark_file, self._lock_file = self.file(".mark"), self.file(".lock")
        self.log = self.file(".log")
        self.cgroup = find_linked_cgroup(self.file(".group"), f"hacore-{sid}")
        self._found: list[Process] = []
        """The result of the last search. Some of it cannot be found again once its parents have ended."""

    def file(self, suffix: str) -> Path:
        """Return the path of one of the service's files: ``.lock``, ``.log``, ``.group`` or ``.mark``."""
        return service_file(self.home, self.sid, suffix)

    @property
    def details(self) -> Details:
        return Details(self.log, self.cgroup.path)

    def read_mark(self) -> dict[str, str]:
        """Return the environment variable that marks the service's processes; empty if there can be none."""
        with suppress(FileNotFoundError, NotADirectoryError):
            return {MARK_VARIABLE: f"{self.home}/{self.sid}/{procfs.read_bytes(self._mark_file).decode()}"}
        return {}

    def create_mark(self) -> dict[str, str]:
        """Return the environment variable for processes that are about to be started."""
        if not self._mark_file.exists():
            write_service_file(self._mark_file, token_hex().encode())
        return self.read_mark()

    def restore_mark(self) -> None:
        """Recreate the mark of a running service if the disk that had it was replaced.

        Otherwise, without control groups, the service would be started a second time. One that has changed its user is
        not found.
        """
        if self.read_main():
            return  # it was started in this boot, and recorded on this disk
        beginning = os.fsencode(f"{self.home}/{self.sid}/")
        for value, pids in process_search.scan_environments(MARK_VARIABLE).items():
            is_own = value.startswith(beginning) and value != beginning
            if is_own and any(map(process_search.is_from_trusted_user, process_search.find_processes(pids))):
                write_service_file(self._mark_file, value.removeprefix(beginning))
                return

    def create_cgroup(self) -> Path | None:
        """Create the service's control group; see :func:`control_group.create_cgroup`."""
        return create_cgroup(self.file(".group"), f"hacore-{self.sid}")

    def forget(self) -> None:
        """Remove the cgroup and the mark. No process may be left; the next start makes new ones."""
        self.cgroup.remove()
        with suppress(OSError):  # on a disk that fails, it remains valid
            self._mark_file.unlink(missing_ok=True)

    def _select_own(self, processes: Collection[Process]) -> list[Process]:
        """Return those processes that are in the cgroup, or that have left it with the mark; if there is no cgroup, all
        that are marked."""
        inside = self.cgroup.pids()
        outside = self.select_marked(process for process in processes if process.pid not in inside)
        if self.cgroup.exists():
            outside = [*filter(process_search.is_from_trusted_user, outside)]
        return [process for process in processes if process.pid in inside] + outside

    def select_marked(self, processes: Iterable[Process]) -> list[Process]:
        """Return those processes that have the mark."""
        mark = self.read_mark().get(MARK_VARIABLE)
        return process_search.with_environment(processes, f"{MARK_VARIABLE}={mark}") if mark else []

    def _scan_marked(self) -> Collection[int]:
        """Return the pids that have had the mark during a scan of all processes."""
        mark = self.read_mark().get(MARK_VARIABLE)
        return process_search.scan_environments(MARK_VARIABLE).get(os.fsencode(mark), ()) if mark else ()

    def find(self) -> list[Process]:
        """Return all processes of the service."""
        return self._find(self._scan_marked())

    def _find(self, marked: Collection[int]) -> list[Process]:
        # Each pid is checked again after its process was read, because another process may have got it since the scan.
        found = self._select_own([*process_search.find_processes({*marked, *self.cgroup.pids()})])
        main = self.read_main()
        known = {process for process in (main, *self._found) if process}
        found += (it for it in process_search.find_processes(process.pid for process in known) if it in known)
        # A session's number is not reused while any process is in it. So if a process known to belong to the service is
        # in the session of its main process, the whole session belongs to the service.
        if main and any(process.session == main.pid for process in found):
            found += process_search.in_session(main.pid)
        self._found = process_search.with_descendants(found)
        return self._found

    def adopt_main(self, pid: int) -> None:
        """Put a child into the control group, and record it as the main process. Raises OSError.

        If the kernel refuses the former, the cgroup is removed: without one, the service is found by its mark.
        """
        if entrance := self.create_cgroup():
            try:
                entrance.write_text(str(pid))
            except OSError:
                with suppress(FileNotFoundError):
                    entrance.parent.rmdir()
        if main := procfs.read_process(pid):
            self._lock_file.write_text(f"{pid} {main.start_ticks} {boot_id()}\n")

    def read_main(self) -> Process | None:
        """Return the process that hacore has started last in this boot for a ``proc`` service. It may have ended."""
        with suppress(FileNotFoundError, NotADirectoryError, ValueError):
            pid, start_ticks, boot = procfs.read_bytes(self._lock_file).decode().split()
            if boot == boot_id():
                return Process(int(pid), int(start_ticks))
        return None

    def is_main_alive(self) -> bool:
        """Whether that process still runs."""
        return (main := self.read_main()) is not None and procfs.is_alive(main)

    def observe(self, within_s: float = 0.0) -> Processes:
        """Return the processes that are left after up to ``within_s``."""
        remaining = self.wait_for_end(within_s)
        return Processes("" if remaining is None else describe(remaining))

    def find_pids(self) -> set[int]:
        """Return the pids of all processes of the service."""
        return {process.pid for process in self.find()}

    def find_remaining(self) -> list[Process] | None:
        """Return the service's processes, or None if there are none left, and its cgroup is empty.

        The list is empty if the remaining processes are not visible to this user, or change too fast.
        """
        for _ in range(2):
            marked = self._scan_marked()
            if processes := self._find(marked):
                return processes
            if self.cgroup.is_populated() or self.is_main_alive():
                return []
            if not marked:
                return None
        # Other users may have the mark. But a process that has ended since the scan may have forked first.
        return None if all(map(process_search.find_process, marked)) else []

    def wait_for_end(self, within_s: float) -> list[Process] | None:
        """Wait until no process is left; return what :meth:`find_remaining` returns then, or after ``within_s``."""
        return self._await_end(self.find_remaining(), within_s)

    def _await_end(self, remaining: list[Process] | None, within_s: float) -> list[Process] | None:
        deadline_s = now_s() + within_s
        while remaining is not None and now_s() < deadline_s:
            _wait_for_exit(remaining, deadline_s)
            remaining = self.find_remaining()
        return remaining

    def terminate(self, timeout_s: float) -> Processes:
        """Send SIGTERM to all processes, and :meth:`kill` them after the timeout. Return those that have survived."""
        remaining = self.find_remaining()
        # Parents first: a script whose child has ended may exit before its own signal, and skip its cleanup.
        for process in procfs.sort_by_age(remaining or ()):
            procfs.send_signal(process, signal.SIGTERM)
            procfs.send_signal(process, signal.SIGCONT)
        if self._await_end(remaining, timeout_s) is not None:
            record_kill(f"it had not ended {timeout_s:g} s after SIGTERM")
            self._kill_containers()
            return self.kill()
        self.forget()
        return Processes("")

    def kill(self) -> Processes:
        """Send SIGKILL to all processes at once, and return those that have survived it."""
        processes = self.find()  # first, because some are found only through their parents
        if {process.pid for process in processes} <= self.cgroup.pids():  # much faster than freezing them one by one
            self.cgroup.kill()
            if processes:
                _wait_for_exit(processes, now_s() + KILL_WAIT_S)
        if (survivors := self._kill()) is None:
            self.forget()
            return Processes("")
        return Processes(f"{describe(survivors)}, despite SIGKILL")

    def _kill_containers(self) -> None:
        """Kill the processes in other PID namespaces first. Podman would keep their names if it died with them."""
        outside = {procfs.read_link("/proc/self/ns/pid"), ""}
        inside = [process for process in self.find() if procfs.read_link(f"/proc/{process.pid}/ns/pid") not in outside]
        if inside:
            procfs.signal_all(inside, signal.SIGKILL)
            self.wait_for_end(CLEANUP_S)

    def _kill(self) -> list[Process] | None:
        give_up_s = now_s() + KILL_WAIT_S
        while (remaining := self.find_remaining()) is not None and now_s() < give_up_s:
            self.cgroup.kill()
            frozen = self._freeze(remaining)
            procfs.signal_all(frozen, signal.SIGKILL)
            _wait_for_exit(frozen, min(give_up_s, now_s() + 0.5))
        return remaining

    def _freeze(self, processes: list[Process]) -> list[Process]:
        """Send SIGSTOP to the processes until no new ones appear, because one may fork between two scans."""
        self._freeze_newest()
        stopped: set[Process] = set()
        for _ in range(20):
            unstopped = set(processes) - stopped
            if not unstopped:
                break
            procfs.signal_all(unstopped, signal.SIGSTOP)
            stopped |= unstopped
            processes = self.find()
        return list(stopped)

    def _freeze_newest(self) -> None:
        """Send SIGSTOP to each of the newest processes that has the mark, as soon as it is found."""
        # A process that keeps forking and exiting is gone before a scan has finished. It is among the newest.
        for process in islice(process_search.processes_newest_first(), NEWEST_PROCESSES):
            if self.select_marked([process]) and self._select_own([process]):  # the cheap test first: most have no mark
                procfs.send_signal(process, signal.SIGSTOP)


def describe(processes: Collection[Process]) -> str:
    """Return pids and commands, such as ``812 (postgres), 813 (postgres)``."""
    names = [process_search.describe(process.pid) for process in sorted(processes)]
    return abbreviate(names) or "unknown, not visible to this user"


def _wait_for_exit(processes: list[Process], until_s: float) -> None:
    """Wait until all processes have exited (briefly, if there are none), or until ``until_s``."""
    pause_s = 0.002 if processes else 0.05
    while True:
        pause(min(pause_s, max(0.0, until_s - now_s())))
        if now_s() >= until_s or not any(map(procfs.is_alive, processes)):
            return
        pause_s = min(pause_s * 2, 0.05)
