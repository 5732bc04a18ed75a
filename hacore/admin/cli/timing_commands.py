"""``hacore cluster timing``: what services survive, and how long a failover takes."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from math import ceil
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import click
from msgspec import Struct
from msgspec.structs import asdict, astuple

from hacore.admin.api.cluster_settings import INTERNAL_TIMING, find_preset, list_settings
from hacore.admin.api.store_access import has_cluster
from hacore.admin.api.timing import find_survived_outage_s, has_store, preview_timing, summarize_timing
from hacore.admin.cli import SYNTHESISE
from hacore.admin.cli.options import Directory, TimingChanges, seconds
from hacore.admin.cli.output import field_docs, format_columns, print_answer, wrap
from hacore.admin.cli.parameters import command, option
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.durations import PRESETS, SAFETY_INEQUALITY, Timing, TimingError


class Tolerance(Struct, frozen=True):
    """What services survive with a timing, and the longest failover."""

    survived_outage_s: float
    survived_pause_s: float
    failover_s: int


class TimingReport(Tolerance, frozen=True):
    """The answer of ``hacore cluster timing``."""

    failover_with_power_s: int | None
    """None without --power."""
    preset: str | None
    presets: dict[str, Tolerance | None]
    """None for a preset that conflicts with an overridden value."""
    settings: dict[str, Any]
    """As for ``hacore cluster set``."""
    values: dict[str, float]
    """As the daemons use them."""
    derived: list[str]


@command
def timing(
    directory: Directory,
    *,
    timing: TimingChanges,
    power_s: float | None = seconds("Assume fence devices that switch a node off within this time."),
    verbose: bool = option("Also show the derived timeouts, and why they are safe.", "--verbose", "-v"),
    synthesise: bool = option("Compute the shortest safe timeouts with the solver Z3."),
) -> None:
    """Show what services survive, and how long a failover takes.

    \b
    Examples:
      hacore cluster timing
      hacore cluster timing --preset switch-reboot
      hacore cluster timing --set timing.watchdog_timeout=10s --power 4s

    The longer an outage your services survive, the longer a failover takes. A preset chooses between the two, and
    hacore derives safe timeouts from it. A failover lasts from the failure of a node until its services begin to start
    elsewhere.

    This command changes nothing: --preset and --set only preview. `hacore cluster set` changes the timing, and its help
    explains each setting. --set also accepts the internal values that --verbose lists.
    """
    result, derived = preview_timing(directory, timing)
    if synthesise:
        print_answer(*resolve_name(SYNTHESISE)(result, timing))
        return
    lines = [*map(wrap, summarize_timing(directory, result))]
    bound_s = None
    if power_s is not None:
        new_master_s = result.failover_with_master_s - result.failover_s
        bound_s = ceil(result.failover_with_power_fencing_s(power_s) + new_master_s)
        lines.append(wrap(f"With fence devices that need {power_s:g} s, the starts begin after at most {bound_s} s."))
    current = list_settings(Settings(timing=result.settings()))
    report = TimingReport(
        **asdict(_find_tolerance(directory, result)),
        failover_with_power_s=bound_s,
        preset=find_preset(result.settings()) or None,
        presets=_compare_presets(directory, timing),
        settings={name: value for name, value in current.items() if name.startswith("timing.")},
        values=asdict(result),
        derived=derived,
    )
    lines += "", *format_columns(_format_presets(report))
    lines += "", *format_columns([("SETTING", "VALUE"), *report.settings.items()])
    if verbose:
        lines += _explain_timeouts(result, derived)
    print_answer(report, [*lines, "", wrap(_advise(directory, timing))])


def format_timing_summary(directory: Path) -> list[str]:
    """Return the lines that tell what the cluster's timing means, for a command that has just chosen it."""
    return ["", *map(wrap, summarize_timing(directory, preview_timing(directory, {})[0]))]


def _find_tolerance(directory: Path, timing: Timing) -> Tolerance:
    return Tolerance(find_survived_outage_s(directory, timing), timing.pause_s, ceil(timing.failover_with_master_s))


def _compare_presets(directory: Path, changes: dict[str, Any]) -> dict[str, Tolerance | None]:
    presets: dict[str, Tolerance | None] = {}
    for name, preset in sorted(PRESETS.items(), key=lambda item: item[1]["outage_s"]):
        try:
            timing, _ = preview_timing(directory, {**changes, **preset})
        except TimingError:
            presets[name] = None
        else:
            presets[name] = _find_tolerance(directory, timing)
    return presets


def _format_presets(report: TimingReport) -> Iterator[tuple[str, ...]]:
    yield "PRESET", "SURVIVED OUTAGE", "SURVIVED PAUSE", "FAILOVER AT MOST"
    for name, tolerance in report.presets.items():
        if tolerance is None:
            yield name, "conflicts with an internal value that was overridden"
            continue
        label = f"{name} (this one)" if name == report.preset else name
        yield label, *(f"{time_s:g} s" for time_s in astuple(tolerance))


def _advise(directory: Path, changes: dict[str, Any]) -> str:
    """Return where the timing comes from, and how to change it."""
    if not has_cluster(directory):
        store = "its store" if has_store(directory) else "etcd"
        return f"There is no cluster in {click.format_filename(directory)}, so this uses the defaults for {store}."
    if not changes:
        return "To choose another preset, run `hacore cluster set timing.preset=NAME`."
    preset = find_preset(changes)
    single = {name: value for name, value in changes.items() if name not in PRESETS.get(preset, {})}
    words = [f"timing.preset={preset}"] if preset else []
    words += [f"{name}={value}" for name, value in list_settings(Settings(timing=single)).items()]
    commands = [f"`hacore cluster set {shlex.join(words)}`"] if words else []
    commands += [
        f"`hacore cluster document settings timing {name} --set {value}`"
        for name, value in changes.items()
        if name in INTERNAL_TIMING
    ]
    return f"Nothing was changed. To use this timing, run {' and '.join(commands)}."


def _explain_timeouts(timing: Timing, derived: list[str]) -> Iterator[str]:
    yield from ("", "All values as the daemons use them; * marks the derived ones:")
    sentences = field_docs(Timing)
    for name, value in asdict(timing).items():
        mark = "*" if name in derived else " "
        yield wrap(sentences[name], f"  {name:18} {value:8g}{mark} ")
    left_s, right_s = timing.lock_ttl_s * (1 - timing.drift), (timing.watchdog_s + timing.reset_s) * (1 + timing.drift)
    yield from ("", "This is safe, because a lock outlives its owner's services:", f"  {SAFETY_INEQUALITY}")
    yield f"  {left_s:.4f} >= {right_s:.4f}"
    yield from ("", "A failover in the worst case, in seconds from the node's failure:")
    late = timing.failover_with_master_s, "the same, if the master was on the failed node"
    yield from (wrap(what, f"  {at_s:7.2f}  ") for at_s, what in (*timing.timeline(), late))
