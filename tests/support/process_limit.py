"""A machine that has run out of processes."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.needs import require

CGROUPS = Path("/sys/fs/cgroup")
PIDS_ROOT = CGROUPS / "pids" if (CGROUPS / "pids").exists() else CGROUPS


def can_limit_processes() -> bool:
    with suppress(OSError):
        has_controller = PIDS_ROOT != CGROUPS or "pids" in (CGROUPS / "cgroup.subtree_control").read_text()
        return has_controller and os.access(PIDS_ROOT, os.W_OK)
    return False


needs_process_limit = require("the controller pids of control groups", is_met=can_limit_processes())


@contextmanager
def forbid_new_processes(pids: list[int]) -> Iterator[None]:
    """Let these processes start neither threads nor other processes, as on a machine that has reached its limit."""
    group = PIDS_ROOT / f"hacore-test-{os.getpid()}"
    group.mkdir()
    try:
        (group / "pids.max").write_text("0")
        for pid in pids:
            with suppress(ProcessLookupError):
                (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for left in (group / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                (PIDS_ROOT / "cgroup.procs").write_text(left)
        group.rmdir()
