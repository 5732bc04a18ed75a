"""Starts and stops the units of hacore and its etcd. The steps raise OperationFailedError."""

from __future__ import annotations

import shlex

from hacore.core.errors import OperationFailedError
from hacore.core.membership.machine_requests import Systemctl
from hacore.core.protocol.requests import RequestGenerator


def control_unit(verb: str, unit: str, *options: str) -> RequestGenerator[None]:
    """Run a command of systemctl."""
    if not (yield from Systemctl((verb, *options, unit))):
        quoted = shlex.quote(unit)
        raise OperationFailedError(f"`systemctl {verb} {quoted}` failed; see `journalctl -u {quoted}`, then try again")


def stop_unit(unit: str, timeout_s: float) -> RequestGenerator[None]:
    """Stop a unit, and kill it if that takes longer than ``timeout_s``."""
    if not (yield from Systemctl(("stop", unit), timeout_s)):
        yield from Systemctl(("kill", "--signal=KILL", unit))
        yield from control_unit("stop", unit)


def reload_units() -> RequestGenerator[None]:
    """Have systemd read changed files."""
    if not (yield from Systemctl(("daemon-reload",))):
        raise OperationFailedError("`systemctl daemon-reload` failed; see `journalctl -e`, then try again")


def start_unit(unit: str, *, restart: bool = False) -> RequestGenerator[None]:
    """Start a unit now and at every boot."""
    yield from reload_units()
    yield from control_unit("enable", unit)
    yield from control_unit("restart" if restart else "start", unit)
