"""Record traces of simulated clusters, and forge them."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.sim.trace_writer import write_traces

TraceLine = dict[str, Any]
Lines = list[TraceLine]
TraceFiles = dict[Path, Lines]


def record(run: FaultRun | ScenarioRun, directory: Path, **options: bool) -> Path:
    """Write the traces of a run."""
    with write_traces(run.sim, directory):
        run.run(**options)
    return directory


def load(directory: Path) -> TraceFiles:
    return {
        path: [json.loads(line) for line in path.read_text().splitlines()]
        for path in sorted(directory.rglob("trace/*.jsonl"))
    }


def write(path: Path, lines: Lines) -> None:
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))


def find_checked_lines(lines: Lines) -> list[int]:
    """Return the numbers of the lines after which the same process fired another row."""
    found, pending = list[int](), list[int]()
    for number, line in enumerate(lines):
        if "begin" in line:
            pending.clear()
            continue
        pending.append(number)
        if "row" in line and "worker" not in line:
            found += pending[:-1]
            pending = pending[-1:]
    return found


# ------------------------------------------------------- each alters one line and returns True, or returns False


def find_table(line: TraceLine) -> Table:
    return TABLES[line["row"].partition(".")[0]]


def change_row(lines: Lines, at: int) -> bool:
    line = lines[at]
    others = [row.id for row in find_table(line).rows if row.id != line["row"]]
    line["row"] = others[at % len(others)]
    return True


def change_target(lines: Lines, at: int) -> bool:
    line = lines[at]
    line["to"] = next(state.name for state in find_table(line).states if state.name != line["to"])
    return True


def toggle_fact(lines: Lines, at: int) -> bool:
    """Remove a fact, or add one that a guard of the state uses."""
    line = lines[at]
    if not (used := [fact.name for fact in find_table(line).facts_of(line["from"])]):
        return False
    line["facts"] = sorted({*line["facts"]} ^ {used[at % len(used)]})
    # The multiplexer's trace omits routine requests and cannot be replayed, so only facts that select the row count.
    row = find_table(line).find_row(line["from"], lambda fact: fact.name in line["facts"])
    return bool(line["daemon"] != "watchdog" or row.id != line["row"])


def duplicate_line(lines: Lines, at: int) -> bool:
    lines.insert(at, lines[at])
    return True


def drop_line(lines: Lines, at: int) -> bool:
    del lines[at]
    return True


def change_revision(lines: Lines, at: int) -> bool:
    if committed := lines[at]["answer"].get("Committed"):
        committed["revision"] += 1 if at % 2 else -1
    return bool(committed)


def change_token(lines: Lines, at: int) -> bool:
    for document in lines[at]["writes"].values():
        if "token" in document:
            document["token"] += 1
            return True
    return False


def drop_decision(lines: Lines, at: int) -> bool:
    if decided := lines[at]["decided"]:
        decided.pop(at % len(decided))
    return bool(decided)


def swap_lines(lines: Lines, at: int) -> bool:
    """Swap two consecutive lines of the same daemon or worker."""
    one, other = lines[at], lines[at + 1]
    if "begin" in other or one.get("worker") != other.get("worker") or {**one, "t": 0} == {**other, "t": 0}:
        return False
    lines[at], lines[at + 1] = other, one
    return True


FORGERIES = {
    "change_row": (change_row, "row"),
    "change_target": (change_target, "row"),
    "toggle_fact": (toggle_fact, "row"),
    "drop_row": (drop_line, "row"),
    "duplicate_line": (duplicate_line, "t"),
    "drop_line": (drop_line, "t"),
    "change_revision": (change_revision, "writes"),
    "change_token": (change_token, "writes"),
    "drop_decision": (drop_decision, "decided"),
    "swap_lines": (swap_lines, "t"),
}
"""By kind: the function, and the key that a line must have for it."""
