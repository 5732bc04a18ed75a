"""Options that several commands share."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial, wraps
from pathlib import Path
from typing import Annotated, Any, TypeAlias

import click

from hacore.admin.cli.parameters import Function, option
from hacore.core.documents.checks import Check
from hacore.core.documents.time_units import parse_duration
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import PRESETS


def as_type(parse: Function) -> Function:
    """Return a type for click that shows the error of ``parse``. click 8.1 itself would only repeat the value."""

    def convert(value: object) -> Any:
        try:
            return parse(value)
        except (ValueError, InvalidInputError) as problem:
            raise click.BadParameter(str(problem)) from None

    return convert


_parse_seconds = as_type(parse_duration)


_CHECK_OPTIONS: dict[str, tuple[str, str, Any, str]] = {
    "command": ("command", "TEXT", str, "Check with a shell command, which must exit with 0."),
    "http": ("http", "URL", str, "Check with a GET request, whose status must be 200 to 399."),
    "tcp": ("tcp", "HOST:PORT", str, "Check that a connection is accepted."),
    "interval_s": ("interval", "DURATION", _parse_seconds, "Time between checks (default: {:g}s)."),
    "timeout_s": ("timeout", "DURATION", _parse_seconds, "Time after which a check fails (default: {:g}s)."),
    "retries": ("retries", "N", int, "Failures in a row before hacore acts (default: {})."),
    "start_period_s": (
        "start-period",
        "DURATION",
        _parse_seconds,
        "Time after a start in which failures do not count (default: {:g}s).",
    ),
}
"""For each field of a check: its option, and the option's metavar, type and help."""


def health_options(command: Function) -> Function:
    """Add the options ``--health-command`` and so on. The command gets those that were given as one argument,
    ``health``: a dictionary by field of :class:`Check`, or None."""

    @wraps(command)
    def collect(**options: Any) -> Any:
        given = {field: value for field in _CHECK_OPTIONS if (value := options.pop(f"check_{field}")) is not None}
        return command(health=given or None, **options)

    for field, (name, metavar, kind, text) in reversed(_CHECK_OPTIONS.items()):
        help_ = text.format(getattr(Check(command="true"), field))
        click.option(f"--health-{name}", f"check_{field}", metavar=metavar, type=kind, help=help_)(collect)
    return collect


@contextmanager
def needs_extra(extra: str) -> Iterator[None]:
    """Turn a failed import into the advice to install ``hacore[extra]``. Also works as a decorator."""
    try:
        yield
    except ModuleNotFoundError as missing:
        raise click.ClickException(
            f"{missing.name} is not installed: pip install '.[{extra}]' in hacore's sources"
        ) from None


seconds_option = partial(click.option, type=_parse_seconds, metavar="DURATION")
"""Declares an option whose value is a duration with a unit, such as 30s. The command gets it in seconds."""
seconds = partial(option, type=_parse_seconds, metavar="DURATION")
"""The same in a signature."""
flag = partial(click.option, is_flag=True)
PATH = click.Path(path_type=Path)
FILE = click.Path(dir_okay=False, path_type=Path)
_FILE_OR_STDIN = click.Path(dir_okay=False, allow_dash=True, path_type=Path)
EXISTING_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)

Directory: TypeAlias = Annotated[Path, click.pass_obj]
"""The value of -C. It must be the first parameter."""
ClusterFile: TypeAlias = Annotated[Path, click.argument("path", metavar="FILE", type=_FILE_OR_STDIN)]
DryRun: TypeAlias = Annotated[bool, flag("--dry-run", help="Change nothing; only list what would change.")]
AllowDiskRemoval: TypeAlias = Annotated[
    bool, flag("--allow-disk-removal", help="Let a service lose a disk, or get it on another directory.")
]
Yes: TypeAlias = Annotated[bool, flag("--yes", help="Skip the confirmation prompt.")]
Restart: TypeAlias = Annotated[
    str,
    click.option(
        "--restart",
        type=click.Choice(("now", "later")),
        default="later",
        show_default=True,
        help="When to restart a service, if a change needs that: now, or at its next start anyway.",
    ),
]


def _parse_timing(preset: str | None, texts: tuple[str, ...]) -> dict[str, Any]:
    """Return the values of --preset and --set as they are stored."""
    from hacore.admin.api.cluster_settings import INTERNAL_TIMING, TIMING, parse_timing

    given, internal = {"timing.preset": preset} if preset else {}, {}
    for name, _equals, value in (text.partition("=") for text in texts):
        if name not in INTERNAL_TIMING:
            given[name] = value
            continue
        try:
            internal[name] = json.loads(value)
        except json.JSONDecodeError:
            raise InvalidInputError(f"{name} is '{value}', but must be a number") from None
    timing = parse_timing(given)
    if others := [name for name in given if not name.startswith(TIMING)]:
        raise InvalidInputError(f"{others[0]} is no timing setting; change it with `hacore cluster set`")
    return timing | internal


def _add_timing_options(function: Function) -> Function:
    presets = ", ".join("{} ({outage_s:g} s)".format(name, **preset) for name, preset in PRESETS.items())

    @click.option(
        "--preset",
        type=click.Choice(list(PRESETS)),
        metavar="NAME",
        help=f"How long a network outage services survive: {presets}.",
    )
    @click.option(
        "--set",
        "texts",
        multiple=True,
        metavar="NAME=VALUE",
        help="A timing setting, such as timing.outage=20s; may be repeated. `hacore cluster timing` lists them.",
    )
    @wraps(function)
    def collect(directory: Path, preset: str | None, texts: tuple[str, ...], **options: Any) -> None:
        function(directory, timing=_parse_timing(preset, texts), **options)

    return collect


TimingChanges: TypeAlias = Annotated[dict[str, Any], _add_timing_options]
"""--preset and --set, as one value."""


def open_listener(listen: str) -> socket.socket:
    """Return a listening socket for the value of --listen; on loopback if the value is only a port."""
    address, _, port = listen.rpartition(":")
    if not port.isdecimal():
        raise click.UsageError(f"--listen {listen}: write ADDRESS:PORT, such as 10.0.0.1:9650, or only the port")
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        return socket.create_server((address.strip("[]") or "127.0.0.1", int(port)), family=family)
    except (OSError, OverflowError) as problem:
        reason = str(problem).partition(" (while")[0]  # the rest repeats the address
        raise click.ClickException(f"cannot listen on {listen}: {reason}") from None
