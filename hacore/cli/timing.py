"""``hacore timing``: all timeouts, the safety inequality, and the timeline of a failover."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any

import click

from hacore.api.store_access import has_cluster
from hacore.cli.options import timing_option
from hacore.cli.output import field_docs, format_columns, print_json
from hacore.documents.schema import Settings
from hacore.protocol.timing import DERIVABLE_NAMES, SAFETY_INEQUALITY, Timing

HELP = """Show all timeouts, whether they are safe together, and how long a failover takes.

Uses the settings of the cluster in DIR if there is one, otherwise the defaults. --set previews other values without
changing the cluster. Derived values are computed from the others; if you set one yourself, it can only become longer,
because unsafe configurations are refused.

For a slow network or store, raise call_timeout_s to ten times the latency of a write, which `hacore doctor` measures.

--synthesise computes the shortest safe timeouts with a solver (Z3). Values given with --set are kept. It also shows
what goes wrong if a lock expires slightly earlier.

--power computes the failover time with power fencing, if a fence device takes SECONDS to power a node off and report
it. The master never waits longer for a device than for the lock to expire.

\b
Examples:
  hacore timing
  hacore timing --set hardware_s=10               failover time with a watchdog of 10 s
  hacore timing --set round_s=0.2 --set call_timeout_s=0.1
  hacore timing --set hardware_s=10 --power 4     the same with IPMI fencing
  hacore timing --synthesise --set watchdog_s=20  shortest safe lock for this watchdog
  hacore settings set timing.missed_rounds=3      change them, also on a running cluster
"""

SETTING_NAMES = tuple(field.name for field in fields(Timing) if field.init)
DERIVED_NAMES = tuple(field.name for field in fields(Timing) if not field.init)


def timing_with(settings: Settings, changes: Mapping[str, Any]) -> Timing:
    """Return the timing of a cluster with some settings changed. Raises TimingError if one is unknown or unsafe."""
    from hacore.config.directory import check_timing_names, timing_of

    check_timing_names(changes)
    return timing_of(Settings(timing={**settings.timing, **changes}))


@click.command(help=HELP, short_help="Show timeouts and how long a failover takes.")
@timing_option
@click.option(
    "--synthesise", is_flag=True, help="Compute the shortest safe timeouts, and show what goes wrong below them."
)
@click.option(
    "--power", "power_s", type=click.FloatRange(0), metavar="SECONDS", help="Assume that power fencing takes SECONDS."
)
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def timing(directory: Path, timing: dict[str, Any], synthesise: bool, power_s: float | None, as_json: bool) -> None:
    place = click.format_filename(directory)
    from hacore.config.directory import read_settings

    settings, source = Settings(), f"the defaults: there is no cluster in {place}"
    if has_cluster(directory):
        settings, source = read_settings(directory), f"the cluster in {place}"
    result = timing_with(settings, timing)
    given = {**settings.timing, **timing}
    minimum = _synthesise(result, timing) if synthesise else None
    if as_json:
        report = (
            _minimum_report(result, minimum)
            if minimum
            else {**timing_report(result, given), **_power_fencing_bound(result, power_s)}
        )
        print_json({"source": "cluster" if has_cluster(directory) else "defaults", "overrides": timing, **report})
        return
    changed = f", with {', '.join(f'{name}={value:g}' for name, value in timing.items())}" if timing else ""
    click.echo(f"Settings of {source}{changed}\n")
    click.echo("\n".join(_format_minimum(result, minimum) if minimum else _format_report(result, given)))
    for bound_s in _power_fencing_bound(result, power_s).values():
        click.echo(f"At most {bound_s:.2f} s if fence devices report within {power_s:g} s that the node is off.")
    if result.election_s:
        click.echo("If the store pauses after the node's failure, as pmxcfs does, these times count from its return.")
    if timing and has_cluster(directory) and not synthesise and power_s is None:
        changes = " ".join(f"timing.{name}={value:g}" for name, value in timing.items())
        click.echo(f"Nothing was changed; to apply this timing, run `hacore settings set {changes}`.")


def _power_fencing_bound(timing: Timing, power_s: float | None) -> dict[str, float]:
    return {} if power_s is None else {"failover_with_power_fencing_s": timing.failover_with_power_fencing_s(power_s)}


def timing_report(timing: Timing, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings, the values derived from them, and the timeline of a failover."""
    left = timing.lock_ttl_s * (1 - timing.drift)
    right = (timing.watchdog_s + timing.reset_s) * (1 + timing.drift)
    return {
        "settings": {name: getattr(timing, name) for name in SETTING_NAMES},
        "derived": [name for name in DERIVABLE_NAMES if not given.get(name)] + list(DERIVED_NAMES),
        **{name: getattr(timing, name) for name in DERIVED_NAMES},
        "inequality": {"text": SAFETY_INEQUALITY, "left_s": left, "right_s": right, "holds": left >= right},
        "timeline": [{"at_s": round(at_s, 6), "what": what} for at_s, what in timing.timeline()],
        "failover_s": timing.failover_s,
        "failover_with_master_s": timing.failover_with_master_s,
    }


def _format_report(timing: Timing, given: Mapping[str, Any]) -> list[str]:
    report = timing_report(timing, given)
    inequality, derived, sentences = report["inequality"], report["derived"], field_docs(Timing)
    return [
        *format_columns(
            ("", name, f"{getattr(timing, name):g}", "derived" if name in derived else "", sentences.get(name, ""))
            for name in (*SETTING_NAMES, *DERIVED_NAMES)
        ),
        "",
        f"Safe, because {SAFETY_INEQUALITY}:",
        f"  {timing.lock_ttl_s:g} * {1 - timing.drift:g} >= "
        f"({timing.watchdog_s:g} + {timing.reset_s:g}) * {1 + timing.drift:g}, "
        f"that is {inequality['left_s']:.4f} >= {inequality['right_s']:.4f}: a lock outlives its owner's services.",
        "",
        "A failover in the worst case, in seconds from the node's failure:",
        *(f"  {at_s:7.2f}  {what}" for at_s, what in timing.timeline()),
        "",
        f"At most {timing.failover_s:.2f} s until its services start elsewhere; "
        f"{timing.failover_with_master_s:.2f} s if the master was on that node.",
    ]


# ------------------------------------------------------------------------------------------------------ --synthesise


def _synthesise(timing: Timing, fixed: Mapping[str, Any]) -> Any:
    """Compute the shortest safe timeouts for the settings of ``timing``; values in ``fixed`` are kept."""
    try:
        from model_check.proof.synthesise import INPUT_SETTINGS, synthesise
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[check]") from None
    return synthesise({**{name: getattr(timing, name) for name in INPUT_SETTINGS}, **fixed})


def _minimum_report(timing: Timing, synthesis: Any) -> dict[str, Any]:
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


def _format_minimum(timing: Timing, synthesis: Any) -> list[str]:
    rows = [("", name, f"{float(it):.6g}", f"{getattr(timing, name):.6g}") for name, it in synthesis.minimum.items()]
    return [
        "The shortest safe timeouts for these settings, as proved by Z3:",
        *format_columns([("", "", "minimum", "used by hacore"), *rows]),
        "",
        f"A node that hangs or is disconnected for up to {float(synthesis.pause_s):g} s is not reset.",
        "Shorter timeouts are unsafe. If a lock expired a thousandth earlier, after "
        f"{float(synthesis.early_takeover.lock_ttl_s):.6g} s, this could happen, in seconds from the last renewal:",
        *(f"  {float(at_s):9.4f}  {what}" for at_s, what in synthesis.early_takeover.moments()),
    ]
