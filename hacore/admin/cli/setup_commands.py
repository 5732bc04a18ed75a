"""The commands that create a cluster, and that add and remove its machines."""

from __future__ import annotations

import io
import os
import stat
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

import click
from msgspec.structs import asdict

from hacore.admin.api.members import Membership, create_cluster
from hacore.admin.api.store_access import read
from hacore.admin.cli.api_calls import open_cluster
from hacore.admin.cli.json_output import without_json
from hacore.admin.cli.options import (
    FILE,
    Directory,
    TimingChanges,
    Yes,
    as_type,
    needs_extra,
)
from hacore.admin.cli.output import (
    confirm,
    format_paragraph,
    print_answer,
    print_lines,
    print_paragraph,
    print_step,
    print_warnings,
)
from hacore.admin.cli.parameters import argument, command, option
from hacore.admin.cli.results import Change
from hacore.admin.cli.timing_commands import format_timing_summary
from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.errors import RefusedError

if TYPE_CHECKING:
    from hacore.admin.api.setup import Setup


UNCHANGED = "nothing was changed"
_ENDPOINTS = option("A member of an existing etcd; repeat for each one.", "--endpoint", metavar="URL")
_ENGINE = option("The kind of an existing store.", type=click.Choice(("etcd", "pmxcfs", "sqlite")))
_NAME = option("This machine's name in the cluster. Default: its host name.")


class SetupChange(Change, frozen=True, kw_only=True):
    """The answer of a command that sets this machine up: ``join``, ``create``, ``restore`` and ``recover``."""

    node: str | None
    """None for a witness."""
    etcd_members: list[str]
    """Empty for an existing store, and on a witness that has no vote yet."""
    is_pair: bool = False
    lacks_machines: bool = False


class MembershipChange(Change, frozen=True, kw_only=True):
    """The answer of ``node add`` and ``node remove``, and of ``cluster create`` in an existing store."""

    nodes: list[str]


def watch_setup(directory: Path) -> Callable[[], bool]:
    """Return a function that reports whether the set-up of this machine has changed since this call."""
    from hacore.admin.api.setup import read_setup_state

    before = read_setup_state(directory)
    return lambda: read_setup_state(directory) != before


def _configure_store(directory: Path, name: str | None, engine: str | None, endpoints: Sequence[str]) -> None:
    """Write hacore.toml for an existing store, unless an earlier attempt has done that."""
    from hacore.admin.machine.template import ensure_config

    if endpoints and engine not in {None, "etcd"}:
        raise click.UsageError("--endpoint requires --engine etcd")
    if path := ensure_config(directory, node=name, endpoints=endpoints, engine=engine or "etcd"):
        print_step(f"wrote {path}; if a check fails, correct that file and repeat this command")


@command
def join(
    directory: Directory,
    login: str | None,
    *,
    file: BinaryIO | None = option(
        "The output of `hacore node invite`; - for stdin.", "--invitation", type=click.File("rb")
    ),
    name: str | None = _NAME,
    endpoints: tuple[str, ...] = _ENDPOINTS,
    engine: str | None = _ENGINE,
    replace: bool = option("Confirm that no other machine with this name is running."),
    yes: Yes,
) -> None:
    """Make this machine a node of a cluster. Run it as root, on one machine at a time.

    \b
    Examples:
      hacore node join root@alpha
      hacore node join root@alpha --replace    in place of a dead machine of this
                                               name, or with a new address
      hacore node join --replace               repair this machine's etcd member;
                                               its data is kept aside
      hacore node join --invitation beta.json  without ssh, or as a witness
      hacore node join --endpoint https://10.0.0.9:2379   with an etcd of your own

    LOGIN is any node of the cluster. This machine gets its certificates and the authority from there, over ssh. It then
    sets up DIR/hacore.toml, etcd and the watchdog's kernel module, runs the doctor, and starts hacore. The command can
    be repeated after an interruption. It refuses a machine whose etcd is in use.

    A node runs a member of etcd if `hacore cluster create` was given its address, if etcd has fewer than three, or in
    place of a member that is down. A third machine ends a pair.

    A witness runs a member of etcd but no services. It gets no login and no passwords, so a node must invite it: see
    `hacore node invite --help`. It can later join again as a node.

    Without LOGIN and --invitation, the node uses an existing store: the one in DIR/hacore.toml. If that file is
    missing, --endpoint or --engine writes it.
    """
    from hacore.admin.machine.template import find_host_name

    with needs_extra("tls"):
        from hacore.admin.api.setup.invitation import (
            WitnessInvitation,
            fetch_invitation,
            invite_itself,
            parse_invitation,
        )
        from hacore.admin.api.setup.join import join_cluster
        from hacore.admin.api.setup.witness import join_as_witness
    store = endpoints or engine
    if len([source for source in (login, file, store) if source]) > 1:
        raise click.UsageError("give either LOGIN, or --invitation, or --endpoint and --engine")
    if name and not (login or store):
        raise click.UsageError("--name requires LOGIN, --endpoint or --engine")
    invitation = parse_invitation(file, file.name) if file else None
    if replace and not yes and not isinstance(invitation, WitnessInvitation):
        if file and not file.seekable():
            raise click.UsageError("with an invitation from a pipe, confirm --replace with --yes")
        confirm("If another machine with this name is running, its services will run twice. Continue?")
    has_changed = watch_setup(directory)
    if store:
        _configure_store(directory, name, engine, endpoints)
    elif login:
        invitation = fetch_invitation(login, name or find_host_name())
    elif replace and not file:
        invitation = invite_itself(directory)
    if isinstance(invitation, WitnessInvitation):
        join_as_witness(directory, invitation, print_step, replaces=replace)
        answer = SetupChange(changed=has_changed(), node=None, etcd_members=[])
        outlook = "it gets its vote from `hacore node invite` on the node" if answer.changed else UNCHANGED
        print_answer(answer, [format_paragraph(f"this machine is a witness; {outlook}")])
        return
    setup = join_cluster(directory, invitation, replaces=replace, report=print_step)
    print_setup(setup, has_changed())


def print_setup(
    setup: Setup, is_changed: bool, next_step: str = "run `hacore node join` on the next one, or invite a witness"
) -> None:
    print_warnings(setup.warnings)
    lines = [f"{setup.node} is online" if setup.node else "this machine is a witness"]
    if not is_changed:
        lines[0] += f"; {UNCHANGED}"
    if setup.etcd_members:
        lines.append(format_paragraph(f"etcd runs on {', '.join(setup.etcd_members)}"))
    if setup.lacks_machines:
        lines.append(format_paragraph(f"the cluster cannot survive the loss of a machine yet; {next_step}"))
    print_answer(SetupChange(changed=is_changed, lacks_machines=setup.lacks_machines, **asdict(setup)), lines)


@command
def add(
    node: str,
    *,
    replace: bool = option("Make this machine NODE, and confirm that the old one is powered off."),
    yes: Yes,
) -> None:
    """Add NODE, whose machine is set up already, and start hacore on it afterwards. For an empty machine, run
    `hacore node join` there instead.

    \b
    Examples:
      hacore node add delta
      hacore node add beta --replace    on the new beta, when the old one is off

    On pmxcfs, join the Proxmox VE cluster first. corosync's timeouts grow with each node, and this command refuses a
    timing that has become too short for them.

    A node belongs to one machine, so that a clone cannot run its services a second time. Run --replace as root on a new
    machine, or after replacing a mainboard or a network card; a reboot does not need it. It is refused while the old
    machine reports to the cluster. If that machine is running but cut off, its services will run twice and may corrupt
    data.
    """
    cluster = open_cluster()
    if not replace:
        print_membership(cluster.add_member(node))
        return
    cluster.check_member(node)
    confirm(f"If the old {node} is still running, its services will run twice. Is it off?", yes)
    earlier = read(cluster.store)[machine_key(node)].value
    text = f"{node} belongs to this machine: {cluster.replace_member(node)}"
    is_changed = read(cluster.store)[machine_key(node)].value != earlier
    print_answer(MembershipChange(changed=is_changed, nodes=cluster.members()), [format_paragraph(text)])


@command
def remove(
    directory: Directory,
    node: str,
    *,
    stolen: bool = option("Also replace all keys and passwords that NODE has had."),
    via: str = option(
        "With --stolen: the command prefix that reaches each remaining machine; {node} stands for its name.",
        default="ssh root@{node}",
        metavar="PREFIX",
    ),
    yes: Yes,
) -> None:
    """Remove NODE, or a witness, from the cluster. This is refused while services may run on it.

    \b
    Examples:
      hacore node remove gamma            first drain gamma, and stop hacore there
      hacore node remove gamma --stolen

    Its etcd member is removed, too, so stop that first. Two nodes that remain without a witness become a pair: see
    docs/two-machines.md#change-the-shape.

    A removed machine keeps valid keys. --stolen shuts it out, even while it runs: all other machines get a new
    certificate authority, new passwords and a new key for their messages, over ssh. Their services keep running. The
    command can be repeated after an interruption. See docs/security.md.
    """
    if not stolen:
        print_membership(open_cluster().remove_member(node))
        return
    with needs_extra("tls"):
        from hacore.admin.api.setup.stolen_machine import StolenMachineRemoval
    removal = StolenMachineRemoval(directory, node, via, print_step)
    print_step(f"these machines get the new keys: {', '.join(removal.remaining)}")
    confirm(f"Do you trust them all, and can {node} no longer log in to them?", yes)
    print_membership(removal.run())
    print_paragraph(
        f"{node} is shut out. Now change the passwords of services, fence devices and notifications, "
        "check `hacore export` for changes by the thief, and make a new backup."
    )


@without_json
@command
def invite(
    directory: Directory,
    name: str,
    addresses: tuple[IPv4Address | IPv6Address, ...] = argument(
        metavar="ADDRESS...", required=True, type=as_type(ip_address)
    ),
    *,
    witness: bool = option("Invite a witness, whose etcd member gets the first ADDRESS."),
    no_wait: bool = option("Return without waiting for the witness, and without giving it its vote."),
) -> None:
    """Print the keys with which the machine NAME can join. List all its IP addresses.

    \b
    Examples:
      hacore node invite beta 10.0.0.2 > beta.json
      hacore node invite gamma 10.0.0.3 --witness |
          ssh root@gamma hacore node join --invitation -

    Run this on any node. `hacore node join LOGIN` does so over ssh. An invitation gives root on all
    nodes, can be used again, and does not expire for years. So delete it after use. A file gets the mode 600.

    A witness gets only the key of its etcd member, which you must keep as secret. This command then waits for that
    member, and gives it its vote. If you carry a file there, add --no-wait, and afterwards repeat this command without
    that option. The witness takes the place of one with this name that does not answer, or else the vote of a node that
    is down.
    """
    with needs_extra("tls"):
        from hacore.admin.api.setup.invitation import format_invitation, invite
        from hacore.admin.api.setup.witness import admit_witness, invite_witness
    if sys.stdout.isatty():
        raise click.UsageError("an invitation is secret; redirect it to a file, or pipe it to `hacore node join`")
    with suppress(io.UnsupportedOperation):
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fchmod(sys.stdout.fileno(), 0o600)
    if not witness:
        click.echo(format_invitation(invite(directory, name, [*map(str, addresses)])))
        return
    invitation = invite_witness(directory, name, [*map(str, addresses)], print_step)
    click.echo(format_invitation(invitation))
    if not no_wait:
        admit_witness(directory, invitation, print_step)


def print_membership(membership: Membership) -> None:
    print_warnings(membership.warnings)
    text = f"cluster nodes: {', '.join(membership.nodes)}"
    if not membership.is_changed:
        text += f"; {UNCHANGED}"
    answer = MembershipChange(changed=membership.is_changed, warnings=membership.warnings, nodes=membership.nodes)
    print_answer(answer, [format_paragraph(text)])


def parse_node(text: str) -> tuple[str, str]:
    """Return the name and the address of a node; the address is "" if none is given."""
    name, equals, address = text.partition("=")
    try:
        return name, str(ip_address(address)) if equals else ""
    except ValueError:
        raise click.BadParameter(f"'{address}' is not an IP address; write {name}=10.0.0.1") from None


@command
def create(
    directory: Directory,
    *,
    nodes: tuple[tuple[str, str], ...] = option(
        "A node, with the IP address of its etcd member; repeat for each one.",
        "--node",
        required=True,
        type=parse_node,
        metavar="NAME[=ADDRESS]",
    ),
    witness: bool = option("With two nodes: a third machine will join as a witness."),
    pair_file: Path | None = option(
        "With two nodes and no witness: a cluster file with their fence devices. See docs/two-machines.md.",
        "--pair",
        type=FILE,
    ),
    timing: TimingChanges,
    endpoints: tuple[str, ...] = _ENDPOINTS,
    engine: str | None = _ENGINE,
    name: str | None = _NAME,
) -> None:
    """Create a cluster, with this machine as its first node. Run `hacore node join` on the other machines afterwards.

    \b
    Examples:
      hacore cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 \\
          --node gamma=10.0.0.3
      hacore cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 --witness
      hacore cluster create --node alpha=10.0.0.1 --node beta=10.0.0.2 \\
          --pair devices.toml
      hacore cluster create --engine pmxcfs --node pve1 --node pve2 --node pve3

    With addresses, this sets up everything: certificates, etcd and its users, DIR/hacore.toml, and the watchdog's
    kernel module. Then it runs the doctor, and starts hacore. Each node with an address runs a member of etcd, so give
    addresses to three or five nodes. For two nodes, --witness is recommended: a small third machine then votes in
    etcd. With --pair, a failover depends on fence devices, and more faults need a person. The command can be repeated
    after an interruption. It refuses a machine whose etcd is in use.

    Without addresses, it only writes the nodes and the timing to an existing store: the one in DIR/hacore.toml. If that
    file is missing, --endpoint or --engine writes it. Then run `hacore node join` on each node, including this one. An
    etcd without TLS or users is refused, unless hacore.toml accepts that risk. On pmxcfs, the timing follows from
    corosync's timeouts, and one that is too short for them is refused.

    On etcd, services survive a network outage of 8 s by default, and a failover takes at most 26 s, plus the start of
    the services. A switch that reboots and cuts all nodes off for longer can kill all services and reset their nodes.
    Use a redundant network, or --preset switch-reboot, which allows 60 s, with failovers of up to 78 s.
    `hacore cluster timing` compares the presets.
    """
    from hacore.admin.machine.template import find_host_name

    sets_up_etcd = pair_file or any(address for _, address in nodes)
    if endpoints or engine:
        if sets_up_etcd or witness:
            raise click.UsageError("an existing store takes no addresses in --node, no --witness and no --pair")
        if not name and find_host_name() not in dict(nodes):
            raise click.UsageError(f"no --node has the host name {find_host_name()}; name this machine with --name")
        _configure_store(directory, name, engine, endpoints)
    elif name:
        raise click.UsageError("--name requires --endpoint or --engine")
    if witness and pair_file:
        raise click.UsageError("give either --witness or --pair")
    if sets_up_etcd:
        with needs_extra("tls"):
            from hacore.admin.api.setup.create import create_first_node
        if len(nodes) == PAIR_SIZE and not (witness or pair_file):
            raise RefusedError(
                "two machines alone survive no failure; add --witness, which is recommended, if a small third "
                "machine will join; or else --pair FILE if each can switch the other off: docs/two-machines.md"
            )
        has_changed = watch_setup(directory)
        setup = create_first_node(directory, nodes, timing, print_step, pair_file=pair_file)
        print_setup(setup, has_changed())
    else:
        print_membership(create_cluster(directory, [name for name, _ in nodes], timing))
    print_lines(format_timing_summary(directory))
    if endpoints or engine:
        print_paragraph("Now run `hacore node join` on each node, with the same --endpoint or --engine.")
