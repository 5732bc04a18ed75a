"""The changes to the operating system: units, and the watchdog's kernel module."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path

from hacore.config.machine import SYSTEM_DIRECTORY
from hacore.drivers.watchdogs import sysfs
from hacore.drivers.watchdogs.selection import choose_default, is_trusted
from hacore.errors import OperationFailedError, RefusedError
from hacore.linux.file_access import replace_file

MODULE_FILE = Path("/etc/systemd/system/hacore.service.d/watchdog.conf")
MODULE_SETTINGS = """\
# Written by hacore. /etc/modules-load.d would skip a module that the distribution has blacklisted.
[Service]
ExecStartPre=-modprobe {module}
"""


def check_system(directory: Path) -> None:
    """Raise RefusedError unless this process can set up the units."""
    if os.geteuid() != 0:
        raise RefusedError("setting up a machine needs root; run this with sudo")
    if directory.resolve() != SYSTEM_DIRECTORY.resolve():
        raise RefusedError(f"hacore.service uses {SYSTEM_DIRECTORY}, not {directory}; add -C {SYSTEM_DIRECTORY}")
    if not has_unit("hacore"):
        raise RefusedError("systemd has no hacore.service; install it as docs/deploy.md shows")


def run_systemctl(*words: str) -> bool:
    """Return whether the command succeeds."""
    return _succeeds("systemctl", *words)


def has_unit(name: str) -> bool:
    return run_systemctl("cat", name)


def is_active(unit: str) -> bool:
    return run_systemctl("is-active", unit)


def start_unit(unit: str, *, restart: bool = False) -> None:
    """Start a unit now and at every boot. Raises OperationFailedError."""
    for words in (("daemon-reload",), ("enable", unit), ("restart" if restart else "start", unit)):
        if not run_systemctl(*words):
            raise OperationFailedError(
                f"`systemctl {' '.join(words)}` failed; see `journalctl -u {unit}`, then repeat this command"
            )


def load_watchdog_module() -> str:
    """Load the best module that gives this machine a watchdog, now and at each start of hacore, and return its name.

    Returns "" if the machine has a hardware watchdog already, or if no module helps, which the doctor then reports.
    """
    if (watchdog := _find_trusted_watchdog()) and (MODULE_FILE.exists() or not watchdog.is_softdog):
        return ""
    MODULE_FILE.parent.mkdir(parents=True, exist_ok=True)
    for module in sysfs.driver_modules(sysfs.SYSTEM_ROOT):
        replace_file(MODULE_FILE, MODULE_SETTINGS.format(module=module).encode(), 0o644)  # first: we may be interrupted
        watchdog = _find_trusted_watchdog() if _succeeds("modprobe", module) else None
        if watchdog and (module == "softdog" or not watchdog.is_softdog):
            return module
    MODULE_FILE.unlink()
    return ""


def _find_trusted_watchdog() -> sysfs.WatchdogInfo | None:
    watchdog = choose_default(sysfs.find_watchdogs(sysfs.SYSTEM_ROOT))
    return watchdog if watchdog and is_trusted(watchdog) else None


def _succeeds(*command: str) -> bool:
    with suppress(FileNotFoundError):
        return subprocess.run(command, capture_output=True, check=False).returncode == 0
    return False
