"""Each benchmark has --json, which also reports a failure."""

import sys
from argparse import Namespace
from importlib import import_module

import msgspec
import pytest

from benchmarks import availability, rounds
from benchmarks.command_line import make_parser, run_benchmark
from hacore.admin.cli.json_output import ErrorAnswer, ErrorKind, JsonOutput
from tests.support.repository import ROOT

INTERNAL_PROGRAMS = {"benchmarks.pacemaker.idle_units", "benchmarks.pacemaker.operations"}
"""Only a benchmark runs them."""


def list_benchmarks() -> list[str]:
    programs = set()
    for path in (ROOT / "benchmarks").rglob("*.py"):
        if 'if __name__ == "__main__":' in path.read_text():
            programs.add(".".join(path.relative_to(ROOT).with_suffix("").parts))
    return sorted(programs - INTERNAL_PROGRAMS)


@pytest.mark.parametrize("module", list_benchmarks())
def test_benchmark_has_json(module: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(sys, "argv", ["", "--json", "--no-such-option"])
    assert import_module(module).main() == 2
    assert msgspec.json.decode(capsys.readouterr().out, type=ErrorAnswer).error.kind is ErrorKind.USAGE


def test_rounds_are_reported(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setattr(sys, "argv", ["", "--json"])
    monkeypatch.setattr(rounds, "SIZES", [(3, 6)])
    monkeypatch.setattr("gc.collect", lambda: 0)  # with all tests loaded, it takes longer than the rounds
    assert rounds.main() == 0
    rows = msgspec.json.decode(capsys.readouterr().out, type=rounds.RoundsReport).rows
    assert [(row.nodes, row.services) for row in rows] == [(3, 6)] * 8


@pytest.mark.thorough
def test_availability_is_reported(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    fault = "a service crashes"
    monkeypatch.setattr(sys, "argv", ["", "--json"])
    monkeypatch.setattr(availability, "GROUPS", {"crashes": {fault: availability.FAULTS[fault]}})
    monkeypatch.setattr(availability, "SEEDS", [0])
    monkeypatch.setattr(availability, "OBSERVED_S", 30.0)
    assert availability.main() == 0
    report = msgspec.json.decode(capsys.readouterr().out, type=availability.AvailabilityReport)
    assert report.faults[fault]["hacore"] == availability.measure_run(fault, 0, "hacore")
    assert report.totals == {"crashes": report.faults[fault]}


@pytest.mark.parametrize(
    ("problem", "kind", "exit_code"),
    [
        (None, ErrorKind.CHECK_FAILED, 3),
        (AssertionError(), ErrorKind.FAILED, 1),
        (KeyboardInterrupt(), ErrorKind.ABORTED, 1),
    ],
)
def test_failed_run_reports_what_it_has_measured(
    problem: BaseException | None,
    kind: ErrorKind,
    exit_code: int,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def measure(_: Namespace, output: JsonOutput) -> int:
        print("a table")
        output.answer = {"rows": [1]}
        if problem:
            raise problem
        return 3

    monkeypatch.setattr(sys, "argv", ["", "--json"])
    assert run_benchmark(make_parser(""), measure) == exit_code
    answer = msgspec.json.decode(capsys.readouterr().out)
    assert (answer["rows"], answer["error"]["kind"], answer["error"]["exit_code"]) == ([1], kind, exit_code)
