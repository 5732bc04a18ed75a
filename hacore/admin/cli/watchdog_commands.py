"""The command that shows and tests this machine's watchdogs."""

from __future__ import annotations

import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click
from msgspec import Struct
from msgspec.structs import asdict

from hacore.admin.api.watchdog_checks import (
    NEVER_TESTED,
    RESET_TEST_COMMAND,
    WatchdogStatus,
    plan_test,
    read_watchdog_status,
    run_feed_test,
)
from hacore.admin.cli.json_output import ErrorKind, ExitError
from hacore.admin.cli.options import (
    PATH,
    Directory,
    Yes,
    seconds,
)
from hacore.admin.cli.output import (
    confirm,
    format_columns,
    format_paragraph,
    print_answer,
    print_step,
    wrap,
)
from hacore.admin.cli.parameters import argument, command, option
from hacore.admin.machine.processes import handle_signals
from hacore.admin.machine.watchdog_tools import run_reset_test
from hacore.node.watchdogs.watchdog_device import distrust_reason
from hacore.node.watchdogs.watchdog_info import WatchdogInfo, describe

if TYPE_CHECKING:
    pass


class WatchdogEntry(Struct, frozen=True):
    """A watchdog as the kernel describes it. None: unknown."""

    path: str
    identity: str | None
    driver: str | None
    active: bool | None
    nowayout: bool | None
    timeout_s: int | None
    min_timeout_s: int | None
    max_timeout_s: int | None
    last_test: str | None
    held_by: list[str]


class Watchdogs(Struct, frozen=True):
    """The answer of ``hacore node watchdog``, with the fields of :class:`WatchdogStatus`."""

    devices: list[WatchdogEntry]
    modules: list[str]
    uses: str | None
    tested: str | None
    why: str
    warning: str | None
    problem: str


@command
def watchdog(
    directory: Directory,
    device: Path | None = argument(type=PATH),
    *,
    test: bool = option("Open DEVICE, feed it and close it. Default: the one that hacore uses."),
    reset: bool = option("Let it reset this machine."),
    timeout_s: float | None = seconds("The watchdog's timeout in a test. Default: the cluster's, or 10s."),
    yes: Yes,
) -> None:
    """Show or test this machine's watchdogs, which reset it if hacore fails.

    \b
    Examples:
      hacore node watchdog           all watchdogs, and which one hacore uses
      hacore node watchdog --test    open, feed and close that one
      hacore node watchdog /dev/watchdog1 --reset

    hacore.toml selects a watchdog in its section [watchdog]: a device, or "auto". "auto" prefers one that --reset has
    seen to reset this machine, then hardware, then softdog. If there is none, this command names the modules that may
    drive one.

    --test does not affect the machine, unless the command is killed (SIGKILL) during the few seconds that it takes: the
    watchdog then resets the machine.

    With --reset the watchdog is not fed, so that it resets the machine, without stopping anything. So first run
    `systemctl stop hacore`. Ctrl-C before the reset closes the watchdog. Only a reset proves that a watchdog works. The
    result is shown after the next boot, and hacore does not use a watchdog that has failed.

    Exit codes: 0 the watchdog can be used; 1 it cannot, for the reason printed; 2 usage error.
    """
    if not (test or reset):
        if device or timeout_s is not None:
            raise click.UsageError("DEVICE and --timeout require --test or --reset")
        report = read_watchdog_status(directory)
        print_answer(_describe_watchdogs(report), _format_report(report))
        if report.problem:
            raise ExitError(report.problem, ErrorKind.CHECK_FAILED, 1)
        return
    if timeout_s is not None and (timeout_s < 1 or timeout_s % 1):
        raise click.UsageError("--timeout must be a whole number of seconds, at least 1s")
    device, seconds = plan_test(directory, device, timeout_s)
    if reset:
        confirm(f"Reset {socket.gethostname()} in {seconds:g} s, without stopping anything?", yes)
    with handle_signals((signal.SIGTERM, signal.SIGHUP, signal.SIGINT), _abort):  # closes the watchdog
        if reset:
            run_reset_test(device, seconds, print_step)
        seen = asdict(run_feed_test(device, seconds))
    print_answer(seen, format_columns((key, _format_value(value)) for key, value in seen.items()))
    if reason := distrust_reason(describe(device)):  # a watchdog that never resets can still be fed
        raise ExitError(f"{device}: {reason}", ErrorKind.CHECK_FAILED, 1)


def _abort(number: int) -> None:
    raise ExitError(f"the test was ended by {signal.Signals(number).name}", ErrorKind.ABORTED, 1)


def _describe_watchdogs(report: WatchdogStatus) -> Watchdogs:
    devices = [
        WatchdogEntry(
            path=str(device.path),
            identity=device.identity,
            driver=device.driver,
            active=device.active,
            nowayout=device.nowayout,
            timeout_s=device.timeout_s,
            min_timeout_s=device.min_timeout_s,
            max_timeout_s=device.max_timeout_s,
            last_test=str(device.reset_test) if device.reset_test else None,
            held_by=report.held_by[device.path],
        )
        for device in report.devices
    ]
    return Watchdogs(devices, report.modules, report.uses, report.tested, report.why, report.warning, report.problem)


def _format_report(report: WatchdogStatus) -> Iterator[str]:
    used = report.uses or "no watchdog device"
    yield format_paragraph(f"hacore uses {used}: {report.why}")
    if report.uses and not report.tested and not report.problem:
        yield f"Only a reset proves that it works: {RESET_TEST_COMMAND}"
    if report.warning:
        yield format_paragraph(report.warning, "WARNING: ")
    if not report.devices or report.warning:
        yield format_paragraph(f"Modules that may drive a watchdog here: {', '.join(report.modules)}")
    for device in report.devices:
        yield f"\n{device.path}"
        for name, value in _describe_device(device, report.held_by[device.path]).items():
            yield wrap(_format_value(value), f"  {name:11}")


def _describe_device(device: WatchdogInfo, held_by: list[str]) -> dict[str, object]:
    least_s = device.min_timeout_s or 1
    most = f"{device.max_timeout_s} s" if device.max_timeout_s else "any"
    return {
        "identity": device.identity or None,
        "driver": device.driver or None,
        "last test": device.reset_test or NEVER_TESTED,
        "timeout": None if device.timeout_s is None else f"{device.timeout_s} s",
        "accepts": f"{least_s} s to {most}",
        "state": {None: None, True: "armed", False: "disarmed"}[device.active],
        "nowayout": {None: None, True: "yes", False: "no"}[device.nowayout],
        "held by": held_by or "no process",
    }


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(map(_format_value, value)) or "-"
    return "?" if value is None else str(value)
