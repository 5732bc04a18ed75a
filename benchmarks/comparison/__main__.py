"""Compare hacore with its rivals at the client, on the sites of `make sites`.

The PostgreSQL site runs under hacore and Pacemaker, and the HAProxy site under hacore and keepalived. All get the same
machines, clients and events, which tests/README.md#the-sites describes. The results are in
docs/measurements.md#against-pacemaker-and-keepalived.

Run it as root from the repository, on an idle machine: ``make comparison``. The logs go to build/comparison.log.
Exit code: 1 if a target is missed, an event has done harm under hacore, or a measurement has failed; otherwise 0.
"""

from __future__ import annotations

import random
import signal
import sys
import tempfile
import threading
import time
import traceback
from argparse import Namespace
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, redirect_stdout
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from msgspec import Struct

from benchmarks.command_line import make_parser, parse_count, run_benchmark
from benchmarks.comparison.client_tables import (
    HACORE,
    SHOWN_FAILURES,
    TITLES,
    Measurement,
    TargetCheck,
    check_targets,
    format_outages,
    format_site,
    format_targets,
)
from benchmarks.comparison.fine_watch import FineWatch
from benchmarks.comparison.rival_sites import RIVALS_ROOT, KeepalivedSite, PacemakerSite
from hacore.admin.cli.json_output import JsonOutput
from hacore.linux.clock import now_s
from tests.support.leftovers import start_guard
from tests.support.packages import provide_package
from tests.support.processes import run_command
from tests.support.repository import ROOT
from tests.system.sites import events
from tests.system.sites.cells import gather_services, watch_event
from tests.system.sites.haproxy_site import HaproxySite
from tests.system.sites.namespace_site import SITES_ROOT
from tests.system.sites.postgresql_site import PostgresqlSite
from tests.system.sites.site import Site
from tests.system.sites.watch import Watch

LOG = ROOT / "build/comparison.log"
BOOT_S = 60.0
LIMIT_S = 200.0
"""How long a watch waits for the clients. A hung start of the database alone takes two minutes."""
RUNS = {"stopped_daemon": 5}
"""By default; other events run once. This outage is short, depends on the moment of the check, and has a target."""
CHECK_INTERVALS_S = {"postgresql": 10.0, "haproxy": 2.0}
"""The longest of any system. An event begins at a random moment of that interval."""

EVENTS: dict[str, events.Event] = {event.__name__: event for event in (*events.YEAR, *events.PROXY_YEAR)}
EVENTS["reboot"] = partial(events.reboot, firmware_s=BOOT_S)


@dataclass(frozen=True)
class Entry:
    """A site under one system, and the events that it meets."""

    site: str
    system: str
    kind: type[Site]
    year: Sequence[events.Event]


ENTRIES = (
    Entry("postgresql", HACORE, PostgresqlSite, events.YEAR),
    Entry("postgresql", "pacemaker", PacemakerSite, events.YEAR),
    Entry("haproxy", HACORE, HaproxySite, events.PROXY_YEAR),
    Entry("haproxy", "keepalived", KeepalivedSite, events.PROXY_YEAR),
)
RIVALS = {"postgresql": "pacemaker", "haproxy": "keepalived"}


class ComparisonAnswer(Struct):
    """The answer of ``--json``."""

    measurements: list[Measurement] = []
    targets: list[TargetCheck] = []
    errors: list[str] = []
    """One per measurement that has failed."""


class Contest:
    """Runs the events, and collects what they cost."""

    def __init__(self, packages: Mapping[str, Path]) -> None:
        self.answer = ComparisonAnswer()
        self._packages = packages
        self._began_s = now_s()
        self._stopped = threading.Event()

    def measure_all(self, plans: Sequence[tuple[Entry, list[str]]], job_count: int) -> None:
        """Let each entry meet the events with these names, on up to ``job_count`` clusters at once."""
        with ThreadPoolExecutor(job_count) as pool:
            try:
                for task in [pool.submit(self._measure_entry, entry, names) for entry, names in plans]:
                    task.result()
            finally:
                self._stopped.set()  # after an interrupt, each cluster ends with its current event

    def _measure_entry(self, entry: Entry, names: list[str]) -> None:
        """Measure the events on one cluster. After an error, the next event gets a new one."""
        while names and not self._stopped.is_set():
            self._report(entry, "setting up")
            with tempfile.TemporaryDirectory() as path, ExitStack() as cleanup:
                site = entry.kind(Path(path), cleanup, self._packages[entry.system])
                try:
                    site.set_up()
                except Exception as error:
                    self._report_error(entry, "the set-up", error)
                    return
                self._measure_events(entry, site, names)

    def _measure_events(self, entry: Entry, site: Site, names: list[str]) -> None:
        """Take events from the list, and measure them, up to the first error."""
        while names and not self._stopped.is_set():
            name = names.pop(0)
            try:
                gather_services(site)
                watch = FineWatch(site, LIMIT_S)
                outages, lost_writes = watch_event(site, partial(_run_at_random_moment, entry, name), watch)
            except Exception as error:
                self._report_error(entry, name, error)
                return
            evidence = {failure: text for failure, text in watch.evidence.items() if failure in SHOWN_FAILURES}
            run = Measurement(entry.site, entry.system, name, outages, lost_writes, evidence)
            self.answer.measurements.append(run)
            self._report(entry, "; ".join([f"{name}: {format_outages([run])}", *evidence.values()]))

    def _report_error(self, entry: Entry, step: str, error: Exception) -> None:
        print(traceback.format_exc())
        reason = str(error).partition("\n")[0] or repr(error)
        self.answer.errors.append(f"{entry.site} under {TITLES[entry.system]}: {step} has failed: {reason}")
        self._report(entry, f"{step} has failed; see {LOG}")

    def _report(self, entry: Entry, text: str) -> None:
        line = f"{now_s() - self._began_s:5.0f} s  {entry.site}, {TITLES[entry.system]}: {text}\n"
        for stream in (sys.stdout, sys.stderr):
            stream.write(line)  # in one piece, because the other cluster reports, too


def _run_at_random_moment(entry: Entry, name: str, site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Run an event after a random delay, so that it does not always come at the same time after a check."""
    time.sleep(1 + random.SystemRandom().uniform(0, CHECK_INTERVALS_S[entry.site]))
    EVENTS[name](site, watch, repairs)


def main() -> int:
    parser = make_parser(__doc__)
    parser.add_argument("--sites", nargs="+", choices=RIVALS, default=RIVALS, help="default: both")
    parser.add_argument("--systems", nargs="+", choices=TITLES, default=TITLES, help="default: all")
    parser.add_argument("--events", nargs="+", choices=EVENTS, default=EVENTS, help="default: all")
    parser.add_argument(
        "--runs", type=parse_count, help="of each event, for medians; default: 5 of stopped_daemon, and 1 of the others"
    )
    parser.add_argument("--jobs", type=parse_count, default=2, help="clusters at once; default: 2, so side by side")
    return run_benchmark(parser, compare)


def plan_events(entry: Entry, options: Namespace) -> list[str]:
    """Return the names of the selected events of an entry, each once per run."""
    if entry.site not in options.sites or entry.system not in options.systems:
        return []
    names = [event.__name__ for event in entry.year if event.__name__ in options.events]
    return [name for name in names for _ in range(options.runs or RUNS.get(name, 1))]


def prepare_packages(systems: set[str], directory: Path) -> dict[str, Path]:
    """Build the machines' roots and hacore's packages, and return the package for each system. Rivals ignore theirs."""
    print("Preparing the machines and the packages ...", file=sys.stderr)
    for root in (SITES_ROOT, RIVALS_ROOT):
        run_command(ROOT / "tools/build-debian-root.sh", root.name, stdout=sys.stderr)
    return dict.fromkeys(systems, provide_package(directory))


def print_tables(answer: ComparisonAnswer) -> None:
    for site, rival in RIVALS.items():
        if any(each.site == site for each in answer.measurements):
            print(f"\nSeconds without service at the site {site}:\n")
            print(*format_site(answer.measurements, site, [HACORE, rival]), sep="\n")
    if answer.targets:
        print("\nTargets:\n", *format_targets(answer.targets), sep="\n")
    print("", *answer.errors, sep="\n")


def compare(options: Namespace, output: JsonOutput) -> int:
    plans = [(entry, names) for entry in ENTRIES if (names := plan_events(entry, options))]
    if not plans:
        raise ValueError("no selected system meets a selected event at a selected site; see --help")
    start_guard()
    LOG.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as path, LOG.open("w", buffering=1) as log:
        contest = Contest(prepare_packages({entry.system for entry, _ in plans}, Path(path)))
        answer = output.answer = contest.answer
        try:
            with redirect_stdout(log):
                contest.measure_all(plans, options.jobs)
        finally:  # an interrupted run shows what it has measured
            answer.targets = check_targets(answer.measurements)
            print_tables(answer)
    is_harmed = any(each.evidence for each in answer.measurements if each.system == HACORE)
    is_missed = not all(check.is_met for check in answer.targets)
    return 1 if answer.errors or is_harmed or is_missed else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are removed
    sys.exit(main())
