"""Kill a whole tree of processes, and nothing else.

A process may leave its parent, its session and its process group, but not its *subreaper* (man 2 prctl,
PR_SET_CHILD_SUBREAPER): an orphan is adopted by its nearest ancestor that is one. So all descendants of a subreaper are
found below it for as long as it is alive. The tree is killed in three steps:

1. Stop the root (SIGSTOP): from now on no orphan can leave the tree, and the root reaps nothing.
2. Stop everything found below the root, and repeat until a pass finds nothing new: now nothing forks any more, and no
   process of the tree sees others die.
3. Kill everything below the root; once nothing is left there, kill the root.

If the root is not a subreaper, this holds too, except for orphans created during step 2.

Signals are sent by pidfd, so none can hit another process that has been given the pid meanwhile.
"""

from __future__ import annotations

import ctypes
import os
import signal
import time
from collections.abc import Callable, Collection, Iterator

from hacore.linux.clock import now_s
from hacore.linux.procfs import Process, children, is_alive, pids, read_file, read_process, send_signal

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36

MAX_STEP_S = 0.05
"""How long one step of a kill may search for new processes."""

STEPS_BEFORE_FORCED_KILL = 20
"""After this many steps that still found new processes, the stopped ones are killed although others still run."""

_libc = ctypes.CDLL(None, use_errno=True)


def _prctl(option: int, value: int) -> None:
    if _libc.prctl(option, value, 0, 0, 0) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def become_subreaper() -> None:
    """Adopt every orphan among this process's descendants. Survives exec, is not inherited by fork.

    The caller must then also reap children that it did not start (man 2 prctl, PR_SET_CHILD_SUBREAPER).
    """
    _prctl(PR_SET_CHILD_SUBREAPER, 1)


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process (SIGKILL) when its parent dies; at once if it is dead already.

    ``parent`` is the pid that the parent read with getpid before it forked. It must have forked in its main thread: the
    kernel watches that thread. Survives exec, but not that of a set-user-id program (man 2 prctl, PR_SET_PDEATHSIG).
    """
    _prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:  # it died before prctl
        os.kill(os.getpid(), signal.SIGKILL)


def reap() -> Iterator[tuple[int, int]]:
    """Reap all children that have ended, adopted ones too, and yield their pids and exit codes."""
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return
        if pid == 0:
            return
        yield pid, os.waitstatus_to_exitcode(status)


def descendants(pid: int) -> list[int]:
    """Return the pids of the living descendants of ``pid``, without ``pid`` itself."""
    return sorted(process.pid for process in _find_descendants(pid) if is_alive(process))


def kill_descendants(pid: int, timeout_s: float = 5.0) -> None:
    """Kill all descendants of the subreaper ``pid``. Returns and raises like :meth:`TreeKill.finish`."""
    TreeKill.of_descendants(pid, ()).finish(timeout_s, f"processes below {pid}")


def kill_marked(name: str, *values: str, timeout_s: float = 5.0) -> int:
    """Kill the processes that were started with one of ``NAME=VALUE`` in their environment, and their descendants.

    The caller and its ancestors are excluded. Returns how many processes were found. A process that has overwritten its
    own environment, and whose marked ancestors are all dead, is not found. Raises TimeoutError if some survive.
    """
    marks = {f"{name}={value}".encode() for value in values}
    kill = TreeKill(lambda: _find_marked(marks))
    kill.finish(timeout_s, f"processes marked with {name}")
    return sum(1 for process in kill.seen if process.start_ticks)


class TreeKill:
    """Kills processes in short steps that never wait, for event loops.

    ``find`` returns the current set of processes to kill. ``root`` is stopped first and killed last.
    """

    def __init__(self, find: Callable[[], set[Process]], root: Process | None = None) -> None:
        self.seen: set[Process] = set()
        self._find = find
        self._root = root
        self._steps = 0

    @classmethod
    def of_tree(cls, pid: int) -> TreeKill:
        """Kill ``pid`` and all its descendants. It should be an unreaped child: another pid may have been reused."""
        root = read_process(pid)
        return cls(lambda: _find_descendants(pid), root) if root else cls(set)

    @classmethod
    def of_descendants(cls, pid: int, excluded: Collection[int]) -> TreeKill:
        """Kill the descendants of ``pid``, except those in ``excluded`` and their descendants."""
        return cls(lambda: _find_descendants(pid, excluded))

    def step(self) -> bool:
        """Do what is possible now; True once all processes are gone. Takes little more than MAX_STEP_S at most."""
        self._steps += 1
        found_all = self._stop_all()
        if not found_all and self._steps < STEPS_BEFORE_FORCED_KILL:
            return False
        living = self.survivors()
        for process in living:
            send_signal(process, signal.SIGKILL)
        if living or not found_all:
            return False
        if self._root is None:
            return True
        send_signal(self._root, signal.SIGKILL)
        return not is_alive(self._root)

    def finish(self, timeout_s: float, what: str) -> None:
        """Step until all processes are gone or zombies. Raises TimeoutError, about ``what``, if some survive, because
        they hang in the kernel or belong to another user."""
        until_s = now_s() + timeout_s
        while not self.step():
            if now_s() > until_s:
                raise TimeoutError(f"cannot kill {what}: {', '.join(str(pid) for pid in self.survivors())}")
            time.sleep(0.001)

    def survivors(self) -> list[Process]:
        """Return the processes found so far, without the root, that are still alive."""
        return [process for process in sorted(self.seen) if is_alive(process)]

    def _stop_all(self) -> bool:
        """Stop all processes; True if the last pass found no new one."""
        until_s = now_s() + MAX_STEP_S
        if self._root is not None:
            send_signal(self._root, signal.SIGSTOP)
        while new := self._find() - self.seen:
            for process in new:
                send_signal(process, signal.SIGSTOP)
            self.seen |= new
            if now_s() > until_s:
                return False
        return True


def _find_descendants(root: int, excluded: Collection[int] = ()) -> set[Process]:
    """Return the descendants of ``root``, zombies included, except those in ``excluded`` and their descendants.

    A child that vanished before it could be read is in the set with start time 0. It matches no process, but shows that
    the tree was changing, so that a caller that repeats this until nothing new is found does another pass.
    """
    found: dict[int, Process] = {}
    parents = [root]
    while parents:
        for pid in children(parents.pop()):
            if pid in found or pid in excluded:
                continue
            process = read_process(pid)
            if process is not None and (process.parent == root or process.parent in found):
                found[pid] = process
                parents.append(pid)
            else:
                found[pid] = Process(pid, 0)
    return set(found.values())


def _ancestors(pid: int) -> set[int]:
    """Return ``pid`` and the pids of all its ancestors."""
    found: set[int] = set()
    while pid and (process := read_process(pid)):
        found.add(pid)
        pid = process.parent
    return found


def _find_marked(marks: set[bytes]) -> set[Process]:
    """Return the processes that have one of ``marks`` in their environment, and their descendants."""
    excluded = _ancestors(os.getpid())
    found: set[Process] = set()
    for pid in pids():
        if pid in excluded:
            continue
        process = read_process(pid)  # before the environment: if the pid is reused in between, no process matches
        if process and marks.intersection((read_file(f"/proc/{pid}/environ") or b"").split(b"\0")):
            found |= {process} | _find_descendants(pid, excluded)
    return found
