"""Check the files of `hacore protocol prove --smtlib DIR` with cvc5. Imports neither hacore nor Z3.

python tools/confirm_proof.py DIR
"""

from __future__ import annotations

import argparse
import sys
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import cvc5

STRATEGIES = ("enum-inst", "mbqi")
"""The options with which cvc5 instantiates quantifiers when patterns do not suffice. Each gets one attempt."""
ATTEMPT_LIMIT_MS = 60_000
FILES_PER_PROGRESS_LINE = 1000


def solve(path: Path, strategy: str) -> str:
    """Return cvc5's output for a file, such as ``unsat``, or its error."""
    solver = cvc5.Solver(cvc5.TermManager())
    solver.setOption(strategy, "true")
    solver.setOption("tlimit-per", str(ATTEMPT_LIMIT_MS))
    parser = cvc5.InputParser(solver)
    output = ""
    try:
        parser.setFileInput(cvc5.InputLanguage.SMT_LIB_2_6, str(path))
        while not (command := parser.nextCommand()).isNull():
            output += command.invoke(solver, parser.getSymbolManager())
    except RuntimeError as problem:
        return str(problem)
    return output.strip()


def decide(path: Path) -> str:
    """Return the first answer that is not ``unknown``, if there is one."""
    answers = (solve(path, strategy) for strategy in STRATEGIES)
    return next((answer for answer in answers if not answer.startswith("unknown")), "unknown")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    directory = parser.parse_args().directory
    paths = sorted(directory.rglob("*.smt2"))
    if not paths:
        parser.error(f"{directory} has no obligations; run `hacore protocol prove --smtlib {directory}`")
    confirmed = 0
    with ProcessPoolExecutor() as pool:
        for number, (path, answer) in enumerate(zip(paths, pool.map(decide, paths), strict=True), 1):
            if answer == "unsat":
                confirmed += 1
            else:
                print(f"{path}: {answer}", flush=True)
            if number % FILES_PER_PROGRESS_LINE == 0:
                print(f"checked {number} of {len(paths)}", file=sys.stderr)
    print(f"cvc5 {cvc5.__version__} confirms {confirmed} of {len(paths)} obligations")
    return 0 if confirmed == len(paths) else 1


if __name__ == "__main__":
    sys.exit(main())
