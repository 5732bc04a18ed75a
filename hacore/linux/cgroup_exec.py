"""Runs a program, and keeps everything that it leaves running in a control group.

    python -m hacore.linux.cgroup_exec CGROUP PROGRAM [ARGUMENT ...]

CGROUP is the cgroup's file cgroup.procs; this process is in the cgroup already. Resource agents often start their
daemon with ``su``. Under systemd, PAM then moves it to the control group of a new session, and ``su -`` clears its
environment, so nothing shows to which service it belongs. But this process adopts all orphans below it (man 2 prctl,
PR_SET_CHILD_SUBREAPER), and so finds what the program has left and moves it back.

Containers stay in their control groups, because their engine monitors and limits them there.

After an upgrade of the package, running daemons of the previous release run this module: keep its name and arguments.

Exits with the program's exit code, or 128 and the number of the signal that ended it.
"""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from contextlib import suppress
from os import getpid
from pathlib import Path

from hacore.linux.procfs import become_subreaper, descendants, read_text


def main(cgroup: Path, command: list[str]) -> int:
    """Run the program. Returns the exit code for this process."""
    become_subreaper()
    # After a timeout the whole process group gets SIGTERM: wait for the program all the same. Exec resets the handler.
    signal.signal(signal.SIGTERM, lambda *_: None)
    code = subprocess.call(command)
    seen: set[int] = set()
    while new := set(descendants(getpid())) - seen:  # until no process has forked before it was moved
        for pid in filter(_is_stray, new):
            with suppress(ProcessLookupError), cgroup.open("r+") as file:
                file.write(str(pid))
        seen |= new
    return code if code >= 0 else 128 - code


def _is_stray(pid: int) -> bool:
    """Whether the process is in a login session, or above the service's cgroup: in no cgroup made for it alone."""
    cgroup = _read_cgroup(pid)
    return re.fullmatch(r"session-.*\.scope", cgroup.name) is not None or cgroup in _read_cgroup(getpid()).parents


def _read_cgroup(pid: int) -> Path:
    return Path(read_text(f"/proc/{pid}/cgroup").rpartition("0::")[2].strip())


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
