"""Finds the networks in which this node no longer reaches other nodes.

A second network lets the nodes keep their services while the first one fails, so its own failure shows nowhere. Not
every subnet that two nodes have is such a network: a firewall may block it, or each node may have its own bridge. So a
network counts only if a peer has answered there before, and is lost only while that peer answers in another one.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import TypeAlias

import msgspec

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.findings_report import (
    LOST_PATHS,
    LostPath,
)
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import replace_private
from hacore.node.reporter.inspection import FactInspection, InspectedNode
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.runtime.network_watch import (
    PING_INTERVAL_S,
    Addresses,
    list_own_networks,
    ping_all_addresses,
    select_peers,
)

Paths: TypeAlias = dict[str, dict[str, float]]
"""By peer, and by network in which it has ever answered: since when it no longer does, as a time of day; else 0."""


def update_paths(known: Paths, networks: Collection[str], answers: Addresses, at_s: float) -> Paths:
    """Return the paths after the peers have answered at these addresses. ``networks`` are this node's subnets."""
    paths = {}
    repaired = set()
    for peer, addresses in answers.items():
        earlier = known.get(peer, {})
        paths[peer] = dict(earlier)
        if not addresses:  # the peer may be off, which shows nothing about a network
            continue
        for network in sorted({*networks, *earlier}):
            if select_peers({peer: addresses}, network):
                paths[peer][network] = 0.0
                if earlier.get(network):
                    repaired.add(network)
            elif network in earlier:
                paths[peer][network] = earlier[network] or at_s
    # Otherwise the old loss of a peer that is off would make the next loss seem to be the same, and dismissed, one.
    for peer, addresses in answers.items():
        if not addresses:
            paths[peer] |= dict.fromkeys(repaired & paths[peer].keys(), 0.0)
    return paths


def list_lost_paths(paths: Paths) -> list[LostPath]:
    return [LostPath(network, peer, at_s) for peer in paths for network, at_s in paths[peer].items() if at_s]


class NetworkInspection(FactInspection[list[LostPath]]):
    """Pings the other nodes at all their addresses. The paths are kept in a file, so that a boot hides no loss."""

    purpose = "check its networks"
    fact = LOST_PATHS
    interval_s = PING_INTERVAL_S

    def __init__(self, node: InspectedNode) -> None:
        super().__init__(node)
        self._file = node.home / "paths.json"

    def is_needed(self) -> bool:
        return not self.node.config.is_local

    def read(self, _duties: NodeDuties) -> list[LostPath]:
        directory = PeerDirectory.load(self.node.home)
        known = self._load()
        if not directory.listeners:
            return list_lost_paths(known)
        networks = list_own_networks()
        if len(set(networks).union(*known.values())) <= 1:
            return []

        def update(answers: Addresses) -> Paths:
            return update_paths(known, networks, answers, time_of_day_s())

        answers = ping_all_addresses(directory, self.node.name, lambda so_far: not list_lost_paths(update(so_far)))
        paths = update(answers)
        if paths != known:
            replace_private(self._file, msgspec.json.encode(paths))
        return list_lost_paths(paths)

    def _load(self) -> Paths:
        with suppress(FileNotFoundError, msgspec.DecodeError):
            return msgspec.json.decode(self._file.read_bytes(), type=Paths)
        return {}
