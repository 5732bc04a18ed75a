"""The options that configure a service, shared by ``hacore add`` and ``hacore set``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click
import msgspec

from hacore.cli.check_options import check_options
from hacore.documents.schema import REQUESTED_STATES, SERVICE_ISOLATION_POLICIES


def _parse_settings(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> dict[str, Any] | None:
    """Split each ``KEY=VALUE``. The value is parsed as JSON if possible, else kept as text; "" becomes None."""
    settings: dict[str, Any] = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals or "" in key.split("."):
            raise click.BadParameter(f"'{text}' is not KEY=VALUE, such as agent=heartbeat:IPaddr2")
        settings.pop(key, None)  # settings are applied in order
        settings[key] = _parse_value(value) if value else None
    return settings or None


def _parse_value(value: str) -> Any:
    try:
        return msgspec.json.decode(value)
    except (msgspec.DecodeError, UnicodeEncodeError, RecursionError):
        return value


_OPTIONS = (
    click.option("--command", metavar="TEXT", help="Shell command to run (proc services only)."),
    click.option(
        "--members",
        metavar="SERVICE,...",
        callback=lambda _, __, text: text and [member.strip() for member in text.split(",")],
        help="All members, in start order (groups only).",
    ),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="KEY=VALUE",
        callback=_parse_settings,
        help="Type-specific setting; may be repeated. KEY= restores the default.",
    ),
    click.option(
        "--secret",
        "secrets",
        multiple=True,
        metavar="KEY=FILE",
        callback=lambda _, __, texts: dict(text.partition("=")[::2] for text in texts) or None,
        help="Variable or parameter that each node reads from FILE.",
    ),
    click.option("--state", type=click.Choice(REQUESTED_STATES), help="The requested state."),
    click.option(
        "--max-restart",
        type=click.IntRange(0),
        metavar="N",
        help="Further attempts to start it on a node before the next node is tried (default: 1).",
    ),
    click.option("--failback/--no-failback", default=None, help="Move back when a preferred node is available again."),
    click.option(
        "--fence-if-stuck/--no-fence-if-stuck",
        default=None,
        help="Fence the node if the service cannot be stopped there (default: no).",
    ),
    click.option(
        "--if-isolated",
        type=click.Choice(SERVICE_ISOLATION_POLICIES),
        help="kill declares that its isolated node may kill it and stay up, instead of being reset; a wrong "
        "declaration can lose data (default: the cluster's setting if_isolated).",
    ),
    click.option(
        "--shared-storage/--no-shared-storage",
        default=None,
        help="Whether it may write to storage that other nodes reach. If not, such storage neither delays its stop "
        "nor vetoes --if-isolated kill (default: yes).",
    ),
    click.option("--memory", metavar="SIZE", help="Memory that a node must have free for it, such as 48G; 0 for none."),
    click.option(
        "--cpus", type=click.FloatRange(0), metavar="N", help="Processors that it uses at most, to rank nodes."
    ),
    click.option(
        "--priority", type=int, metavar="N", help="If not all services fit, higher ones come first (default: 0)."
    ),
    click.option("--rebalance/--no-rebalance", default=None, help="Allow moves that even out the load (default: yes)."),
    click.option("--comment", metavar="TEXT", help="A note, shown by `hacore config`."),
    click.option(
        "--stop-timeout",
        "stop_timeout_s",
        type=click.FloatRange(0),
        metavar="SECONDS",
        help="Time to stop before the service is killed.",
    ),
    check_options("health", "health-"),
    click.option("--no-healthcheck", is_flag=True, help="Remove the health check."),
    click.option("--health-member", metavar="NAME", help="Apply the health options to this member (groups only)."),
)


def service_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that configure a service. Options that are not given are None."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def given(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that were given, as keyword arguments for the API."""
    health, member = options.pop("health"), options.pop("health_member")
    if options.pop("no_healthcheck"):
        if health:
            raise click.UsageError("--no-healthcheck excludes the options that set a health check")
        health = {}
    if member and health is None:
        raise click.UsageError("--health-member requires another health option, such as --health-tcp")
    options |= {"member_health": {member.rpartition(":")[2]: health}} if member else {"health": health}
    return {name: value for name, value in options.items() if value is not None}
