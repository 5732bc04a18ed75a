"""The command that renews the certificates of a cluster."""

from __future__ import annotations

import re
import shlex
from datetime import datetime
from ipaddress import ip_address
from typing import TYPE_CHECKING, Literal, TypeAlias, get_args

import click

from hacore.admin.cli.options import (
    Directory,
    needs_extra,
)
from hacore.admin.cli.output import (
    format_columns,
    print_answer,
    print_step,
    print_warning,
)
from hacore.admin.cli.parameters import command, option
from hacore.admin.cli.results import Change
from hacore.core.documents.names import check_node

if TYPE_CHECKING:
    pass


HOST_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?")
Rotation: TypeAlias = Literal["certificates", "new-authority", "drop-old-authority"]
"""As in ``credentials``, which needs the extra `tls`."""


def _parse_node_addresses(text: str) -> tuple[str, list[str]]:
    name, _, addresses = text.partition("=")
    for address in addresses.split(","):
        try:
            ip_address(address)
        except ValueError:
            if not HOST_NAME.fullmatch(address):
                raise click.BadParameter(
                    f"'{address}' is not an IP address or DNS name; write {name}=10.0.0.1"
                ) from None
    return name, addresses.split(",")


class Certificates(Change, frozen=True, kw_only=True):
    """The answer of ``hacore cluster certificates``."""

    archives: dict[str, str]
    """By node: the file that must be installed there."""
    authority_expiry: datetime
    certificate_expiry: datetime


@command
def certificates(
    directory: Directory,
    *,
    rotation: Rotation | None = option(
        "Renew the certificates of all nodes.", "--rotate", type=click.Choice(get_args(Rotation))
    ),
    nodes: tuple[tuple[str, list[str]], ...] = option(
        "Make certificates and passwords for this node, with its IP addresses and DNS names; repeat for each one.",
        "--node",
        metavar="NAME=ADDRESS[,ADDRESS...]",
        type=_parse_node_addresses,
    ),
) -> None:
    """Renew the certificates of all nodes, or make the first ones for an etcd that you set up yourself.

    \b
    Examples:
      hacore cluster certificates --rotate certificates
      hacore cluster certificates --node alpha=10.0.0.1 --node beta=10.0.0.2

    Run this on one machine for all nodes. The result is one archive per node in DIR/authority, and the commands that
    install them are printed. Certificates are valid for two years; `hacore status` warns 60 days before they expire.
    Nothing has to be stopped for --rotate:

    \b
      certificates        New certificates of the same authority. etcd and hacore
                          use them as soon as they are installed.
      new-authority       The same from a new authority. The old one stays valid.
      drop-old-authority  The old authority is no longer trusted. Run this after
                          the new certificates are installed, and etcd has been
                          restarted on all nodes.
    """
    if bool(nodes) == bool(rotation):
        raise click.UsageError("give either --rotate, or --node NAME=ADDRESS for each node")
    for name, _ in nodes:
        check_node(name)
    with needs_extra("tls"):
        from hacore.admin.api.setup.invitation import rotate_certificates
        from hacore.admin.machine.credentials import create_credentials
    made = (
        rotate_certificates(directory, rotation, print_step) if rotation else create_credentials(directory, dict(nodes))
    )
    if made.certificate_expiry == made.authority_expiry:
        print_warning(
            f"these certificates expire with their authority on {made.authority_expiry:%Y-%m-%d}, and no renewal "
            "lasts longer; before that, run `hacore cluster certificates --rotate new-authority`"
        )
    lines = [
        f"authority: {made.home}, valid until {made.authority_expiry:%Y-%m-%d}",
        "  Keep this directory secret, and back it up.",
        f"certificates: valid until {made.certificate_expiry:%Y-%m-%d}",
        *format_columns(("", f"{node}.tar", ", ".join(names)) for node, names in made.names.items()),
        "install each archive on its node, as root:",
        *(f"  ssh root@{node} tar -xC / < {shlex.quote(str(made.home / node))}.tar" for node in made.names),
    ]
    if not rotation:
        lines.append("then give etcd its certificates and users: docs/install.md#an-existing-etcd")
    elif rotation != "certificates":
        lines.append("then restart etcd, one node at a time, so that it reads the new ca.pem:")
        script = f"systemctl restart etcd && hacore -C {shlex.quote(str(made.home.parent))} doctor"
        lines += (f"  ssh root@{node} {shlex.quote(script)}" for node in made.names)
    if rotation == "new-authority":
        lines.append("the old authority stays trusted until you then run")
        lines.append("  `hacore cluster certificates --rotate drop-old-authority`")
    answer = Certificates(
        changed=True,
        archives={node: str(made.home / f"{node}.tar") for node in made.names},
        authority_expiry=made.authority_expiry,
        certificate_expiry=made.certificate_expiry,
    )
    print_answer(answer, lines)
