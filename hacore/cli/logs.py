"""``hacore logs``: the output of a service on this machine."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

import click

from hacore.api.store_access import connect_store, has_cluster, read
from hacore.cli.completion import complete_service
from hacore.cli.services import get_configured
from hacore.documents.schema import Resource, resources_of
from hacore.drivers.stores import StoreError
from hacore.protocol.names import check_sid

HELP = """Show the last output of a service on this machine; in a local cluster, on all nodes.

\b
  proc           its standard output and standard error
  unit           its journal
  group          the output of all its members; name a member to see only its output
  other types    hacore's journal entries about it, which include the errors of its agent

Logs stay on the node that wrote them. If the service is on another node, the command names that node.

\b
Examples:
  hacore logs proc:web -n 100
  hacore logs unit:nginx -f
"""


@click.command(help=HELP, short_help="Show the output of a service.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@click.option("-f", "--follow", is_flag=True, help="Print new lines as they are written, until Ctrl-C.")
@click.option("-n", "--lines", default=20, show_default=True, type=click.IntRange(0), help="Number of lines per log.")
@click.pass_obj
def logs(directory: Path, sid: str, follow: bool, lines: int) -> None:
    from hacore.config.machine import load_config, state_path
    from hacore.drivers.services import create_driver, list_members

    resource, own_node = _read_resource(directory, sid), load_config(directory).node
    if own_node and resource and resource.node != own_node:
        there = f"ssh {resource.node} hacore -C {directory} logs {sid}"
        click.echo(f"warning: {sid} is on {resource.node}; for its current output, run `{there}`", err=True)
    homes = [state_path(directory, own_node)] if own_node else sorted(directory.glob("nodes/*"))
    journal = ["journalctl", "--no-pager", f"--lines={lines}", *["--follow"] * follow]
    configs = dict(list_members(sid, resource.config)) if resource else {check_sid(sid): {}}
    outputs = {
        member: [create_driver(member, home, own_node).find_output(member, config) for home in homes or [directory]]
        for member, config in configs.items()
    }
    units = [output for output, *_ in outputs.values() if isinstance(output, str)]
    commands = []
    if others := "|".join(re.escape(member) for member in outputs if not any(outputs[member])):
        advice = f"a local cluster has no journal; run `grep {sid} {directory}/nodes/*/console.log`"
        if own_node:
            commands.append([*journal, "--unit=hacore", rf"--grep=\b({others})\b"])
        elif any(map(any, outputs.values())):
            click.echo(f"warning: {advice}", err=True)
        else:
            raise click.ClickException(advice)
    if units:
        commands.append([*journal, *(f"--unit={unit}" for unit in units)])
    if files := [str(path) for places in outputs.values() for path in _find_log_files(places, follow=follow)]:
        commands.append(["tail", "-v", "-n", str(lines), *["-F"] * follow, "--", *files])
    if not commands:
        raise click.ClickException(
            f"{sid} has not been started on this machine, so it has no output; `hacore why waiting {sid}` shows why"
        )
    _run_all(commands, follow=follow)


def _run_all(commands: list[list[str]], *, follow: bool) -> None:
    """Run the commands in turn, or with ``follow`` at the same time. The last one replaces this process."""
    *others, last = commands
    for command in others:
        process = subprocess.Popen(["setpriv", "--pdeathsig=TERM", *command])  # ends with the last command
        if not follow:
            process.wait()
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it, which the program would inherit
    os.execvp(last[0], last)


def _read_resource(directory: Path, sid: str) -> Resource | None:
    """Return the service's configuration; None if it has been removed or the store is down: its logs remain."""
    try:
        with connect_store(directory) as store:
            configured = resources_of(read(store))
    except StoreError as problem:
        if not has_cluster(directory):
            raise
        click.echo(f"warning: the node of {sid} is unknown: {problem}", err=True)
        return None
    for group in configured.values():
        if sid in group.member_ids():
            return Resource(group.node, config=group.config.get(sid.partition(":")[2], {}))
    return configured.get(sid) if ":" in sid else get_configured(configured, sid)  # which suggests the type


def _find_log_files(outputs: list[Path | str | None], *, follow: bool) -> list[Path]:
    """Return the logs of a command, the newest last. With ``follow``, also logs that a failover creates."""
    paths = [output for output in outputs if isinstance(output, Path)]
    written = sorted(filter(Path.exists, paths), key=lambda path: path.stat().st_mtime)
    return [*(path for path in paths if follow and path not in written), *written]
