"""The trace of every simulated run of hacore's protocol is checked. tracing.py lets a test defer or omit that."""

from __future__ import annotations

import inspect
from collections.abc import Collection, Iterator
from typing import Any

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import PropertyDeclaration
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.simulator_core import SimulatorCore
from hacore_lab.sim.state_checker import SafetyChecker
from hacore_lab.trace_check.checker import find_problems
from hacore_lab.trace_check.reader import Traces
from tests.simulation.memory_traces import record_in_memory

HACORE_TABLES = dict(TABLES)
FOREIGN_PROTOCOL_OPTIONS = frozenset({"tables", "crm", "lrm", "mux", "worker"})
"""A simulator with one of these options uses other tables or daemons than hacore's."""


def is_hacore_protocol(sim: Simulator, options: Collection[str]) -> bool:
    return FOREIGN_PROTOCOL_OPTIONS.isdisjoint(options) and HACORE_TABLES == TABLES and sim.timing.is_safe()


@pytest.fixture(autouse=True)
def traces_of_simulated_runs(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[list[tuple[Simulator, Traces]]]:
    """Record the traces of a test's simulated runs, and check them at its end.

    A run that has violated a safety property is left out. With ``--no-trace-check``, traces are recorded only for a
    test that takes them as an argument.
    """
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

    is_wanted = request.fixturename in inspect.signature(request.function).parameters
    if getattr(request, "param", is_wanted or not request.config.getoption("--no-trace-check")):
        monkeypatch.setattr(Simulator, "__init__", recording_init)
        monkeypatch.setattr(SafetyChecker, "fail", recording_fail)
    yield runs
    monkeypatch.undo()
    for sim, traces in runs:
        if sim not in broken and traces.by_daemon:
            assert [*map(str, find_problems(traces))] == [], f"seed {sim.seed}"


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run a case that is a search anyway only once: with traces."""
    items[:] = [item for item in items if not {"retraced", "search"} <= {mark.name for mark in item.iter_markers()}]
