"""The options that configure a service, shared by ``hacore add`` and ``hacore set``."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, TypeVar

import click
import msgspec

from hacore.documents.schema import REQUESTED_STATES, Resource

F = TypeVar("F", bound=Callable[..., Any])


def _parse_settings(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> list[tuple[str, Any]] | None:
    """Split each ``KEY=VALUE``. The value is parsed as JSON if possible, else kept as text; "" becomes None."""
    settings = []
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals or "" in key.split("."):
            raise click.BadParameter(f"'{text}' is not KEY=VALUE, such as agent=heartbeat:IPaddr2")
        settings.append((key, _parse_value(value) if value else None))
    return settings or None


def _parse_secrets(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> list[tuple[str, Any]] | None:
    """Split each ``KEY=FILE``; the value becomes ``{"file": FILE}``."""
    settings = []
    for text in texts:
        key, path = text.partition("=")[::2]
        if not re.fullmatch(r"([^.]+\.)?(environment|parameters)\.[^.]+", key) or not path.startswith("/"):
            raise click.BadParameter(f"'{text}' is not KEY=/FILE with the key environment.NAME or parameters.NAME")
        settings.append((key, {"file": path}))
    return settings or None


def _parse_value(value: str) -> Any:
    try:
        return msgspec.json.decode(value)
    except (msgspec.DecodeError, UnicodeEncodeError, RecursionError):
        return value


def _set_path(config: dict[str, Any], path: list[str], value: Any) -> None:
    """Set the value at the path, or delete it if the value is None. Dictionaries on the way are copied, not changed."""
    key, *deeper = path
    if deeper:
        inner = config.get(key, {})
        if not isinstance(inner, dict):
            raise click.UsageError(f"'{key}' is not a group of settings, but {inner!r}")
        config[key] = dict(inner)
        _set_path(config[key], deeper, value)
    elif value is None:
        config.pop(key, None)
    else:
        config[key] = value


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
        callback=_parse_secrets,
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
        "--reset-if-fenced/--no-reset-if-fenced",
        default=None,
        help="Reset a node that must give up the service, because a kill would not end it (default: no).",
    ),
    click.option(
        "--shared-storage/--no-shared-storage",
        default=None,
        help="Whether it may write to storage that other nodes reach; an isolated node with such storage is "
        "then reset (default: yes).",
    ),
    click.option("--comment", metavar="TEXT", help="A note, shown by `hacore config`."),
    click.option(
        "--stop-timeout",
        type=click.FloatRange(0),
        metavar="SECONDS",
        help="Time to stop before the service is killed.",
    ),
)


def service_options(command: F) -> F:
    """Add the options that configure a service. Options that are not given are None."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def changed_start_settings(old: Resource, new: Resource) -> list[str]:
    """Return the names of the settings that differ and take effect only when the service starts."""
    from hacore.drivers.services import split_config

    before, after = split_config(old.config)[0], split_config(new.config)[0]
    return sorted(key for key in {*before, *after} if before.get(key) != after.get(key))


def count_change(resource: Resource, *, restart: bool) -> Resource:
    """Return the resource with a new version, so that a service which was started with an older one can be
    recognized."""
    version = resource.version + 1
    restart_version = version if restart else resource.restart_version
    return msgspec.structs.replace(resource, version=version, restart_version=restart_version)


def apply_options(resource: Resource, options: dict[str, Any]) -> Resource:
    """Return the resource, changed by the options that were given."""
    options = {name: value for name, value in options.items() if value is not None}
    config = dict(resource.config)
    for key, value in (*options.pop("settings", ()), *options.pop("secrets", ())):
        _set_path(config, key.split("."), value)
    for option, key in (("command", "command"), ("members", "members"), ("stop_timeout", "stop_timeout_s")):
        if option in options:
            config[key] = options.pop(option)
    return msgspec.structs.replace(resource, config=config, **options)
