"""Reports the networks in which this node no longer reaches the others. That is only a warning.

A second network lets the nodes keep their services while the first one fails, so its own failure shows nowhere. Not
every subnet that two nodes have is such a network: a firewall may block it, or each node may have its own bridge. So a
network counts only if a peer has answered there before, and is lost only while that peer answers in another one.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path
from typing import TypeAlias

import msgspec

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import NETWORKS_REPORT, LostPath
from hacore.linux import netlink
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import replace_private
from hacore.node.reports.collectors import Collector
from hacore.node.runtime.lease_messages import PeerDirectory, ping_peers

PINGS = 3
"""How often a peer is pinged before a network counts as lost."""

Paths: TypeAlias = dict[str, dict[str, float]]
"""By peer, and by network in which it has ever answered: since when it no longer does, as a time of day; else 0."""


def update_paths(known: Paths, networks: Collection[str], answers: Mapping[str, Collection[str]], at_s: float) -> Paths:
    """Return the paths after the peers have answered at these addresses. ``networks`` are this node's subnets."""
    paths = {}
    for peer, addresses in answers.items():
        earlier = known.get(peer, {})
        paths[peer] = dict(earlier)
        if not addresses:  # the peer may be off, which shows nothing about a network
            continue
        for network in sorted({*networks, *earlier}):
            if any(ip_address(address) in ip_network(network) for address in addresses):
                paths[peer][network] = 0.0
            elif network in earlier:
                paths[peer][network] = earlier[network] or at_s
    return paths


class NetworkCollector(Collector[list[LostPath]]):
    """Pings the other nodes at all their addresses. The paths are kept in a file, so that a boot hides no loss."""

    report = NETWORKS_REPORT
    interval_s = 10.0

    def __init__(self, home: Path) -> None:
        self._home = home
        self._file = home / "paths.json"

    def collect(self, duties: NodeDuties) -> list[LostPath] | None:
        directory = PeerDirectory.load(self._home)
        if not directory.listeners:
            return None
        known = self._load()
        networks = _list_networks()
        if len(set(networks).union(*known.values())) <= 1:
            return []
        answers: dict[str, set[str]] = {peer: set() for peer in directory.listeners if peer != duties.node}
        for _ in range(PINGS):
            for peer, report in ping_peers(directory, duties.node).items():
                answers.get(peer, set()).update(report.addresses)
            paths = update_paths(known, networks, answers, time_of_day_s())
            if not _list_lost(paths):
                break
        if paths != known:
            replace_private(self._file, msgspec.json.encode(paths))
        return _list_lost(paths)

    def _load(self) -> Paths:
        with suppress(FileNotFoundError, msgspec.DecodeError):
            return msgspec.json.decode(self._file.read_bytes(), type=Paths)
        return {}


def _list_networks() -> set[str]:
    interfaces = (ip_interface((own.ip, own.prefix_length)) for own in netlink.list_all_addresses())
    return {str(own.network) for own in interfaces if not (own.is_loopback or own.is_link_local)}


def _list_lost(paths: Paths) -> list[LostPath]:
    return [LostPath(network, peer, at_s) for peer in paths for network, at_s in paths[peer].items() if at_s]
