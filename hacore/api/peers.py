"""Asks the nodes about each other. This works without the store."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from hacore.config.machine import load_config, state_path
from hacore.protocol.requests import Snapshot

OUTAGE_WARNING = (
    "the store does not answer, so nothing is moved or recovered; a node kills its services unless all nodes that "
    "were online extend its lease, so do not stop any node; run `hacore doctor`"
)


class PeerStatus(Struct, frozen=True):
    """The UDP ``port`` of a node's CRM, the ``addresses`` at which it answers, and the nodes that extend its lease."""

    port: int
    addresses: list[str]
    extended_by: list[str]


def ask_peers(directory: Path, snapshot: Snapshot | None = None) -> dict[str, PeerStatus]:
    """Ping all nodes, for up to half a second. Without a snapshot that has the key, this machine's copy is used."""
    from hacore.runtime.peer_directory import COPY_NAME, MONITOR_DIRECTORY, PeerDirectory
    from hacore.runtime.peers import ping_peers

    config = load_config(directory)
    peers = PeerDirectory() if snapshot is None else PeerDirectory.of(snapshot)
    if not peers.keys.ping and config.node:
        peers = PeerDirectory.load(state_path(directory, config.node) / MONITOR_DIRECTORY)
    elif not peers.keys.ping:
        copies = directory.glob(f"nodes/*/{MONITOR_DIRECTORY}/{COPY_NAME}")
        newest = max(copies, key=lambda path: path.stat().st_mtime, default=None)
        peers = PeerDirectory.load(newest.parent) if newest else PeerDirectory()
    if config.is_local and not peers.is_local:  # an operator's machine, which is no node
        return {}
    reports = ping_peers(peers, config)
    extenders = {node: [peer for peer in reports if node in reports[peer].extended] for node in reports}
    return {
        node: PeerStatus(peers.listeners[node].port, sorted(report.addresses), extenders[node])
        for node, report in reports.items()
    }
