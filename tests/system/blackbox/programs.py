"""The programs of test services, and the record of their runs. The kernel's locks show which of them are alive."""

from __future__ import annotations

import fcntl
import shutil
from pathlib import Path

from tests.system.blackbox.checker import Run

SCRIPTS = Path(__file__).parent


def install_programs(path: Path) -> None:
    """Put service.sh and the OCF agent lab:agent below ``path``, which the scripts must find in the variable LAB."""
    for name in ("flags", "locks", "ocf/resource.d/lab"):
        (path / name).mkdir(parents=True)
    (path / "runs").touch()
    shutil.copy(SCRIPTS / "service.sh", path)
    shutil.copy(SCRIPTS / "agent.sh", path / "ocf/resource.d/lab/agent")


def read_runs(path: Path) -> list[Run]:
    """Return all runs so far, in the order of their starts."""
    lines = (path / "runs").read_text().split("\n")[:-1]
    return [
        Run(program, node, _is_locked(path / "locks" / run), was_alone=copy == "alone")
        for run, program, node, copy in map(str.split, lines)
    ]


def _is_locked(path: Path) -> bool:
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False
