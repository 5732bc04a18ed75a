"""While it simulates, ``hacore sim faults`` ends at a signal, and leaves no process behind."""

import subprocess
import sys
from signal import SIGINT, SIGTERM

import pytest

from benchmarks.pacemaker.usage import read_cpu_s
from hacore.linux.procfs import descendants
from tests.support.waiting import wait_until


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
