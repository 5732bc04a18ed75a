"""Re-run mutants of hacore's tables: each must end as recorded."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable

from model_check.mutants.operators import builtin_mutants
from model_check.mutants.results import Results, load_results, run_mutants
from model_check.mutants.runner import MutantStatus
from model_check.mutants.selection import SELECTION_CONFIGS, select_mutants
from model_check.report.outcome import Check, Verdict

MAX_PROBLEMS_SHOWN = 10


def check_mutants(
    long: bool = False, on_progress: Callable[[str], None] = lambda _: None, results: Results | None = None
) -> Check:
    """Run a selection of the recorded mutants, or with ``long`` all of them. ``results``: replaces the record."""
    begin = time.perf_counter()
    recorded, mutants = load_results() if results is None else results, builtin_mutants()
    names = [name for name in (recorded if long else select_mutants(recorded)) if name in mutants]
    obsolete = sorted(recorded.keys() - mutants.keys())
    problems = [f"{name} is recorded, but does not exist; run `hacore protocol mutants --write`" for name in obsolete]
    if not names:
        problems.append("no mutants are recorded; run `hacore protocol mutants --write`")
    for number, (name, entry) in enumerate(
        run_mutants(names, () if long else SELECTION_CONFIGS, on_progress=on_progress), 1
    ):
        on_progress(f"mutants: {number} of {len(names)}")
        if entry != recorded[name]:
            problems.append(f"{name}\n  recorded: {recorded[name]}\n  now:      {entry}")
    more = f"\n... and {len(problems) - MAX_PROBLEMS_SHOWN} more" if len(problems) > MAX_PROBLEMS_SHOWN else ""
    unrecorded = {"not recorded": count} if (count := len(mutants.keys() - recorded.keys())) else {}
    counts = Counter(recorded[name].status for name in names)
    return Check(
        group="mutants",
        name="all" if long else "selection",
        sentence="Each mutant of the tables is caught, or proved harmless, as recorded.",
        verdict=Verdict.BROKEN if problems else Verdict.PASSED,
        seconds=time.perf_counter() - begin,
        figures={
            "mutants": len(names),
            **{status.value: counts[status] for status in MutantStatus if counts[status]},
            **unrecorded,
        },
        problem="\n".join(problems[:MAX_PROBLEMS_SHOWN]) + more,
    )
