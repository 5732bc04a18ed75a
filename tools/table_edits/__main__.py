"""Edit the tables, simulate each edit, and fail if `hacore protocol check` passes one that does harm."""

from __future__ import annotations

import argparse
import gc
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from model_check.mutants.operators import Mutant
from tools.table_edits.edit_check import CheckedEdit, Refusal
from tools.table_edits.edit_simulation import Effect, SimulatedEdit
from tools.table_edits.edits import ADDITION, list_edits
from tools.table_edits.hazards import HAZARDS, list_hazard_runs
from tools.table_edits.judge import CHECKED_FILE, SIMULATED_FILE, check_edits, locate_edit, simulate_edits

HARMLESS_NOTE = "Harmless means only that the simulations have reached the edit, and have found nothing."


def parse_options(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tools.table_edits", description=__doc__)
    parser.add_argument("edits", nargs="*", default=[""], help="tables or rows, such as worker.begin; default: all")
    parser.add_argument("--sample", type=int, metavar="N", help="try only N edits per table, half of them added rows")
    parser.add_argument("--seed", type=int, default=0, help="draws the added rows and the sample; default: 0")
    parser.add_argument("--runs", type=int, default=4, help="runs per edit, besides the calm ones; default: 4")
    parser.add_argument("--hazard", action="append", choices=HAZARDS, metavar="NAME", help="use only these runs")
    parser.add_argument("--only-harmful", action="store_true", help="do not check the harmless edits")
    parser.add_argument("--directory", type=Path, default=Path("build/table-edits"), help="for the results")
    parser.add_argument("--resume", action="store_true", help="keep the results of the last run")
    parser.add_argument("--recheck", action="store_true", help="keep only its simulations, and check again")
    options = parser.parse_args(arguments)
    for prefix in options.edits:
        if not list_edits([prefix], options.seed):
            parser.error(f"no row begins with {prefix}; see `hacore protocol tables`")
    return options


def format_effects(
    edits: Sequence[Mutant], simulated: Mapping[str, SimulatedEdit], checked: Mapping[str, CheckedEdit]
) -> Iterator[str]:
    """Yield a table in Markdown: the effects of the edits of each table, and the two kinds of wrong verdicts."""
    columns = ["edits", *Effect, "harmful, but passed"]
    if any(simulated[name].effect is Effect.HARMLESS for name in checked):
        columns.append("harmless, but refused")
    counts = defaultdict[str, Counter[str]](Counter)
    totals = {name: Counter[str]() for name in ("changed rows", "added rows", "all")}
    for edit in edits:
        effect = simulated[edit.name].effect
        cells = ["edits", effect]
        if effect.is_harmful and not checked[edit.name].refusal:
            cells.append("harmful, but passed")
        if effect is Effect.HARMLESS and edit.name in checked and checked[edit.name].refusal:
            cells.append("harmless, but refused")
        kind = "added rows" if edit.kind == ADDITION else "changed rows"
        for count in (counts[edit.table.name], totals[kind], totals["all"]):
            count.update(cells)
    return _format_table("table", columns, counts | totals)


def format_verdicts(simulated: Mapping[str, SimulatedEdit], checked: Sequence[CheckedEdit]) -> Iterator[str]:
    """Yield a table in Markdown: how many edits of each effect pass the check, and why the others do not."""
    counts = {effect: Counter[str]() for effect in (Effect.UNSAFE, Effect.NEEDLESS, Effect.HARMLESS)}
    for result in checked:
        counts[simulated[result.name].effect].update(["checked", result.refusal or "passed"])
    return _format_table("effect", ("checked", "passed", *Refusal), counts)


def _format_table(title: str, columns: Sequence[str], counts: Mapping[Any, Counter[str]]) -> Iterator[str]:
    yield f"| {title} | {' | '.join(columns)} |"
    yield f"|---|{'--:|' * len(columns)}"
    for name, count in counts.items():
        numbers = " | ".join(str(count[column]) for column in columns)
        yield f"| {name} | {numbers} |"


def main(arguments: Sequence[str] | None = None) -> int:
    options = parse_options(arguments)
    directory = options.directory
    directory.mkdir(parents=True, exist_ok=True)
    if not options.resume:
        (directory / CHECKED_FILE).unlink(missing_ok=True)
    if not (options.resume or options.recheck):
        (directory / SIMULATED_FILE).unlink(missing_ok=True)
    edits = list_edits(options.edits, options.seed, options.sample)
    runs = [run for run in list_hazard_runs() if run.hazard in (options.hazard or HAZARDS)]
    simulated = simulate_edits(edits, runs, options.runs, directory)
    harmful = [edit for edit in edits if simulated[edit.name].effect.is_harmful]
    harmless = [edit for edit in edits if simulated[edit.name].effect is Effect.HARMLESS]
    checked = check_edits(harmful if options.only_harmful else harmful + harmless, directory)
    print("", *format_effects(edits, simulated, checked), sep="\n")
    print("", *format_verdicts(simulated, [*checked.values()]), "", HARMLESS_NOTE, sep="\n")
    for edit in harmful:
        if (result := checked[edit.name]).refusal is Refusal.OTHER:
            print(f"\nOnly `{result.check}` refuses a harmful edit: {edit.name}\n  {simulated[edit.name].detail}")
    passed = [edit for edit in harmful if not checked[edit.name].refusal]
    for edit in passed:
        print(f"\nThe check passes a harmful edit: {edit.name}\n  {simulated[edit.name].detail}")
        print(f"  hacore protocol check --quick --tables {locate_edit(edit, directory)}")
    return 1 if passed else 0


if __name__ == "__main__":
    gc.set_threshold(100_000, 20, 20)  # simulations make much garbage, but few cycles
    sys.exit(main())
