"""Files below a directory that stands for the root of a machine, as hacore reads them to find watchdogs."""

from __future__ import annotations

from pathlib import Path


def write_machine_files(root: Path, **files: str) -> Path:
    """Write files, each named by its path with ``__`` for the slashes."""
    for name, text in files.items():
        path = root / name.replace("__", "/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    return root


def sysfs_files(number: int, identity: str) -> dict[str, str]:
    """Return the device of a disarmed watchdog, and its description."""
    about = f"sys__class__watchdog__watchdog{number}"
    shown = {"identity": identity, "state": "inactive", "nowayout": "0"}
    return {f"dev__watchdog{number}": "", **{f"{about}__{name}": f"{text}\n" for name, text in shown.items()}}
