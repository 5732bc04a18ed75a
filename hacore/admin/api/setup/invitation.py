"""What a machine needs to join a cluster, and how it gets that from any machine of that cluster."""

from __future__ import annotations

import shlex
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

import msgspec

from hacore.admin.api.setup import CommonSettings
from hacore.admin.machine.credentials import (
    create_credentials,
    pack_installed,
    read_addresses,
)
from hacore.core.documents.schema import check_node, members_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import InvalidInputError, OperationFailedError, RefusedError
from hacore.core.membership.etcd_member import find_host, read_own_address, read_setting
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.directory import read_documents, read_members
from hacore.node.config.machine import has_authority, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import load_backend, open_admin, run_steps


class Invitation(msgspec.Struct, frozen=True):
    """A secret that gives root on all nodes."""

    name: str
    addresses: list[str]
    """The addresses for which the certificate of the machine's etcd member is valid."""
    nodes: list[str]
    endpoints: list[str]
    archive: bytes
    """The machine's certificates and passwords: see :mod:`hacore.admin.machine.credentials`."""
    common: CommonSettings

    def to_json(self) -> bytes:
        return msgspec.json.encode(self)


def invite(directory: Path, name: str, addresses: Sequence[str]) -> Invitation:
    """Issue the certificates of a machine. The cluster is not changed. Raises RefusedError and StoreError."""
    store = load_config(directory).store
    if not isinstance(store, EtcdBackend) or not has_authority(directory):
        raise RefusedError(
            f"{socket.gethostname()} has no certificate authority in {directory}; "
            "use another node, or if none has it, see docs/howto/backup.md"
        )
    snapshot = DocumentFilter().apply(read_documents(directory, ""))
    nodes = members_of(snapshot)
    etcd_addresses = {find_host(url) for url in store.endpoints} & set(addresses)
    for other in nodes:
        # A node of the cluster may have got the old address of another one.
        if name not in nodes and (shared := etcd_addresses & set(read_addresses(directory, other))):
            raise RefusedError(
                f"{shared.pop()} is the address of {other}, not of {name}; join with --name {other}, "
                f"or first run `hacore member remove {other}`"
            )
    # Renewals copy the addresses from here, so a machine with a wrong name must not displace those of the right one.
    known = [*dict.fromkeys([*addresses, *read_addresses(directory, check_node(name))])]
    archive = create_credentials(directory, {name: known}, with_authority=True).read_archive(name)
    common = CommonSettings.read(directory, snapshot)
    return Invitation(name, known, nodes, [*store.endpoints], archive, common)


def invite_itself(directory: Path) -> Invitation | None:
    """Return an invitation for this machine; None unless it has an etcd member, and the authority."""
    name = run_steps(directory, read_setting("ETCD_NAME"))
    if not (name and has_authority(directory)):
        return None
    invitation = invite(directory, name, find_addresses())
    if run_steps(directory, read_own_address()) not in find_addresses():  # its certificate is for an old address
        return invitation
    # After an interruption between a new certificate and its key, the machine could not invite itself again.
    return msgspec.structs.replace(invitation, archive=pack_installed(directory))


def list_machines(directory: Path) -> dict[str, list[str]]:
    """Return the nodes and witnesses, each with the address of its etcd member, if it has one. Raises StoreError."""
    machines: dict[str, list[str]] = {node: [] for node in read_members(directory)}
    members = open_admin(directory, load_backend(directory).endpoints).list_members()
    return machines | {member.name: [find_host(member.peer_url)] for member in members if member.name}


def fetch_invitation(login: str, name: str) -> Invitation:
    """Have ``login``, such as root@alpha, invite this machine. ssh may prompt. Raises OperationFailedError."""
    remote = shlex.join(["hacore", "member", "invite", check_node(name), *find_addresses()])
    advice = f"without ssh, run `{remote} > FILE` there, and `hacore join --invitation FILE` here"
    try:
        answer = subprocess.run(
            ["ssh", "--", login, remote], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, check=True
        )
    except FileNotFoundError:
        raise OperationFailedError(f"ssh is not installed; {advice}") from None
    except subprocess.CalledProcessError:
        raise OperationFailedError(f"{login} sent no invitation, for the reason above; {advice}") from None
    return parse_invitation(answer.stdout, f"the answer of {login}")


def parse_invitation(text: bytes, source: str) -> Invitation:
    """Parse the last line, because a login script may have printed others. Raises InvalidInputError."""
    try:
        return msgspec.json.decode(text.strip().rpartition(b"\n")[2], type=Invitation)
    except (msgspec.DecodeError, UnicodeDecodeError) as problem:
        raise InvalidInputError(f"{source} is no invitation ({problem}); see `hacore member invite --help`") from None
