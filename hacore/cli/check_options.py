"""The options that configure a check. Their names are Docker's."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from hacore.documents.checks import Check

_SECONDS = click.FloatRange(0)
_OPTIONS: dict[str, tuple[str, str, Any, str]] = {
    "command": ("cmd", "TEXT", str, "Check with a shell command, which must exit with 0."),
    "http": ("http", "URL", str, "Check with a GET request, whose status must be 200 to 399."),
    "tcp": ("tcp", "HOST:PORT", str, "Check that a connection is accepted."),
    "interval_s": ("interval", "SECONDS", _SECONDS, "Time between checks (default: {:g})."),
    "timeout_s": ("timeout", "SECONDS", _SECONDS, "Time after which a check fails (default: {:g})."),
    "retries": ("retries", "N", int, "Failures in a row before hacore acts (default: {})."),
    "start_period_s": (
        "start-period",
        "SECONDS",
        _SECONDS,
        "Time after a start in which failures do not count (default: {:g}).",
    ),
}


def check_options(
    parameter: str, prefix: str = "", defaults: type[Check] = Check
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add the options ``--<prefix>cmd`` and so on. The command gets those that were given as one argument,
    ``parameter``: a dictionary by field of :class:`Check`, or None."""

    def decorate(command: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(command)
        def collect(*arguments: Any, **options: Any) -> Any:
            given = {field: value for field in _OPTIONS if (value := options.pop(f"check_{field}")) is not None}
            return command(*arguments, **options, **{parameter: given or None})

        for field, (name, metavar, kind, text) in reversed(_OPTIONS.items()):
            help_ = text.format(getattr(defaults(command="true"), field))
            click.option(f"--{prefix}{name}", f"check_{field}", metavar=metavar, type=kind, help=help_)(collect)
        return collect

    return decorate
