"""``hacore relay``: read the store for servers that have no credentials."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import click

FIRST_LISTENER_FD = 3
"""Where systemd passes the socket (man 3 sd_listen_fds)."""


@click.command(short_help="Read the store for the servers (a systemd unit does this).")
@click.pass_obj
def relay(directory: Path) -> None:
    """Read the store for `hacore metrics` and `hacore web`, so that these need neither root nor credentials.

    hacore-relay.socket starts this command. The servers use the socket that the variable HACORE_RELAY names.
    """
    from hacore.api.monitor import run_relay

    if os.environ.get("LISTEN_PID") != str(os.getpid()):
        raise click.UsageError("this command needs a socket from systemd; run `systemctl start hacore-relay.socket`")
    run_relay(directory, socket.socket(fileno=FIRST_LISTENER_FD))
