"""Writes to the disk with the node's state regularly. Otherwise its fault would show only at the next start."""

from __future__ import annotations

import os
from math import inf
from pathlib import Path

from hacore.linux.clock import now_s
from hacore.linux.file_access import open_private
from hacore.linux.tasks import BackgroundTask

PROBE_INTERVAL_S = 10.0
MAX_WRITE_S = 10.0
"""A disk that needs longer for one small write hangs."""


def write_probe(file: Path) -> None:
    """Write one byte, and wait until it is on the disk. Raises OSError."""
    with os.fdopen(open_private(file, os.O_WRONLY | os.O_DSYNC), "wb") as opened:
        opened.write(b"\n")


class StateDiskWatch:
    """Detects for the LRM that the disk hangs. One that refuses writes is only a warning of the reporter."""

    def __init__(self, home: Path) -> None:
        self._file = home / "disk-probe"
        self._deadline_s = inf
        self._task = BackgroundTask(self._probe, "probe the state disk", expected=(OSError,))

    @property
    def is_hanging(self) -> bool:
        return now_s() > self._deadline_s

    def probe_if_due(self) -> None:
        """Begin a write. Does not wait."""
        self._task.start_if_due(PROBE_INTERVAL_S)

    def _probe(self) -> None:
        self._deadline_s = now_s() + MAX_WRITE_S
        try:
            write_probe(self._file)
        finally:
            self._deadline_s = inf
