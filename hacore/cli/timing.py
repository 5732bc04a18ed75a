"""``hacore timing``: all timeouts, the safety inequality, and the timeline of a failover."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hacore.api.store_access import has_cluster
from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option, preset_option, timing_option
from hacore.cli.output import field_docs, format_columns, print_json
from hacore.protocol.timing import SAFETY_INEQUALITY, Timing

if TYPE_CHECKING:
    from hacore.api.timing import TimingReport
    from model_check.proof.synthesise import Synthesis

HELP = """Show all timeouts, whether they are safe together, and how long a failover takes.

Uses the settings of the cluster in DIR if there is one, otherwise the defaults for its store; without hacore.toml,
those of a local cluster. --set previews other values without changing the cluster. Derived values are computed from
the others; if you set one yourself, it can only become longer, because unsafe configurations are refused.

Two settings state what the cluster must survive: outage_s, an outage of the network, and pause_s, a pause of a node.
The timeouts follow from them. --preset chooses both.

--synthesise computes the shortest safe timeouts with a solver (Z3). Values given with --set are kept. It also shows
what goes wrong if a lock expires slightly earlier.

--power computes the failover time with power fencing, if a fence device takes SECONDS to power a node off and report
it. The master never waits longer for a device than for the lock to expire.

\b
Examples:
  hacore timing
  hacore timing --preset switch-reboot            failover time if services must survive 60 s without a network
  hacore timing --set hardware_s=10               failover time with a watchdog of 10 s
  hacore timing --set round_s=0.2 --set call_timeout_s=0.1
  hacore timing --set hardware_s=10 --power 4     the same with IPMI fencing
  hacore timing --synthesise --set watchdog_s=20  shortest safe lock for this watchdog
  hacore settings set timing.outage_s=20          change them, also on a running cluster
"""


@click.command(help=HELP, short_help="Show timeouts and how long a failover takes.")
@preset_option
@timing_option
@click.option(
    "--synthesise", is_flag=True, help="Compute the shortest safe timeouts, and show what goes wrong below them."
)
@click.option(
    "--power", "power_s", type=click.FloatRange(0), metavar="SECONDS", help="Assume that power fencing takes SECONDS."
)
@json_option
@click.pass_obj
def timing(directory: Path, timing: dict[str, Any], synthesise: bool, power_s: float | None, as_json: bool) -> None:
    from hacore.api.timing import preview_timing

    report, is_of_cluster = preview_timing(directory, timing), has_cluster(directory)
    minimum = _synthesise(report.timing, timing) if synthesise else None
    bound_s = None if power_s is None else report.timing.failover_with_power_fencing_s(power_s)
    if as_json:
        power = {} if bound_s is None else {"failover_with_power_fencing_s": bound_s}
        answer = _minimum_report(report.timing, minimum) if minimum else report.to_json() | power
        print_json({"source": "cluster" if is_of_cluster else "defaults", "overrides": timing, **answer})
        return
    source = "the cluster in" if is_of_cluster else "the defaults: there is no cluster in"
    changes = [f"{name}={value:g}" for name, value in timing.items()]
    changed = f", with {', '.join(changes)}" if changes else ""
    click.echo(f"Settings of {source} {click.format_filename(directory)}{changed}\n")
    click.echo("\n".join(_format_minimum(report.timing, minimum) if minimum else _format_report(report)))
    if bound_s is not None:
        click.echo(f"At most {bound_s:.2f} s if fence devices report within {power_s:g} s that the node is off.")
    if report.timing.election_s:
        click.echo("If the store pauses after the node's failure, as pmxcfs does, these times count from its return.")
    if changes and is_of_cluster and not synthesise and power_s is None:
        words = " ".join(f"timing.{change}" for change in changes)
        click.echo(f"Nothing was changed; to apply this timing, run `hacore settings set {words}`.")


def _format_report(report: TimingReport) -> list[str]:
    timing, (left_s, right_s), sentences = report.timing, report.inequality_s, field_docs(Timing)
    pause = f", and a pause of their node of {timing.pause_s:g} s" if timing.pause_s else ""
    tolerance = f"Services survive a network outage of {timing.outage_s:g} s{pause}."
    return [
        *format_columns(
            ("", name, f"{value:g}", "derived" if name in report.derived else "", sentences.get(name, ""))
            for name, value in report.values.items()
        ),
        "",
        f"Safe, because {SAFETY_INEQUALITY}:",
        f"  {timing.lock_ttl_s:g} * {1 - timing.drift:g} >= "
        f"({timing.watchdog_s:g} + {timing.reset_s:g}) * {1 + timing.drift:g}, "
        f"that is {left_s:.4f} >= {right_s:.4f}: a lock outlives its owner's services.",
        "",
        "A failover in the worst case, in seconds from the node's failure:",
        *(f"  {at_s:7.2f}  {what}" for at_s, what in timing.timeline()),
        "",
        *([tolerance] if timing.outage_s else []),
        f"At most {timing.failover_s:.2f} s until its services start elsewhere; "
        f"{timing.failover_with_master_s:.2f} s if the master was on that node.",
    ]


# ------------------------------------------------------------------------------------------------------ --synthesise


@needs_extra("check")
def _synthesise(timing: Timing, fixed: dict[str, Any]) -> Synthesis:
    """Compute the shortest safe timeouts for the settings of ``timing``; values in ``fixed`` are kept."""
    from model_check.proof.synthesise import INPUT_SETTINGS, synthesise

    return synthesise({**{name: getattr(timing, name) for name in INPUT_SETTINGS}, **fixed})


def _minimum_report(timing: Timing, synthesis: Synthesis) -> dict[str, Any]:
    """Return the minimum timeouts, also as exact fractions, and the ones that hacore uses."""
    return {
        "given": {name: getattr(timing, name) for name in synthesis.settings},
        "reset_s": float(synthesis.reset_s),
        "pause_s": float(synthesis.pause_s),
        "minimum": {name: float(value) for name, value in synthesis.minimum.items()},
        "minimum_exact": {name: str(value) for name, value in synthesis.minimum.items()},
        "used": {name: getattr(timing, name) for name in synthesis.minimum},
        "early_takeover": {
            "lock_ttl_s": float(synthesis.early_takeover.lock_ttl_s),
            "timeline": [{"at_s": float(at_s), "what": what} for at_s, what in synthesis.early_takeover.moments()],
        },
    }


def _format_minimum(timing: Timing, synthesis: Synthesis) -> list[str]:
    minima = synthesis.minimum.items()
    rows = [("", name, f"{float(value):.6g}", f"{getattr(timing, name):.6g}") for name, value in minima]
    return [
        "The shortest safe timeouts for these settings, as proved by Z3:",
        *format_columns([("", "", "minimum", "used by hacore"), *rows]),
        "",
        f"An LRM that hangs for up to {float(synthesis.pause_s):g} s does not cause a reset.",
        "Shorter timeouts are unsafe. If a lock expired a thousandth earlier, after "
        f"{float(synthesis.early_takeover.lock_ttl_s):.6g} s, this could happen, in seconds from the last renewal:",
        *(f"  {float(at_s):9.4f}  {what}" for at_s, what in synthesis.early_takeover.moments()),
    ]
