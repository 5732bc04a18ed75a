"""Refuses the address of a node, an etcd member or a gateway as that of a service.

The stop of such a service once took a node's only address away, and the node was reset.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import ip_address
from urllib.parse import urlsplit

from hacore.admin.api.store_access import StoreConnection
from hacore.admin.machine.relay import read_health
from hacore.core.documents.findings_report import ADDRESSES, AddressRole
from hacore.core.documents.hold_names import AddressName
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.resources import Resource
from hacore.core.operations.driver import Config, ServiceError
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.config.machine import load_config
from hacore.node.config.store_backends import EtcdBackend, StoreBackend
from hacore.node.reports.addresses import find_reserved_addresses
from hacore.node.stores import Store
from hacore.services.registry import list_exclusive_uses

_ROLES: Mapping[AddressRole, str] = {"own": "an address of", "gateway": "the gateway of"}
ADVICE = "choose a free address of that network"


def list_taken_addresses(sid: str, config: Config, holds: Collection[str] = ()) -> set[str]:
    """Return the IP addresses that the service configures or declares."""
    names = AddressName.list_targets(holds)
    addresses = set()
    with suppress(ServiceError):  # this machine may lack its driver
        names += list_exclusive_uses(sid, config)
    for name in names:
        with suppress(ValueError):
            addresses.add(str(ip_address(name)))
    return addresses


def list_new_addresses(sid: str, old: Resource | None, new: Resource) -> list[str]:
    """Return the addresses that a change adds. One that the service has may look like its node's own."""
    before = list_taken_addresses(sid, old.config, old.holds) if old else set()
    return sorted(list_taken_addresses(sid, new.config, new.holds) - before)


def list_local_addresses() -> dict[str, str]:
    """Return by address what it is for this machine."""
    return _describe_roles(find_reserved_addresses(), "this machine")


def list_cluster_addresses(cluster: StoreConnection, snapshot: Snapshot) -> dict[str, str]:
    """Return by address what it is for the cluster. If this machine is a node, it may not have reported yet."""
    config = load_config(cluster.directory)
    reserved = list_store_addresses(config.store, cluster.store)
    if config.node or config.store.is_local:
        reserved |= list_local_addresses()
    for node in node_names_of(snapshot):
        reserved |= _describe_roles(ADDRESSES.read(snapshot, node) or {}, node)
    return reserved


def list_store_addresses(backend: StoreBackend, store: Store) -> dict[str, str]:
    """Return the addresses of etcd's members, as this machine has configured them and as etcd lists them."""
    if not isinstance(backend, EtcdBackend):
        return {}
    health, addresses = read_health(store), {}
    urls = {*backend.endpoints, *(etcd_member.url for etcd_member in health.members)} if health else backend.endpoints
    for host in filter(None, (urlsplit(url).hostname for url in urls)):
        with suppress(OSError, UnicodeError):
            for *_, address in socket.getaddrinfo(host, None):
                addresses[str(address[0])] = "the address of an etcd member"
    return addresses


def _describe_roles(roles: Mapping[str, AddressRole], machine: str) -> dict[str, str]:
    return {address: f"{_ROLES[role]} {machine}" for address, role in roles.items()}
