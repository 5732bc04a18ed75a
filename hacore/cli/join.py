"""``hacore join``: make this machine a node or a witness of a cluster."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click

from hacore.cli.doctor import print_warnings
from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option, yes_option
from hacore.cli.output import print_answer

if TYPE_CHECKING:
    from hacore.api.setup.node import Setup

HELP = """Make this machine a node of a cluster, or a witness, which runs a member of etcd but no services.

LOGIN, such as root@alpha, is the machine on which `hacore create` was run. This machine gets its certificates from
there, over ssh. It then sets up DIR/hacore.toml, etcd and the watchdog's kernel module, runs the doctor, and starts
hacore. A node runs a member of etcd if `hacore create` was given its address, or if etcd has fewer than three.

Join one machine at a time. The command can be repeated after an interruption. It refuses a machine whose etcd is in
use. Without LOGIN and --invitation, it uses the existing store that DIR/hacore.toml names: see `hacore init --help`.

\b
Examples:
  hacore join root@alpha
  hacore join root@alpha --witness      the third machine of a cluster with two nodes
  hacore join root@alpha --replace      in place of a dead machine with the same name and address
  hacore join --invitation beta.json    without ssh; see `hacore member invite --help`
"""


@click.command(help=HELP, short_help="Make this machine a node or a witness of a cluster.")
@click.argument("login", required=False)
@click.option("--invitation", "file", type=click.File("rb"), help="The output of `hacore member invite`; - for stdin.")
@click.option("--name", help="With LOGIN: this machine's name in the cluster. Default: its host name.")
@click.option("--witness", is_flag=True, help="Run only a member of etcd.")
@click.option("--replace", is_flag=True, help="Confirm that the machine that had this name is powered off.")
@yes_option
@json_option
@click.pass_obj
def join(
    directory: Path,
    *,
    login: str | None,
    file: BinaryIO | None,
    name: str | None,
    witness: bool,
    replace: bool,
    yes: bool,
    as_json: bool,
) -> None:
    from hacore.config.template import find_host_name

    with needs_extra("tls"):
        from hacore.api.setup.invitation import fetch_invitation, parse_invitation
        from hacore.api.setup.join import join_cluster
    if login and file:
        raise click.UsageError("give either LOGIN or --invitation")
    if name and not login:
        raise click.UsageError("--name requires LOGIN")
    if replace and not yes:
        if file and not file.seekable():
            raise click.UsageError("with an invitation from a pipe, confirm --replace with --yes")
        click.confirm("If the old machine is still running, its services will run twice. Is it off?", abort=True)
    invitation = parse_invitation(file.read(), file.name) if file else None
    if login:
        invitation = fetch_invitation(login, name or find_host_name())
    print_setup(join_cluster(directory, invitation, is_witness=witness, replaces=replace, report=print_step), as_json)


def print_step(step: str) -> None:
    click.echo(step, err=True)


def print_setup(setup: Setup, as_json: bool) -> None:
    from hacore.api.setup.node import FAULT_TOLERANT_MEMBERS

    print_warnings(() if as_json else setup.warnings)
    lines = [f"{setup.node} is online" if setup.node else "this machine is a witness"]
    if setup.etcd_members:
        lines.append(f"etcd runs on {', '.join(setup.etcd_members)}")
    if 0 < len(setup.etcd_members) < FAULT_TOLERANT_MEMBERS:
        lines.append("the cluster cannot survive the loss of a machine yet; run `hacore join` on the next one")
    print_answer(setup._asdict() | {"warnings": [asdict(warning) for warning in setup.warnings]}, lines, as_json)
