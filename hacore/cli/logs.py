"""``hacore logs``: the output of a service on this machine."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

import click

from hacore.cli.completion import service_argument

HELP = """Show the last output of a service on this machine; in a local cluster, on all nodes.

\b
  proc           its standard output and standard error
  unit           its journal
  container      the output of its containers, from the journal
  libvirt        the log of its QEMU
  group          the output of all its members; name a member to see only its output
  other types    hacore's journal entries about it, which include the errors of its agent

Logs stay on the node that wrote them. If the service is on another node, the command names that node.

\b
Examples:
  hacore logs proc:web -n 100
  hacore logs unit:nginx -f
"""


@click.command(help=HELP, short_help="Show the output of a service.")
@service_argument
@click.option("-f", "--follow", is_flag=True, help="Print new lines as they are written, until Ctrl-C.")
@click.option("-n", "--lines", default=20, show_default=True, type=click.IntRange(0), help="Number of lines per log.")
@click.pass_obj
def logs(directory: Path, sid: str, follow: bool, lines: int) -> None:
    from hacore.api.logs import find_log_commands

    *others, last = find_log_commands(
        directory, sid, lines=lines, follow=follow, warn=lambda text: click.echo(f"warning: {text}", err=True)
    )
    for command in others:
        process = subprocess.Popen(["setpriv", "--pdeathsig=TERM", *command])  # ends with the last command
        if not follow:
            process.wait()
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it, which the program would inherit
    os.execvp(last[0], last)  # replaces this process
