"""While it simulates, ``hacore sim faults`` ends at a signal, and leaves no process behind."""

import os
import subprocess
import sys
from pathlib import Path
from signal import SIGINT, SIGTERM

import pytest

from hacore.linux.procfs import descendants
from tests.system.drivers.proc_services import wait_until


def read_cpu_s(pid: int) -> float:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11]) / os.sysconf("SC_CLK_TCK")


@pytest.mark.parametrize("number", [SIGINT, SIGTERM])
def test_signal_ends_the_workers(number: int) -> None:
    command = [sys.executable, "-m", "hacore", "sim", "faults", "--seeds", "100", "--minutes", "1440"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as campaign:
        try:
            wait_until(lambda: any(read_cpu_s(pid) > 0.5 for pid in descendants(campaign.pid)), within_s=60)
            campaign.send_signal(number)
            campaign.communicate(timeout=60)  # the workers have the pipe, too
        finally:
            campaign.kill()
    assert campaign.returncode != 0
