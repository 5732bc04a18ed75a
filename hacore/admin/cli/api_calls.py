"""Connects commands to the API: opens the cluster, prints the warnings of an operation, and waits for its outcome."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import closing
from functools import wraps
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, TypeAlias, TypeVar

import click

from hacore.admin.api.control import Operation, WaitStep
from hacore.admin.api.store_access import StoreConnection, connect_store
from hacore.admin.cli.json_output import is_json, set_answer
from hacore.admin.cli.options import flag, seconds_option
from hacore.admin.cli.output import print_step, print_warnings, wrap
from hacore.admin.cli.parameters import Function
from hacore.admin.cli.results import Change
from hacore.admin.cli.terminal import style
from hacore.node.stores import Store

if TYPE_CHECKING:
    from hacore.admin.api.cluster import Cluster

Connection = TypeVar("Connection", bound=StoreConnection)


def _add_wait_options(function: Function) -> Function:
    @seconds_option(
        "--timeout", "wait_s", help="How long to wait. Default: as long as the services' own timeouts allow."
    )
    @flag("--no-wait", help="Return without waiting for the outcome.")
    @wraps(function)
    def collect(*arguments: Any, wait_s: float | None, no_wait: bool, **options: Any) -> None:
        if wait_s is None and not no_wait:
            wait_s = inf
        function(*arguments, wait_s=wait_s, **options)

    return collect


Wait: TypeAlias = Annotated[float | None, _add_wait_options]
"""--timeout and --no-wait, as one value for :func:`report`."""


def open_connection(kind: type[Connection], connect: Callable[[Path], closing[Store]] = connect_store) -> Connection:
    """Open the store of -C until the current command ends. Progress is printed on stderr."""
    ctx = click.get_current_context()
    ctx.meta["command"] = ctx  # for usage errors that the API finds
    return kind(ctx.obj, ctx.with_resource(connect(ctx.obj)), _print_progress)


def _print_progress(text: str) -> None:
    if not isinstance(text, WaitStep):
        print_step(text)
    elif sys.stderr.isatty():
        click.echo(style(wrap(text, "... "), dim=True), err=True)


def open_cluster() -> Cluster:
    """Do the same as :func:`open_connection`, with the whole API."""
    from hacore.admin.api.cluster import Cluster

    return open_connection(Cluster)


def read_cluster() -> Cluster:
    """Do the same as :func:`open_cluster`, for a command that only reads, and so needs no root."""
    from hacore.admin.api.cluster import Cluster
    from hacore.admin.api.status_reader import connect_reader

    return open_connection(Cluster, connect_reader)


def report(
    operation: Operation, wait_s: float | None = None, summary: str = "", *, answer: Change | None = None
) -> None:
    """Print the warnings, and then the outcome of the operation. Without a wait or an outcome, print the summary.

    ``wait_s`` is None for no wait, and infinite for the operation's default. ``answer`` is for --json, if the
    command has more to report than a ``Change``.
    """
    set_answer(answer or Change(changed=operation.is_changed, warnings=operation.warnings))
    print_warnings(it for it in operation.warnings if wait_s is None or not it.code.is_waited_for)
    outcome = "" if wait_s is None else operation.wait(None if wait_s == inf else wait_s)
    if (outcome or summary) and not is_json():
        click.echo(wrap(outcome) or summary)
