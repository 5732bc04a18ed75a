"""Launches a ``proc`` service: runs between the starter's spawn and the exec of the service's command.

Run as a plain file by :mod:`hacore.services.proc`, so it imports the standard library only:

    python -I -S launch.py LOCK REPORT CGROUP DIRECTORY COMMAND [ARGUMENT ...]

LOCK is the descriptor of the service's lock file. Its lock shows that a launch is in progress, and this program writes
into the file which process is the service's main process. The exec closes it: with it, a service could name any other
process. CGROUP is the file cgroup.procs of the service's control group, or empty. REPORT is a pipe to the starter. If
it gets a dot before it is closed, COMMAND runs. ``STEP ERRNO`` says at which step the launch failed, and why. If the
pipe is closed without either, this program died earlier.

After an upgrade of the package, running daemons of the previous release start this file: keep its path and arguments.
"""

# ruff: noqa: PTH106, PTH120, PTH123, SIM105 -- every start waits for this program; pathlib doubles its time

from __future__ import annotations

import _signal as signal  # type: ignore[import-not-found] # the module signal imports enum, which takes longer
import os
import sys
from itertools import pairwise


def write_pid_record(lock: int) -> None:
    """Write into the lock file which process is the service's main process: pid, start in clock ticks, boot id."""
    with open("/proc/self/stat", "rb") as file:
        start_ticks = file.read().rpartition(b")")[2].split()[19]
    with open("/proc/sys/kernel/random/boot_id", "rb") as file:
        boot = file.read().strip()
    line = b"%d %s %s\n" % (os.getpid(), start_ticks, boot)
    os.pwrite(lock, line, 0)
    os.ftruncate(lock, len(line))


def enter_cgroup(cgroup: str) -> None:
    """Move this process into the service's control group. If the kernel refuses, remove the cgroup: without one, the
    service is found by its environment."""
    if not cgroup:
        return
    try:
        with open(cgroup, "r+") as file:
            file.write("0")
    except OSError:
        try:
            os.rmdir(os.path.dirname(cgroup))
        except FileNotFoundError:
            pass


def reset_process_settings() -> None:
    """Reset scheduling, umask and OOM score: daemons may have priority and be exempt from the OOM killer, services
    not."""
    if os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK in (os.SCHED_FIFO, os.SCHED_RR):
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    os.umask(0o022)
    with open("/proc/self/oom_score_adj", "r+") as file:
        if int(file.read()) < 0:
            file.seek(0)
            file.write("0")


def main(lock: int, report: int, cgroup: str, directory: str, command: list[str]) -> int:
    """Become the service. Returns only if that fails, after the report."""
    step = "prepare"
    try:
        os.setsid()  # not by posix_spawn, which lacks that option in conda-forge's builds of Python
        kept = sorted((2, lock, report, os.sysconf("SC_OPEN_MAX")))
        for below, above in pairwise(kept):
            os.closerange(below + 1, above)
        os.set_inheritable(report, False)
        os.set_inheritable(lock, False)
        enter_cgroup(cgroup)
        reset_process_settings()
        write_pid_record(lock)
        # From /proc, not from os.environ: Python adds LC_CTYPE to its own environment in the C locale (PEP 538).
        with open("/proc/self/environ", "rb") as file:
            environment = dict(item.split(b"=", 1) for item in file.read().split(b"\0") if b"=" in item)
        step = "directory"
        os.chdir(directory)
        step = "command"
        os.write(report, b".")
        for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and exec would preserve that
            signal.signal(number, signal.SIG_DFL)
        os.execvpe(command[0], command, environment)
    except BrokenPipeError:
        pass  # the starter is dead; the next one finds that nothing runs, and starts the service again
    except OSError as error:
        os.write(report, f"{step} {error.errno}".encode())
    return 127


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3], sys.argv[4], sys.argv[5:]))
