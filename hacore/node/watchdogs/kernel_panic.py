"""Makes a kernel reboot after a panic. A panic stops softdog's timer, so the machine would stay down.

Source: ``panic`` and ``panic_on_oops`` in Documentation/admin-guide/sysctl/kernel.rst of the kernel.
"""

from __future__ import annotations

from pathlib import Path

from hacore.linux.file_access import read_attribute

PANIC_SETTINGS = {"panic": 5, "panic_on_oops": 1}
"""The seconds from a panic to the reboot, and that a kernel which has found itself damaged panics. 0 switches off."""


def list_missing_settings(root: Path) -> list[str]:
    """Return those of :data:`PANIC_SETTINGS` that are switched off on the machine with this root."""
    return [name for name in PANIC_SETTINGS if read_attribute(_locate(root, name)) == "0"]


def enable_reboot_after_panic(root: Path) -> None:
    """Switch the missing settings on, until the next boot. An operator's own delay stays. Raises OSError."""
    for name in list_missing_settings(root):
        _locate(root, name).write_text(f"{PANIC_SETTINGS[name]}\n")


def _locate(root: Path, name: str) -> Path:
    return root / "proc/sys/kernel" / name
