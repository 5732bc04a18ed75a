"""What a machine can find out while the store does not answer."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct

from hacore.admin.api.node_queries import (
    PeerStatus,
    ask_peers,
    find_peers,
)
from hacore.admin.api.store_access import open_as_operator
from hacore.admin.explain.etcd_findings import list_etcd_findings
from hacore.admin.explain.node_findings import describe_failing_device
from hacore.admin.explain.outage import explain_outage
from hacore.admin.explain.problems import ClusterProblem
from hacore.admin.machine.etcd_health import probe_endpoints
from hacore.core.documents.node_list import index_addresses
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.codes import Finding, WarningCode
from hacore.linux.peer_socket import find_addresses
from hacore.node.config.machine import Config, load_config, state_path
from hacore.node.reports.device_problems import read_problems
from hacore.node.runtime.generation_watch import explain_outdated
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.stores import StoreError
from hacore.node.stores.etcd import EtcdStore


class StoreOutage(Struct, frozen=True):
    """What this machine finds out while the store does not answer."""

    peers: dict[str, PeerStatus]
    warnings: list[Finding]
    """What is wrong with etcd's members and with the fence devices."""
    problem: ClusterProblem


def diagnose_outage(directory: Path, reduce_error: Callable[[str], str] = str) -> StoreOutage:
    """Ask the nodes and etcd's members directly. Raises ConfigError.

    ``reduce_error`` returns the part of a fence device's error that the result may have.
    """
    config = load_config(directory)
    peers = ask_peers(directory)
    answering = [node for node, peer in peers.items() if peer.addresses and node != config.node]
    health = EtcdHealth([], {})
    if reason := explain_outdated(directory):  # the usual advice would be to recover this machine
        found = [WarningCode.MACHINE_OUTDATED("", *reason)]
    else:
        with suppress(StoreError), closing(open_as_operator(directory)) as store:
            if isinstance(store, EtcdStore):
                health = probe_endpoints(store.gateway, partial(_name_machine, config, find_peers(directory, config)))
        running = [config.node or THIS_MACHINE, *answering]
        devices = find_failing_devices(directory, reduce_error)
        found = [*list_etcd_findings(health, (), running, is_pair=config.is_pair), *devices]
    return StoreOutage(peers, found, explain_outage(found, health.members, answering, is_pair=config.is_pair))


THIS_MACHINE = "on this machine"
"""Stands for the name of an etcd member on a machine that is no node."""


def _name_machine(config: Config, peers: PeerDirectory, url: str) -> str:
    """Return the machine of an endpoint. Only the store has the name of a witness, so its address stands for it."""
    place = urlsplit(url)
    host = place.hostname or ""
    if host in find_addresses():
        return config.node or THIS_MACHINE
    if host.partition(".")[0] in peers.listeners:
        return host.partition(".")[0]
    return index_addresses(peers.listeners).get(host, place.netloc)


def find_failing_devices(directory: Path, reduce_error: Callable[[str], str] = str) -> list[Finding]:
    """Return the fence devices that have failed the last query of this machine's daemons. This needs no store."""
    config = load_config(directory)
    problems = read_problems(state_path(directory, config.node)) if config.node else {}
    return [
        describe_failing_device(name.partition("@")[0], config.node, reduce_error(error), is_pair=config.is_pair)
        for name, error in problems.items()
    ]
