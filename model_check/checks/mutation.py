"""Check the record of the mutants: it is complete and current, and mutants that run again end as recorded."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator

from model_check.mutants.operators import builtin_mutants
from model_check.mutants.results import Results, is_record_current, load_results, run_mutants
from model_check.mutants.runner import MutantStatus
from model_check.mutants.selection import SELECTION_CONFIGS, select_mutants
from model_check.report.outcome import Check, Verdict

MAX_PROBLEMS_SHOWN = 10
ADVICE = "run `hacore protocol mutants --write`"


def find_gaps(recorded: Results, is_current: bool) -> Iterator[str]:
    """Describe why the record does not decide every mutant of today's tables."""
    mutants = builtin_mutants()
    if not is_current:
        yield f"the tables or the model have changed since the results were recorded; {ADVICE}"
    if missing := [name for name in mutants if name not in recorded]:
        yield f"no result for {len(missing)} of {len(mutants)} mutants, such as {missing[0]}; {ADVICE}"
    for name, result in recorded.items():
        if name not in mutants:
            yield f"{name} is recorded, but does not exist; {ADVICE}"
        elif result.status == MutantStatus.NEEDED:
            yield f"{name} is neither killed nor proved safe; see docs/verification.md, Mutants"


def check_mutants(
    long: bool = False, on_progress: Callable[[str], None] = lambda _: None, results: Results | None = None
) -> Check:
    """Run a selection of the recorded mutants, or with ``long`` all of them. ``results``: replaces the record."""
    begin = time.perf_counter()
    recorded, mutants = load_results() if results is None else results, builtin_mutants()
    names = [name for name in (recorded if long else select_mutants(recorded)) if name in mutants]
    problems = list(find_gaps(recorded, is_record_current()))
    for number, (name, entry) in enumerate(
        run_mutants(names, () if long else SELECTION_CONFIGS, on_progress=on_progress), 1
    ):
        on_progress(f"mutants: {number} of {len(names)}")
        if entry != recorded[name]:
            problems.append(f"{name}\n  recorded: {recorded[name]}\n  now:      {entry}")
    more = f"\n... and {len(problems) - MAX_PROBLEMS_SHOWN} more" if len(problems) > MAX_PROBLEMS_SHOWN else ""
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
        },
        problem="\n".join(problems[:MAX_PROBLEMS_SHOWN]) + more,
    )
