"""Restarts the machine with reboot(2)."""

from __future__ import annotations

import ctypes
import os

RB_AUTOBOOT = 0x01234567


def reboot_without_sync() -> None:
    """Restart the machine at once, and lose all unwritten buffers, as a watchdog's reset does. Raises OSError."""
    # `systemctl reboot --force --force` calls sync(2) first, which waits for stalled storage while services run.
    if ctypes.CDLL(None, use_errno=True).reboot(RB_AUTOBOOT) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot reset this machine: {os.strerror(number)}")
