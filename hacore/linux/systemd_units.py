"""Starts and stops the units of hacore and its etcd."""

from __future__ import annotations

import subprocess
from contextlib import suppress

from hacore.core.errors import OperationFailedError


def run_program(*command: str, timeout_s: float | None = None) -> bool:
    """Return whether the program is installed, and succeeds in time."""
    with suppress(FileNotFoundError, subprocess.TimeoutExpired):
        return subprocess.run(command, capture_output=True, timeout=timeout_s, check=False).returncode == 0
    return False


def control_unit(verb: str, unit: str, *options: str) -> None:
    """Run a command of systemctl. Raises OperationFailedError."""
    if not run_program("systemctl", verb, *options, unit):
        raise OperationFailedError(f"`systemctl {verb} {unit}` failed; see `journalctl -u {unit}`, then try again")


def stop_unit(unit: str, timeout_s: float) -> None:
    """Stop a unit, and kill it if that takes longer than ``timeout_s``. Raises OperationFailedError."""
    if not run_program("systemctl", "stop", unit, timeout_s=timeout_s):
        run_program("systemctl", "kill", "--signal=KILL", unit)
        control_unit("stop", unit)


def reload_units() -> None:
    """Have systemd read changed files. Raises OperationFailedError."""
    if not run_program("systemctl", "daemon-reload"):
        raise OperationFailedError("`systemctl daemon-reload` failed; see `journalctl -e`, then try again")


def start_unit(unit: str, *, restart: bool = False) -> None:
    """Start a unit now and at every boot. Raises OperationFailedError."""
    reload_units()
    control_unit("enable", unit)
    control_unit("restart" if restart else "start", unit)
