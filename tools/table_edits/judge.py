"""Simulate the edits, check them, and keep the results in files."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TypeVar

import msgspec

from hacore.core.protocol.catalog import TABLES, export
from model_check.mutants.operators import Mutant
from tools.table_edits.edit_check import CheckedEdit, check_edit
from tools.table_edits.edit_simulation import SimulatedEdit, needs_interlock, record_run, simulate_edit
from tools.table_edits.edits import remove_dead_rows
from tools.table_edits.hazards import HazardRun

SIMULATED_FILE, CHECKED_FILE = "simulated.jsonl", "checked.jsonl"

Result = TypeVar("Result", SimulatedEdit, CheckedEdit)


def simulate_edits(
    edits: Sequence[Mutant], runs: Sequence[HazardRun], max_runs: int, directory: Path
) -> dict[str, SimulatedEdit]:
    """Simulate each edit that has no result in the directory yet."""
    results = _read_results(directory / SIMULATED_FILE, SimulatedEdit)
    due = [edit for edit in edits if edit.name not in results]
    recordings = []
    for has_interlock in sorted(set(map(needs_interlock, due))):
        for run in runs:
            if run.seed == 0:
                print(f"recording hacore's own tables: {run.hazard}", flush=True)
            recordings.append(record_run(run._replace(has_interlock=has_interlock)))
    for number, edit in enumerate(due, 1):
        result = results[edit.name] = simulate_edit(edit, recordings, max_runs)
        _append_result(directory / SIMULATED_FILE, result)
        print(f"simulated {number} of {len(due)}: {edit.name}: {result.effect} {result.cause}".strip(), flush=True)
    return results


def check_edits(edits: Sequence[Mutant], directory: Path) -> dict[str, CheckedEdit]:
    """Return the results of these edits, and check those that have none in the directory yet."""
    results = _read_results(directory / CHECKED_FILE, CheckedEdit)
    due = [edit for edit in edits if edit.name not in results]
    if due:
        _require_own_tables_pass(directory)
    for number, edit in enumerate(due, 1):
        path = locate_edit(edit, directory)
        path.write_text(json.dumps([export(remove_dead_rows(edit.table))], indent=1))
        result = results[edit.name] = check_edit(edit.name, path)
        _append_result(directory / CHECKED_FILE, result)
        outcome = f"refused by {result.refusal}: {result.check}" if result.refusal else "passes"
        print(f"checked {number} of {len(due)}: {edit.name}: {outcome}", flush=True)
    return {edit.name: results[edit.name] for edit in edits}


def _require_own_tables_pass(directory: Path) -> None:
    """Exit if the check fails without an edit, because a rejection would show nothing then."""
    print("checking hacore's own tables", flush=True)
    path = directory / "unedited.json"
    path.write_text(json.dumps([export(table) for table in TABLES.values()]))
    if (result := check_edit("", path)).refusal:
        sys.exit(f"hacore's own tables fail {result.check}; run `hacore protocol check --quick`")


def locate_edit(edit: Mutant, directory: Path) -> Path:
    """Return the file of a checked edit, for the option ``--tables``."""
    words = re.findall(r"[\w.]+", edit.name.replace("~", "not "))
    return directory / f"{'-'.join(words):.200}.json"


def _read_results(path: Path, kind: type[Result]) -> dict[str, Result]:
    lines = path.read_bytes() if path.exists() else b""
    return {result.name: result for result in msgspec.json.Decoder(kind).decode_lines(lines)}


def _append_result(path: Path, result: Result) -> None:
    with path.open("ab") as file:
        file.write(msgspec.json.encode(result) + b"\n")
