"""Check that the tests catch each mutant of the listed modules, unless the list has a reason why they do not."""

from __future__ import annotations

import argparse
import sys
import tempfile
import threading
import tomllib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from tools.mutation.mutants import list_mutants
from tools.mutation.trials import ModuleTrials

LIST = Path("tests/code_mutants.toml")
CAUGHT = Path("build/caught-mutants.txt")
MIN_SCORE = 0.95
# The examples of Hypothesis change with unrelated code, and so would the survivors.
SELECTION = "not hypothesis and not thorough and not slow and not search and not timed and not needs"
PYTEST_OPTIONS = (
    "-qq",
    "--assert=plain",
    "--capture=no",
    "-pno:cacheprovider",
    "-pno:logging",
    "-otmp_path_retention_policy=failed",
)


@dataclass(frozen=True)
class Target:
    """A module's entry in the list, whose first lines explain the fields."""

    path: str
    tests: Sequence[str]
    only: Sequence[str] = ("*",)
    without: Sequence[str] = ()
    equivalent: Mapping[str, str] = field(default_factory=dict)
    missed: Mapping[str, str] = field(default_factory=dict)

    def includes(self, function: str) -> bool:
        is_excluded = any(fnmatchcase(function, pattern) for pattern in self.without)
        return not is_excluded and any(fnmatchcase(function, pattern) for pattern in self.only)


def compute_score(counts: Counter[str]) -> float:
    return counts["caught"] / max(1, counts["caught"] + counts["missed"])


def print_score(subject: str, counts: Counter[str]) -> None:
    numbers = ", ".join(f"{counts[kind]} {kind}" for kind in ("caught", "missed", "equivalent"))
    print(f"{compute_score(counts):6.1%}  {subject}: {numbers}", flush=True)


class Campaign:
    """A plug-in of pytest that tries mutants instead of running the collected tests."""

    def __init__(self, targets: Sequence[Target]) -> None:
        self._targets = targets
        self._caught_before = set(CAUGHT.read_text().splitlines())
        self.counts: Counter[str] = Counter()
        self.has_problems = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Failed("tests could not be collected")
        threading.excepthook = lambda _: None  # many mutants end a thread
        collected = [item for item in session.items if isinstance(item, pytest.Function)]
        for target in self._targets:
            tests = [test for test in collected if test.nodeid.startswith(tuple(target.tests))]
            counts = self._try_mutants(target, ModuleTrials(Path(target.path).resolve(), tests))
            print_score(target.path, counts)
            self.counts += counts
        return True

    def _try_mutants(self, target: Target, trials: ModuleTrials) -> Counter[str]:
        counts: Counter[str] = Counter()
        reasons = {**target.equivalent, **target.missed}
        mutants = [it for it in list_mutants(Path(target.path).read_text()) if target.includes(it.function)]
        for pattern in target.only:
            if not any(fnmatchcase(mutant.function, pattern) for mutant in mutants):
                self._report(f"{target.path}: no such function: {pattern}")
        for mutant in mutants:
            entry = f"{target.path} {mutant.name}"
            if entry in self._caught_before or trials.is_caught(mutant):
                counts["caught"] += 1
                with CAUGHT.open("a") as file:
                    print(entry, file=file)
                continue
            counts["equivalent" if mutant.name in target.equivalent else "missed"] += 1
            if not reasons.pop(mutant.name, ""):
                self._report(f"{target.path}:{mutant.line}: survived: {mutant.name}")
        for name in reasons:
            self._report(f"{target.path}: stale entry: {name}")
        return counts

    def _report(self, problem: str) -> None:
        self.has_problems = True
        print(problem, flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.mutation", description=__doc__)
    parser.add_argument("modules", nargs="*", default=[""], help="parts of their paths, such as leases; default: all")
    parser.add_argument("--resume", action="store_true", help="skip the mutants that were caught in the last run")
    options = parser.parse_args()
    listed = [Target(path, **entry) for path, entry in tomllib.loads(LIST.read_text()).items()]
    targets = [target for target in listed if any(part in target.path for part in options.modules)]
    if not targets:
        parser.error(f"{LIST} has no such module")
    CAUGHT.parent.mkdir(exist_ok=True)
    CAUGHT.open("a" if options.resume else "w").close()
    campaign = Campaign(targets)
    tests = sorted({path.partition("::")[0] for target in targets for path in target.tests})
    with tempfile.TemporaryDirectory() as directory:
        if status := pytest.main([*PYTEST_OPTIONS, f"--basetemp={directory}", "-m", SELECTION, *tests], [campaign]):
            return status
    print_score("all", campaign.counts)
    if campaign.has_problems:
        sys.exit(f"add a test for each survivor, or a reason to {LIST}; remove stale entries there")
    if targets == listed and compute_score(campaign.counts) < MIN_SCORE:
        sys.exit(f"the score is below {MIN_SCORE:.0%}; add tests for the mutants that {LIST} lists as missed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
