"""What a machine needs to join a cluster, and how it gets that from any node of that cluster."""

from __future__ import annotations

import shlex
import socket
import subprocess
from collections.abc import Sequence
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from typing import BinaryIO

import msgspec
from msgspec import Struct

from hacore.admin.api.setup import CommonSettings
from hacore.admin.api.store_access import Report, record_in_history
from hacore.admin.machine.credentials import (
    Credentials,
    Rotation,
    create_credentials,
    is_authority_shared,
    is_complete_archive,
    pack_installed,
    read_addresses,
    rotate_credentials,
)
from hacore.core.documents.names import check_node
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.shape import find_host
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import InvalidInputError, OperationFailedError, RefusedError, StoreError
from hacore.core.membership.etcd_member import read_own_address, read_setting
from hacore.core.membership.shape_changes import VoteOffer
from hacore.linux.external_programs import run_program
from hacore.linux.peer_socket import find_addresses
from hacore.linux.user_files import MAX_GENERATED_BYTES, check_size, decode_text
from hacore.node.config.directory import read_documents, read_node_names
from hacore.node.config.machine import has_authority, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.runtime.member_host import load_backend, open_admin, run_steps


class Invitation(Struct, frozen=True, tag=True):
    """A secret that gives root on all nodes."""

    name: str
    addresses: list[str]
    """The addresses for which the certificate of the machine's etcd member is valid."""
    nodes: list[str]
    endpoints: list[str]
    archive: bytes
    """The machine's certificates and passwords: see :mod:`hacore.admin.machine.credentials`."""
    common: CommonSettings


class WitnessInvitation(Struct, frozen=True, tag=True):
    """The key of an etcd member, and its place among the others."""

    name: str
    archive: bytes
    offer: VoteOffer


class _Envelope(Struct):
    sha256: str
    content: msgspec.Raw


def format_invitation(invitation: Invitation | WitnessInvitation) -> bytes:
    """Return one line of JSON. It has a checksum, because a damaged key must not replace a good one."""
    content = msgspec.json.encode(invitation)
    return msgspec.json.encode(_Envelope(sha256(content).hexdigest(), msgspec.Raw(content)))


def require_authority(directory: Path) -> EtcdBackend:
    """Return the store. Raises RefusedError unless this machine has its certificate authority."""
    store = load_config(directory).store
    if not isinstance(store, EtcdBackend) or not has_authority(directory):
        raise RefusedError(
            f"{socket.gethostname()} has no certificate authority in {directory}; "
            "use another node, or if none has it, see docs/disasters.md#backups"
        )
    return store


def invite(directory: Path, name: str, addresses: Sequence[str]) -> Invitation:
    """Issue the certificates of a node. Only the history is changed. Raises RefusedError and StoreError."""
    store = require_authority(directory)
    snapshot = DocumentFilter().apply(read_documents(directory, ""))
    nodes = node_names_of(snapshot)
    etcd_addresses = {find_host(url) for url in store.endpoints} & set(addresses)
    for other in nodes:
        # A node of the cluster may have got the old address of another one.
        if name not in nodes and (shared := etcd_addresses & set(read_addresses(directory, other))):
            raise RefusedError(
                f"{shared.pop()} is the address of {other}, not of {name}; join with --name {other}, "
                f"or first run `hacore node remove {other}`"
            )
    # Renewals copy the addresses from here, so a machine with a wrong name must not displace those of the right one.
    known = [*dict.fromkeys([*addresses, *read_addresses(directory, check_node(name))])]
    archive = create_credentials(directory, {name: known}, with_authority=True).read_archive(name)
    common = CommonSettings.read(directory, snapshot)
    record_in_history(directory, shlex.join(["node", "invite", name, *addresses]), name)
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
    machines: dict[str, list[str]] = {node: [] for node in read_node_names(directory)}
    members = open_admin(directory, load_backend(directory).endpoints).list_members()
    return machines | {member.name: [find_host(member.peer_url)] for member in members if member.name}


def rotate_certificates(directory: Path, rotation: Rotation, report: Report) -> Credentials:
    """Write new archives for all machines, and record that in the history if hacore has set etcd up."""
    if not is_authority_shared(directory):
        return rotate_credentials(directory, rotation)
    try:
        machines, nodes = list_machines(directory), read_node_names(directory)
    except StoreError as problem:
        if rotation != "certificates":  # a machine that is left out would lose the store
            raise
        report(f"{problem}; if a machine is missing below, run this command on another node, too")
        return rotate_credentials(directory, rotation)
    made = rotate_credentials(directory, rotation, machines, machines.keys() - nodes)
    record_in_history(directory, f"cluster certificates --rotate {rotation}")
    return made


def fetch_invitation(login: str, name: str) -> Invitation | WitnessInvitation:
    """Have ``login``, such as root@alpha, invite this machine. ssh may prompt. Raises OperationFailedError."""
    remote = shlex.join(["hacore", "node", "invite", check_node(name), *find_addresses()])
    advice = f"without ssh, run `{remote} > FILE` there, and `hacore node join --invitation FILE` here"
    answer = run_program("ssh", "--", login, remote, stdin=subprocess.DEVNULL, stderr=None)
    if answer.stderr:  # ssh itself writes to the terminal, so it has not started
        raise OperationFailedError(f"ssh is not installed; {advice}")
    if answer.returncode:
        raise OperationFailedError(f"{login} sent no invitation, for the reason above; {advice}")
    return parse_invitation(BytesIO(answer.stdout.encode()), f"the answer of {login}")


def parse_invitation(file: BinaryIO, source: str) -> Invitation | WitnessInvitation:
    """Return the invitation in a file or a pipe. Raises InvalidInputError."""
    text = _read_envelope(file, source)
    try:
        envelope = msgspec.json.decode(text, type=_Envelope)
        if sha256(envelope.content).hexdigest() != envelope.sha256:
            raise ValueError("its checksum is wrong")
        found: Invitation | WitnessInvitation = msgspec.json.decode(
            envelope.content, type=Invitation | WitnessInvitation
        )
        check_node(found.name)
        if not is_complete_archive(found.archive, for_witness=isinstance(found, WitnessInvitation)):
            raise ValueError("its archive is damaged")
    except (msgspec.DecodeError, ValueError, RecursionError) as problem:
        raise InvalidInputError(f"{source} is no invitation ({problem}); see `hacore node invite --help`") from None
    return found


def _read_envelope(file: BinaryIO, source: str) -> str:
    """Return the invitation's line; the whole text if there is none. Raises InvalidInputError.

    A login script may have printed other lines before it. Nothing is read after it, because the inviter of a witness
    keeps the pipe open.
    """
    content = bytearray()
    while line := file.readline(MAX_GENERATED_BYTES + 1):
        content += line
        check_size(content, source, MAX_GENERATED_BYTES)
        if b'{"sha256"' in line:
            skipped = b"\n" * content.count(b"\n", 0, -1)  # for the number of the line in an error
            return decode_text(skipped + line, source)
    return decode_text(bytes(content), source)
