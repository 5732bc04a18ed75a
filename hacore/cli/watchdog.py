"""``hacore watchdog``: show this machine's watchdogs, and test whether they work."""

from __future__ import annotations

import signal
import socket
import sys
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path

import click

from hacore.api.watchdog import (
    NEVER_TESTED,
    RESET_TEST_COMMAND,
    WatchdogStatus,
    plan_test,
    read_watchdog_status,
    run_feed_test,
    run_reset_test,
)
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_answer
from hacore.drivers.watchdogs.sysfs import WatchdogInfo
from hacore.linux.signals import handle_signals

HELP = """Show and test this machine's watchdogs, which reset it if hacore fails.

hacore.toml selects one of them: `device = "/dev/watchdog0"` in its section `[watchdog]`, or "auto". Without this
section the nodes have emulated watchdogs, as in a local cluster of `hacore local up`.

\b
Exit codes: 0 the watchdog can be used; 1 it cannot, and one line gives the reason; 2 usage error.
"""

STATUS_HELP = """Show all watchdogs of this machine, and which one hacore uses, or would use.

"auto" prefers a watchdog that `hacore watchdog test --reset` has seen to reset this machine, then hardware, then
softdog. hacore loads no module: if there is no watchdog, this names those that would drive one here.

\b
Examples:
  hacore watchdog status
  hacore watchdog status --json | jq -r .uses
"""

TEST_HELP = """Test a watchdog: open it, set its timeout and read it back, feed it, close it.

DEVICE is by default the one that hacore uses according to `hacore watchdog status`. The machine is not affected, unless
this command is killed (SIGKILL) during the few seconds that it takes: the watchdog then resets the machine.

With --reset the watchdog is not fed, so that it resets the machine, without stopping anything. Ctrl-C before that
closes it. Only this proves that a watchdog works. The result is on disk: `hacore watchdog status` shows it after the
reset, and hacore does not use a watchdog that has failed.

\b
Examples:
  hacore watchdog test
  hacore watchdog test /dev/watchdog1 --timeout 30
  hacore watchdog test --reset --yes
"""


@click.group("watchdog", help=HELP, short_help="Show and test this machine's watchdogs.")
def group() -> None:
    pass


@group.command(help=STATUS_HELP, short_help="Show all watchdogs, and which one is used.")
@json_option
@click.pass_obj
def status(directory: Path, as_json: bool) -> None:
    report = read_watchdog_status(directory)
    print_answer(report.to_json(), _format_report(report), as_json)
    if report.problem:
        raise click.ClickException(report.problem)


def _format_report(report: WatchdogStatus) -> Iterator[str]:
    if report.devices:
        rows = [("device", "identity", "driver", "timeout", "takes", "state", "nowayout", "held by", "last test")]
        yield from format_columns(rows + [_format_device(info, report.held_by[info.path]) for info in report.devices])
        yield ""
    yield f"hacore uses {report.uses or 'none of them'}: {report.why}"
    if report.uses and not report.tested and not report.problem:
        yield f"Only a reset proves that it works: {RESET_TEST_COMMAND}"
    if report.warning:
        yield f"WARNING: {report.warning}"
    if not report.devices or report.warning:
        yield f"Modules that may drive a watchdog here: {', '.join(report.modules)}"


def _format_device(device: WatchdogInfo, held_by: list[str]) -> tuple[str, ...]:
    most = f"{device.max_timeout_s} s" if device.max_timeout_s else "any"
    return (
        str(device.path),
        _format_value(device.identity),
        _format_value(device.driver),
        "?" if device.timeout_s is None else f"{device.timeout_s} s",
        f"{device.min_timeout_s or 1} s to {most}",
        {None: "?", True: "armed", False: "disarmed"}[device.active],
        {None: "?", True: "yes", False: "no"}[device.nowayout],
        ", ".join(held_by) or "no process",
        str(device.reset_test or NEVER_TESTED),
    )


@group.command(help=TEST_HELP, short_help="Open, feed and close a watchdog, or let it reset the machine.")
@click.argument("device", required=False, type=click.Path(path_type=Path))
@click.option(
    "--timeout", "timeout_s", type=click.IntRange(1), help="Seconds; default: the cluster's hardware_s, or 10."
)
@click.option("--reset", is_flag=True, help="Let it reset this machine.")
@click.option("--yes", is_flag=True, help="Do not ask before a reset.")
@json_option
@click.pass_obj
def test(directory: Path, *, device: Path | None, timeout_s: int | None, reset: bool, yes: bool, as_json: bool) -> None:
    device, seconds = plan_test(directory, device, timeout_s)
    if reset and not yes:
        click.confirm(f"Reset {socket.gethostname()} in {seconds:g} s, without stopping anything?", abort=True)
    with handle_signals((signal.SIGTERM, signal.SIGHUP, signal.SIGINT), lambda _: sys.exit(1)):  # closes the watchdog
        if reset:
            run_reset_test(device, seconds, lambda text: click.echo(text, err=True))
        seen = asdict(run_feed_test(device, seconds))
    print_answer(seen, format_columns((key, _format_value(value)) for key, value in seen.items()), as_json)


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(map(_format_value, value)) or "-"
    return "?" if value is None else str(value)
