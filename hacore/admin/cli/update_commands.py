"""The command that runs a package update while services keep running."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from hacore.admin.cli.json_output import set_answer
from hacore.admin.cli.options import (
    Directory,
)
from hacore.admin.cli.output import (
    format_paragraph,
    print_answer,
    print_step,
)
from hacore.admin.cli.parameters import argument, command, option
from hacore.admin.cli.results import Change

if TYPE_CHECKING:
    pass


class NodeUpdate(Change, frozen=True, kw_only=True):
    """The answer of ``hacore node update --rolling``."""

    nodes: list[str]


@command
def update(
    directory: Directory,
    node: str | None,
    command: tuple[str, ...] = argument(type=click.UNPROCESSED, metavar="-- COMMAND..."),
    *,
    rolling: bool = option("Update all nodes, one by one."),
    via: str | None = option('Command prefix to reach a node, such as "ssh {node}".', metavar="PREFIX"),
    installed: bool = option("Restart the daemons with the version that is installed already."),
    clear: bool = option("End an update of NODE that was interrupted."),
) -> None:
    """Run COMMAND, such as a package update, on this machine (NODE) while its services keep running.

    \b
    Examples:
      hacore node update alpha -- timeout 300 apt-get -y upgrade
      hacore node update --rolling --via "ssh root@{node}" -- \\
          timeout 300 apt-get -y upgrade
      hacore node update alpha --clear      after an interrupted update

    While COMMAND runs, the services of NODE are neither monitored nor recovered, and its watchdog is closed. So COMMAND
    must not prompt, and must finish in time. Afterwards, hacore restarts with the installed version, manages the
    services again, and checks that the node has returned to its previous state. If this command itself is killed,
    hacore takes the services back immediately while COMMAND continues.

    Services that need an entry of every_node move to other nodes first, because COMMAND may stop that daemon.

    For an update that needs a reboot, move the services away instead: `hacore node drain NODE`.

    The update is refused unless the cluster works, no service of NODE is moving or has failed, and no other node is
    being updated.

    --installed runs no command, and only restarts hacore in this way. The Debian package does that after its upgrade.
    It waits up to 45 s for a refusal to end, and does nothing if hacore is not running.

    --rolling updates all nodes one by one and stops at the first problem. --via is the command prefix that reaches a
    node; {node} stands for its name. Without --via, all nodes must run on this machine.

    Exit codes: 0 done; 1 refused, nothing was changed; 2 usage error; 3 the update started but did not finish cleanly
    (COMMAND failed, or the node is not back to its previous state).
    """
    from hacore.admin.api.update import clear_update_marker, switch_to_installed, update_all_nodes, update_node

    if rolling and node:  # --rolling takes no NODE, so this is the first word of COMMAND
        command = (node, *command)
    if installed:
        if node or rolling or via or clear:
            raise click.UsageError("run `hacore node update --installed`")
        set_answer(Change(changed=switch_to_installed(directory, print_step)))
    elif clear:
        if not node or command or rolling or via:
            raise click.UsageError("run `hacore node update NODE --clear`")
        clear_update_marker(directory, node)
        print_answer(Change(changed=True), [f"{node} no longer counts as being updated."])
    elif not command:
        raise click.UsageError(
            "run `hacore node update NODE -- COMMAND...` or `hacore node update --rolling -- COMMAND...`"
        )
    elif rolling:
        nodes = update_all_nodes(directory, command, via)
        print_answer(NodeUpdate(changed=True, nodes=nodes), [format_paragraph(f"updated: {', '.join(nodes)}")])
    elif via:
        raise click.UsageError("--via requires --rolling")
    else:
        assert node
        update_node(directory, node, command, print_step)
        set_answer(Change(changed=True))
