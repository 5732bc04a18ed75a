"""An unprivileged user for tests, and a directory that this user can reach."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.needs import require
from tests.support.processes import run_captured

NOBODY_UID = 65534

needs_root = require("root's right to become another user", is_met=os.geteuid() == 0)


@pytest.fixture
def open_path() -> Iterator[Path]:
    """A directory that every user may enter and read, unlike ``tmp_path``."""
    path = Path(tempfile.mkdtemp())
    path.chmod(0o755)
    try:
        yield path
    finally:
        shutil.rmtree(path)


def run_as_nobody(*command: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a command as the unprivileged user."""
    return run_captured(command, cwd="/", user=NOBODY_UID, group=NOBODY_UID, extra_groups=())
