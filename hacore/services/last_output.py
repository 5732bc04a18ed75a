"""The last lines that a service has printed, which usually show why it has failed."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from hacore.core.operations.driver import Inspectable, Part, ServiceDriver, ServiceError
from hacore.core.protocol.reasons import OUTPUT_LINES, select_last_lines
from hacore.services import known_secrets, systemd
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
    """Return the masked last lines of these units, or matches of the journal. Raises ServiceError and OSError."""
    # With --unit, the last lines would be systemd's own, which only repeat that the unit has failed.
    matches = [word if "=" in word else f"_SYSTEMD_UNIT={word}" for word in source.split()]
    command = ["journalctl", "--quiet", "--boot=0", "--output=cat", f"--lines={OUTPUT_LINES}", *matches]
    lines = select_last_lines(run(sid, command, JOURNAL_TIMEOUT_S).output)
    if lines:
        _remember_environment_files(sid, [word for word in source.split() if "=" not in word])
    return known_secrets.mask_output(lines)


def _remember_environment_files(sid: str, names: list[str]) -> None:
    with suppress(ServiceError):  # the journal may answer while systemd does not
        for unit in systemd.read_units(sid, names):
            for file, _may_be_missing in unit.environment_files:
                known_secrets.remember_environment_file(Path(file))
