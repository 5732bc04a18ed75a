"""``hacore node join``: makes this machine a node of a cluster. Each step is skipped if it was done before."""

from __future__ import annotations

import socket
from contextlib import closing
from pathlib import Path

from hacore.admin.api.cluster import Cluster
from hacore.admin.api.doctor import check_registration
from hacore.admin.api.setup import (
    Setup,
    await_documents,
    finish_patiently,
    is_working_node,
    prepare_system,
    start_node,
    summarise,
    write_origin,
)
from hacore.admin.api.setup.invitation import Invitation
from hacore.admin.api.store_access import Report, read, record_in_history, report_nothing
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.etcd_findings import FAULT_TOLERANT_ETCD_MEMBERS, INVITE_WITNESS
from hacore.admin.machine.credentials import (
    extract_root_password,
    install_archive,
    install_authority,
    is_same_cluster,
)
from hacore.admin.machine.etcd_setup import has_etcd_authority_of, prepare_etcd
from hacore.admin.machine.template import format_witness_config
from hacore.core.documents.findings_report import AUTHORITY
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.shape import endpoints_of, etcd_urls_of, find_host
from hacore.core.errors import InvalidInputError, NotFoundError, RefusedError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.findings.codes import WarningCode, refuse_failures
from hacore.core.membership.etcd_member import (
    DATA_DIRECTORY,
    drop_outdated_member,
    find_member,
    has_etcd_data,
    is_etcd_configured,
)
from hacore.core.membership.machine_requests import PEER_PORT
from hacore.core.membership.shape_changes import join_etcd_member, remove_voter
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.machine import CONFIG_NAME, has_authority, load_config, parse_config
from hacore.node.runtime.member_host import is_listening, load_backend, lock_etcd_member, open_admin, run_steps
from hacore.node.runtime.shape_keeper import follow_shape, settle_shape

REPORT_TIMEOUT_S = 25.0
REPLACE_ADVICE = "if this machine replaces one that is off, add --replace"


def join_cluster(
    directory: Path,
    invitation: Invitation | None,
    *,
    replaces: bool = False,
    report: Report = report_nothing,
) -> Setup:
    """Set this machine up as a node. Needs root and systemd.

    A node also runs an etcd member if `cluster create` was given its address, if etcd has fewer than three, or in place
    of a node that is down. A third machine ends a pair. A witness can join as a node.
    Without an invitation, hacore.toml must name the store, and etcd is left alone.

    ``replaces`` confirms that an earlier machine with this name is off; otherwise its services run twice. It also
    replaces this machine's etcd member if that does not work, or has an old address. ``report`` is called at each step.

    Raises InvalidInputError, NotFoundError, RefusedError, StoreError and OperationFailedError; it can then be repeated.
    """
    prepare_system(directory)
    if replaces and (directory / CONFIG_NAME).exists() and not load_config(directory).node:
        # A repair must not make a node of a witness.
        raise RefusedError(f"this machine is a witness; to repair it, run `{INVITE_WITNESS} --replace` on a node")
    if invitation is None:
        return _join_without_invitation(directory, replaces, report)

    _check_invitation(directory, invitation)
    has_joined = not replaces and is_working_node(directory)
    if not has_joined:
        report("installing certificates and passwords")
        install_archive(directory, invitation.archive, with_etcd=False)
    members = open_admin(directory, invitation.endpoints, extract_root_password(invitation.archive)).list_members()
    # Only etcd's own list is up to date: the invitation and an old hacore.toml may name machines that are long gone.
    endpoints = [member.client_url for member in members if member.client_url and not member.is_learner]
    endpoints.sort(key=lambda url: url not in invitation.endpoints[:1])
    snapshot = _read_before_joining(directory, endpoints)
    address, predecessor = _choose_vote(invitation, snapshot, members)
    if address:
        _check_etcd_member(directory, invitation.name, address, members, replaces)
    is_new = not (directory / CONFIG_NAME).exists()
    _write_config(directory, invitation, endpoints)
    try:
        if invitation.name in node_names_of(snapshot):
            _add_node(directory, replaces, report)
    except RefusedError:
        if is_new:  # the name is taken, so this machine may join with another one
            (directory / CONFIG_NAME).unlink()
        raise
    install_authority(directory, invitation.name, invitation.archive)
    if predecessor:
        report(f"taking the vote of the etcd member {predecessor}, which does not answer")
        run_steps(directory, remove_voter(endpoints, predecessor))
    if address:
        if not (has_joined and is_running_voter(members, address)):
            report(f"starting a member of etcd on {address}")
            install_archive(directory, invitation.archive, with_etcd=True)
        with lock_etcd_member():
            run_steps(directory, join_etcd_member(endpoints, invitation.name, address, replaces=replaces), report)
    elif replaces:
        with lock_etcd_member():
            run_steps(directory, drop_outdated_member(), report)
    return finish_patiently(lambda: _finish(directory, invitation.name, report, has_joined=has_joined))


def _join_without_invitation(directory: Path, replaces: bool, report: Report) -> Setup:
    """Start the node in the store that hacore.toml names, and leave etcd alone."""
    if not load_config(directory).node:
        raise NotFoundError(f"{directory / CONFIG_NAME} names no node; run `hacore node join root@NODE`")
    if replaces and not has_authority(directory) and run_steps(directory, is_etcd_configured()):
        raise RefusedError(
            "this machine lacks the certificate authority, which the repair of its etcd member needs; "
            "run `hacore node join root@NODE --replace`, with a NODE that has it"
        )
    _add_node(directory, replaces, report)
    return finish_patiently(lambda: start_node(directory, [], report))


def is_running_voter(members: list[EtcdMember], address: str) -> bool:
    """Whether the etcd member at that address runs, and has its vote among these members."""
    member = find_member(members, address)
    return member is not None and not member.is_learner and is_listening(address)


def _finish(directory: Path, name: str, report: Report, *, has_joined: bool) -> Setup:
    """Take the steps after etcd's member has joined. A new node comes after its vote, because that has ended a pair."""
    _add_node(directory, False, report)
    settle_shape(directory, report)
    members = open_admin(directory, load_backend(directory).endpoints).list_members()
    voters = [member.name for member in members if not member.is_learner or member.name == name]
    if not has_joined:
        record_in_history(directory, f"joined as the node {name}", name)
    setup = start_node(directory, voters, report)
    # Until then, `hacore status` would advise the join that has just succeeded.
    await_documents(directory, lambda seen: AUTHORITY.read(seen, name), REPORT_TIMEOUT_S)
    if any(warning.code is WarningCode.AUTHORITY_SINGLE_COPY for warning in setup.warnings):
        return summarise(directory, voters)  # the warning may be older than this node's report
    return setup


def _read_before_joining(directory: Path, endpoints: list[str]) -> Snapshot:
    """Read the documents without hacore.toml, which must not be written before all checks have passed."""
    backend = parse_config(format_witness_config(endpoints), directory / CONFIG_NAME).store
    with closing(backend.open(directory, REPORT_TIMEOUT_S)) as store:
        return read(store)


def _check_invitation(directory: Path, invitation: Invitation) -> None:
    if not set(invitation.addresses) & set(find_addresses()):
        addresses = ", ".join(invitation.addresses)
        raise InvalidInputError(f"the invitation is for the machine with {addresses}; see `hacore node invite -h`")
    if not (path := directory / CONFIG_NAME).exists():
        return
    if not is_same_cluster(directory, invitation.archive):
        raise RefusedError(f'{path} belongs to another cluster; see "Removal" in docs/install.md')
    node = load_config(directory).node
    if node not in {"", invitation.name}:
        raise RefusedError(f"this machine has joined as {node}; use --name {node}, or stop hacore and delete {path}")


def _choose_vote(invitation: Invitation, snapshot: Snapshot, members: list[EtcdMember]) -> tuple[str, str]:
    """Return the address of this machine's etcd member, and the name of a member that it replaces; each may be ""."""
    planned = etcd_urls_of(snapshot)
    hosts = [find_host(url) for url in (*(member.peer_url for member in members), *endpoints_of(snapshot))]
    address = next((host for host in hosts if host in find_addresses()), "")
    voters = [member for member in members if not member.is_learner]
    has_place = address or invitation.name in planned or len(voters) < FAULT_TOLERANT_ETCD_MEMBERS
    predecessor = "" if has_place else find_predecessor(invitation.name, snapshot, voters)
    if not address and (has_place or predecessor):
        with socket.socket(socket.AF_INET6 if ":" in hosts[0] else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((find_host(invitation.endpoints[0]), PEER_PORT))  # sends nothing, but selects the route
            address = probe.getsockname()[0]
    if address and address not in invitation.addresses:
        raise InvalidInputError(f"the invitation lacks this machine's address {address}; make another one with it")
    return address, predecessor


def find_predecessor(name: str, snapshot: Snapshot, voters: list[EtcdMember]) -> str:
    """Return a node that is offline, and whose member is down; or "". etcd adds no member while another one is down.

    Raises RefusedError for a new machine that cannot reach a witness. A witness has no heartbeat, so nothing shows
    whether it is dead, or its firewall only lacks the new address.
    """
    view, nodes = ClusterView(snapshot, time_of_day_s()), node_names_of(snapshot)
    silent = [it.name for it in voters if not view.is_online(it.name) and not is_listening(find_host(it.peer_url))]
    predecessor = next((voter for voter in silent if voter in nodes), "")
    if silent and not predecessor and name not in nodes:
        raise RefusedError(
            f"the witness {silent[0]} does not answer this machine on port {PEER_PORT}; start it, or check its "
            f"firewall; if it is lost, first run `hacore node remove {silent[0]}` on a node"
        )
    return predecessor


def _check_etcd_member(directory: Path, name: str, address: str, members: list[EtcdMember], replaces: bool) -> None:
    """Raise RefusedError if the etcd member would take the place of another etcd, or of other data."""
    is_known = (directory / CONFIG_NAME).exists() or has_etcd_authority_of(directory)
    if not (is_known and run_steps(directory, is_etcd_configured())):
        prepare_etcd(directory)
    for other in {find_host(member.peer_url) for member in members if member.name == name} - {address}:
        if is_listening(other):
            raise RefusedError(f"another machine is running as {name}, at {other}; switch it off, or use --name")
        if not replaces:
            raise RefusedError(f"etcd has the member {name} at {other}; {REPLACE_ADVICE}")
    listed, has_data = find_member(members, address), run_steps(directory, has_etcd_data())
    if has_data and not listed and not replaces:
        raise RefusedError(f"{DATA_DIRECTORY} has the data of a removed member; to put that aside, add --replace")
    if not has_data and listed and listed.name and not replaces:
        raise RefusedError(f"etcd has a member at {address}, but this machine lacks its data; {REPLACE_ADVICE}")


def _write_config(directory: Path, invitation: Invitation, endpoints: list[str]) -> None:
    """Write hacore.toml. An existing one only gets the endpoints, unless a witness becomes a node."""
    path = directory / CONFIG_NAME
    if not path.exists():
        write_origin(directory, "join")
    else:
        config = load_config(directory)
        follow_shape(directory, endpoints, is_pair=config.is_pair)
        if config.node:
            return
        write_origin(directory, "join")
        path.rename(path.with_suffix(".toml.old"))
    invitation.common.install(directory, invitation.name, endpoints)


def _add_node(directory: Path, replaces: bool, report: Report) -> None:
    node = load_config(directory).node
    with Cluster.open(directory, on_progress=report) as cluster:
        if node not in cluster.members():
            cluster.add_member(node)
        elif replaces:
            report(f"checking that no other machine runs as {node}")
            cluster.replace_member(node)
        refuse_failures(check_registration(directory, node, read(cluster.store)))
