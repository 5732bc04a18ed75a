"""Loads softdog on a machine without a trusted watchdog, and reports if its hardware watchdog has gone missing.

The multiplexer checks each watchdog itself before it opens it, softdog too.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hacore.linux.external_programs import run_program
from hacore.node.config.machine import WatchdogDevice
from hacore.node.watchdogs import watchdog_info
from hacore.node.watchdogs.kernel_panic import enable_reboot_after_panic
from hacore.node.watchdogs.watchdog_device import choose_default, is_trusted

HARDWARE_MARK = "expects-hardware-watchdog"
"""The file in a node's state directory that distinguishes a fallback to softdog from a machine that was set up so."""

MODPROBE_TIMEOUT_S = 10.0


def provide_watchdog(configured: WatchdogDevice, home: Path) -> None:
    """Prepare the watchdog at each start of the node, so that an update or a fallback gets the same as a set-up."""
    if configured.device == "auto":
        _fall_back_if_needed(home)
    watchdog = configured.describe()
    if watchdog and watchdog.is_softdog:
        with suppress(OSError):  # as in a container; the doctor reports the settings that are missing
            enable_reboot_after_panic(watchdog.root)


def _fall_back_if_needed(home: Path) -> None:
    """Load softdog if the machine has no trusted watchdog."""
    if not (trusted := _list_trusted()):
        # If that fails, the LRM reports that it has no watchdog.
        run_program("modprobe", "softdog", timeout_s=MODPROBE_TIMEOUT_S, shows_output=True)
    is_set_up_with_softdog = len(trusted) == 1 and trusted[0].is_softdog
    with suppress(OSError):  # a full disk must not prevent the start
        if not (is_set_up_with_softdog or (home / HARDWARE_MARK).exists()):
            (home / HARDWARE_MARK).touch(0o600)


def has_fallen_back(device: str, home: Path) -> bool:
    """Whether softdog stands in for hardware: there is none, or it has appeared only after softdog was opened.

    ``device`` is the configured watchdog.
    """
    if device != "auto" or not (home / HARDWARE_MARK).exists():
        return False
    trusted = _list_trusted()
    return any(it.is_softdog and (len(trusted) == 1 or (it.active and choose_default(trusted) != it)) for it in trusted)


def _list_trusted() -> list[watchdog_info.WatchdogInfo]:
    return [*filter(is_trusted, watchdog_info.find_watchdogs(watchdog_info.SYSTEM_ROOT))]
