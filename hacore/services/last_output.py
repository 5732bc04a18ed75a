"""The last lines that a service has printed, which usually show why it has failed."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hacore.core.operations.driver import Inspectable, Part, ServiceDriver, ServiceError
from hacore.core.protocol.reasons import OUTPUT_LINES, select_last_lines
from hacore.services.execution.helper_process import run
from hacore.services.proc import read_log_end

JOURNAL_TIMEOUT_S = 2.0


def read_last_output(driver: ServiceDriver, part: Part) -> str:
    """Return the end of the part's log or journal; "" if it has none, or that cannot be read."""
    if not (isinstance(driver, Inspectable) and driver.logs_own_output):
        return ""
    with suppress(ServiceError, OSError):
        source = driver.read_details(part.sid, part.config).output
        if isinstance(source, Path):
            return read_log_end(source)
        if source:
            return read_journal_end(part.sid, source)
    return ""


def read_journal_end(sid: str, source: str) -> str:
    """Return the last lines of these units, or of these matches of the journal. Raises ServiceError and OSError."""
    # With --unit, the last lines would be systemd's own, which only repeat that the unit has failed.
    matches = [word if "=" in word else f"_SYSTEMD_UNIT={word}" for word in source.split()]
    command = ["journalctl", "--quiet", "--boot=0", "--output=cat", f"--lines={OUTPUT_LINES}", *matches]
    return select_last_lines(run(sid, command, JOURNAL_TIMEOUT_S).output)
