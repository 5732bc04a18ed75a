"""``hacore update``: update the packages of a node while its services keep running."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path

import click

from hacore.cli import CliError
from hacore.cli.output import print_json

HELP = """Run COMMAND, such as a package update, on this machine (NODE) while its services keep running.

The update is refused unless the store answers, a master is elected, no service of NODE is moving or in state error, and
no other node is being updated. The master then freezes the node's services, and the LRM releases its watchdog and
exits. After COMMAND, all daemons of hacore restart with the installed version, and the services are managed again.
Finally, the command checks that the node has returned to its previous state.

While COMMAND runs, the services of NODE are neither monitored nor recovered. So it must not prompt, and must finish in
time (`timeout 300 apt-get -y ...`). If `hacore update` itself is killed, the LRM restarts immediately while COMMAND
continues.

--rolling updates all nodes one by one and stops at the first problem. --via is the command prefix that reaches a node;
{node} stands for its name. Without --via, all nodes must run on this machine.

\b
Examples:
  hacore -C /etc/hacore update alpha -- /opt/hacore/bin/pip install /srv/hacore
  hacore -C /etc/hacore update --rolling --via "ssh root@{node}" -- timeout 300 apt-get -y upgrade
  hacore -C /etc/hacore update alpha --clear      clear the marker of an interrupted update

\b
Exit codes: 0 done; 1 refused, nothing was changed; 2 usage error; 3 the update started but did not finish cleanly
  (COMMAND failed, or the node is not back to its previous state).
"""


class UpdateCliError(CliError):
    """The update started, but did not finish cleanly."""

    exit_code = 3


@click.command(help=HELP, short_help="Run a package update while services keep running.")
@click.argument("node", required=False)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- COMMAND...")
@click.option("--rolling", is_flag=True, help="Update all nodes, one by one.")
@click.option("--via", metavar="PREFIX", help='Command prefix to reach a node, such as "ssh {node}".')
@click.option("--clear", is_flag=True, help="Clear the marker that an interrupted update of NODE left behind.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def update(
    directory: Path,
    *,
    node: str | None,
    command: tuple[str, ...],
    rolling: bool,
    via: str | None,
    clear: bool,
    as_json: bool,
) -> None:
    words = ((node,) if rolling and node else ()) + command
    if clear:
        if not node or command or rolling or via:
            raise click.UsageError("run `hacore update NODE --clear`")
        _clear_update(directory, node)
    elif not words:
        raise click.UsageError("run `hacore update NODE -- COMMAND...` or `hacore update --rolling -- COMMAND...`")
    elif rolling:
        _update_all(directory, words, via, as_json)
    elif via:
        raise click.UsageError("--via requires --rolling")
    else:
        assert node
        steps = _update_node(directory, node, words, show_steps=not as_json)
        if as_json:
            print_json({"node": node, "steps": steps})


def _update_node(directory: Path, node: str, command: Sequence[str], *, show_steps: bool) -> list[str]:
    from hacore.api.update import UpdateIncompleteError, update_node

    steps: list[str] = []

    def print_step(step: str) -> None:
        steps.append(step)
        if show_steps:
            click.echo(step, err=True)

    try:
        update_node(directory, node, command, print_step)
    except UpdateIncompleteError as problem:
        raise UpdateCliError(f"{node}: {problem}") from None
    return steps


def _clear_update(directory: Path, node: str) -> None:
    from hacore.api.update import clear_update_marker

    if not clear_update_marker(directory, node):
        raise click.ClickException(f"no update of {node} is in progress")
    click.echo(f"{node}: update marker cleared")


def _update_all(directory: Path, command: Sequence[str], via: str | None, as_json: bool) -> None:
    from hacore.config.directory import read_members
    from hacore.linux.self_exec import own_command

    done: list[str] = []
    for node in read_members(directory):
        words = ["update", node, "--", *command]
        if via:
            remote = shlex.join(["hacore", "-C", str(directory.resolve()), *words])
            full_command = [*shlex.split(via.replace("{node}", node)), remote]
        else:
            full_command = own_command(directory.resolve(), *words)
        code = subprocess.run(full_command, check=False).returncode
        if code:
            begun = f"{', '.join(done)} updated" if done else "no node was updated before"
            kind = CliError if code == 1 and not done else UpdateCliError
            raise kind(
                f"stopped at {node} because of the problem above ({begun}; the remaining nodes were not touched)"
            )
        done.append(node)
    if as_json:
        print_json({"nodes": done})
    else:
        click.echo(f"updated: {', '.join(done)}")
