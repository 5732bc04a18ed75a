"""An idle cluster changes pmxcfs no more often than Proxmox VE HA does."""

import json
import subprocess
import sys

import pytest

from tests.support.clusters.process_cluster import ROOT
from tests.support.needs import needs_fuse

PVE_CHANGES_PER_MINUTE = 96
"""Measured on the real pmxcfs."""


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.timeout(600)
@needs_fuse
def test_idle_cluster_makes_no_more_changes_than_proxmox_ha() -> None:
    command = [sys.executable, "-m", "benchmarks.disk_writes", "--json", "--stores", "pmxcfs", "--services", "30"]
    this, pve = map(json.loads, subprocess.check_output(command, cwd=ROOT).splitlines())
    assert 0 < this["changes_per_minute"] <= pve["changes_per_minute"] == PVE_CHANGES_PER_MINUTE
