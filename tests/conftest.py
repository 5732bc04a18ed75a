"""Fixtures for all tests: the trace of every simulated run of hacore's protocol is checked; skipped tests are listed.

Hypothesis tries the same examples each time, so that a change is not blamed for what was there before. ``make
test-long`` looks for new ones, and tries more.
"""

from __future__ import annotations

import ctypes
import gc
import signal
import subprocess
from collections import Counter
from collections.abc import Collection, Iterator
from typing import Any

import pytest
from hypothesis import settings

from hacore.protocol.properties import PropertyDeclaration
from hacore.protocol.tables import TABLES
from hacore.sim.safety_checker import SafetyChecker
from hacore.sim.simulator import Simulator
from hacore.sim.simulator_core import SimulatorCore
from hacore.sim.trace_writer import record_in_memory
from hacore.trace.check.runner import check_merged
from hacore.trace.merge import merge_traces
from hacore.trace.reader import Traces
from tests.support.needs import can_make_namespaces, check_needs

settings.register_profile("new", deadline=None)
settings.register_profile("same", deadline=None, derandomize=True, max_examples=30)
settings.load_profile("same")

CLONE_NEWNS = 0x20000
HACORE_TABLES = dict(TABLES)
FOREIGN_PROTOCOL_OPTIONS = frozenset({"tables", "crm", "lrm", "mux", "worker"})
"""A simulator with one of these options uses other tables or daemons than hacore's."""


def is_hacore_protocol(sim: Simulator, options: Collection[str]) -> bool:
    return FOREIGN_PROTOCOL_OPTIONS.isdisjoint(options) and HACORE_TABLES == TABLES and sim.timing.is_safe()


@pytest.fixture(autouse=True)
def traces_of_simulated_runs(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[tuple[Simulator, Traces]]]:
    """Record the traces of a test's simulated runs, and check them at its end, unless a run violated a safety
    property."""
    runs: list[tuple[Simulator, Traces]] = []
    broken: set[SimulatorCore] = set()
    original_init, original_fail = Simulator.__init__, SafetyChecker.fail

    def recording_init(sim: Simulator, *args: Any, **more: Any) -> None:
        original_init(sim, *args, **more)
        if is_hacore_protocol(sim, [name for name, given in more.items() if given]):
            runs.append((sim, record_in_memory(sim)))

    def recording_fail(checker: SafetyChecker, violated: PropertyDeclaration, text: str) -> None:
        broken.add(checker.sim)
        original_fail(checker, violated, text)

    monkeypatch.setattr(Simulator, "__init__", recording_init)
    monkeypatch.setattr(SafetyChecker, "fail", recording_fail)
    yield runs
    monkeypatch.undo()
    for sim, traces in runs:
        if sim not in broken and traces.by_daemon:
            assert [str(problem) for problem in check_merged(traces, merge_traces(traces)).problems] == [], (
                f"seed {sim.seed}"
            )


def pytest_sessionstart() -> None:
    """Hide the mounts of parallel tests from each other: a mount that appears during a start belongs to the service."""
    if can_make_namespaces() and ctypes.CDLL(None).unshare(CLONE_NEWNS) == 0:
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)


def pytest_configure() -> None:
    """Handle SIGINT: a shell's background job ignores it, which the processes of tests would inherit."""
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    check_needs(*item.iter_markers("needs"))


def pytest_collection_finish() -> None:
    """Freeze all imported objects: with long traces, garbage collection would take a third of the time."""
    gc.freeze()
    gc.set_threshold(20_000)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = terminalreporter.stats.get("skipped", [])
    for reason, count in Counter(report.longrepr[2] for report in skipped).most_common():
        terminalreporter.write_line(f"{count} skipped: {reason.removeprefix('Skipped: ')}")
