"""Connects commands to the API: opens the cluster, prints the warnings of an operation, and implements ``--wait``."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import click

from hacore.admin.api.control import Operation
from hacore.admin.api.store_access import StoreConnection, connect_store
from hacore.admin.cli.options import seconds_option
from hacore.admin.cli.output import print_warnings
from hacore.node.stores import Store

if TYPE_CHECKING:
    from hacore.admin.api.cluster import Cluster

Connection = TypeVar("Connection", bound=StoreConnection)

wait_option = seconds_option(
    "--wait", "wait_s", help="Wait up to SECONDS for completion, reporting progress on stderr; exit 1 on timeout."
)


def open_connection(kind: type[Connection], connect: Callable[[Path], closing[Store]] = connect_store) -> Connection:
    """Open the store of -C until the current command ends. Progress is printed on stderr."""
    ctx = click.get_current_context()
    ctx.meta["command"] = ctx  # for usage errors that the API finds
    return kind(ctx.obj, ctx.with_resource(connect(ctx.obj)), partial(click.echo, err=True))


def open_cluster() -> Cluster:
    """Do the same as :func:`open_connection`, with the whole API."""
    from hacore.admin.api.cluster import Cluster

    return open_connection(Cluster)


def read_cluster() -> Cluster:
    """Do the same as :func:`open_cluster`, for a command that only reads, and so needs no root."""
    from hacore.admin.api.cluster import Cluster
    from hacore.admin.api.status_reader import connect_reader

    return open_connection(Cluster, connect_reader)


def report(operation: Operation, wait_s: float | None = None, summary: str = "") -> None:
    """Print the summary or the queued command, and the warnings. Then wait, if ``wait_s`` is given."""
    if summary:
        click.echo(summary)
    print_warnings(operation.warnings)
    if operation.command:
        click.echo(f"queued as command {operation.command.id}: {operation.command.text}")
    if wait_s is not None:
        operation.wait(wait_s)
