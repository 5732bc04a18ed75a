"""``hacore protocol trace`` accepts valid traces, and reports forged, malformed and unsafe ones."""

from __future__ import annotations

import json
from collections.abc import Callable
from copy import deepcopy
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hacore.admin.cli import main
from hacore.core.daemons.crm import Crm
from hacore.core.documents.document_keys import OWNERS, RESOURCES
from hacore.interlock.locks import agent_lock_key
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.sim.simulator import Simulator
from hacore_lab.trace_check.checker import check, find_problems
from hacore_lab.trace_check.conformance import check_steps
from hacore_lab.trace_check.reader import Traces, merge_traces, read_traces
from hacore_lab.trace_check.trace_safety import check_safety
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES
from tests.simulation.daemons.weakened_variants import VARIANTS, BlindFencingCrm, WeakenedVariant, order_seeds
from tests.simulation.memory_traces import record_in_memory
from tests.simulation.simulator.make_scenario import make_scenario
from tests.simulation.trace.forgeries import FORGERIES, Lines, TraceFiles, find_checked_lines, load, record, write
from tests.simulation.tracing import untraced
from tests.support.protocol_command import run_protocol


def list_problems(path: Path) -> list[str]:
    return [*map(str, check([path]).problems)]


# ---------------------------------------------------------------------------------------------------- valid traces


@pytest.mark.thorough
@untraced
@pytest.mark.parametrize(
    "seed", [1, pytest.param(4, marks=pytest.mark.search), pytest.param(11, marks=pytest.mark.search)]
)
def test_simulated_run_has_no_problems(tmp_path: Path, seed: int) -> None:
    report = check([record(FaultRun(seed, duration_s=15.0), tmp_path)])
    assert report.problems == ()
    assert (report.nodes, report.partial) == (3, 0)
    assert report.rows > 1000


@pytest.mark.thorough
@untraced
def test_one_row_may_spawn_many_jobs_but_no_live_moves() -> None:
    sim = Simulator(1)
    traces = record_in_memory(sim)
    sim.start_cluster({f"proc:{number}": "n1" for number in range(100)})
    sim.run(20)
    assert [*find_problems(traces)] == []
    (lrm,) = traces.by_daemon["n1", "lrm"]
    lines = [line for line in lrm.lines if line.request != "Clock"]
    pairs = [pair for pair in pairwise(lines) if {line.request for line in pair} == {"Spawn"}]
    assert {line.fields["job"]["state"] for _, line in pairs} >= {"started", "watch"}
    for line in pairs[0]:
        line.fields["job"]["state"] = "migrate"
        assert "Spawn is not the effect of a row" in str(next(check_steps(lrm)))
        line.fields["job"]["state"] = "watch"


@untraced
@pytest.mark.slow
@pytest.mark.parametrize(
    "commands",
    [(("network node1 off",), ("network node1 on",)), (("restart-lrm node1",),)],
    ids=lambda commands: commands[0][0],
)
def test_scenario_has_no_problems(tmp_path: Path, commands: tuple[tuple[str, ...], ...]) -> None:
    assert list_problems(record(ScenarioRun(make_scenario(*commands)), tmp_path)) == []


@untraced
def test_tracing_does_not_change_a_run(tmp_path: Path) -> None:
    run, same = FaultRun(5, duration_s=10.0), FaultRun(5, duration_s=10.0)
    record(run, tmp_path, converge=False)
    same.run(converge=False)
    assert run.sim.format_log(600) == same.sim.format_log(600)


@untraced
def test_clocks_are_aligned_by_the_store(tmp_path: Path) -> None:
    run = FaultRun(0, duration_s=0.0)
    lines = merge_traces(read_traces([record(run, tmp_path)])).lines
    nodes, drift_s = run.sim.nodes, run.sim.timing.drift * run.sim.now
    apart = [line.at - (line.t - (at := nodes[line.node]).clock_offset_s) / at.clock_rate for line in lines]
    assert max(apart) - min(apart) < 0.1 + 2 * drift_s
    revisions = [line.commit_revision for line in lines if line.commit_revision]
    assert revisions == sorted(revisions)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [11, pytest.param(17, marks=pytest.mark.search)])
def test_boots_of_a_node_do_not_overlap(seed: int, traces_of_simulated_runs: list[tuple[Simulator, Traces]]) -> None:
    """Neither in the order nor on the common clock, even if a node's clock is unknown while it is cut off."""
    sim = FaultRun(seed, assign_round_robin(4, 3), duration_s=60.0).run()
    (traces,) = (traces for recorded, traces in traces_of_simulated_runs if recorded is sim)
    ended, now = set(), dict.fromkeys(sim.nodes, 0.0)
    for line in merge_traces(traces).lines:
        if line.daemon == "hardware":
            ended.add(line.boot)
        elif line.daemon == "lrm":
            assert line.boot not in ended
            assert {f"{line.node}.{boot}" for boot in range(1, int(line.boot.partition(".")[2]))} <= ended
            assert line.at > now[line.node] - 0.01
            now[line.node] = line.at
    assert len(ended) > 3


# -------------------------------------------------------------------------------------------------------- forgeries


@pytest.fixture(scope="module")
def valid_traces(tmp_path_factory: pytest.TempPathFactory) -> TraceFiles:
    directory = record(FaultRun(3, duration_s=2.0), tmp_path_factory.mktemp("valid"), converge=False)
    assert list_problems(directory) == []
    return load(directory)


@pytest.fixture(scope="module")
def places(valid_traces: TraceFiles) -> dict[str, list[tuple[Path, int]]]:
    """Return the lines that each kind of forgery can alter."""
    lines = [(path, at) for path, lines in valid_traces.items() for at in find_checked_lines(lines)]
    return {
        kind: [
            (path, at)
            for path, at in lines
            if key in valid_traces[path][at] and forge(deepcopy(valid_traces[path][at : at + 2]), 0)
        ]
        for kind, (forge, key) in FORGERIES.items()
    }


@pytest.mark.thorough
@pytest.mark.parametrize("kind", FORGERIES)
@settings(max_examples=6, database=None, suppress_health_check=list(HealthCheck))
@given(number=st.integers(0, 10**6))
def test_forgery_is_detected(
    kind: str, number: int, valid_traces: TraceFiles, places: dict[str, list[tuple[Path, int]]], tmp_path: Path
) -> None:
    """Each altered line is detected from the daemon's own file if the daemon fired another row afterwards.

    Changed revisions are detected by comparison with the files of the others.
    """
    path, at = places[kind][number % len(places[kind])]
    lines = json.loads(json.dumps(valid_traces[path]))  # much faster than deepcopy
    FORGERIES[kind][0](lines, at)
    forged = tmp_path / lines[0]["node"] / path.name
    forged.parent.mkdir(exist_ok=True)
    write(forged, lines)
    others = [other for other in valid_traces if other != path] if kind == "change_revision" else []
    found = check([forged, *others]).problems
    assert found, (path.name, at, valid_traces[path][at])
    assert any(line.startswith(str(forged)) for problem in found for line in problem.lines)


# ----------------------------------------------------------------------------------------------- safety properties

WEAKENED_RUNS = [
    (VARIANTS["lock shorter than the inequality"], 4, "SingleOwner"),
    (VARIANTS["start without a watchdog"], 17, "ActiveOnlyArmed"),
    (VARIANTS["leave without a freeze"], 2, "SafeWatchdogClose"),
    (VARIANTS["feed after the deadline"], 0, "ResetInTime"),
    (VARIANTS["publish active before guarding"], 0, "ActiveOnlyArmed"),
    (VARIANTS["recover without fence"], 3, "SingleOwner"),
    (VARIANTS["write without token"], 0, "OneMaster"),
    (
        WeakenedVariant("fence blindly", "", ("pause_writer", "cut"), 1, {"crm": BlindFencingCrm}),
        1,
        "FenceBeforeRecover",
    ),
]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("variant", "hint", "violated"),
    [pytest.param(*case, marks=pytest.mark.slow) if number % 2 else case for number, case in enumerate(WEAKENED_RUNS)],
    ids=lambda value: getattr(value, "name", ""),
)
@without_interlock()
def test_weakened_protocol_violates_a_safety_property(variant: WeakenedVariant, hint: int, violated: str) -> None:
    """The safety checker detects the violation without the checks against the tables."""
    for seed in order_seeds(hint):
        run = variant.make_run(seed)
        run.sim.checker.disabled_properties = ALL_PROPERTIES
        traces = record_in_memory(run.sim)
        run.run(converge=False)
        merged = merge_traces(traces)
        if violated in {problem.name for problem in check_safety(traces, merged)}:
            assert any(find_problems(traces))
            return
    pytest.fail(f"no seed violates {violated}")


def find_line(lines: Lines, **wanted: Any) -> int:
    return next(n for n, line in enumerate(lines) if all(line.get(key) == value for key, value in wanted.items()))


def find_last_read(lines: Lines, before: int) -> int:
    return max(at for at in range(before) if lines[at].get("request") == "Read")


def change_read_state(lines: Lines, state: str) -> None:
    """Change the service's state in the status that the LRM read last before it started a worker."""
    at = find_line(lines, request="Spawn")
    sid = lines[at]["job"]["sid"]
    lines[find_last_read(lines, at)]["answer"]["Snapshot"]["documents"]["manager/status"]["value"]["services"][sid][
        "state"
    ] = state


def repeat_job(lines: Lines) -> None:
    at = next(n for n, line in enumerate(lines) if line.get("request") == "CollectOutcomes" and line["answer"])
    spawn = lines[find_line(lines, request="Spawn")]
    lines[at]["answer"][0].update(request_id=spawn["job"]["request_id"], sid=spawn["job"]["sid"])
    lines.insert(at + 1, spawn)


def list_record_writes(lines: Lines) -> Lines:
    return [line for line in lines if OWNERS in line.get("writes", {})]


def change_written_records(lines: Lines, **fields: str) -> None:
    """Change the records that the LRM writes, and those that it then reads."""
    reads = [line for line in lines if line.get("request") == "Read" and "Snapshot" in line["answer"]]
    read = [line["answer"]["Snapshot"]["documents"].get(OWNERS, {}).get("value") for line in reads]
    for owners in filter(None, (*read, *(line["writes"][OWNERS] for line in list_record_writes(lines)))):
        for owner_record in owners["services"].values():
            owner_record.update(fields)


def lose_answers_about_records(lines: Lines) -> None:
    for line in list_record_writes(lines):
        line["answer"] = {"Unavailable": {"reason": "timeout"}}


def permit_a_move(lines: Lines) -> None:
    lines[find_line(lines, request="Spawn")]["permit"]["target"] = "n9"


def contradict_reads(lines: Lines) -> None:
    """Show one revision of a document with two values."""
    reads = [line for line in lines if line.get("request") == "Read" and "Snapshot" in line["answer"]]
    reads[-1]["answer"]["Snapshot"]["documents"]["members"] = {"value": ["n9"], "revision": 1}
    reads[0]["answer"]["Snapshot"]["documents"]["members"] = {"value": ["n1"], "revision": 1}


@pytest.mark.parametrize(
    ("change", "violated"),
    [
        (lambda lines: change_read_state(lines, "freeze"), "FrozenUntouched"),
        (lambda lines: change_read_state(lines, "error"), "ErrorUntouched"),
        (repeat_job, "AckOnce"),
        (contradict_reads, "StoreConsistency"),
        (lambda lines: change_written_records(lines, state="frozen"), "PermitNeedsRecord"),
        (lambda lines: change_written_records(lines, node="n9"), "PermitNeedsRecord"),
        (lambda lines: change_written_records(lines, target="n9"), "PermitNeedsRecord"),
        (lose_answers_about_records, "PermitNeedsRecord"),
        (permit_a_move, "PermitNeedsRecord"),
    ],
)
def test_forged_violation_is_detected(
    change: Callable[[Lines], None], violated: str, valid_traces: TraceFiles, tmp_path: Path
) -> None:
    lines = deepcopy(next(lines for lines in valid_traces.values() if any("job" in line for line in lines)))
    change(lines)
    write(path := tmp_path / "lrm.jsonl", lines)
    assert violated in {problem.name for problem in check([path]).problems}


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (lambda line: line["writes"].update(rules={}), "must not be written together with rules"),
        (lambda line: line["checks"].pop(OWNERS), "without a condition on owners"),
        (lambda line: line["checks"].pop(RESOURCES), "without a condition on resources"),
        (lambda line: line["checks"].pop(agent_lock_key("n1")), "without a condition on lock/agent/n1"),
    ],
)
def test_lrm_writes_the_owner_records_alone_and_conditionally(
    change: Callable[[Any], object], text: str, valid_traces: TraceFiles, tmp_path: Path
) -> None:
    path = save(valid_traces, tmp_path)["n1/lrm"]
    lines = load(tmp_path)[path]
    change(list_record_writes(lines)[0])
    write(path, lines)
    assert any(text in problem for problem in list_problems(path))


@pytest.mark.thorough
@untraced
@pytest.mark.parametrize("loses_write", [True, False])
def test_stop_that_was_published_counts_only_if_the_write_is_lost_with_it(tmp_path: Path, loses_write: bool) -> None:
    """The lines of a worker that stops a service are lost, with or without the rest of its LRM's trace."""
    traces = load(record(ScenarioRun(make_scenario(("service vm:1 relocate node2",))), tmp_path))
    for lines in traces.values():
        if (lines[0]["node"], lines[0]["daemon"]) == ("node1", "lrm"):
            at = find_line(lines, request="Stop")
            lines[at:] = [] if loses_write else [line for line in lines[at:] if "worker" not in line]
    save(traces, tmp_path)
    assert ("SingleOwner: " in " ".join(list_problems(tmp_path))) != loses_write


@pytest.mark.thorough
@pytest.mark.parametrize("key", ["decided", "job", "writes"])
def test_step_whose_beginning_was_lost_is_accepted(valid_traces: TraceFiles, tmp_path: Path, key: str) -> None:
    """The read before a decision, or the row before an effect, is missing."""
    changed = deepcopy(valid_traces)
    for lines in changed.values():
        if places := [at for at, line in enumerate(lines) if key in line]:
            lines[places[-1] - 3 : places[-1]] = [{**lines[0], "again": True, "lost": 3}]
    assert changed != valid_traces
    save(changed, tmp_path)
    assert list_problems(tmp_path) == []


def test_process_keeps_its_tokens_after_lost_lines(valid_traces: TraceFiles, tmp_path: Path) -> None:
    changed = deepcopy(valid_traces)
    for lines in changed.values():
        rounds = [at for at, line in enumerate(lines) if line.get("request") == "PendingSignals"]
        if rounds:
            lines.insert(rounds[-2], {**lines[0], "again": True, "lost": 1})
    save(changed, tmp_path)
    assert list_problems(tmp_path) == []


# ------------------------------------------------------------------------------------------------ files and commands


def run_check(directory: Path, exit_code: int = 0) -> str:
    """Run the command, expect this exit code, and return its error message, or else its output."""
    result = run_protocol("trace", directory)
    assert result.exit_code == exit_code, result.output
    return result.stderr if exit_code == 2 else result.stdout


def save(valid_traces: TraceFiles, directory: Path) -> dict[str, Path]:
    """Write all files below a directory, and return their paths by NODE/DAEMON."""
    saved = {}
    for path, lines in valid_traces.items():
        copy = saved[f"{lines[0]['node']}/{path.stem}"] = directory.joinpath(*path.parts[-4:])
        copy.parent.mkdir(parents=True, exist_ok=True)
        write(copy, lines)
    return saved


def test_line_truncated_by_a_kill_is_accepted(valid_traces: TraceFiles, tmp_path: Path) -> None:
    """Such a line is the last one of a file, or the last one before another process starts."""
    path = save(valid_traces, tmp_path)["n1/lrm"]
    text = path.read_text()
    path.write_text(text[:-40])
    run_check(tmp_path)
    path.write_text(f"{text}{text[:40]}\n{text.splitlines()[0]}\n")
    run_check(tmp_path)


def test_line_truncated_otherwise_is_a_problem(valid_traces: TraceFiles, tmp_path: Path) -> None:
    path = save(valid_traces, tmp_path)["n1/crm"]
    lines = path.read_text().splitlines()
    lines[20] = lines[20][:30]
    path.write_text("\n".join(lines))
    assert f"{path}:21" in run_check(tmp_path, 12)


@pytest.mark.parametrize(("missing", "text"), [("facts", "without facts"), ("node", "without node"), ("row", "one of")])
def test_line_without_a_required_key_is_a_problem(
    missing: str, text: str, valid_traces: TraceFiles, tmp_path: Path
) -> None:
    lines = deepcopy(next(iter(valid_traces.values())))
    del next(line for line in lines if "row" in line)[missing]
    write(path := tmp_path / "crm.jsonl", lines)
    assert any(text in problem.text for problem in check([path]).problems if problem.name == "WellFormed")


def test_rotated_file_is_read_with_its_successor(valid_traces: TraceFiles, tmp_path: Path) -> None:
    path = save(valid_traces, tmp_path)["n2/crm"]
    head, *lines = load(tmp_path)[path]
    write(rotated := path.with_name("crm.jsonl.1"), [head, *lines[:30]])
    write(path, [{**head, "again": True}, *lines[30:]])
    run_check(tmp_path)
    rotated.unlink()
    assert "1 without their start" in run_check(tmp_path)


def test_trace_of_a_master_may_begin_with_a_decision(valid_traces: TraceFiles, tmp_path: Path) -> None:
    path = next(path for path in save(valid_traces, tmp_path).values() if '"crm.master.write"' in path.read_text())
    lines = load(tmp_path)[path]
    read = find_last_read(lines, find_line(lines, row="crm.master.write"))
    write(path, [{**lines[0], "again": True}, *lines[read:]])
    run_check(tmp_path)


def test_traces_of_other_tables_are_refused(valid_traces: TraceFiles, tmp_path: Path) -> None:
    changed = deepcopy(valid_traces)
    for lines in changed.values():
        lines[0]["begin"]["tables"] = "0123456789abcdef"
    save(changed, tmp_path)
    assert "was written with other tables (0123456789abcdef)" in run_check(tmp_path, 2)


@pytest.mark.parametrize("text", ["", "no line\n"])
def test_files_without_traces_are_refused(tmp_path: Path, text: str) -> None:
    (tmp_path / "trace").mkdir()
    (tmp_path / "trace" / "lrm.jsonl").write_text(text)
    run_check(tmp_path, 2)


@pytest.mark.thorough
@untraced
def test_simulations_write_traces(tmp_path: Path) -> None:
    command = ["sim", "faults", "--seeds", "1", "--minutes", "0.05", "--trace", str(tmp_path)]
    assert CliRunner().invoke(main, command).exit_code == 0
    run_check(tmp_path / "seed-0")


@pytest.mark.thorough
@untraced
def test_crm_must_not_rely_on_an_old_heartbeat_of_its_lrm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Crm, "is_redundant", lambda _, writes: len(writes) == 1)
    sim = Simulator(1)
    traces = record_in_memory(sim)
    sim.start_cluster({"proc:a": "n1"})
    sim.run(5)
    sim.pause(sim.nodes["n2"].daemons["lrm"], 5)
    sim.run(5)
    assert any(problem.node == "n2" and "HEARTBEAT should follow" in problem.text for problem in find_problems(traces))
