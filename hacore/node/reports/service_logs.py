"""Limits the size of the logs of ``proc`` and ``ocf`` services, so that a talkative one cannot fill the disk.

A service has its log open for appending. When the log is too long, its end is copied to ``SID.log.1`` and the log is
emptied in place, so the service continues at the new end. Lines that are written between these two steps are lost.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path

from hacore.linux.file_access import open_private

LOG_CAP_BYTES = 10 * 1024 * 1024
SPACE_CAP_BYTES = 4 * LOG_CAP_BYTES
"""The most space that a log may take on the disk. A service can reserve space beyond the end of its log (man 2
fallocate, FALLOC_FL_KEEP_SIZE); some file systems do so themselves, up to a few times the length."""
LOG_CHECK_INTERVAL_S = 1.0
LOG_RECHECK_INTERVAL_S = 0.1
"""After a log was too long: a service that logs endlessly writes hundreds of megabytes per second."""


def keep_logs_capped(home: Path) -> None:
    """Limit the size of the node's logs, forever. It may wait for the disk."""
    while True:
        time.sleep(LOG_RECHECK_INTERVAL_S if cap_logs(home) else LOG_CHECK_INTERVAL_S)


def cap_logs(home: Path) -> bool:
    """Shorten all logs of the node that are longer than LOG_CAP_BYTES; return whether there were any."""
    found = False
    for log in (home / "services").glob("*.log"):
        with suppress(OSError):
            status = log.stat()
            if status.st_size > LOG_CAP_BYTES or status.st_blocks * 512 > SPACE_CAP_BYTES:
                found = True
                _cap(log)
    return found


def locate_older_part(log: Path) -> Path:
    """Return the file that has the end of a log as it was before its last cut."""
    return log.with_name(f"{log.name}.1")


def _cap(log: Path) -> None:
    try:
        with log.open("rb") as source:
            source.seek(max(0, source.seek(0, os.SEEK_END) - LOG_CAP_BYTES))
            older = open_private(locate_older_part(log), os.O_WRONLY | os.O_TRUNC)
            with os.fdopen(older, "wb") as target:
                target.write(source.read(LOG_CAP_BYTES))
    finally:  # also if the disk is already full
        os.truncate(log, 0)
