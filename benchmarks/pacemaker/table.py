"""The rows of the table: which figures each compares, and its target."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from statistics import median
from typing import Any, TypeAlias

from benchmarks.pacemaker.operations import SIZES

THIS, OLD, PACEMAKER = SYSTEMS = "this", "old", "pacemaker"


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
Results: TypeAlias = Mapping[Cell, Result]


@dataclass(frozen=True)
class Verdict:
    """How this build compares with a row's target."""

    target: str = ""
    ratio: float | None = None
    is_met: bool | None = None
    """None if the row has no target, or if a figure of another system is missing."""


def _format_number(value: float) -> str:
    return f"{float(f'{value:.3g}'):g}"


@dataclass(frozen=True)
class FaultRow:
    """Counts the runs in which a fault was mishandled. The target is none."""

    trial: str
    title: str
    needs_failover: bool = False

    def list_cells(self) -> dict[str, Cell]:
        """Return what the row needs, by column."""
        return {system: (self.trial, system) for system in SYSTEMS}

    def score(self, result: Result) -> float | None:
        """Return the share of bad runs; None if the result is incomplete."""
        if result.problem or not result.runs:
            return None
        bad = [run for run in result.runs if run["interrupted"] or (self.needs_failover and "time_s" not in run)]
        return len(bad) / len(result.runs)

    def describe(self, result: Result) -> str:
        parts, times_s = (
            [f"{sum(map(bool, result.collect('interrupted')))} of {len(result.runs)}"],
            result.collect("time_s"),
        )
        if times_s:
            parts.append(f"failover {_format_number(median(times_s))} s")
        if self.needs_failover and len(times_s) < len(result.runs):
            parts.append(f"no failover in {len(result.runs) - len(times_s)}")
        return "; ".join(parts)

    def judge(self, results: Results, names: Mapping[str, str]) -> Verdict:
        own = results.get((self.trial, THIS))
        return Verdict("0", is_met=self.score(own) == 0 if own else None)


@dataclass(frozen=True)
class FigureRow:
    """Compares the medians of a figure, of which less is better."""

    trial: str
    title: str
    figure: str
    unit: str
    max_ratio: float | None = None
    """The target for this build's figure, divided by that of ``baseline``."""
    baseline: Cell | None = None
    others_trial: str = ""
    """The trial of the other systems, if it is not ``trial``."""
    systems: Sequence[str] = SYSTEMS

    def list_cells(self) -> dict[str, Cell]:
        """Return what the row needs, by column."""
        cells = {system: (self.others_trial or self.trial, system) for system in self.systems}
        cells[THIS] = self.trial, THIS
        return cells | ({"baseline": self.baseline} if self.baseline else {})

    def score(self, result: Result) -> float | None:
        """Return the median; None if the result is incomplete."""
        values = result.collect(self.figure)
        return median(values) if values and len(values) == len(result.runs) and not result.problem else None

    def describe(self, result: Result) -> str:
        values = result.collect(self.figure)
        parts = [f"{_format_number(median(values))} {self.unit}"] if values else []
        missing = len(result.runs) - len(values)
        return "; ".join([*parts, f"never in {missing} of {len(result.runs)}"] if missing else parts)

    def judge(self, results: Results, names: Mapping[str, str]) -> Verdict:
        if self.baseline is None or self.max_ratio is None:
            return Verdict()
        target = f"{self.max_ratio:g} × {'that of 3 nodes' if self.baseline[1] == THIS else names[self.baseline[1]]}"
        if (self.trial, THIS) not in results:
            return Verdict(target)
        own, baseline = self.score(results[self.trial, THIS]), self.score(results.get(self.baseline, Result()))
        if own is None:
            return Verdict(target, is_met=False)
        return Verdict(target, own / baseline, own / baseline <= self.max_ratio) if baseline else Verdict(target)


Row: TypeAlias = FaultRow | FigureRow

_OLD_IDLE, _OLD_FULL, _PACEMAKER_FAILOVER = ("idle", OLD), ("full", OLD), ("failover", PACEMAKER)
_BUILDS = THIS, OLD
ROWS: tuple[Row, ...] = (
    FaultRow("network", "whole network out for 8 s"),
    FaultRow("pause", "one node paused for 3 s"),
    FaultRow("load", "a service takes all CPU"),
    FaultRow("loss", "power loss of the leader, 5 % packet loss", needs_failover=True),
    FaultRow("delay", "power loss of the leader, 120 ms round trip", needs_failover=True),
    FaultRow("fsync", "power loss of the leader, etcd's fsync takes 100 ms", needs_failover=True),
    FaultRow("election", "power loss of the leader, etcd's default election timeout", needs_failover=True),
    FigureRow("failover", "median failover", "time_s", "s", 0.85, _PACEMAKER_FAILOVER),
    FigureRow("fast", "median failover, this build with `fast`", "time_s", "s", 0.4, _PACEMAKER_FAILOVER, "failover"),
    FigureRow("restart", "median restart of a crashed service", "time_s", "s", 0.1, ("restart", PACEMAKER)),
    FigureRow("idle", "idle disk writes, with etcd", "disk", "kB/s", 0.2, _OLD_IDLE),
    FigureRow("idle", "idle network traffic, with etcd", "network", "kB/s", 0.2, _OLD_IDLE),
    FigureRow("idle", "idle CPU, without etcd", "cpu", "%", 0.25, _OLD_IDLE),
    FigureRow("idle", "idle CPU, with etcd", "cpu_with_etcd", "%"),
    FigureRow("idle", "memory (PSS), without etcd", "pss", "MiB", 0.6, _OLD_IDLE),
    FigureRow("idle", "anonymous memory, without etcd", "anonymous", "MiB", 0.6, _OLD_IDLE),
    FigureRow("idle", "memory (PSS), with etcd", "pss_with_etcd", "MiB"),
    FigureRow("idle", "store traffic with 3 nodes", "store", "kB/s", systems=_BUILDS),
    FigureRow("scale", "store traffic with 16 nodes", "store", "kB/s", 2, ("idle", THIS), systems=(THIS,)),
    FigureRow("planned", "start 300 new services", "start_s", "s", 0.1, ("planned", PACEMAKER)),
    FigureRow("planned", "drain a node with 100 services", "drain_s", "s", 0.1, ("planned", PACEMAKER)),
    FigureRow("planned", "move one service", "move_s", "s", 0.8, ("planned", PACEMAKER)),
    FigureRow("planned", "status with 300 services", "status_s", "s", 0.8, ("planned", PACEMAKER)),
    FigureRow("planned", "`hacore --help`", "help_s", "s", 0.25, ("planned", OLD), systems=_BUILDS),
    FigureRow("planned", "traces of all that, per node", "trace_mb", "MB", 0.1, ("planned", OLD), systems=_BUILDS),
    FigureRow("full", "failover of 100 services, beyond that of one", "extra_s", "s", 0.2, _OLD_FULL, systems=_BUILDS),
    FigureRow("full", "CPU of an idle LRM with 100 services", "lrm_cpu", "%", 0.2, _OLD_FULL, systems=_BUILDS),
    *(FigureRow("growth", f"move one of {size} services", f"move{size}_s", "s", systems=(THIS,)) for size in SIZES),
    *(
        FigureRow("growth", f"CPU of an idle master with {size} services", f"crm{size}_cpu", "%", systems=(THIS,))
        for size in SIZES
    ),
)


def evaluate(row: Row, results: Results, names: Mapping[str, str]) -> dict[str, Any]:
    """Return a row with its figures and its verdict. ``names`` has the heading of each system."""
    measured = {
        system: results[cell] for system, cell in row.list_cells().items() if system in names and cell in results
    }
    cells = {
        system: {
            "text": "; ".join(filter(None, [row.describe(result) if result.runs else "", result.problem])),
            "score": row.score(result),
            "runs": result.runs,
        }
        for system, result in measured.items()
    }
    scores = {system: score for system, result in measured.items() if (score := row.score(result)) is not None}
    best = [names[system] for system, score in scores.items() if score == min(scores.values())]
    if len(best) == len(measured):  # none is better than another
        best = []
    return {"row": row.title, "cells": cells, "best": best, **asdict(row.judge(results, names))}


def format_markdown(rows: Sequence[Mapping[str, Any]], headings: Mapping[str, str]) -> str:
    """Return evaluated rows as a table, with a column for each system in ``headings``."""
    lines = [["", *headings.values(), "best", "ratio", "target, at most", "result"], ["---"] * (len(headings) + 5)]
    for row in rows:
        cells = (row["cells"].get(system, {"text": "-"})["text"] for system in headings)
        ratio = "" if row["ratio"] is None else _format_number(row["ratio"])
        result = {True: "met", False: "**missed**", None: ""}[row["is_met"]]
        lines.append([row["row"], *cells, ", ".join(row["best"]), ratio, row["target"], result])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)
