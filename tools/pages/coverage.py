"""Generate docs/generated/coverage.md: which parts of the tables occur in simulations, a real run and the models.

Run it with ``python -m tools.pages.coverage``; it takes about two minutes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Fact, Row, Table
from hacore.core.protocol.tables.service_table import REGISTERED, SERVICE
from hacore.node.trace.format import ROUTINE_ROWS
from hacore_lab.local.demo import Demo
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.scenario_format import read_scenario
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.trace_check.reader import ProcessRun, Traces, read_traces
from model_check.checks.reachability import UNREACHABLE_ROWS, observable_rows
from tests.simulation.memory_traces import record_in_memory


@dataclass(slots=True)
class Coverage:
    """Counts of rows, values and pairs. A master does not record rows that change no document: they are not counted."""

    rows: Counter[str] = field(default_factory=Counter)
    values: Counter[tuple[str, str, bool]] = field(default_factory=Counter)
    """Table, fact, and whether it held."""
    pairs: Counter[tuple[str, str]] = field(default_factory=Counter)
    """A row and the next one of the same state machine: a process, a worker, a record, a node or the disarm request."""

    def add(self, traces: Traces) -> None:
        last: dict[tuple[str, ...], str] = {}
        for run in traces.process_runs:
            for machine, row, facts in _fired_rows(run):
                self._count_row(row, facts)
                if TABLES[machine[0]].initial != row.state or machine in last:
                    self._count_pair(last.get(machine), row)
                last[machine] = row.id
            for machine in [key for key in last if key[0] in {"crm", "lrm", "watchdog", "worker"}]:
                del last[machine]

    def _count_pair(self, before: str | None, row: Row) -> None:
        if before and TABLES[row.id.partition(".")[0]].by_id[before].target == row.state:
            self.pairs[before, row.id] += 1

    def _count_row(self, row: Row, facts: frozenset[str]) -> None:
        table = TABLES[row.id.partition(".")[0]]
        self.rows[row.id] += 1
        for fact in _evaluated_facts(table, row, facts):
            self.values[table.name, fact.name, fact.name in facts] += 1


def _evaluated_facts(table: Table, row: Row, facts: frozenset[str]) -> set[Fact]:
    """Return the facts that were evaluated to choose the row."""
    evaluated = set()

    def evaluate(fact: Fact) -> bool:
        evaluated.add(fact)
        return fact.name in facts

    table.find_row(row.state, evaluate)
    return evaluated


def _fired_rows(process_run: ProcessRun) -> Iterator[tuple[tuple[str, ...], Row, frozenset[str]]]:
    for line in process_run.lines:
        name = line.row.partition(".")[0]
        if name in TABLES and line.row in TABLES[name].by_id:
            yield (name, *(line.worker or ())), TABLES[name].by_id[line.row], frozenset(line.fields["facts"])
        for decision in line.fields.get("decided", ()):
            table = TABLES[decision["row"].partition(".")[0]]
            yield (table.name, decision["subject"]), table.by_id[decision["row"]], frozenset(decision["facts"])


def possible_pairs(table: Table) -> int:
    """Return the number of pairs that the states allow."""
    return sum(len(table.by_state[row.target]) for row in table.rows)


def possible_values(table: Table) -> list[tuple[str, str, bool]]:
    """Return each fact that a guard of the table uses, as true and as false."""
    facts = dict.fromkeys(fact.name for row in table.rows for fact in row.guard.facts())
    return [(table.name, fact, held) for fact in facts for held in (True, False)]


def seed_runs(numbers: Iterable[int], minutes: float = 1.0) -> Iterator[FaultRun]:
    """Yield runs like those of `hacore sim faults`."""

    yield from (FaultRun(number, assign_round_robin(4, 3), minutes * 60) for number in numbers)


def simulated_coverage(runs: Iterable[FaultRun | ScenarioRun]) -> Coverage:
    """Run simulations and return their coverage."""

    seen = Coverage()
    for run in runs:
        traces = record_in_memory(run.sim)
        run.run()
        seen.add(traces)
    return seen


FAULT_SEEDS = range(16)
"""Seeds of `hacore sim faults`, with one minute of faults each."""
FAULT_COMBINATIONS = (
    "failing crash power request",
    "failing stuck request policy migrate",
    "stuck request migrate relocate",
    "disarm migrate cut",
    "maintenance cut power",
    "maintenance shutdown",
    "kill pause update",
    "configure request",
    "request stuck",
    "request update",
    "maintenance refusal",
    "policy configure disarm request",
    "maintenance pause power",
    "shutdown cut relocate",
    "crash disarm pause",
    "pause stop power",
    "crash stop configure",
    "outage stop power",
    "relocate lost_answers maintenance",
    "shutdown power",
    "copy stuck power relocate",
)
"""Kinds of faults that together reach rows which are otherwise rare."""
COMBINATION_SEEDS = range(6)
"""Seeds for each combination, with two nodes and two services."""
SCENARIOS = (
    "rebalance-on-start-interrupted",
    "rebalance-on-start-fails",
    "idle-master",
    "node-leaves-cluster",
    "recovery-without-target-node",
    "record-names-removed-node",
)
"""Scenarios of tests/scenarios, run with hacore's own protocol."""
SCENARIO_DIR = Path(__file__).parents[2] / "tests/scenarios"
PAGE_PATH = Path(__file__).parents[2] / "docs/generated/coverage.md"

ONE_CLIENT_REASON = "In hacore, a multiplexer has only one client, the LRM."
SHORT_STATE_REASON = (
    "Another node is chosen for a start within a moment, and something else would have to happen just then."
)
NO_RESTARTS_REASON = "The simulated operators do not restart single services. A test lets them do so among faults."
NO_HOLDER_REASON = "In these runs, only hacore moves guests. Tests migrate simulated and real ones by hand."
UNSEEN_REASONS = {
    "watchdog.armed.admit": ONE_CLIENT_REASON,
    "watchdog.armed.remove_client": ONE_CLIENT_REASON,
    "watchdog.armed.end_long_timeout": "These runs have no pause_s, so the watchdog has no long timeout.",
    "service.request_start.disarm": SHORT_STATE_REASON,
    "service.request_start_balance": SHORT_STATE_REASON,
    "worker.begin.ignore": SHORT_STATE_REASON,
    "worker.begin.restart": NO_RESTARTS_REASON,
    "worker.stopping.restart": NO_RESTARTS_REASON,
    **{f"service.{state}.follow": NO_HOLDER_REASON for state in ("started", "request_stop", "stopped", "relocate")},
    "replica.": "The table runs beside the daemons, and is not traced. Tests run it in simulations and on real stores.",
    "takeover.": "The table runs only in a pair, and is not traced. Tests run it in simulations of pairs.",
    "service.new.node_off": NO_HOLDER_REASON,
    **dict.fromkeys(
        (row.id for row in SERVICE.rows if REGISTERED in row.guard.facts()),
        "These runs have no guests of Proxmox VE. Tests move simulated ones, also among faults.",
    ),
}
"""Why rows do not occur in runs, by the prefix of their ids."""
CHANCE_REASON = "Two things would have to happen at the same moment, which did not occur in these runs."
REPORTING_REASON = "The row only changes what is reported to operators, which the models leave out."


# ----------------------------------------------------------------------------------------------------------- sources


def focused_runs() -> Iterator[FaultRun]:
    """Yield runs of small clusters in which a few kinds of faults coincide often."""

    for kinds in FAULT_COMBINATIONS:
        yield from (
            FaultRun(number, assign_round_robin(2, 2), 60.0, fault_kinds=kinds.split(), nodes=2)
            for number in COMBINATION_SEEDS
        )


def model_rows(tables: Mapping[str, Table]) -> set[str]:
    """Return the rows that fire in some configuration of `hacore protocol check`, or in a model of their own."""
    in_own_model = {row.id for name in ("watchdog", "part", "copy", "replica", "takeover") for row in tables[name].rows}
    return {row.id for row in observable_rows(tables)} - UNREACHABLE_ROWS.keys() | in_own_model


def measure_simulated() -> Coverage:
    """Run the simulations, which takes about two minutes."""
    scenarios = (ScenarioRun(read_scenario(SCENARIO_DIR / f"{name}.json")) for name in SCENARIOS)
    return simulated_coverage(chain(seed_runs(FAULT_SEEDS), focused_runs(), scenarios))


# ---------------------------------------------------------------------------------------------------------- the page


def coverage_page(simulated: Coverage, real: Coverage, models: set[str], unreachable: Mapping[str, str]) -> str:
    """Return the page as Markdown. ``models`` are the rows that fire in a model; ``unreachable`` explains others."""
    return "\n".join(_page_lines(simulated, real, models, unreachable)) + "\n"


def _page_lines(simulated: Coverage, real: Coverage, models: set[str], unreachable: Mapping[str, str]) -> Iterator[str]:
    names, kinds = (", ".join(f"`{name}`" for name in them) for them in (SCENARIOS, FAULT_COMBINATIONS))
    yield "<!-- Written by `python -m tools.pages.coverage`. Not edited by hand. -->\n"
    yield "# Coverage of the tables\n"
    seeds = f"seeds {FAULT_SEEDS[0]} to {FAULT_SEEDS[-1]}"
    yield f"- Simulated: {seeds} of `hacore sim faults`, with one minute of faults each."
    seeds = f"seeds {COMBINATION_SEEDS[0]} to {COMBINATION_SEEDS[-1]}"
    yield f"- Simulated: two nodes and two services, {seeds} for each of these combinations of faults: {kinds}."
    yield f"- Simulated: the scenarios {names} of `tests/scenarios`."
    yield "- Real: one `hacore local demo`."
    yield "- Models: `hacore protocol check` fails if a marked row fires in none of its configurations."
    yield ""
    yield "A value is a fact that was evaluated as true or as false. A pair is a row and the next row of the same state"
    yield "machine: a process, a worker, a record, a node, or the disarm request. The states allow many pairs that are"
    yield "impossible for other reasons. A master does not record rows that change no document, so no run shows them.\n"
    yield from _summary(simulated, real, models)
    yield from _unseen_sections(simulated, real, models, unreachable)
    yield "\n## All rows\n"
    for table in TABLES.values():
        yield f"\n### {table.name}\n\n| row | simulated | real | models |\n|---|---|---|---|"
        for row in table.rows:
            marks = ("yes" if row.id in rows else "-" for rows in (simulated.rows, real.rows, models))
            yield f"| {row.id} | {' | '.join(marks)} |"


def _summary(simulated: Coverage, real: Coverage, models: set[str]) -> Iterator[str]:

    yield "| table | rows | simulated | real | models | values | simulated | real | pairs | simulated | real |"
    yield "|---|---|---|---|---|---|---|---|---|---|---|"
    for table in TABLES.values():
        rows, values = {row.id for row in table.rows}, set(possible_values(table))
        seen = [len(rows & fired.keys()) for fired in (simulated.rows, real.rows)]
        held = [len(values & source.values.keys()) for source in (simulated, real)]
        pairs = [sum(one in rows for one, _ in source.pairs) for source in (simulated, real)]
        numbers = [len(rows), *seen, len(rows & models), len(values), *held, possible_pairs(table), *pairs]
        yield f"| {table.name} | {' | '.join(map(str, numbers))} |"


def _unseen_sections(
    simulated: Coverage, real: Coverage, models: set[str], unreachable: Mapping[str, str]
) -> Iterator[str]:

    rows = [row for table in TABLES.values() for row in table.rows]
    unseen = [row for row in rows if row.id not in simulated.rows and row.id not in real.rows]
    untraced = {row.id for row in unseen if is_untraced(row.id)}
    yield "\n## Rows that occur only in the models\n"
    yield _group_by_reason(
        {row.id: _unseen_reason(row.id) for row in unseen if row.id in models and row.id not in untraced}
    )
    yield "\n## Rows that occur nowhere\n"
    yield "The reasons explain why no configuration of the model has these rows. They apply to runs as well.\n"
    yield _group_by_reason(
        {
            row.id: unreachable.get(row.id, REPORTING_REASON)
            for row in unseen
            if row.id not in models and row.id not in untraced
        }
    )
    yield "\n## Values of facts that occur in no run\n"
    values = [value for table in TABLES.values() for value in possible_values(table)]
    missing = (value for value in values if value not in simulated.values and value not in real.values)
    yield _bullet_list(f"`{table}: {fact}`" if held else f"`{table}: ~{fact}`" for table, fact, held in missing)


def _unseen_reason(row_id: str) -> str:
    return next((reason for begin, reason in UNSEEN_REASONS.items() if row_id.startswith(begin)), CHANCE_REASON)


def is_untraced(row_id: str) -> bool:
    """Return whether traces omit the row: it changes no document, or fires in every round of an idle multiplexer."""

    name = row_id.partition(".")[0]
    row = TABLES[name].by_id[row_id]
    return row_id in ROUTINE_ROWS or (
        name in {"service", "node", "disarm", "part", "copy"} and row.state == row.target and not row.do
    )


def _group_by_reason(rows: dict[str, str]) -> str:
    """Format rows as a list, grouped by the reason why they do not occur."""
    reasons = dict.fromkeys(rows.values())
    return _bullet_list(
        f"{reason} {', '.join(f'`{row}`' for row in rows if rows[row] == reason)}" for reason in reasons
    )


def _bullet_list(items: Iterable[str]) -> str:
    return "\n".join(f"- {item}" for item in items) or "None."


def main() -> None:
    real = Coverage()
    with TemporaryDirectory(prefix="hacore-demo-") as directory:
        Demo(Path(directory), lambda _: None).run()
        real.add(read_traces([Path(directory)]))
    PAGE_PATH.parent.mkdir(exist_ok=True)
    PAGE_PATH.write_text(coverage_page(measure_simulated(), real, model_rows(TABLES), UNREACHABLE_ROWS))


if __name__ == "__main__":
    main()
