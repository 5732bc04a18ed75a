"""The tables of docs/measurements.md#against-pacemaker-and-keepalived, and their targets.

Nothing here does input or output.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import median

from msgspec import Struct

from tests.system.sites.results import Failure, Outage

HACORE = "hacore"
TITLES = {HACORE: "hacore", "pacemaker": "Pacemaker", "keepalived": "keepalived"}
SHOWN_FAILURES = {Failure.LOST_WRITES: "lost writes", Failure.RAN_TWICE: "ran twice"}
SHOWN_FAILURES |= {Failure.NEEDED_PERSON: "person needed"}
"""The others concern hacore's status and notifications, or show in the seconds."""


class Measurement(Struct, frozen=True):
    """What one run of an event has cost under one system."""

    site: str
    system: str
    event: str
    outages: dict[str, Outage]
    """By client."""
    lost_writes: int
    evidence: dict[Failure, str]


class Target(Struct, frozen=True):
    """The highest ratio of hacore's outage to that under another system."""

    site: str
    event: str
    system: str
    limit: float


TARGETS = (Target("haproxy", "stopped_daemon", "keepalived", 1.5),)


class TargetCheck(Struct, frozen=True):
    """A target, and the median outages that it compares."""

    target: Target
    own_s: float
    other_s: float
    is_met: bool


def check_targets(measurements: Sequence[Measurement]) -> list[TargetCheck]:
    """Check each target for which both systems were measured. It is missed if a client of hacore stayed unserved."""
    checks = []
    for target in TARGETS:
        own = _select(measurements, target.site, target.event, HACORE)
        other = _select(measurements, target.site, target.event, target.system)
        if own and other:
            (own_outage,) = _summarize(own).values()
            (other_outage,) = _summarize(other).values()
            is_met = own_outage.has_ended and own_outage.duration_s <= target.limit * other_outage.duration_s
            checks.append(TargetCheck(target, own_outage.duration_s, other_outage.duration_s, is_met))
    return checks


def format_site(measurements: Sequence[Measurement], site: str, systems: Sequence[str]) -> Iterator[str]:
    """Yield a Markdown table with a row per event, and two columns per system."""
    titles = [TITLES[system] for system in systems]
    yield _format_row(["event", *titles, *(f"harm with {title}" for title in titles)])
    yield "|---|" + "--:|" * len(systems) + "---|" * len(systems)
    for event in dict.fromkeys(each.event for each in measurements if each.site == site):
        cells = [_select(measurements, site, event, system) for system in systems]
        yield _format_row([f"`{event}`", *map(format_outages, cells), *map(format_harm, cells)])


def format_targets(checks: Sequence[TargetCheck]) -> Iterator[str]:
    """Yield a Markdown table with a row per target."""
    yield _format_row(["event", "hacore", "compared with", "ratio", "target", "verdict"])
    yield "|---|--:|--:|--:|--:|---|"
    for check in checks:
        target = check.target
        ratio = f"{check.own_s / check.other_s:.3f}" if check.other_s else ""
        verdict = "met" if check.is_met else "**missed**"
        other = f"{TITLES[target.system]}: {check.other_s:.1f} s"
        yield _format_row([f"`{target.event}`", f"{check.own_s:.1f} s", other, ratio, f"{target.limit:g}", verdict])


def format_outages(runs: Sequence[Measurement]) -> str:
    """Return the median seconds without service of each client, such as "3.1 / >200.0 s"."""
    if not runs:
        return "not measured"
    figures = []
    for outage in _summarize(runs).values():
        bound = "" if outage.has_ended else ">"
        figures.append(f"{bound}{outage.duration_s:.1f}")
    return f"{' / '.join(figures)} s"


def format_harm(runs: Sequence[Measurement]) -> str:
    """Return the failures that were seen in any of the runs."""
    if not runs:
        return ""
    seen = [f"**{name}**" for failure, name in SHOWN_FAILURES.items() if any(failure in run.evidence for run in runs)]
    return ", ".join(seen) or "none"


def _select(measurements: Sequence[Measurement], site: str, event: str, system: str) -> list[Measurement]:
    return [each for each in measurements if (each.site, each.event, each.system) == (site, event, system)]


def _summarize(runs: Sequence[Measurement]) -> dict[str, Outage]:
    """Return each client's median outage. It has not ended if that of any run has not."""
    return {
        client: Outage(
            median(run.outages[client].duration_s for run in runs), all(run.outages[client].has_ended for run in runs)
        )
        for client in runs[0].outages
    }


def _format_row(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"
