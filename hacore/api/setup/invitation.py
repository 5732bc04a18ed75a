"""What a machine needs to join a cluster, and how it gets that from the machine with the certificate authority."""

from __future__ import annotations

import shlex
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from hacore.config.credentials import create_credentials, has_authority, read_addresses, read_root_password
from hacore.config.directory import read_members
from hacore.config.machine import load_config
from hacore.config.store_backends import EtcdBackend
from hacore.documents.schema import check_node
from hacore.errors import InvalidInputError, OperationFailedError, RefusedError
from hacore.linux.peer_socket import find_addresses


class Invitation(msgspec.Struct, frozen=True):
    """A secret that gives root on all nodes."""

    name: str
    addresses: list[str]
    """The addresses for which the certificate of the machine's etcd member is valid."""
    nodes: list[str]
    endpoints: list[str]
    root_password: str
    """For adding the etcd member. The machine does not keep it."""
    archive: bytes
    """The machine's certificates and passwords: see :mod:`hacore.config.credentials`."""

    def to_json(self) -> bytes:
        return msgspec.json.encode(self)


def invite(directory: Path, name: str, addresses: Sequence[str]) -> Invitation:
    """Issue the certificates of a machine. The cluster is not changed. Raises RefusedError and StoreError."""
    store = load_config(directory).store
    if not isinstance(store, EtcdBackend) or not has_authority(directory):
        raise RefusedError(
            f"{socket.gethostname()} has no certificate authority in {directory}; "
            "use the machine on which `hacore create` was run, or restore that directory from its backup"
        )
    nodes = read_members(directory)
    etcd_addresses = {urlsplit(url).hostname for url in store.endpoints} & set(addresses)
    for other in nodes:
        if other != name and (shared := etcd_addresses & set(read_addresses(directory, other))):
            raise RefusedError(f"{shared.pop()} is the address of {other}, not of {name}; join with --name {other}")
    # Renewals copy the addresses from here, so a machine with a wrong name must not displace those of the right one.
    known = [*dict.fromkeys([*addresses, *read_addresses(directory, check_node(name))])]
    archive = create_credentials(directory, {name: known}).read_archive(name)
    return Invitation(name, known, nodes, [*store.endpoints], read_root_password(directory), archive)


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
