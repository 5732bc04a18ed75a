"""Find and end the commands of a node's workers, also those of an LRM that was killed.

A command has the environment variable ``HACORE_COMMAND``, with the node's directory and its own pid and start time. So
no disk is needed. Daemons that the command leaves inherit the variable, but it does not name them.

A shell adds pid and start time before it becomes the command; until then, the directory alone identifies it. The shell
exits if the LRM is dead already, because the next LRM may have searched before the variable was visible.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from hacore.linux import process_search, procfs
from hacore.linux.clock import now_s
from hacore.linux.process_tree import TreeKill
from hacore.linux.procfs import Process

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
        for process in process_search.processes_newest_first()
        if process.session == process.pid
        and any(
            process_search.with_environment([process], os.fsencode(f"HACORE_COMMAND={home}{identity}"))
            for identity in ("", f" {process.pid} {process.start_ticks}")
        )
        and process_search.is_from_trusted_user(process)
    ]


def kill_command(pid: int) -> None:
    """Kill a child that is not reaped yet, its descendants and its process group; return only when all are gone."""
    tree = TreeKill.of_tree(pid)
    while not tree.step():
        time.sleep(POLL_INTERVAL_S)
    while _find_members({pid}):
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
        if process_search.with_environment(found, f"{MUST_FINISH_VARIABLE}=1".encode()):
            return False
        groups = {process.session for process in (*found, *filter(procfs.is_alive, self._left))}
        self._left = _find_members(groups) if groups else []
        for number in (signal.SIGTERM, signal.SIGKILL):
            for group in {process.session for process in self._left}:
                with suppress(ProcessLookupError):
                    os.killpg(group, number)
            until_s = now_s() + SIGNAL_WAIT_S
            while self._left and now_s() < until_s:
                time.sleep(POLL_INTERVAL_S)
                self._left = _find_members(groups)
        return not self._left


def _find_members(groups: Collection[int]) -> list[Process]:
    """Return the processes in the process groups of commands. Each group has the same number as its session."""
    members = []
    for process in process_search.processes_newest_first():
        with suppress(ProcessLookupError):
            if process.session in groups and os.getpgid(process.pid) == process.session:
                members.append(process)
    return members
