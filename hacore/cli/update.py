"""``hacore update``: update the packages of a node while its services keep running."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import click

from hacore.cli.options import json_option
from hacore.cli.output import print_answer, print_json

HELP = """Run COMMAND, such as a package update, on this machine (NODE) while its services keep running.

The update is refused unless the store answers, a master is elected, no service of NODE is moving or in state error, and
no other node is being updated. The master then freezes the node's services, and the LRM releases its watchdog and
exits. After COMMAND, all daemons of hacore restart with the installed version, and the services are managed again.
Finally, the command checks that the node has returned to its previous state.

While COMMAND runs, the services of NODE are neither monitored nor recovered. So it must not prompt, and must finish in
time (`timeout 300 apt-get -y ...`). If `hacore update` itself is killed, the LRM restarts immediately while COMMAND
continues.

--installed runs no command, and only restarts the daemons in this way. The Debian package does that after its upgrade.
It waits up to 45 s for a refusal to end, and does nothing if hacore is not running.

--rolling updates all nodes one by one and stops at the first problem. --via is the command prefix that reaches a node;
{node} stands for its name. Without --via, all nodes must run on this machine.

\b
Examples:
  hacore update alpha -- timeout 300 apt-get -y upgrade
  hacore update --rolling --via "ssh root@{node}" -- timeout 300 apt-get -y upgrade
  hacore update alpha --clear      clear the marker of an interrupted update

\b
Exit codes: 0 done; 1 refused, nothing was changed; 2 usage error; 3 the update started but did not finish cleanly
  (COMMAND failed, or the node is not back to its previous state).
"""


@click.command(help=HELP, short_help="Run a package update while services keep running.")
@click.argument("node", required=False)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="-- COMMAND...")
@click.option("--rolling", is_flag=True, help="Update all nodes, one by one.")
@click.option("--via", metavar="PREFIX", help='Command prefix to reach a node, such as "ssh {node}".')
@click.option("--installed", is_flag=True, help="Restart the daemons with the version that is installed already.")
@click.option("--clear", is_flag=True, help="Clear the marker that an interrupted update of NODE left behind.")
@json_option
@click.pass_obj
def update(
    directory: Path,
    *,
    node: str | None,
    command: tuple[str, ...],
    rolling: bool,
    via: str | None,
    installed: bool,
    clear: bool,
    as_json: bool,
) -> None:
    from hacore.api.update import clear_update_marker, switch_to_installed, update_all_nodes, update_node

    words = ((node,) if rolling and node else ()) + command
    steps: list[str] = []
    report = steps.append if as_json else partial(click.echo, err=True)
    if installed:
        if node or rolling or via or clear:
            raise click.UsageError("run `hacore update --installed`")
        switch_to_installed(directory, report)
        if as_json:
            print_json({"steps": steps})
    elif clear:
        if not node or command or rolling or via:
            raise click.UsageError("run `hacore update NODE --clear`")
        clear_update_marker(directory, node)
        click.echo(f"{node}: update marker cleared")
    elif not words:
        raise click.UsageError("run `hacore update NODE -- COMMAND...` or `hacore update --rolling -- COMMAND...`")
    elif rolling:
        nodes = update_all_nodes(directory, words, via)
        print_answer({"nodes": nodes}, [f"updated: {', '.join(nodes)}"], as_json)
    elif via:
        raise click.UsageError("--via requires --rolling")
    else:
        assert node
        update_node(directory, node, words, report)
        if as_json:
            print_json({"node": node, "steps": steps})
