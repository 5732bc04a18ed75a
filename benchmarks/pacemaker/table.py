"""The rows of the table: which figures each compares, and its target."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from statistics import median
from typing import NamedTuple, TypeAlias

from msgspec import Struct

THIS, OLD, PACEMAKER = "this", "old", "pacemaker"
DEVICES = "devices"
"""This build with a BMC for each node."""
_VERDICTS = {True: "met", False: "**missed**", None: ""}


@dataclass
class Result:
    """The figures of each run of one trial on one system."""

    runs: list[dict[str, float]] = field(default_factory=list)
    problem: str = ""
    """Why the trial has ended early, or why its cluster failed a final check."""

    def collect(self, figure: str) -> list[float]:
        return [run[figure] for run in self.runs if figure in run]


Cell: TypeAlias = tuple[str, str]
"""A trial and a system."""


class Verdict(NamedTuple):
    """How this build compares with a row's target."""

    target: str = ""
    ratio: float | None = None
    is_met: bool | None = None
    """None if the row has no target, or if a figure of another system is missing."""


def _format_number(value: float) -> str:
    return f"{float(f'{value:.3g}'):g}"


def format_figures(figures: Mapping[str, float]) -> str:
    return ", ".join(f"{name} {value:.4g}" for name, value in figures.items())


@dataclass(frozen=True)
class FaultRow:
    """Counts the runs in which a fault was mishandled. The target is none."""

    trial: str
    title: str
    needs_failover: bool = False

    def score(self, result: Result) -> float | None:
        """Return the share of bad runs; None if the result is incomplete."""
        if result.problem or not result.runs:
            return None
        bad = [run for run in result.runs if run["interrupted"] or (self.needs_failover and "time_s" not in run)]
        return len(bad) / len(result.runs)

    def describe(self, result: Result) -> str:
        parts = [f"{sum(map(bool, result.collect('interrupted')))} of {len(result.runs)}"]
        if times_s := result.collect("time_s"):
            parts.append(f"failover {_format_number(median(times_s))} s")
        if self.needs_failover and len(times_s) < len(result.runs):
            parts.append(f"no failover in {len(result.runs) - len(times_s)}")
        return "; ".join(parts)

    def judge(self, scores: Mapping[str, float | None], names: Mapping[str, str]) -> Verdict:
        own = [scores[system] for system in (THIS, DEVICES) if system in scores]
        return Verdict("0", is_met=all(score == 0 for score in own) if own else None)


@dataclass(frozen=True)
class FigureRow:
    """Compares the medians of a figure, of which less is better."""

    trial: str
    title: str
    figure: str
    unit: str
    limit: float | None = None
    """The target for this build's figure, divided by that of the system ``baseline``."""
    baseline: str = ""

    def score(self, result: Result) -> float | None:
        """Return the median; None if the result is incomplete."""
        values = result.collect(self.figure)
        return median(values) if values and len(values) == len(result.runs) and not result.problem else None

    def describe(self, result: Result) -> str:
        values = result.collect(self.figure)
        parts = [f"{_format_number(median(values))} {self.unit}"] if values else []
        missing = len(result.runs) - len(values)
        return "; ".join([*parts, f"never in {missing} of {len(result.runs)}"] if missing else parts)

    def judge(self, scores: Mapping[str, float | None], names: Mapping[str, str]) -> Verdict:
        if self.limit is None:
            return Verdict()
        target = f"{self.limit:g} × {names[self.baseline]}"
        own, baseline = scores.get(THIS), scores.get(self.baseline)
        if own is None:
            return Verdict(target, is_met=False if THIS in scores else None)
        if not baseline:
            return Verdict(target)
        return Verdict(target, own / baseline, own / baseline <= self.limit)


Row: TypeAlias = FaultRow | FigureRow

ROWS: tuple[Row, ...] = (
    FaultRow("network", "whole network out for 8 s"),
    FaultRow("cut", "one node cut off for 8 s"),
    FaultRow("pause", "one node paused for 3 s"),
    FaultRow("load", "a service takes all CPU"),
    FaultRow("loss", "power loss of the leader, 5 % packet loss", needs_failover=True),
    FaultRow("delay", "power loss of the leader, 120 ms round trip", needs_failover=True),
    FaultRow("fsync", "power loss of the leader, etcd's fsync takes 100 ms", needs_failover=True),
    FaultRow("election", "power loss of the leader, etcd's default election timeout", needs_failover=True),
    FaultRow("crowd", "with `fast`, 300 services start at once, and 100 fail over", needs_failover=True),
    FigureRow("failover", "median failover", "time_s", "s", 0.85, PACEMAKER),
    FigureRow("fast", "median failover with `fast`", "time_s", "s"),
    FigureRow("restart", "median restart of a crashed service", "time_s", "s"),
    FigureRow("idle", "idle disk writes, with etcd", "disk", "kB/s"),
    FigureRow("idle", "idle network traffic, with etcd", "network", "kB/s"),
    FigureRow("idle", "idle CPU, without etcd", "cpu", "%"),
    FigureRow("idle", "idle CPU, with etcd", "cpu_with_etcd", "%"),
    FigureRow("idle", "memory (PSS), without etcd", "pss", "MiB"),
    FigureRow("idle", "memory (PSS), with etcd", "pss_with_etcd", "MiB"),
)

NO_WORSE, NO_WORSE_NOISY = 1.05, 1.1
"""The ratios that count as no worse. They allow for noise, which is larger where processor time decides."""
SPEED_ROWS = (
    FigureRow("device", "failover if the machine is off and its BMC reports that", "time_s", "s", NO_WORSE_NOISY, OLD),
    FigureRow("device", "the same at the worst moment between two renewals", "slowest_s", "s", NO_WORSE_NOISY, OLD),
    FigureRow("roles", "the same if the node was the master", "master_s", "s"),
    FigureRow("roles", "the same if the node was etcd's leader", "leader_s", "s"),
    FigureRow("roles", "the same if the node was both", "both_s", "s"),
    FigureRow("failover", "failover without a device", "time_s", "s", NO_WORSE, OLD),
    FigureRow("slow", "last of 20 services, if each call takes 0.2 s more (simulated)", "time_s", "s", NO_WORSE, OLD),
    FigureRow("move", "move one service, from the command to its start", "move_s", "s", NO_WORSE_NOISY, OLD),
    FigureRow("status", "start of 300 new services", "start_s", "s", NO_WORSE_NOISY, OLD),
    FigureRow("status", "`status` with 300 services", "status_s", "s", NO_WORSE_NOISY, OLD),
    FigureRow("memory", "disk writes of an idle node, with etcd", "disk", "kB/s", NO_WORSE_NOISY, OLD),
    FigureRow("memory", "memory of an idle node without etcd, PSS", "pss", "MiB", NO_WORSE, OLD),
    FigureRow("units", "idle CPU with 30 units, without etcd", "cpu", "%", NO_WORSE_NOISY, OLD),
    FigureRow("units", "idle CPU with 30 units, with etcd", "cpu_with_etcd", "%"),
    FigureRow("units", "idle CPU with 30 units, of systemd alone", "cpu_of_systemd", "%"),
)


class Measurement(Struct, frozen=True):
    """One system in one row."""

    score: float | None
    """Less is better. None if the result is incomplete."""
    runs: list[dict[str, float]]
    problem: str
    text: str


class RowReport(Struct, frozen=True):
    """One row, with the fields of its :class:`Verdict`."""

    trial: str
    title: str
    systems: dict[str, Measurement]
    target: str
    ratio: float | None
    is_met: bool | None
    pacemaker_wins: bool | None
    """None if the score of Pacemaker or of this build is missing."""


class Comparison(Struct, frozen=True):
    """The answer of --json."""

    names: Mapping[str, str]
    """The heading of each system."""
    rows: list[RowReport]

    @property
    def has_missed_target(self) -> bool:
        return any(row.is_met is False for row in self.rows)


def compare(rows: Iterable[Row], results: Mapping[Cell, Result], names: Mapping[str, str]) -> Comparison:
    """Judge each row by the results of the systems that are named."""
    comparison = Comparison(names, [])
    for row in rows:
        systems = {}
        for system in names:
            if result := results.get((row.trial, system)):
                text = "; ".join(filter(None, [row.describe(result) if result.runs else "", result.problem]))
                systems[system] = Measurement(row.score(result), result.runs, result.problem, text)
        scores = {system: measurement.score for system, measurement in systems.items()}
        own, other = map(scores.get, (THIS, PACEMAKER))
        wins = None if own is None or other is None else other < own
        comparison.rows.append(RowReport(row.trial, row.title, systems, *row.judge(scores, names), wins))
    return comparison


def format_table(comparison: Comparison) -> str:
    """Return the rows in Markdown, and those that Pacemaker wins."""
    names = comparison.names
    table = [["", *names.values(), "ratio", "target, at most", "result"], ["---"] * (len(names) + 4)]
    for row in comparison.rows:
        cells = [row.systems[system].text if system in row.systems else "-" for system in names]
        ratio = "" if row.ratio is None else _format_number(row.ratio)
        table.append([row.title, *cells, ratio, row.target, _VERDICTS[row.is_met]])
    lines = [f"| {' | '.join(cells)} |" for cells in table]
    if any(row.pacemaker_wins is not None for row in comparison.rows):
        won = "; ".join(row.title for row in comparison.rows if row.pacemaker_wins) or "none"
        lines += "", f"Rows that Pacemaker wins: {won}."
    return "\n".join(lines)
