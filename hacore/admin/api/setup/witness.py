"""How a witness joins. It gets only the key of its etcd member, so a node makes all changes to the cluster.

    on the node       invite_witness    lists the member as a learner
    on the witness    join_as_witness   starts the member
    on the node       admit_witness     gives the member its vote

Each step can be repeated, and raises RefusedError, StoreError and OperationFailedError.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from hacore.admin.api.setup import RETRY_INTERVAL_S, prepare_system, write_origin
from hacore.admin.api.setup.invitation import WitnessInvitation, require_authority
from hacore.admin.api.setup.join import find_predecessor, is_running_voter
from hacore.admin.api.store_access import WITNESS_ORIGIN, Report, connect_store, read, record_in_history
from hacore.admin.explain.etcd_findings import FAULT_TOLERANT_ETCD_MEMBERS
from hacore.admin.machine.credentials import create_credentials, install_archive
from hacore.admin.machine.etcd_setup import prepare_etcd
from hacore.admin.machine.template import format_witness_config
from hacore.core.documents.names import check_node
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.shape import find_host
from hacore.core.errors import OperationFailedError, RefusedError
from hacore.core.membership.etcd_member import (
    DATA_DIRECTORY,
    find_member,
    format_url,
    is_etcd_configured,
    put_data_aside,
)
from hacore.core.membership.machine_requests import CLIENT_PORT
from hacore.core.membership.shape_changes import accept_vote, grant_vote, has_other_data, offer_vote, remove_voter
from hacore.linux.file_access import replace_file
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.machine import CONFIG_NAME, has_authority, load_config
from hacore.node.runtime.member_host import is_listening, load_backend, lock_etcd_member, open_admin, run_steps
from hacore.node.runtime.shape_keeper import settle_shape
from hacore.services.execution import wait_until

START_TIMEOUT_S = 60.0


def invite_witness(directory: Path, name: str, addresses: Sequence[str], report: Report) -> WitnessInvitation:
    """List a member at the first address, in place of one with this name or of a node, if that does not answer."""
    endpoints, address = require_authority(directory).endpoints, addresses[0]
    with connect_store(directory) as store:
        snapshot = read(store)
    if check_node(name) in node_names_of(snapshot):
        raise RefusedError(f"{name} is a node of the cluster; to make it a witness, run `hacore node remove {name}`")
    members = open_admin(directory, endpoints).list_members()
    hosts = {member.name: find_host(member.peer_url) for member in members}
    if (owner := find_member(members, address)) and owner.name not in {"", name}:
        raise RefusedError(f"{address} belongs to {owner.name}; use that name, or first remove that machine")
    if hosts.get(name, address) != address and is_listening(hosts[name]):
        raise RefusedError(
            f"another machine is running as {name}, at {hosts[name]}; switch it off, or use another name"
        )
    voters = [member for member in members if not member.is_learner]
    has_place = name in hosts or len(voters) < FAULT_TOLERANT_ETCD_MEMBERS
    if not has_place and (predecessor := find_predecessor(name, snapshot, voters)):
        report(f"taking the vote of the etcd member {predecessor}, which does not answer")
        run_steps(directory, remove_voter(endpoints, predecessor))
    archive = create_credentials(directory, {name: addresses}, witnesses=[name]).read_archive(name)
    record_in_history(directory, f"node invite {name} {address} --witness", name)
    return WitnessInvitation(name, archive, run_steps(directory, offer_vote(endpoints, name, address), report))


def join_as_witness(directory: Path, invitation: WitnessInvitation, report: Report, *, replaces: bool = False) -> None:
    """Start this machine's member. ``replaces``: put the data of an earlier one aside. Needs root and systemd."""
    prepare_system(directory)
    offer = invitation.offer
    if offer.address not in find_addresses():
        raise RefusedError(f"the invitation is for the machine with {offer.address}; see `hacore node invite -h`")
    if has_authority(directory) or load_config(directory).node:
        raise RefusedError(
            "this machine has the keys of a node, which a witness must not keep; if the nodes have its secrets, too, "
            f"run `systemctl disable --now hacore; rm -rf {shlex.quote(str(directory))} /var/lib/hacore/*`, "
            "and invite it again"
        )
    if not run_steps(directory, is_etcd_configured()):
        prepare_etcd(directory)
    with lock_etcd_member():
        if run_steps(directory, has_other_data(offer)):
            if not replaces:
                raise RefusedError(f"{DATA_DIRECTORY} has the data of another member; to put that aside, add --replace")
            report(f"the data of the old etcd member is now in {run_steps(directory, put_data_aside())}")
        directory.mkdir(exist_ok=True)
        write_origin(directory, WITNESS_ORIGIN)
        endpoints = sorted(format_url(find_host(member.peer_url), CLIENT_PORT) for member in offer.members)
        replace_file(directory / CONFIG_NAME, format_witness_config(endpoints).encode(), 0o644)
        if replaces or not is_running_voter(offer.members, offer.address):
            install_archive(directory, invitation.archive, with_etcd=True)
            report(f"starting a member of etcd on {offer.address}")
        run_steps(directory, accept_vote(invitation.name, offer), report)


def admit_witness(directory: Path, invitation: WitnessInvitation, report: Report) -> None:
    """Wait until the witness's member runs, and give it its vote. That ends a pair."""
    name, endpoints = invitation.name, load_backend(directory).endpoints
    admin = open_admin(directory, endpoints)
    report(f"waiting up to {START_TIMEOUT_S:g} s for `hacore node join --invitation` on {name}")
    if not wait_until(lambda: name in {it.name for it in admin.list_members()}, START_TIMEOUT_S, RETRY_INTERVAL_S):
        raise OperationFailedError(f"{name} has no vote yet; join there with this invitation, then repeat this command")
    run_steps(directory, grant_vote(endpoints, name, invitation.offer.address), report)
    settle_shape(directory, report)
    if not is_running_voter(invitation.offer.members, invitation.offer.address):
        record_in_history(directory, f"joined as the witness {name}", name)
    report(f"etcd runs on {', '.join(sorted(member.name for member in admin.list_members()))}")
