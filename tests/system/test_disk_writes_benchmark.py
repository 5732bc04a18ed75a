"""An idle cluster changes pmxcfs no more often than Proxmox VE HA does."""

from pathlib import Path

import pytest

from benchmarks.disk_writes import measure_hacore
from tests.support.needs import needs_fuse
from tests.support.pmxcfs.pmxcfs_cluster import pmxcfs_cluster

PVE_CHANGES_PER_MINUTE = 96
"""Measured on the real pmxcfs."""


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.timeout(600)
@needs_fuse
@pytest.mark.search
def test_idle_cluster_makes_no_more_changes_than_proxmox_ha(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pmxcfs_cluster(tmp_path) as pmxcfs:
        pmxcfs.set_environment(monkeypatch.setenv)
        assert 0 < measure_hacore(pmxcfs, 30)[0] <= PVE_CHANGES_PER_MINUTE
