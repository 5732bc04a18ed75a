"""The fence devices that fail this machine's queries. A pair's outdated password once showed only in the failover.

Each failing device has a file that monitors without privileges can read. So `hacore status` and the metrics also have
the error while the store is down, whether the CRM or the takeover has asked the device. The LRM publishes the files.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hacore.core.evidence.reset import DeviceSettings
from hacore.core.protocol.reasons import shorten_reason
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import replace_file
from hacore.node.fence_agents import DEVICE_SUFFIX, name_device

DIRECTORY = "monitor"
MAX_AGE_S = 300.0
"""Each failed query rewrites its file. An older one is that of a device that has been removed."""


def record_answer(home: Path, target: str, device: DeviceSettings, problem: str) -> None:
    """Record why a query of a device of the node ``target`` has failed; with "", that it has succeeded."""
    path = home / DIRECTORY / name_device(target, device)
    with suppress(OSError):
        if problem:
            replace_file(path, shorten_reason(problem).encode(), 0o640)
        elif path.exists():
            path.unlink()


def read_problems(home: Path) -> dict[str, str]:
    """Return the error of each device whose last query has failed, by :func:`name_device`."""
    problems = {}
    with suppress(OSError):
        for path in sorted((home / DIRECTORY).glob(f"*{DEVICE_SUFFIX}")):
            with suppress(FileNotFoundError):
                if time_of_day_s() - path.stat().st_mtime < MAX_AGE_S:
                    problems[path.name] = path.read_text(errors="replace")
    return problems
