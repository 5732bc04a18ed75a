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

DIRECTORY = Path("build/search")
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
"""The arguments of ``python -m``. Each exits as pytest does."""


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


def take_turns(searches: Mapping[str, str], minutes: float, directory: Path) -> dict[str, int]:
    """Return the last exit code of each search that had a turn. The one that has waited longest is next."""
    until_s = time.monotonic() + 60 * minutes
    turn_minutes = max(MIN_TURN_MINUTES, minutes / len(searches))
    logs = {name: directory / f"{name}.log" for name in searches}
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
    codes = take_turns(chosen, options.minutes, DIRECTORY)
    verdicts = {ExitCode.OK: "found nothing", ExitCode.NO_TESTS_COLLECTED: "cannot run on this machine"}
    print("=== results", *(f"{name:<20} {verdicts.get(code, 'FAILED')}" for name, code in codes.items()), sep="\n")
    return 0 if ExitCode.OK in codes.values() and verdicts.keys() >= set(codes.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
