"""Record traces of simulated clusters, and forge them."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from hacore.core.protocol.catalog import TABLES
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.trace_writer import write_traces

TraceLine = dict[str, Any]
TraceFiles = dict[Path, list[TraceLine]]


def simulate(directory: Path, seed: int, duration_s: float = 20.0, **options: Any) -> Path:
    """Write the traces of a simulated cluster with faults."""
    run = FaultRun(seed, duration_s=duration_s, **options)
    with write_traces(run.sim, directory):
        run.run()
    return directory


def load(directory: Path) -> TraceFiles:
    return {
        path: [json.loads(line) for line in path.read_text().splitlines()]
        for path in sorted(directory.rglob("trace/*.jsonl"))
    }


def write(path: Path, lines: list[TraceLine]) -> None:
    path.write_text("".join(json.dumps(line) + "\n" for line in lines))


def find_checked_lines(lines: list[TraceLine]) -> list[int]:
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


def change_row(lines: list[TraceLine], at: int) -> bool:
    line = lines[at]
    others = (
        [row.id for row in TABLES[line["row"].partition(".")[0]].rows if row.id != line["row"]] if "row" in line else []
    )
    if others:
        line["row"] = others[at % len(others)]
    return bool(others)


def change_target(lines: list[TraceLine], at: int) -> bool:
    if "row" not in lines[at]:
        return False
    table = TABLES[lines[at]["row"].partition(".")[0]]
    lines[at]["to"] = next(state.name for state in table.states if state.name != lines[at]["to"])
    return True


def toggle_fact(lines: list[TraceLine], at: int) -> bool:
    """Remove a fact, or add one that a guard of the state uses."""
    line = lines[at]
    if "row" not in line:
        return False
    used = [fact.name for fact in TABLES[line["row"].partition(".")[0]].facts_of(line["from"])]
    if not used:
        return False
    fact = used[at % len(used)]
    line["facts"] = sorted({*line["facts"]} ^ {fact})
    # The multiplexer's trace omits routine requests and cannot be replayed, so only facts that select the row count.
    row = TABLES[line["row"].partition(".")[0]].find_row(line["from"], lambda fact: fact.name in line["facts"])
    return bool(line["daemon"] != "watchdog" or row.id != line["row"])


def drop_row(lines: list[TraceLine], at: int) -> bool:
    if "row" not in lines[at]:
        return False
    del lines[at]
    return True


def duplicate_line(lines: list[TraceLine], at: int) -> bool:
    lines.insert(at, lines[at])
    return True


def drop_line(lines: list[TraceLine], at: int) -> bool:
    del lines[at]
    return True


def change_revision(lines: list[TraceLine], at: int) -> bool:
    answer = lines[at].get("answer")
    if not (isinstance(answer, dict) and "Committed" in answer):
        return False
    answer["Committed"]["revision"] += 1 if at % 2 else -1
    return True


def change_token(lines: list[TraceLine], at: int) -> bool:
    for document in lines[at].get("writes", {}).values():
        if "token" in document:
            document["token"] += 1
            return True
    return False


def drop_decision(lines: list[TraceLine], at: int) -> bool:
    decided = lines[at].get("decided")
    if decided:
        decided.pop(at % len(decided))
    return bool(decided)


def swap_lines(lines: list[TraceLine], at: int) -> bool:
    """Swap two consecutive lines of the same daemon or worker."""
    one, other = lines[at], lines[at + 1]
    if "begin" in other or one.get("worker") != other.get("worker") or {**one, "t": 0} == {**other, "t": 0}:
        return False
    lines[at], lines[at + 1] = other, one
    return True


FORGERIES: dict[str, Callable[[list[TraceLine], int], bool]] = {
    function.__name__: function
    for function in (
        change_row,
        change_target,
        toggle_fact,
        drop_row,
        duplicate_line,
        drop_line,
        change_revision,
        change_token,
        drop_decision,
        swap_lines,
    )
}
