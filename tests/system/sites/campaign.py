"""Search for overlapping faults and commands that a real site does not survive.

Each sequence adds a line to the log, so the next run continues with new seeds.
docs/measurements.md#overlapping-faults has the results.
"""

from __future__ import annotations

import argparse
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, redirect_stdout, suppress
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory, mkdtemp

import msgspec
import pytest
from msgspec import Struct

from hacore.linux.clock import now_s
from tests.support.leftovers import start_guard
from tests.support.needs import can_make_namespaces
from tests.support.packages import provide_package
from tests.system.sites.container_site import ContainerSite
from tests.system.sites.keeper import SiteKeeper
from tests.system.sites.namespace_site import SITES_ROOT, NamespaceSite
from tests.system.sites.postgresql_site import PairSite, PostgresqlSite
from tests.system.sites.results import Result, format_failures
from tests.system.sites.sequences import Step, draw_sequence, shrink
from tools.search import DIRECTORY, locate_log

SITES: dict[str, type[NamespaceSite]] = {"postgresql": PostgresqlSite, "pair": PairSite, "containers": ContainerSite}


class Entry(Struct, frozen=True):
    """One line of a site's log."""

    seed: int
    steps: list[Step]
    result: Result


def read_log(site_name: str) -> list[Entry]:
    file = locate_log(f"campaign-{site_name}")
    return msgspec.json.Decoder(Entry).decode_lines(file.read_bytes()) if file.exists() else []


def _play(keeper: SiteKeeper, site_name: str, name: str, steps: Sequence[Step]) -> Result:
    """Play a sequence, with its output in a file."""
    with (DIRECTORY / f"{site_name}-{name}.txt").open("a", buffering=1) as output, redirect_stdout(output):
        print(steps)
        return keeper.play(SITES[site_name], site_name, name, steps)


def search(keeper: SiteKeeper, site_name: str, seeds: Iterator[int], until_s: float) -> None:
    """Play sequences until the time is up, or one fails in an unknown way."""
    while now_s() < until_s:
        seed = next(seeds)
        steps = draw_sequence(seed, len(SITES[site_name].nodes))
        result = _play(keeper, site_name, str(seed), steps)
        with locate_log(f"campaign-{site_name}").open("ab") as log:
            log.write(msgspec.json.encode(Entry(seed, steps, result)) + b"\n")
        outages = ", ".join(f"{client} {outage.duration_s:.0f} s" for client, outage in result.outages.items())
        print(f"{site_name} {seed}: {' + '.join(step.action for step in steps)}: {outages}", flush=True)
        if result.evidence:
            print(*format_failures([result]), f"See {DIRECTORY}/{site_name}-{seed}.txt.", sep="\n", flush=True)
        if result.surprise:
            _report_fewest_steps(keeper, site_name, steps, result)
            return


def _report_fewest_steps(keeper: SiteKeeper, site_name: str, steps: Sequence[Step], failed: Result) -> None:
    def fails(fewer: Sequence[Step]) -> bool:
        result = _play(keeper, site_name, f"{failed.event}-shrunk", fewer)
        return bool(result.surprise) and not failed.evidence.keys().isdisjoint(result.evidence)

    print(f"Add this to tests/system/sites/found_sequences.py:\n{shrink(steps, fails)}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.sites.campaign", description=__doc__)
    parser.add_argument("site", choices=SITES)
    parser.add_argument("--minutes", type=float, default=30, help="begin no sequence after this time")
    parser.add_argument("--seed", type=int, help="the first seed; by default the one after the highest in the log")
    options = parser.parse_args()
    if not (can_make_namespaces() and SITES_ROOT.exists()):
        print("The campaign needs root, and the machines of `tools/test-packages.sh sites`.")
        return pytest.ExitCode.NO_TESTS_COLLECTED
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job ignores it
    start_guard()
    until_s = now_s() + 60 * options.minutes
    DIRECTORY.mkdir(parents=True, exist_ok=True)
    earlier = read_log(options.site)
    first = max((entry.seed for entry in earlier), default=0) + 1 if options.seed is None else options.seed
    with suppress(KeyboardInterrupt), TemporaryDirectory() as directory:
        package = provide_package(Path(directory))
        with closing(SiteKeeper(lambda: Path(mkdtemp(dir=directory)), package)) as keeper:
            search(keeper, options.site, count(first), until_s)
    entries = read_log(options.site)
    passed = [entry for entry in entries if not entry.result.evidence]
    print(f"{options.site}: {len(passed)} of the {len(entries)} sequences in the log have ended well")
    return 1 if any(entry.result.surprise for entry in entries[len(earlier) :]) else 0


if __name__ == "__main__":
    sys.exit(main())
