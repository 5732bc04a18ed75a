"""Kills the processes that a run of pytest leaves behind, however it ends.

A fixture cannot do that, because none is torn down after SIGTERM or SIGKILL. So all processes of a run inherit a mark
in their environment, and a guard outside of the run waits for its end. Machines with an environment of their own end
with the marked process that has started them. Each worker of xdist, and each nested run, adds its own mark and guard.
"""

import os
import select
import subprocess
import sys
import uuid

from hacore.linux.procfs import open_pidfd
from hacore_lab.local.process_kills import kill_marked
from tests.support.repository import ROOT

OUTSIDE_OF_RUN = ("setsid", "--fork", "env", "-i", f"PATH={os.environ['PATH']}")
"""The prefix of a command that no guard kills, and that no signal to the run reaches. It returns at once."""


def start_guard() -> None:
    """Have all processes that this one starts from now on killed when it has ended."""
    variable = f"HACORE_TEST_RUN_{uuid.uuid4().hex}"
    pidfd = open_pidfd(os.getpid())
    command = [*OUTSIDE_OF_RUN, sys.executable, "-m", __name__, str(pidfd), variable]
    subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, pass_fds=[pidfd], cwd=ROOT, check=True)
    os.close(pidfd)
    os.environ[variable] = "1"


if __name__ == "__main__":
    select.select([int(sys.argv[1])], [], [])
    kill_marked(sys.argv[2], "1")
