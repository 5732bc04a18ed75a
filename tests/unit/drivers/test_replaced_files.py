"""A package upgrade replaces hacore's files under running daemons, which then start the new helper programs."""

from pathlib import Path

import pytest

import hacore

STARTED_BY_RELEASED_DAEMONS = (
    "services/execution/launch.py",
    "proxmox/pmxcfs_worker.py",
    "linux/cgroup_exec.py",
    "node/trace/incident_files.py",
    "node/trace/trace_file.py",
)
"""The programs that daemons of version 0.1.0 start by their paths or module names."""


@pytest.mark.parametrize("path", STARTED_BY_RELEASED_DAEMONS)
def test_helper_program_stays_where_released_daemons_start_it(path: str) -> None:
    assert 'if __name__ == "__main__":' in (Path(hacore.__file__).parent / path).read_text()
