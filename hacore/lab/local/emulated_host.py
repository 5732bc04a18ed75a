"""An emulated machine of a local cluster: its power supply, its watchdog, and the start of its init process."""

from __future__ import annotations

import os
import signal
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn

from hacore.drivers.watchdogs.emulated import EmulatedWatchdog
from hacore.linux.file_access import open_private
from hacore.linux.process_tree import TreeKill, become_subreaper, die_with_parent
from hacore.linux.unix_socket import Connection

NODE_VARIABLE = "HACORE_NODE"
"""The environment variable of all processes of a node that contains the absolute path of the node's directory."""

CLUSTER_SIGNALS = (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP)
"""The signals that the local cluster's process handles, and that are reset to their defaults for an init."""


@dataclass(eq=False, slots=True)
class EmulatedHost:
    """A node's emulated machine. It is being powered off while ``kill`` is set; see :meth:`is_off`."""

    node: str
    path: Path
    watchdog: EmulatedWatchdog
    pid: int | None = None
    """The pid of its init, until that is reaped."""
    kill: TreeKill | None = None
    boot_at_s: float | None = None
    """When it boots after it was powered off. None: it stays off."""
    waiters: list[Connection] = field(default_factory=list)
    """Clients that are waiting for it to be off."""

    def is_off(self) -> bool:
        """Whether its init and all processes below it are gone."""
        return self.pid is None and self.kill is None

    def cut_power(self) -> None:
        """Stop all its processes at once; they are dead when ``kill`` has finished."""
        self.watchdog.power_cycle()
        if self.pid is not None and self.kill is None:
            self.kill = TreeKill.of_tree(self.pid)
            self.kill.step()

    def boot(self, command: list[str]) -> None:
        """Start the init. Raises OSError if the fork fails."""
        cluster_pid = os.getpid()
        old = signal.pthread_sigmask(signal.SIG_BLOCK, CLUSTER_SIGNALS)  # until the child has reset the handlers
        try:
            pid = os.fork()
            if pid == 0:
                _become_init(command, self.path, cluster_pid)
            self.pid = pid
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, old)


def _become_init(command: list[str], path: Path, cluster_pid: int) -> NoReturn:
    """In the child: create a session, open the console log, and exec the init. Exits with 127 if that fails."""
    try:
        os.setsid()
        die_with_parent(cluster_pid)
        become_subreaper()
        console = open_private(path / "console.log", os.O_WRONLY | os.O_APPEND)
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(console, 1)
        os.dup2(console, 2)
        for number in (*CLUSTER_SIGNALS, signal.SIGPIPE):  # Python ignores SIGPIPE, and exec would preserve that
            signal.signal(number, signal.SIG_DFL)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a restart request must not kill an init without a handler yet
        signal.pthread_sigmask(signal.SIG_UNBLOCK, CLUSTER_SIGNALS)
        os.execvpe(command[0], command, {**os.environ, NODE_VARIABLE: str(path)})
    except BaseException as problem:
        os.write(2, f"{command}: {problem}\n".encode())
    finally:
        os._exit(127)
