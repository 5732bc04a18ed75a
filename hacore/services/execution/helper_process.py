"""Run helper programs with a timeout: systemctl, resource agents, qm.

A helper runs in a session of its own. At the deadline its process group gets SIGTERM, and SIGKILL GRACE_S later. A
helper may leave a daemon behind that inherited its output, so :func:`run` waits for the exit of the helper, not for the
end of its pipes.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import IO

from msgspec import Struct

from hacore.core.operations.driver import ServiceError
from hacore.core.protocol.reasons import select_last_lines
from hacore.linux import process_search, procfs
from hacore.linux.clock import now_s
from hacore.linux.priority import ordinary_priority_prefix
from hacore.linux.procfs import Process, TreeKill, open_pidfd
from hacore.linux.tasks import Task
from hacore.services import known_secrets
from hacore.services.execution import CancelledError, current_operation, is_start_aborted, raise_if_cancelled

SIGNAL_WAIT_S = 0.3
"""How long orphans get to exit after each signal. It is short because the killed LRM's deadline is running."""
POLL_INTERVAL_S = 0.005
MUST_FINISH_VARIABLE = "HACORE_MUST_FINISH"
"""A driver sets this to 1 for a command that the next LRM must not kill, because another daemon would continue it."""

_MARK_SCRIPT = """[ "$PPID" = "$0" ] && read -r hacore_stat < /proc/self/stat || exit 126
mark() { HACORE_COMMAND="$HACORE_COMMAND $1 ${22}"; }; mark $hacore_stat; exec "$@"
"""


def mark_command(home: Path) -> tuple[list[str], dict[str, str]]:
    """Return the command prefix and the environment variable with which :func:`find_commands` finds a command."""
    return ["/bin/sh", "-c", _MARK_SCRIPT, str(os.getpid())], {"HACORE_COMMAND": str(home)}


def find_commands(home: Path) -> list[Process]:
    """Return the first process of each command that runs for the node whose files are below ``home``."""
    return [
        process
        for process in process_search.list_session_leaders()
        if any(
            process_search.with_environment([process], f"HACORE_COMMAND={home}{identity}")
            for identity in ("", f" {process.pid} {process.start_ticks}")
        )
        and process_search.is_from_trusted_user(process)
    ]


def kill_command(pid: int) -> None:
    """Kill a child that is not reaped yet, its descendants and its process group; return only when all are gone."""
    tree = TreeKill.of_tree(pid)
    while not tree.step():
        time.sleep(POLL_INTERVAL_S)
    while _list_process_groups({pid}):
        os.killpg(pid, signal.SIGKILL)
        time.sleep(POLL_INTERVAL_S)


class Orphans:
    """The commands that earlier LRMs of the node whose files are below ``home`` have left."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._left: list[Process] = []
        """Remembered because they cannot be found again once the first process of their command has ended."""

    def end(self) -> bool:
        """Send SIGTERM and then SIGKILL to their process groups; return whether none is left. Raises OSError."""
        found = [command for command in find_commands(self._home) if command.parent != os.getpid()]
        if process_search.with_environment(found, f"{MUST_FINISH_VARIABLE}=1"):
            return False
        sessions = {process.session for process in (*found, *filter(procfs.is_alive, self._left))}
        self._left = _list_process_groups(sessions) if sessions else []
        for number in (signal.SIGTERM, signal.SIGKILL):
            for session in {process.session for process in self._left}:
                _signal_group(session, number)
            until_s = now_s() + SIGNAL_WAIT_S
            while self._left and now_s() < until_s:
                time.sleep(POLL_INTERVAL_S)
                self._left = _list_process_groups(sessions)
        return not self._left


def _list_process_groups(sessions: Collection[int]) -> list[Process]:
    """Return the processes in the process groups of commands. Each has the same number as its session."""
    found = []
    for process in process_search.processes_newest_first():
        with suppress(ProcessLookupError):
            if process.session in sessions and os.getpgid(process.pid) == process.session:
                found.append(process)
    return found


GRACE_S = 2.0
"""Time from SIGTERM to SIGKILL, in which a helper can clean up."""
KILL_WAIT_S = 1.0
"""How long to wait for a helper's exit after SIGKILL: it may be in an uninterruptible sleep."""
CANCEL_POLL_INTERVAL_MS = 20
WATCH_INTERVAL_S = 1.0
OUTPUT_CAP_BYTES = 1024 * 1024
"""Of longer output, only the last part is kept."""
SHELL_CANNOT_RUN_CODES = (126, 127)
"""The exit codes with which a shell says that it could not execute a command."""
OOM_SCORE_PATH = Path("/proc/self/oom_score_adj")

_CHOOM_COMMAND = ["choom", "-n", "0", "--"]
# If the kernel refuses, the cgroup is removed: without one, processes are found by their environment.
_ENTER_CGROUP_COMMAND = ["/bin/sh", "-c", '{ echo 0 > "$0" || rmdir "${0%/*}"; } 2> /dev/null; exec "$@"']

# Variables that systemd sets for this daemon alone (systemd.exec(5), sd_notify(3)).
_OWN_VARIABLES = {
    "NOTIFY_SOCKET",
    "WATCHDOG_USEC",
    "WATCHDOG_PID",
    "LISTEN_PID",
    "LISTEN_FDS",
    "LISTEN_FDNAMES",
    "MAINPID",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "SYSTEMD_EXEC_PID",
    "CREDENTIALS_DIRECTORY",
    "RUNTIME_DIRECTORY",
}


class HelperTimeoutError(ServiceError):
    """A helper has not exited in time."""

    def __init__(self, text: str, session: int = 0, output: str = "", errors: str = "", *, subject: str = "") -> None:
        super().__init__(text, subject)
        self.session, self.output, self.errors = session, output, errors


class ProcessResult(Struct, frozen=True):
    """How a helper ended: its exit code (or minus the signal that ended it), and its output."""

    code: int
    output: str
    errors: str

    @property
    def reason(self) -> str:
        """Its last line of output, and its exit code."""
        lines = self._mask_last_lines().splitlines()
        return f"{lines[-1].strip()} (exit code {self.code})" if lines else f"exit code {self.code}"

    @property
    def last_lines(self) -> str:
        """The end of its output; "" if :attr:`reason` has all of it."""
        lines = self._mask_last_lines()
        return lines if "\n" in lines else ""

    def _mask_last_lines(self) -> str:
        return known_secrets.mask_output(select_last_lines(self.errors.strip() or self.output))

    def require_success(self, action: str, sid: str = "") -> str:
        """Return its output. Raises :class:`ServiceError` with the action and the reason, if it has failed."""
        if self.code != 0:
            raise ServiceError(f"{action}: {self.reason}", sid, output=self.last_lines)
        return self.output


def run(
    sid: str,
    command: Sequence[str],
    timeout_s: float,
    variables: Mapping[str, str] | None = None,
    cgroup: Path | None = None,
    *,
    leaves_daemons: bool = False,
    kills_rest: bool = False,
    is_abortable: bool = False,
    watch: Callable[[], None] = lambda: None,
    umask: int = -1,
) -> ProcessResult:
    """Run a helper until it exits, with ``variables`` added to the environment, in the control group whose file
    cgroup.procs is ``cgroup``. Daemons that the helper leaves are kept in the cgroup if ``leaves_daemons`` is set.
    With ``kills_rest``, what the helper leaves in its process group is killed. ``watch`` is called once per
    WATCH_INTERVAL_S, and ends the helper early by raising :class:`ServiceError`. With ``is_abortable``, the timeout
    expires early if the start is aborted. Set it only for the start's own command: its checks and cleanup must finish.
    The helper gets ``umask``, or by default that of this process.

    Raises :class:`ServiceError`, about ``sid``, if it cannot be run or has not exited within ``timeout_s``. Its task
    may have been done all the same. Nothing of its process group is left, unless the kernel cannot kill it.
    """
    raise_if_cancelled()
    operation = current_operation()
    prefix, mark = mark_command(operation.home) if operation else ([], {})
    try:
        if int(OOM_SCORE_PATH.read_text()) < 0:  # this daemon is exempt from the OOM killer, but a helper must not be
            prefix += _CHOOM_COMMAND
        prefix += ordinary_priority_prefix()
        if cgroup:
            prefix += [*_ENTER_CGROUP_COMMAND, str(cgroup)]
        if cgroup and leaves_daemons:
            prefix += [sys.executable, "-P", "-m", "hacore.linux.cgroup_exec", str(cgroup)]
        child = subprocess.Popen(
            [*prefix, *command],
            env={**clean_environment(), **(variables or {}), **mark},
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
            start_new_session=True,
            umask=umask,
        )
    except OSError as error:
        raise ServiceError(f"cannot run {command[0]}: {error.strerror}", sid) from error
    with closing(_Helper(child)) as helper:
        try:
            if not helper.watch_until_exit(timeout_s, watch, is_abortable=is_abortable):
                helper.terminate()
                text = f"'{' '.join(command)}' {describe_timeout(timeout_s)}"
                raise HelperTimeoutError(text, child.pid, *helper.decode_output(), subject=sid)
        except CancelledError:
            kill_command(child.pid)
            raise
        if kills_rest:
            _signal_group(child.pid, signal.SIGKILL)
        if leaves_daemons:
            helper.keep_pipes_open()
        return ProcessResult(child.wait(), *helper.decode_output())


def describe_timeout(timeout_s: float) -> str:
    """Return why a helper of the calling thread was ended, as the predicate of a sentence."""
    return "was aborted for a stop or move" if is_start_aborted() else f"timed out after {timeout_s:g} s"


def clean_environment() -> dict[str, str]:
    """Return this daemon's environment without the variables that are meant for the daemon alone."""
    return {name: value for name, value in os.environ.items() if name not in _OWN_VARIABLES}


def _signal_group(group: int, number: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(group, number)


def _discard_in_background(pipe: IO[bytes]) -> None:
    """Read the pipe until its writers have ended, and close it."""

    def discard() -> None:
        os.set_blocking(pipe.fileno(), True)
        while pipe.read(procfs.READ_BYTES):
            pass
        pipe.close()

    Task("output of a daemon", discard, lambda _: pipe.close()).start()


class _Helper:
    """A helper that was started. It is not reaped while it is awaited, so its number cannot be reused."""

    def __init__(self, child: subprocess.Popen[bytes]) -> None:
        self._child, self._pidfd = child, open_pidfd(child.pid)
        self._received = {pipe: b"" for pipe in (child.stdout, child.stderr) if pipe}
        self._ended: set[IO[bytes]] = set()
        self._events = select.poll()
        self._events.register(self._pidfd, select.POLLIN)
        for pipe in self._received:
            self._events.register(pipe, select.POLLIN)
            os.set_blocking(pipe.fileno(), False)

    def decode_output(self) -> list[str]:
        """Return its output and its errors."""
        return [data.decode(errors="replace") for data in self._received.values()]

    def watch_until_exit(self, within_s: float, watch: Callable[[], None], *, is_abortable: bool) -> bool:
        """Like :meth:`_read_until_exit`, with regular calls of ``watch``."""
        until_s = now_s() + within_s
        while not self._read_until_exit(min(until_s, now_s() + WATCH_INTERVAL_S)):
            if now_s() >= until_s or (is_abortable and is_start_aborted()):
                return False
            try:
                watch()
            except ServiceError:
                self.terminate()
                raise
        return True

    def terminate(self) -> None:
        """End its process group."""
        for number, wait_s in ((signal.SIGTERM, GRACE_S), (signal.SIGKILL, KILL_WAIT_S)):
            _signal_group(self._child.pid, number)
            self._read_until_exit(now_s() + wait_s)

    def keep_pipes_open(self) -> None:
        """Discard what the helper's daemons still write. vblade's first line has killed it with SIGPIPE."""
        for pipe in self._received.keys() - self._ended:
            _discard_in_background(os.fdopen(os.dup(pipe.fileno()), "rb", buffering=0))

    def close(self) -> None:
        self._child.poll()
        for pipe in self._received:
            pipe.close()
        os.close(self._pidfd)

    def _read_until_exit(self, until_s: float) -> bool:
        """Collect its output until it exits; False if it has not exited by ``until_s``."""
        while True:
            ready = dict(self._events.poll(CANCEL_POLL_INTERVAL_MS))
            raise_if_cancelled()
            # The exit is checked before the pipes are read, so they hold all that was written before it.
            for pipe, data in self._received.items():
                with suppress(BlockingIOError, KeyError):  # the pipe is empty, or has ended earlier
                    if not (more := os.read(pipe.fileno(), OUTPUT_CAP_BYTES)):
                        self._events.unregister(pipe)
                        self._ended.add(pipe)
                    self._received[pipe] = (data + more)[-OUTPUT_CAP_BYTES:]
            if self._pidfd in ready or now_s() >= until_s:
                return self._pidfd in ready
