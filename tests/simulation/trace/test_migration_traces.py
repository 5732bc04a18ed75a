"""The check of traces accepts the steps of a migration, but none that writes evidence about a node."""

from copy import deepcopy
from pathlib import Path

import pytest

from hacore.core.documents.document_keys import FORMAT_KEY
from hacore.core.documents.migrations import FORMAT
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.trace_writer import write_traces
from hacore_lab.trace_check.checker import check
from tests.simulation.trace.forgeries import TraceFiles, load, write


@pytest.fixture(scope="module")
def traces(tmp_path_factory: pytest.TempPathFactory) -> TraceFiles:
    sim, directory = Simulator(1), tmp_path_factory.mktemp("migration")
    with write_traces(sim, directory):
        sim.start_cluster({"vm:2": "n2"})
        sim.write(FORMAT_KEY, None)
        sim.run(45.0)
    assert sim.store.get(FORMAT_KEY) == {"number": FORMAT}
    assert check([directory]).problems == ()
    return load(directory)


@pytest.mark.parametrize(("key", "is_checked"), [("lrm/n2", True), ("heartbeat/n2", True), ("rules", False)])
def test_forged_step_is_found(traces: TraceFiles, tmp_path: Path, key: str, is_checked: bool) -> None:
    forged = deepcopy(traces)
    step = next(line for lines in forged.values() for line in lines if FORMAT_KEY in line.get("writes", ()))
    step["writes"][key] = {}
    if is_checked:
        step["checks"][key] = 1
    for number, lines in enumerate(forged.values()):
        write(tmp_path / f"{number}.jsonl", lines)
    assert any("must not write" in str(problem) for problem in check(sorted(tmp_path.iterdir())).problems)
