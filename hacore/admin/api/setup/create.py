"""``cluster create`` on an empty machine: certificates, the first member of etcd, its users, the cluster, and its node.

etcd begins with one member, so this needs no other machine. The others are named all the same, so that hacore.toml
lists their etcd members. Each step is skipped or harmless if it was done before.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import chain
from pathlib import Path

from hacore.admin.api.arguments import check_node_names
from hacore.admin.api.cluster import Cluster
from hacore.admin.api.cluster_file import read_cluster_file
from hacore.admin.api.members import create_cluster
from hacore.admin.api.setup import (
    CommonSettings,
    Setup,
    finish_patiently,
    is_working_node,
    prepare_system,
    read_origin,
    start_node,
    write_origin,
)
from hacore.admin.api.store_access import Report, connect_store, report_nothing, update
from hacore.admin.machine.credentials import (
    create_credentials,
    install_archive,
    read_addresses,
)
from hacore.admin.machine.etcd_setup import (
    USE_EXISTING_ADVICE,
    list_users,
    prepare_etcd,
    set_up_users,
)
from hacore.admin.machine.first_documents import check_timing_names
from hacore.admin.machine.processes import is_active
from hacore.core.documents.document_codec import dump
from hacore.core.documents.node_list import PAIR_SIZE
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.shape import ETCD_KEY, etcd_urls_of
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.membership.etcd_member import (
    format_url,
    has_etcd_data,
    has_etcd_joined,
    is_etcd_configured,
    start_etcd_member,
)
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.linux.clock import now_s
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.directory import read_node_names, timing_of
from hacore.node.config.machine import CONFIG_NAME, has_authority, load_config
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.fence_agents import PowerError, query_status
from hacore.node.runtime.member_host import is_listening, load_backend, open_admin, run_steps
from hacore.node.runtime.shape_keeper import settle_shape

DEVICE_TIMEOUT_S = 20.0
FUTURE_WITNESS = "witness"
"""The name under which a vote is reserved. Without it, two nodes would be a pair until the witness joins."""
WITNESS_ADVICE = "or use --witness, and join a third machine as a witness"


def create_first_node(
    directory: Path,
    nodes: Sequence[tuple[str, str]],
    timing: Mapping[str, float],
    report: Report = report_nothing,
    *,
    pair_file: Path | None = None,
) -> Setup:
    """Set this machine up as the first node of a new cluster. Needs root, systemd, etcd and ``hacore[tls]``.

    ``nodes`` are names, each with the IP address of its etcd member, or with "". This machine is the node that has one
    of its addresses. ``timing`` has changes to the defaults. ``report`` is called at each step. Two nodes need a
    witness, unless ``pair_file`` is a cluster file with their fence devices.

    Raises InvalidInputError and RefusedError before anything is changed. Later it raises StoreError and
    OperationFailedError, or RefusedError if a check of the doctor fails; it can then be called again.
    """
    names, etcd_addresses = [name for name, _ in nodes], {name: address for name, address in nodes if address}
    check_node_names(names)
    check_timing_names(timing)
    timing_of(Settings(timing={**EtcdBackend.timing, **timing}))
    if pair_file:
        _check_pair(names, pair_file)
    witnesses = [FUTURE_WITNESS] if len(names) == PAIR_SIZE and not pair_file else []
    voters = start_first_etcd_member(
        directory, dict.fromkeys(witnesses, "") | etcd_addresses, CommonSettings(), "", report
    )
    if read_node_names(directory):
        report("the cluster exists; its nodes and its timing were not changed")
    else:
        create_cluster(directory, names, timing)
    if pair_file:
        with Cluster.open(directory) as cluster:
            cluster.apply(pair_file)
    settle_shape(directory, report)
    return finish_patiently(lambda: start_node(directory, voters, report))


def _check_pair(names: list[str], path: Path) -> None:
    """Raise an error unless there are two nodes, and the file has fence devices that report both as on."""
    if len(names) != PAIR_SIZE:
        raise InvalidInputError("a pair has two nodes; more nodes need no fence devices, so leave out --pair")
    devices = read_cluster_file(path).fence_devices
    for node in names:
        if not devices.get(node):
            raise RefusedError(f"{path} has no fence device for {node}; add one, {WITNESS_ADVICE}")
        for device in chain.from_iterable(devices[node]):
            try:
                if query_status(dump(device), now_s() + DEVICE_TIMEOUT_S) != "on":
                    raise RefusedError(f"the fence device of {node} reports off; switch {node} on, or correct {path}")
            except PowerError as problem:
                raise RefusedError(f"the fence device of {node} fails: {problem}; fix that, {WITNESS_ADVICE}") from None


def start_first_etcd_member(
    directory: Path, machines: Mapping[str, str], common: CommonSettings, origin: str, report: Report
) -> list[str]:
    """Set up an empty store for etcd members with these addresses, by name. Returns the members that vote so far.

    The address of a witness is "", because it is chosen when the witness joins.
    """
    addresses = {name: address for name, address in machines.items() if address}
    node, endpoints = _find_own_node(addresses), [format_url(address, CLIENT_PORT) for address in addresses.values()]
    prepare_system(directory)
    _check_config(directory, node, endpoints, origin)
    _check_etcd(directory, addresses)

    if not (is_working_node(directory) and is_active("etcd")):
        report("making certificates and passwords")
        directory.mkdir(exist_ok=True)
        directory.chmod(0o755)  # for the servers of metrics and the status page
        write_origin(directory, origin)
        _install_certificates(directory, node, addresses)
        common.install(directory, node, endpoints)
        report("starting etcd, and creating its users")
    run_steps(directory, start_etcd_member(node, addresses[node], {node: format_url(addresses[node], PEER_PORT)}))
    admin = open_admin(directory, [format_url(addresses[node], CLIENT_PORT)])
    set_up_users(admin, list_users(load_backend(directory), directory))
    urls = {name: address and format_url(address, CLIENT_PORT) for name, address in machines.items()}
    with connect_store(directory) as store:
        update(store, ETCD_KEY, lambda seen: etcd_urls_of(seen) or urls)
    return [member.name for member in admin.list_members() if not member.is_learner]


def _install_certificates(directory: Path, node: str, addresses: Mapping[str, str]) -> None:
    """Give this machine new certificates, and reserve the addresses of the other etcd members for their names."""
    planned = {name: [address] for name, address in addresses.items() if address not in read_addresses(directory, name)}
    credentials = create_credentials(directory, planned | {node: find_addresses()}, with_authority=True)
    install_archive(directory, credentials.read_archive(node), with_etcd=True)


def _find_own_node(etcd_addresses: Mapping[str, str]) -> str:
    addresses = find_addresses()
    own = [node for node, address in etcd_addresses.items() if address in addresses]
    if len(set(etcd_addresses.values())) < len(etcd_addresses) or len(own) > 1:
        raise InvalidInputError("two nodes have an address of the same machine; correct the addresses")
    if not own:
        raise InvalidInputError(
            f"no node has an address of this machine; use one of {', '.join(addresses)} in --node NAME=ADDRESS"
        )
    return own[0]


def _check_config(directory: Path, node: str, endpoints: list[str], origin: str) -> None:
    """Raise RefusedError if there is a hacore.toml that no earlier run of this command has left."""
    path, config = directory / CONFIG_NAME, load_config(directory)
    if not path.exists():
        return
    is_same = (config.node, read_origin(directory)) == (node, origin)
    if not (is_same and has_authority(directory)):
        raise RefusedError(
            f"{path} belongs to another cluster, or to a machine that has joined one; {USE_EXISTING_ADVICE}"
        )
    if missing := [url for url in endpoints if url not in load_backend(directory).endpoints]:
        raise RefusedError(f"{path} does not list {missing[0]}; correct its `endpoints` on each node, or this command")


def _check_etcd(directory: Path, etcd_addresses: Mapping[str, str]) -> None:
    """Raise RefusedError if a new etcd would take the place of another one, here or on the other machines."""
    if not ((directory / CONFIG_NAME).exists() and run_steps(directory, is_etcd_configured())):
        prepare_etcd(directory)
    if run_steps(directory, has_etcd_data()):
        return
    if run_steps(directory, has_etcd_joined()):
        raise RefusedError("this machine's etcd member has lost its data; see docs/disasters.md#a-machine-has-died")
    for other, address in etcd_addresses.items():
        if is_listening(address):
            raise RefusedError(
                f"{other} already runs a member of etcd; to join its cluster, see `hacore node join --help`"
            )
