"""A plug-in of pytest for searches: the mark ``once``, and a log from which the next run continues.

With ``--search-log``, the cases that have run least often come first. So a run continues where the last one has ended,
also if cases were added or removed in between.
"""

import signal
import time
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest

EARLIER_RUNS = pytest.StashKey[Counter[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--search-log", type=Path, help="Continue after the cases in this file, and add the new ones.")
    parser.addoption("--search-minutes", type=float, default=float("inf"), help="Begin no case after this time.")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[EARLIER_RUNS] = Counter()
    if log := config.getoption("--search-log"):
        log.touch()
        config.stash[EARLIER_RUNS].update(line.split(" ", 2)[2] for line in log.read_text().splitlines())
        config.pluginmanager.register(Turn(config, log))


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, Any, Any]:
    """Apply ``once``. This hook sees all cases of one function, also if the command selects only some."""
    collected = yield
    if isinstance(collected, list) and collected and (mark := collected[0].get_closest_marker("once")):
        cases = {case.callspec.id if hasattr(case, "callspec") else "": case for case in collected}
        tests = set(mark.args or list(cases)[:1])
        if unknown := tests - cases.keys():
            raise pytest.UsageError(f"{collected[0].originalname} has no case {', '.join(sorted(unknown))}")
        for name in cases.keys() - tests:
            cases[name].add_marker(pytest.mark.search)
    return collected


@pytest.fixture
def lap(request: pytest.FixtureRequest) -> int:
    """How often the case has run before. An endless search derives new seeds from that."""
    return request.config.stash[EARLIER_RUNS][request.node.nodeid]


class Turn:
    """One run of a search. Each line of its log has the outcome, the seconds and the name of a case."""

    def __init__(self, config: pytest.Config, log: Path) -> None:
        self._config, self._log = config, log
        self._until_s = time.monotonic() + 60 * config.getoption("--search-minutes")
        self._reports: dict[str, list[pytest.TestReport]] = {}
        self._outcomes: set[str] = set()
        self._is_interrupted = False

    def pytest_sessionstart(self) -> None:
        signal.signal(signal.SIGINT, self._interrupt)

    def _interrupt(self, *_: object) -> None:
        """Remember the signal. A command that a case runs may catch it, and so make the case fail."""
        self._is_interrupted = True
        raise KeyboardInterrupt

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items.sort(key=lambda item: self._config.stash[EARLIER_RUNS][item.nodeid])

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self) -> bool | None:
        """Pass over the remaining cases once the time is up."""
        return True if self._is_interrupted or (self._outcomes and time.monotonic() > self._until_s) else None

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.setdefault(report.nodeid, []).append(report)
        if report.when != "teardown" or self._is_interrupted:
            return
        reports = self._reports.pop(report.nodeid)
        outcome = min((each.outcome for each in reports), key=["failed", "skipped", "passed"].index)
        self._outcomes.add(outcome)
        if not hasattr(self._config, "workerinput"):  # the main process of xdist gets the reports of all workers
            with self._log.open("a") as file:
                print(outcome, f"{sum(each.duration for each in reports):.1f}", report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """An interrupt neither hides nor causes a failure. A search whose cases were all skipped has not passed."""
        if "failed" in self._outcomes:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        elif self._is_interrupted:
            session.exitstatus = pytest.ExitCode.INTERRUPTED
        elif self._outcomes == {"skipped"}:
            session.exitstatus = pytest.ExitCode.NO_TESTS_COLLECTED
