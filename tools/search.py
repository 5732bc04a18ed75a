"""Search for faults until the time is up. The searches take turns, and each continues where it has ended."""

from __future__ import annotations

import argparse
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from pytest import ExitCode  # noqa: PT013 - this is no test

DIRECTORY = Path(__file__).parents[1] / "build/search"
MIN_TURN_MINUTES = 10.0
"""A shorter turn would mostly set up its machines."""
START_S = 15.0
"""A turn needs this long to collect its cases."""

PYTEST = "pytest -q --timeout 3600 --search-log={log} --search-minutes={minutes}"
SEARCHES = {
    "simulations": f"{PYTEST} -n 2 -m search --ignore tests/system --ignore tests/searches",
    "faults": f"{PYTEST} -n 2 -m search tests/searches/test_faults.py",
    "examples": f"{PYTEST} -n 2 -m 'hypothesis and not timed' --hypothesis-profile new",
    "code-mutants": f"{PYTEST} -m search tests/searches/test_code_mutants.py",
    "table-edits": f"{PYTEST} -m search tests/searches/test_table_edits.py",
    "explorations": f"{PYTEST} -m search tests/searches/test_explorations.py",
    **{
        f"campaign-{site}": f"tests.system.sites.campaign {site} --minutes={{minutes}}"
        for site in ("postgresql", "pair", "containers")
    },
    "machines": f"{PYTEST} -m search tests/system",
    "etcd": f"{PYTEST} -m search tests/searches/test_etcd_releases.py",
}
"""The arguments of ``python -m``. Each exits as pytest does, and adds a line per case to its log."""


def locate_log(name: str) -> Path:
    return DIRECTORY / f"{name}.log"


def count_cases(name: str) -> int:
    """Return how many cases a search has finished, in all runs."""
    lines = locate_log(name).read_text().splitlines() if locate_log(name).exists() else []
    return sum(not line.startswith("skipped") for line in lines)


def _interrupt(process: subprocess.Popen[bytes]) -> int:
    os.killpg(process.pid, signal.SIGINT)
    return process.wait()


def run_until(command: Sequence[str], until_s: float) -> int:
    """Return the exit code of a command. At the end of the time, or after Ctrl-C, it is interrupted and cleans up."""
    with subprocess.Popen(command, process_group=0, stdin=subprocess.DEVNULL) as process:
        try:
            return process.wait(until_s - time.monotonic())
        except subprocess.TimeoutExpired:
            return ExitCode.TESTS_FAILED if _interrupt(process) == ExitCode.TESTS_FAILED else ExitCode.OK
        except KeyboardInterrupt:
            _interrupt(process)
            raise


def take_turns(searches: Mapping[str, str], minutes: float) -> dict[str, int]:
    """Return the last exit code of each search that had a turn. The one that has waited longest is next."""
    until_s = time.monotonic() + 60 * minutes
    turn_minutes = max(MIN_TURN_MINUTES, minutes / len(searches))
    logs = {name: locate_log(name) for name in searches}
    codes: dict[str, int] = {}
    while left := [name for name in searches if not codes.get(name)]:
        name = min(left, key=lambda name: logs[name].stat().st_mtime if logs[name].exists() else 0)
        print(f"=== {name}", flush=True)
        logs[name].touch()
        arguments = [word.format(log=logs[name], minutes=turn_minutes) for word in shlex.split(searches[name])]
        codes[name] = run_until([sys.executable, "-m", *arguments], until_s)
        if time.monotonic() + START_S > until_s:
            break
    return codes


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tools.search", description=__doc__)
    parser.add_argument("only", nargs="*", help=f"names of searches, or their beginnings: {', '.join(SEARCHES)}")
    parser.add_argument("--minutes", type=float, required=True)
    options = parser.parse_args(arguments)
    if not 0 < options.minutes < float("inf"):
        parser.error("the minutes must be a number above 0")
    for prefix in options.only:
        if not any(name.startswith(prefix) for name in SEARCHES):
            parser.error(f"no search begins with {prefix}; choose from {', '.join(SEARCHES)}")
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    chosen = {name: command for name, command in SEARCHES.items() if name.startswith(tuple(options.only or [""]))}
    earlier = {name: count_cases(name) for name in chosen}
    codes = take_turns(chosen, options.minutes)
    counts = {name: count_cases(name) - earlier[name] for name in codes}
    failed = [name for name, code in codes.items() if code not in {ExitCode.OK, ExitCode.NO_TESTS_COLLECTED}]
    print("=== results")
    for name, count in counts.items():
        verdict = f"{count} passed" if count else "no case has ended; it needs more time, or lacks programs"
        print(f"{name:<20} {'FAILED' if name in failed else verdict}")
    return 0 if any(counts.values()) and not failed else 1


if __name__ == "__main__":
    sys.exit(main())
