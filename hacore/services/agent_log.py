"""The log of an OCF agent's actions, for ``hacore logs``. :mod:`hacore.node.reports.service_logs` limits its size."""

from __future__ import annotations

import os
import re
import time
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from hacore.linux.file_access import open_private
from hacore.services.execution.helper_process import HelperTimeoutError, ProcessResult


def log_action(path: Path, agent: str, action: str, outcome: str, result: ProcessResult | HelperTimeoutError) -> None:
    """Append the agent's output to the log, unless a monitor repeats the last entry."""
    header = f" {agent} {action}: {outcome}\n"
    output = "".join(f"{text.rstrip()}\n" for text in (result.output, result.errors) if text.strip())
    with suppress(OSError):  # a full disk must not change the result of an action
        path.parent.mkdir(parents=True, exist_ok=True)
        with os.fdopen(open_private(path, os.O_RDWR | os.O_APPEND), "a+b") as log:
            if action != "monitor" or not _is_last_entry(log, header, output):
                log.write((time.strftime("%Y-%m-%d %H:%M:%S") + header + output).encode())


def _is_last_entry(log: BinaryIO, header: str, output: str) -> bool:
    """Whether the log ends with this entry. Numbers in the output may differ, because agents print times and PIDs."""
    tail_bytes = 2 * len((header + output).encode())
    log.seek(max(0, log.seek(0, os.SEEK_END) - tail_bytes))
    _, found, last_output = log.read().decode(errors="replace").rpartition(header)
    return bool(found) and re.sub(r"\d", "", last_output) == re.sub(r"\d", "", output)
