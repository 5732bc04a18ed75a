"""The reset of an outdated machine. In a PID namespace, the kernel ends the first process instead, with SIGHUP."""

import signal
import subprocess
import sys

from tests.support.needs import needs

RESET = """
import os
from pathlib import Path
from hacore.core.membership.generations import reset_machine
from hacore.node.runtime.member_host import run_steps

assert os.getpid() == 1
os.environ["PATH"] = "/nonexistent"
run_steps(Path(), reset_machine())
"""


@needs("unshare", namespaces=True)
def test_reset_runs_no_program() -> None:
    """systemctl would first write all buffers, and wait for stalled storage."""
    command = ["unshare", "--pid", "--fork", sys.executable, "-c", RESET]
    assert subprocess.run(command, check=False).returncode == -signal.SIGHUP
