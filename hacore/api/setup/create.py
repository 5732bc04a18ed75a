"""``hacore create`` on an empty machine: certificates, the first member of etcd, its users, the cluster, and its node.

etcd begins with one member, so this needs no other machine. The others are named all the same, so that hacore.toml
lists their etcd members. Each step is skipped or harmless if it was done before.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hacore.api.members import check_node_names, create_cluster
from hacore.api.setup import (
    CLIENT_PORT,
    PEER_PORT,
    USE_EXISTING_ADVICE,
    Report,
    Setup,
    check_etcd_unused,
    check_system,
    format_url,
    has_etcd_data,
    has_etcd_joined,
    is_etcd_configured,
    open_admin,
    start_etcd_member,
    start_node,
)
from hacore.config.credentials import (
    create_credentials,
    has_authority,
    install_archive,
    read_addresses,
    read_root_password,
)
from hacore.config.directory import OPERATOR_TIMEOUT_S, check_timing_names, read_members, timing_of
from hacore.config.machine import CONFIG_NAME, load_config
from hacore.config.store_backends import EtcdBackend
from hacore.config.template import format_config, write_config
from hacore.documents.schema import Settings
from hacore.errors import InvalidInputError, RefusedError
from hacore.linux.peer_socket import find_addresses


def create_first_node(
    directory: Path, nodes: Sequence[tuple[str, str]], timing: Mapping[str, float], report: Report = lambda _: None
) -> Setup:
    """Set this machine up as the first node of a new cluster. Needs root, systemd, etcd-server and ``hacore[tls]``.

    ``nodes`` are names, each with the IP address of its etcd member, or with "". This machine is the node that has one
    of its addresses. ``timing`` has changes to the defaults. ``report`` is called at each step.

    Raises InvalidInputError and RefusedError before anything is changed. Later it raises StoreError and
    OperationFailedError, or RefusedError if a check of the doctor fails; it can then be called again.
    """
    names, etcd_addresses = [name for name, _ in nodes], {name: address for name, address in nodes if address}
    check_node_names(names)
    node, endpoints = (
        _find_own_node(etcd_addresses),
        [format_url(address, CLIENT_PORT) for address in etcd_addresses.values()],
    )
    check_timing_names(timing)
    timing_of(Settings(timing={**EtcdBackend.timing, **timing}))
    check_system(directory)
    _check_machine(directory, node, etcd_addresses, endpoints)

    report("making certificates and passwords")
    directory.mkdir(exist_ok=True)
    directory.chmod(0o755)  # for the servers of metrics and the status page
    planned = {
        other: [address] for other, address in etcd_addresses.items() if address not in read_addresses(directory, other)
    }
    archive = create_credentials(directory, planned | {node: find_addresses()}).read_archive(node)
    install_archive(directory, archive, with_etcd=True)
    if not (directory / CONFIG_NAME).exists():
        write_config(directory, format_config(directory, node=node, endpoints=endpoints))

    report("starting etcd, and creating its users")
    start_etcd_member(node, etcd_addresses[node], {node: format_url(etcd_addresses[node], PEER_PORT)})
    admin = open_admin(directory, [format_url(etcd_addresses[node], CLIENT_PORT)], read_root_password(directory))
    store = load_config(directory).store
    assert isinstance(store, EtcdBackend)
    admin.set_up_users(store.list_users(directory))

    if read_members(directory):
        report("the cluster exists; its nodes and its timing were not changed")
    else:
        create_cluster(directory, names, timing)
    return start_node(
        directory, [etcd_member.name for etcd_member in admin.list_members() if not etcd_member.is_learner], report
    )


def _find_own_node(etcd_addresses: Mapping[str, str]) -> str:
    addresses = find_addresses()
    own = [node for node, address in etcd_addresses.items() if address in addresses]
    if len(set(etcd_addresses.values())) < len(etcd_addresses) or len(own) > 1:
        raise InvalidInputError("two nodes have an address of the same machine; correct the addresses")
    if len(etcd_addresses) == 1:  # then hacore.toml would never list a majority of etcd's members
        raise InvalidInputError("only one node has an address; add another one, such as --node beta=10.0.0.2")
    if not own:
        raise InvalidInputError(f"no node has an address of this machine; use one of {', '.join(addresses)}")
    return own[0]


def _check_machine(directory: Path, node: str, etcd_addresses: Mapping[str, str], endpoints: list[str]) -> None:
    """Raise RefusedError unless this machine is empty, or has what an earlier run with these addresses has left."""
    path, config = directory / CONFIG_NAME, load_config(directory)
    if path.exists():
        listed = config.store.endpoints if isinstance(config.store, EtcdBackend) else ()
        if not has_authority(directory) or config.node != node:
            raise RefusedError(
                f"{path} belongs to another cluster, or to a machine that has joined one; {USE_EXISTING_ADVICE}"
            )
        if missing := [url for url in endpoints if url not in listed]:
            raise RefusedError(
                f"{path} does not list {missing[0]}; correct its `endpoints` on each node, or this command"
            )
    if not (path.exists() and is_etcd_configured()):
        check_etcd_unused()
    if has_etcd_data():
        return
    if has_etcd_joined():
        raise RefusedError("this machine's etcd member has lost its data; see docs/howto/replace-node.md")
    for other, address in etcd_addresses.items():
        with suppress(OSError), socket.create_connection((address, PEER_PORT), OPERATOR_TIMEOUT_S):
            raise RefusedError(f"{other} already runs a member of etcd; to join its cluster, see `hacore join --help`")
