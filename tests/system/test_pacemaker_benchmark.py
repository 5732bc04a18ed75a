"""The comparison with Pacemaker measures all three systems, and ends at a double run."""

import subprocess
import sys

import msgspec
import pytest

from benchmarks.pacemaker.__main__ import DOUBLE_RUN_EXIT_CODE, MISSED_EXIT_CODE, main
from benchmarks.pacemaker.clusters import PACEMAKER_ROOT
from benchmarks.pacemaker.operations import Figures
from benchmarks.pacemaker.table import OLD, PACEMAKER, THIS, Comparison
from benchmarks.pacemaker.trials import TRIALS, Run, Trial
from hacore_lab.local import overlap_detector
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.needs import needs
from tests.support.processes import run_command, try_command
from tests.support.repository import ROOT

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.slow, pytest.mark.timed, pytest.mark.timeout(600)]


@needs("cc", str(PACEMAKER_ROOT))
@pytest.mark.parametrize(
    ("module", "row", "systems"),
    [
        ("benchmarks.pacemaker", "failover", [THIS, PACEMAKER]),
        ("benchmarks.pacemaker.speed", "move", [THIS, OLD, PACEMAKER]),
    ],
)
@pytest.mark.once
def test_each_system_is_measured(module: str, row: str, systems: list[str]) -> None:
    options = ["--rows", row, "--systems", *systems, "--runs", "1", "--json"]
    run = try_command(sys.executable, "-m", module, *options, cwd=ROOT)
    comparison = msgspec.json.decode(run.stdout, type=Comparison)
    (measured,) = comparison.rows
    scores = [system.score for system in measured.systems.values() if system.score is not None]
    assert len(scores) == len(systems), run.stdout + run.stderr
    assert run.returncode == (MISSED_EXIT_CODE if comparison.has_missed_target else 0)


@pytest.mark.search
def test_start_and_failover_of_many_services_reset_no_healthy_node() -> None:
    command = [sys.executable, "-m", "benchmarks.pacemaker", "--systems", THIS, "--rows", "crowd", "--runs", "1"]
    run_command(*command, cwd=ROOT)


@pytest.mark.search
def test_double_run_ends_the_benchmark(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    def start_second_copy(run: Run) -> Figures:
        serve = [sys.executable, overlap_detector.__file__, "serve", str(run.cluster.detector_dir), "proc:service1"]
        with subprocess.Popen([*serve, "node2"]) as copy:
            run.cluster.wait_for("the second copy", lambda: run.cluster.detector_events("overlap"))
            copy.kill()
        return {"interrupted": 0}

    monkeypatch.setitem(TRIALS, "network", Trial(start_second_copy))
    monkeypatch.setattr(sys, "argv", ["", "--systems", "this", "--rows", "network", "pause", "--jobs", "1", "--json"])
    assert main() == DOUBLE_RUN_EXIT_CODE
    network, pause = msgspec.json.decode(capsys.readouterr().out, type=Comparison).rows
    assert (network.systems[THIS].problem, network.is_met) == ("proc:service1 ran twice", False)
    assert (pause.systems, pause.is_met) == ({}, None)
