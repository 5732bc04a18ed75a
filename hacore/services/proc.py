"""Services of type ``proc``: a command that hacore runs on this node itself, without a service manager.

Theory of operation. Whether a service runs is not recorded in any state file, because a starter may be killed between
starting the service and writing the record. Instead, its processes are found as
:mod:`hacore.services.service_processes` describes.

The service works while its main process lives, and has ended when all its processes have.

A service begins as a *launcher*: a shell that waits for a line from its starter. Meanwhile the starter puts it into the
service's control group, and records it as the main process. So the command runs only once it can be found. If the
starter dies earlier, the launcher reads the end of its input, and exits.

A lock on the service's lock file admits one starter or stopper at a time.
"""

from __future__ import annotations

import os
import pwd
import re
import shlex
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated

from msgspec import Meta, field

from hacore.core.evidence.observations import MainProcess, Observations, PendingStart, Processes, Software
from hacore.core.operations.driver import (
    Config,
    Containment,
    DataSources,
    Details,
    Inspectable,
    Killable,
    Packaged,
    ServiceError,
    Starters,
    Uses,
)
from hacore.core.protocol.reasons import select_last_lines
from hacore.linux import file_locks, process_search, procfs
from hacore.linux.file_access import make_private_directory, open_lock_file, open_private
from hacore.linux.priority import drop_protection
from hacore.linux.tasks import share_calls
from hacore.services import daemon_clients
from hacore.services.execution import raise_if_cancelled, wait_until
from hacore.services.execution.helper_process import SHELL_CANNOT_RUN_CODES, clean_environment
from hacore.services.service_processes import KILL_WAIT_S, ServiceProcesses, service_file
from hacore.services.settings import AbsolutePath, Environment, TypeSettings, read_text

LOG_END_BYTES = 16384
START_STOP_WAIT_S = 5.0 + daemon_clients.MAX_SETTLE_S
"""How long to wait for another start or stop of the same service, in addition to the timeout of a stop."""
EXEC_WAIT_S = 10.0
"""How long a start waits for the exec of the command, which may be on a disk that hangs."""
MIN_UPTIME_S = 0.3
"""A service that exits sooner than this after its start counts as failed to start."""

# The shell keeps its input until the exec, to restore it after the braces. So its end shows that the command runs.
_LAUNCHER = ["/bin/sh", "-c", 'read -r _ && cd -P "$1" || exit 126; shift; { exec "$@"; } < /dev/null', "sh"]

# Children of this process that may have to be reaped. Global, because resources are created for each request.
_children: dict[int, Path] = {}
"""Each with the log of its service."""
_exit_codes: dict[Path, int] = {}
"""By log: how the last of these children has ended, until a stop; negative for a signal. A new LRM gets none."""


class ProcSettings(TypeSettings, frozen=True):
    """The settings of a ``proc`` service."""

    command: Annotated[str | list[str], Meta(description="a shell command line or a list of strings")]
    directory: AbsolutePath = "/"
    user: Annotated[str, Meta(description="the name of a user on every node")] = ""
    environment: Environment = field(default_factory=dict)

    def __post_init__(self) -> None:
        is_empty = not self.command.strip() if isinstance(self.command, str) else not any(self.command[:1])
        if is_empty:
            raise ValueError("'command' is empty")
        for name in self.environment:
            # The launcher would silently drop it. A command line has always been subject to the rules of a shell.
            if isinstance(self.command, list) and not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII):
                raise ValueError(f"a shell cannot pass on the variable {name!r}; set it in the command, with env")

    @property
    def words(self) -> list[str]:
        """The program and its arguments."""
        return ["/bin/sh", "-c", self.command] if isinstance(self.command, str) else self.command


class ProcessDriver(Inspectable, Killable, Packaged):
    """Manages the ``proc`` services of a node. ``home`` is the node's directory; ``services`` below it has locks and
    logs.

    A service gets its id in the environment variable HACORE_SID, and the node in HACORE_NODE_NAME.
    """

    usage = (
        "proc:NAME       a shell command that stays in the foreground. Start it",
        "                with `exec`, so that the program itself gets SIGTERM.",
        "  --command TEXT, --user NAME; directory (default: /), environment.NAME",
    )
    settings = (ProcSettings,)
    is_identified_by_config = False
    stop_timeout_s = 10.0
    works_while_alive = runs_commands = True
    can_continue_elsewhere = False  # the launcher is one of the service's processes

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` if no service could be started from this configuration."""
        ProcSettings.parse(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return nothing: only its id identifies a command."""
        return Uses()

    def check_containment(self, sid: str, config: Config) -> Containment:
        """See :meth:`Killable.check_containment`."""
        return daemon_clients.check_clients(ServiceProcesses(self.home, sid).find_pids())

    def read_data_sources(self, sid: str, config: Config) -> DataSources:
        return DataSources(list_pids=ServiceProcesses(self.home, sid).find_pids)

    def read_details(self, sid: str, config: Config) -> Details:
        return ServiceProcesses(self.home, sid).details

    def observe_software(self, sid: str, config: Config) -> Software:
        """Return the program with which the command begins."""
        command = ProcSettings.get(sid, config, "command")
        words = command.strip().removeprefix("exec ").split() if isinstance(command, str) else command
        return Software(tuple(words[:1]))

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Return none: only the containers and guests that it declares can have one."""
        return Starters(())

    def observe(self, sid: str, config: Config) -> Observations:
        """Return the launch or the main process; if it has ended, all that may be left of the service."""
        processes = self._open_processes(sid)
        main = processes.read_main()
        if main is None:  # if the record was lost with its disk, the oldest process is the main process most likely
            if (remaining := processes.find_remaining()) is None:
                return [Processes("")]
            if not remaining:
                return [processes.observe()]
            main = procfs.sort_by_age(remaining)[0]
        if not procfs.is_alive(main):
            return [_describe_exit(processes.log), processes.observe()]
        is_launching = process_search.command_line(main)[: len(_LAUNCHER)] == _LAUNCHER  # its disk may hang
        return [PendingStart() if is_launching else MainProcess(is_alive=True, pid=main.pid)]

    def glance(self, sid: str, config: Config) -> Observations:
        """Return what hacore has left running here."""
        # Without a mark, the scan of all processes is saved.
        return self.observe(sid, config) if service_file(self.home, sid, ".mark").exists() else []

    def start(self, sid: str, config: Config) -> None:
        """Start the service unless it is running; returns once it has run for MIN_UPTIME_S, and has settled."""
        settings = ProcSettings.parse(sid, config)
        with self._start_stop_lock(sid, START_STOP_WAIT_S):
            former = self._open_processes(sid)
            if former.find_remaining() is not None:
                return
            former.forget()
            processes, log = ServiceProcesses(self.home, sid), former.log
            log_start = log.stat().st_size if log.exists() else 0
            self._launch(processes, settings)
            daemon_clients.settle(lambda: processes.cgroup.pids() or processes.find_pids(), MIN_UPTIME_S)
            if processes.is_main_alive():
                return
            advice = f"see `hacore logs {sid} --node {self.node}`"
            if self._open_processes(sid).find_remaining() is not None:
                advice = "its command must stay in the foreground"
            elif _exit_codes.get(log) in SHELL_CANNOT_RUN_CODES:
                advice = "fix that on each node, or correct the service with `hacore edit`"
            raise ServiceError("exited right after its start", sid, output=read_log_end(log, log_start), advice=advice)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Send SIGTERM to all processes of the service, and SIGKILL after the timeout."""
        with self._start_stop_lock(sid, timeout_s + KILL_WAIT_S + START_STOP_WAIT_S):
            return self._conclude_stop(sid, self._open_processes(sid).terminate(timeout_s))

    def kill(self, sid: str, config: Config) -> Observations:
        """See :meth:`Killable.kill`. Does not wait for other starters and stoppers."""
        return self._conclude_stop(sid, self._open_processes(sid).kill())

    def _conclude_stop(self, sid: str, survivors: Processes) -> Observations:
        _reap()
        _exit_codes.pop(service_file(self.home, sid, ".log"), None)
        return [survivors]

    def _open_processes(self, sid: str) -> ServiceProcesses:
        _reap()
        processes = ServiceProcesses(self.home, sid)
        processes.restore_mark()
        return processes

    @contextmanager
    def _start_stop_lock(self, sid: str, wait_s: float) -> Iterator[None]:
        """Keep out all other starters and stoppers of this service, in this process or another."""
        path = service_file(self.home, sid, ".lock")
        make_private_directory(path.parent)
        with os.fdopen(lock_fd := open_lock_file(path)):
            if not wait_until(lambda: file_locks.try_lock(lock_fd), wait_s, 0.01):
                raise ServiceError(f"another start or stop is still in progress after {wait_s:g} s", sid)
            try:
                yield
            finally:
                # Not just closed: another thread's child may have a copy until it has executed its program.
                file_locks.unlock(lock_fd)

    def _launch(self, processes: ServiceProcesses, settings: ProcSettings) -> None:
        """Return when the command has been executed, or the launcher has ended."""
        gate, launcher_input = socket.socketpair()
        with gate:
            with launcher_input:
                pid = self._spawn(processes, settings, launcher_input)
            processes.adopt_main(pid)
            drop_protection(pid)
            raise_if_cancelled()
            gate.settimeout(EXEC_WAIT_S)
            try:
                with suppress(ConnectionError):  # the launcher has ended, and its log says why
                    gate.send(b"\n")
                    gate.recv(1)
            except TimeoutError:
                processes.kill()
                raise ServiceError(f"its command was not executed within {EXEC_WAIT_S:g} s", processes.sid) from None

    def _spawn(self, processes: ServiceProcesses, settings: ProcSettings, launcher_input: socket.socket) -> int:
        """Start the launcher, and return its pid."""
        sid, log = processes.sid, processes.log
        switch, variables = _prepare_user(sid, settings.user)
        variables |= {name: read_text(sid, value) for name, value in settings.environment.items()}
        variables |= {"HACORE_SID": sid, "HACORE_NODE_NAME": self.node, **processes.create_mark()}
        with os.fdopen(open_private(log, os.O_WRONLY | os.O_APPEND), "ab") as output:
            launcher = subprocess.Popen(
                [*_LAUNCHER, settings.directory, *switch, *settings.words],
                env=clean_environment() | variables,
                stdin=launcher_input.fileno(),
                stdout=output,
                stderr=output,
                start_new_session=True,
                umask=0o022,
            )
        launcher.returncode = 0  # reaped in _reap, not by subprocess
        _exit_codes.pop(log, None)
        _children[launcher.pid] = log
        return launcher.pid


def _prepare_user(sid: str, name: str) -> tuple[list[str], dict[str, str]]:
    """Return the command prefix and the variables for running as this user. Unlike su, setpriv opens no session."""
    if not name:
        return [], {}
    try:
        user = pwd.getpwnam(name)
    except KeyError:
        raise ServiceError(
            f"this node has no user {name}", sid, advice=f"run `useradd --system {shlex.quote(name)}` on each node"
        ) from None
    if not (setpriv := shutil.which("setpriv")):
        raise ServiceError("the setting user needs the program setpriv", sid, advice="install util-linux")
    prefix = [setpriv, f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--init-groups", "--"]
    return prefix, {"HOME": user.pw_dir, "USER": name, "LOGNAME": name}


@share_calls
def _reap() -> None:
    """Reap the services that this process has started and that have exited."""
    with suppress(ChildProcessError):  # this saves a call per service, unless another child of this process has exited
        while (exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) and exited.si_pid in _children:
            _reap_child(exited.si_pid)
        if not exited:
            return
    for pid in list(_children):
        _reap_child(pid)


def _reap_child(pid: int) -> None:
    try:
        reaped, status = os.waitpid(pid, os.WNOHANG)
        if reaped and (log := _children.pop(pid, None)):
            _exit_codes[log] = os.waitstatus_to_exitcode(status)
    except ChildProcessError:  # reaped elsewhere in this process
        _children.pop(pid, None)


def _describe_exit(log: Path) -> MainProcess:
    if (code := _exit_codes.get(log)) is None:
        return MainProcess(is_alive=False)
    cause = f"signal {-code}" if code < 0 else f"exit code {code}"
    return MainProcess(is_alive=False, text=f"its main process has ended ({cause})")


def read_log_end(log: Path, offset: int = 0) -> str:
    """Return the last lines that were written to a file since it had the size ``offset``. Raises OSError."""
    with log.open("rb") as file:
        size = file.seek(0, os.SEEK_END)
        if offset > size:  # the log was rotated
            offset = 0
        position = file.seek(max(offset, size - LOG_END_BYTES))
        text = file.read(size - position).decode(errors="replace")
    if position > offset:  # the first line may begin within a secret, whose rest would not be recognised
        text = text.partition("\n")[2]
    return select_last_lines(text)
