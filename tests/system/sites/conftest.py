"""The package under test, and the table at the end of a run."""

from pathlib import Path

import msgspec
import pytest

from tests.support.packages import provide_package
from tests.support.repository import ROOT
from tests.system.sites.results import Result, format_failures, format_table

RESULTS_FILE = ROOT / "build/sites.json"


@pytest.fixture(scope="session")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return provide_package(tmp_path_factory.mktemp("package"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    reports = [report for outcome in ("passed", "xfailed", "failed") for report in terminalreporter.getreports(outcome)]
    reports.sort(key=lambda report: getattr(report, "start", 0))
    properties = [dict(getattr(report, "user_properties", ())) for report in reports]
    results = [msgspec.json.decode(found["result"], type=Result) for found in properties if "result" in found]
    if not results:
        return
    results.sort(key=lambda result: result.site)
    RESULTS_FILE.parent.mkdir(exist_ok=True)
    RESULTS_FILE.write_bytes(msgspec.json.format(msgspec.json.encode(results)))
    terminalreporter.section("the sites, as their clients see them")
    for line in (*format_table(results), "", *format_failures(results), "", f"All results are in {RESULTS_FILE}."):
        terminalreporter.write_line(line)
