"""Runs systemctl and the other programs that set a machine up."""

from __future__ import annotations

import subprocess
from contextlib import suppress


def run_program(*command: str, timeout_s: float | None = None) -> bool:
    """Return whether the program is installed, and succeeds in time."""
    with suppress(FileNotFoundError, subprocess.TimeoutExpired):
        return subprocess.run(command, capture_output=True, timeout=timeout_s, check=False).returncode == 0
    return False
