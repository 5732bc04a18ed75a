"""``hacore watchdog``: show this machine's watchdogs, and test whether they work."""

from __future__ import annotations

import os
import signal
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from hacore.api.store_access import has_cluster
from hacore.cli.output import format_columns, print_json
from hacore.drivers.stores import StoreError
from hacore.drivers.watchdogs import sysfs
from hacore.drivers.watchdogs.linux import LinuxWatchdog, unusable_reason
from hacore.drivers.watchdogs.reset_log import create_log, log_reset_test
from hacore.drivers.watchdogs.selection import choose_default, distrust_reason
from hacore.drivers.watchdogs.sysfs import SOFTDOG_WARNING, WatchdogInfo, describe, holder_pids
from hacore.linux import procfs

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

RESET_TEST_COMMAND = "hacore watchdog test --reset"
NEVER_TESTED = "never seen to reset this machine"
TEST_FEEDS = 3
FEED_INTERVAL_S = 1.2
"""Long enough for a driver that counts whole seconds to show that time has passed."""
GIVE_UP_AFTER_TIMEOUTS = 3
"""A watchdog that has not reset the machine by then never will. Some need two timeouts, which the test shows."""
LOG_INTERVAL_S = 0.1


@click.group("watchdog", help=HELP, short_help="Show and test this machine's watchdogs.")
def group() -> None:
    pass


@group.command(help=STATUS_HELP, short_help="Show all watchdogs, and which one is used.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def status(directory: Path, as_json: bool) -> None:
    report = watchdog_report(directory)
    if as_json:
        print_json(report)
    else:
        click.echo("\n".join(_format_report(report)))
    if report["problem"]:
        raise click.ClickException(report["problem"])


def watchdog_report(directory: Path) -> dict[str, Any]:
    """Return what ``hacore watchdog status --json`` prints."""
    from hacore.config.machine import CONFIG_NAME, load_config

    configured, place = load_config(directory).watchdog.device, directory / CONFIG_NAME
    found = sysfs.find_watchdogs(sysfs.SYSTEM_ROOT)
    chosen: WatchdogInfo | None = None
    if configured.startswith("/"):
        chosen, why = describe(Path(configured)), f"{place} names it"
        found += [] if chosen in found else [chosen]
    elif not configured and has_cluster(directory):
        why = f"{place} names no watchdog: the nodes of this cluster have emulated ones"
    elif chosen := choose_default(found):
        why = _explain_choice(chosen, found)
    else:
        why = "there is none"
    held = {it.path: [_describe_process(pid) for pid in holder_pids(it.path)] for it in found}
    return {
        "devices": [
            {
                **asdict(it),
                "path": str(it.path),
                "soft": it.is_softdog,
                "held_by": held[it.path],
                "distrusted": distrust_reason(it) or None,
                "tested": str(it.reset_test) if it.reset_test else NEVER_TESTED,
            }
            for it in found
        ],
        "modules": sysfs.driver_modules(sysfs.SYSTEM_ROOT),
        "configured": configured or None,
        "uses": str(chosen.path) if chosen else None,
        "tested": str(chosen.reset_test) if chosen and chosen.reset_test else None,
        "why": why,
        "warning": SOFTDOG_WARNING if chosen and chosen.is_softdog else None,
        "problem": _find_problem(directory, configured, chosen, held),
    }


def _explain_choice(chosen: WatchdogInfo, found: list[WatchdogInfo]) -> str:
    """Return why "auto" selects this watchdog."""
    if chosen.reset_test:
        return "the first that was seen to reset this machine"
    if not chosen.is_softdog:
        return "the first that is not softdog"
    others = [it for it in found if it is not chosen]
    return "softdog, because there is no other" + (" that can be trusted" if others else "")


def _find_problem(directory: Path, configured: str, watchdog: WatchdogInfo | None, held: dict[Path, list[str]]) -> str:
    """Return why hacore cannot use the selected watchdog; "" if it can, or already does."""
    if watchdog is None:
        if not configured and has_cluster(directory):
            return ""
        return f"there is no watchdog: modprobe {' or '.join(sysfs.driver_modules(sysfs.SYSTEM_ROOT))}"
    if not watchdog.path.exists():
        return (
            f"{watchdog.path}: there is no such device: modprobe {' or '.join(sysfs.driver_modules(sysfs.SYSTEM_ROOT))}"
        )
    foreign = [process for process in held[watchdog.path] if not process.endswith("(hacore)")]
    if foreign:
        own = "; set RuntimeWatchdogSec=0 in /etc/systemd/system.conf" if foreign[0].startswith("1 ") else ""
        return f"{watchdog.path}: process {foreign[0]} holds it{own}"
    if watchdog.active and not held[watchdog.path] and os.geteuid() == 0:
        return f"{watchdog.path}: the process that armed it has died, so it is about to reset this machine"
    against = unusable_reason(watchdog, _timeout_s(directory, watchdog)) or distrust_reason(watchdog)
    return f"{watchdog.path}: {against}" if against else ""


def _timeout_s(directory: Path, watchdog: WatchdogInfo) -> float:
    """Return the cluster's ``hardware_s``; without an answer from its store, a timeout that the device supports."""
    from hacore.config.directory import read_settings, timing_of

    if has_cluster(directory):
        with suppress(StoreError):
            return timing_of(read_settings(directory)).hardware_s
    return float(max(10, watchdog.min_timeout_s or 1))


def _describe_process(pid: int) -> str:
    """Return the pid and the name of a process."""
    from hacore.local.demo import is_daemon

    name = (procfs.read_file(f"/proc/{pid}/comm") or b"?").decode(errors="replace").strip()
    return f"{pid} ({'hacore' if is_daemon(pid, 'watchdog') else name})"


def _format_report(report: dict[str, Any]) -> Iterator[str]:
    if report["devices"]:
        rows = [("device", "identity", "driver", "timeout", "takes", "state", "nowayout", "held by", "last test")]
        yield from format_columns(rows + [_format_device(it) for it in report["devices"]])
        yield ""
    yield f"hacore uses {report['uses'] or 'none of them'}: {report['why']}"
    if report["uses"] and not report["tested"] and not report["problem"]:
        yield f"Only a reset proves that it works: {RESET_TEST_COMMAND}"
    if report["warning"]:
        yield f"WARNING: {report['warning']}"
    if not report["devices"] or report["warning"]:
        yield f"Modules that may drive a watchdog here: {', '.join(report['modules'])}"


def _format_device(device: dict[str, Any]) -> tuple[str, ...]:
    def format_known(value: object, unit: str = "") -> str:
        return "?" if value is None else f"{value}{unit}"

    most = f"{device['max_timeout_s']} s" if device["max_timeout_s"] else "any"
    return (
        device["path"],
        format_known(device["identity"]),
        format_known(device["driver"]),
        format_known(device["timeout_s"], " s"),
        f"{device['min_timeout_s'] or 1} s to {most}",
        {None: "?", True: "armed", False: "disarmed"}[device["active"]],
        {None: "?", True: "yes", False: "no"}[device["nowayout"]],
        ", ".join(device["held_by"]) or "no process",
        device["tested"],
    )


# ---------------------------------------------------------------------------------------------------------- testing


@group.command(help=TEST_HELP, short_help="Open, feed and close a watchdog, or let it reset the machine.")
@click.argument("device", required=False, type=click.Path(path_type=Path))
@click.option(
    "--timeout", "timeout_s", type=click.IntRange(1), help="Seconds; default: the cluster's hardware_s, or 10."
)
@click.option("--reset", is_flag=True, help="Let it reset this machine.")
@click.option("--yes", is_flag=True, help="Do not ask before a reset.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def test(directory: Path, *, device: Path | None, timeout_s: int | None, reset: bool, yes: bool, as_json: bool) -> None:
    if device is None:
        report = watchdog_report(directory)
        if report["uses"] is None:
            raise click.ClickException(report["problem"] or f"{report['why']}: name a device")
        device = Path(report["uses"])
    seconds = timeout_s or _timeout_s(directory, describe(device))
    if reset and not yes:
        click.confirm(f"Reset {socket.gethostname()} in {seconds:g} s, without stopping anything?", abort=True)
    if reset:
        create_log(describe(device).root)
    with _open_watchdog(device, seconds) as watchdog:
        seen: dict[str, Any] = {
            "device": str(device),
            "identity": watchdog.identity,
            "asked_s": seconds,
            "timeout_s": watchdog.timeout_s,
            "pretimeout_s": watchdog.pretimeout_s(),
            "last_boot": watchdog.boot_status(),
        }
        if reset:
            _wait_for_reset(watchdog, describe(device).root)
        seen["left_s"] = list(_feed_repeatedly(watchdog))
    active = describe(device).active
    seen["disarmed"] = None if active is None else not active
    if as_json:
        print_json(seen)
    else:
        click.echo("\n".join(format_columns((key, _format_value(value)) for key, value in seen.items())))


def _format_value(value: object) -> str:
    return (
        ", ".join(map(_format_value, value)) or "-" if isinstance(value, list) else "?" if value is None else str(value)
    )


@contextmanager
def _open_watchdog(device: Path, timeout_s: float) -> Iterator[LinuxWatchdog]:
    """Open the watchdog, and close it in any case, also if a signal ends this process."""
    asked = (signal.SIGTERM, signal.SIGHUP, signal.SIGINT)
    before = {number: signal.signal(number, lambda *_: sys.exit(1)) for number in asked}
    try:
        watchdog = LinuxWatchdog.open(device, timeout_s)
        try:
            yield watchdog
        finally:
            watchdog.close()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _feed_repeatedly(watchdog: LinuxWatchdog) -> Iterator[list[int | None]]:
    """Yield the time left that the driver reports, before and after each feeding."""
    for _ in range(TEST_FEEDS):
        time.sleep(min(FEED_INTERVAL_S, watchdog.timeout_s / 2))
        before = watchdog.time_left_s()
        watchdog.feed()
        yield [before, watchdog.time_left_s()]


def _wait_for_reset(watchdog: LinuxWatchdog, root: Path) -> None:
    """Wait for the reset, and log how long the machine has run."""
    with log_reset_test(root, watchdog.identity, watchdog.timeout_s, watchdog.driver_timeout_s) as log:
        watchdog.feed()
        next_message_s = 0
        while log.waited_s < GIVE_UP_AFTER_TIMEOUTS * watchdog.timeout_s:
            if log.waited_s >= next_message_s:
                left_s = watchdog.timeout_s - next_message_s
                ahead = f"resets this machine in {left_s} s, unless you press Ctrl-C"
                click.echo(f"{watchdog.description}: {ahead if left_s > 0 else 'is late'}", err=True)
                next_message_s += 1
            time.sleep(LOG_INTERVAL_S)
            log.write_waited()
    raise click.ClickException(f"{watchdog.description}: it has not reset this machine; hacore will not use it")
