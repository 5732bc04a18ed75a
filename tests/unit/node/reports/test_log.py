"""The daemons' log: lines for operators, with a severity for systemd's journal."""

import os
import sys
from pathlib import Path

import pytest

from hacore.node.history.event_types import ERROR, INFO, NOTICE, WARNING, format_event, severity
from tests.support.processes import run_command
from tests.support.repository import ROOT

LOG_EVENT_SOURCE = """
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux.background_writer import BackgroundWriter
from hacore.node.reports.log import Log
background = BackgroundWriter()
Log("crm", background).log_event(EmitEvent("node_state", {"node": "beta", "from": "unknown", "to": "fence"}))
background.finish(20)
"""


@pytest.mark.parametrize("is_journal", [True, False])
def test_severity_is_written_only_for_the_journal(tmp_path: Path, is_journal: bool) -> None:
    with (tmp_path / "stderr").open("w") as stderr:
        here = os.fstat(stderr.fileno())
        stream = f"{here.st_dev}:{here.st_ino if is_journal else 0}"
        environment = {**os.environ, "JOURNAL_STREAM": stream}
        run_command(sys.executable, "-c", LOG_EVENT_SOURCE, stderr=stderr, env=environment, cwd=ROOT)
    text = "crm: node_state node=beta from=unknown to=fence\n"
    assert (tmp_path / "stderr").read_text() == f"<3>{text}" * is_journal + text * (not is_journal)


@pytest.mark.parametrize(
    ("event", "about", "grave"),
    [
        ("service_state", {"to": "error"}, ERROR),
        ("service_state", {"to": "started"}, INFO),
        ("start_failed", {"sid": "proc:web"}, WARNING),
        ("service_recovered", {}, NOTICE),
    ],
)
def test_severity(event: str, about: dict[str, str], grave: int) -> None:
    assert severity(event, about) == grave


def test_event_is_one_line() -> None:
    text = format_event("operation_failed", {"sid": "a:b", "problem": "x\n  y"})
    assert text == "operation_failed sid=a:b problem=x y"
