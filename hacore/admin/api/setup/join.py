"""``hacore join``: makes this machine a node or a witness of a cluster. Each step is skipped if it was done before."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path

from hacore.admin.api.cluster import Cluster
from hacore.admin.api.doctor import check_registration
from hacore.admin.api.setup import (
    Report,
    Setup,
    check_system,
    start_node,
    summarise,
    write_origin,
)
from hacore.admin.api.setup.invitation import Invitation
from hacore.admin.api.store_access import connect_store, read
from hacore.admin.explain.codes import refuse_failures
from hacore.admin.explain.etcd_conditions import FAULT_TOLERANT_ETCD_MEMBERS
from hacore.admin.machine.credentials import (
    extract_root_password,
    has_same_passwords,
    install_archive,
    install_authority,
)
from hacore.admin.machine.etcd_setup import check_etcd_unused, has_etcd_authority_of
from hacore.admin.machine.first_documents import POLL_INTERVAL_S
from hacore.admin.machine.template import format_witness_config, write_config
from hacore.core.documents.node_reports import AUTHORITY_REPORT
from hacore.core.errors import InvalidInputError, NotFoundError, RefusedError, StoreError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership.etcd_member import (
    DATA_DIRECTORY,
    find_host,
    find_member,
    format_url,
    has_etcd_data,
    is_etcd_configured,
    join_member,
)
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.runtime.member_host import lock_member, open_admin, run_steps
from hacore.services.execution import wait_until

REPORT_TIMEOUT_S = 25.0
REPLACE_ADVICE = "if this machine replaces one that is off, add --replace"


def join_cluster(
    directory: Path,
    invitation: Invitation | None,
    *,
    is_witness: bool = False,
    replaces: bool = False,
    report: Report = lambda _: None,
) -> Setup:
    """Set this machine up as a node, or as a witness, which runs only a member of etcd. Needs root and systemd.

    A node also runs an etcd member if `hacore create` was given its address, or if etcd has fewer than three. Without
    an invitation, hacore.toml must name the store, and etcd is left alone. ``replaces`` confirms that an earlier
    machine with this name is off; otherwise its services run twice. It also replaces this machine's etcd member if
    that does not work. ``report`` is called at each step.

    Raises InvalidInputError, NotFoundError, RefusedError, StoreError and OperationFailedError; it can then be repeated.
    """
    check_system(directory)
    if invitation is None:
        if is_witness or not load_config(directory).node:
            raise NotFoundError(f"{directory / CONFIG_NAME} names no node; run `hacore join root@NODE`")
        _add_node(directory, replaces, report)
        return start_node(directory, [], report)

    _check_invitation(directory, invitation, is_witness)
    report("installing certificates and passwords")
    install_archive(directory, invitation.archive, with_etcd=False)
    admin = open_admin(directory, invitation.endpoints, extract_root_password(invitation.archive))
    etcd_members = admin.list_members()
    address = _choose_address(invitation, etcd_members, is_witness)
    if address:
        _check_etcd_member(directory, address, etcd_members, replaces)
    if is_new := not (directory / CONFIG_NAME).exists():
        write_origin(directory, "join")
        _write_config(directory, invitation, etcd_members, address, is_witness)
    try:
        if not is_witness:
            _add_node(directory, replaces, report)
    except RefusedError:
        if is_new:  # the name is taken, so this machine may join with another one
            (directory / CONFIG_NAME).unlink()
        raise
    install_authority(directory, invitation.name, invitation.archive)
    if address:
        report(f"starting a member of etcd on {address}")
        install_archive(directory, invitation.archive, with_etcd=True)
        with lock_member():
            run_steps(directory, join_member(invitation.endpoints, invitation.name, address, replaces=replaces), report)
    names = [
        etcd_member.name
        for etcd_member in admin.list_members()
        if not etcd_member.is_learner or etcd_member.name == invitation.name
    ]
    if is_witness:
        return summarise(directory, names)
    setup = start_node(directory, names, report)
    # Until then, `hacore status` would advise the join that has just succeeded.
    wait_until(lambda: _has_reported_authority(directory, invitation.name), REPORT_TIMEOUT_S, POLL_INTERVAL_S)
    return setup


def _has_reported_authority(directory: Path, node: str) -> bool:
    with suppress(StoreError), connect_store(directory) as store:
        return bool(read(store)[AUTHORITY_REPORT.key(node)].value)
    return False


def _check_invitation(directory: Path, invitation: Invitation, is_witness: bool) -> None:
    if not set(invitation.addresses) & set(find_addresses()):
        addresses = ", ".join(invitation.addresses)
        raise InvalidInputError(f"the invitation is for the machine with {addresses}; see `hacore member invite -h`")
    if invitation.common.is_pair and not {*map(find_host, invitation.endpoints)} & {*find_addresses()}:
        raise RefusedError(f"a machine of a pair keeps its address; give this one that of the old {invitation.name}")
    if is_witness and (name := invitation.name) in invitation.nodes:
        raise RefusedError(f"{name} is a node of the cluster; to make it a witness, run `hacore member remove {name}`")
    if not (path := directory / CONFIG_NAME).exists():
        return
    if not has_same_passwords(directory, invitation.archive):
        raise RefusedError(f"{path} belongs to another cluster; see Removal in docs/deploy.md")
    invited_node = "" if is_witness else invitation.name
    if (node := load_config(directory).node) != invited_node:
        role = node or "a witness"
        fix = f"use --name {node}, without --witness" if node else "add --witness"
        raise RefusedError(f"this machine has joined as {role}; {fix}, or stop hacore and delete {path}")


def _choose_address(invitation: Invitation, etcd_members: list[EtcdMember], is_witness: bool) -> str:
    """Return the address of this machine's etcd member; "" if it has none."""
    hosts = [find_host(url) for url in (*(etcd_member.peer_url for etcd_member in etcd_members), *invitation.endpoints)]
    address = next((host for host in hosts if host in find_addresses()), "")
    if not address and (is_witness or len(etcd_members) < FAULT_TOLERANT_ETCD_MEMBERS):
        with socket.socket(socket.AF_INET6 if ":" in hosts[0] else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((hosts[0], PEER_PORT))  # sends nothing, but selects the route
            address = probe.getsockname()[0]
    if address and address not in invitation.addresses:
        raise InvalidInputError(f"the invitation lacks this machine's address {address}; make another one with it")
    return address


def _check_etcd_member(directory: Path, address: str, etcd_members: list[EtcdMember], replaces: bool) -> None:
    """Raise RefusedError if the etcd member would take the place of another etcd, or of other data."""
    is_same_cluster = (directory / CONFIG_NAME).exists() or has_etcd_authority_of(directory)
    if not (is_same_cluster and run_steps(directory, is_etcd_configured())):
        check_etcd_unused(directory)
    listed, has_data = find_member(etcd_members, address), run_steps(directory, has_etcd_data())
    if has_data and not listed and not replaces:
        raise RefusedError(f"{DATA_DIRECTORY} has the data of a removed member; to put that aside, add --replace")
    if not has_data and listed and listed.name and not replaces:
        raise RefusedError(f"etcd has a member at {address}, but this machine lacks its data; {REPLACE_ADVICE}")


def _write_config(
    directory: Path, invitation: Invitation, etcd_members: list[EtcdMember], address: str, is_witness: bool
) -> None:
    own = [format_url(address, CLIENT_PORT)] if address else []
    endpoints = sorted(
        {
            *invitation.endpoints,
            *own,
            *(etcd_member.client_url for etcd_member in etcd_members if etcd_member.client_url),
        }
    )
    if is_witness:
        write_config(directory, format_witness_config(endpoints))
    else:
        invitation.common.install(directory, invitation.name, endpoints)


def _add_node(directory: Path, replaces: bool, report: Report) -> None:
    node = load_config(directory).node
    with Cluster.open(directory) as cluster:
        if node not in cluster.members():
            cluster.add_member(node)
        elif replaces:
            report(f"checking that the old {node} writes no heartbeats")
            cluster.replace_member(node)
        refuse_failures(check_registration(directory, node, read(cluster.store)))
