"""What the nodes report about each other without the store, for ``status``, ``metrics`` and ``doctor``."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from hacore.cli.output import format_columns
from hacore.protocol.requests import Snapshot

OUTAGE_WARNING = (
    "the store does not answer, so nothing is moved or recovered; services keep running while all nodes that were "
    "online extend each other's leases, so do not stop any node; run `hacore doctor`"
)


def report_peers(directory: Path, snapshot: Snapshot | None) -> dict[str, dict[str, Any]]:
    """Return by node: its CRM's ``port``, the ``addresses`` at which that answers, and ``extended_by`` which nodes its
    lease is. Without a snapshot, the copy of the addresses on this machine is used."""
    from hacore.config.machine import load_config, state_path
    from hacore.runtime.peer_directory import COPY_NAME, PeerDirectory
    from hacore.runtime.peers import ping_peers

    config = load_config(directory)
    if snapshot is not None:
        peers = PeerDirectory.of(snapshot)
    elif config.node:
        peers = PeerDirectory.load(state_path(directory, config.node))
    else:
        copies = sorted(directory.glob(f"nodes/*/{COPY_NAME}"), key=lambda path: path.stat().st_mtime)
        peers = PeerDirectory.load(copies[-1].parent) if copies else PeerDirectory()
    if config.is_local and not peers.is_local:  # an operator's machine, which is no node
        return {}
    reports = ping_peers(peers, config)
    return {
        node: {
            "port": peers.listeners[node].port,
            "addresses": sorted(report.addresses),
            "extended_by": [peer for peer, it in reports.items() if node in it.extended],
        }
        for node, report in reports.items()
    }


def describe_extensions(peers: Mapping[str, Mapping[str, Any]], busy_nodes: Collection[str]) -> Iterator[str]:
    """Yield a warning for each node that depends on its peers, or should: ``busy_nodes`` may not renew their locks."""
    if not any(it["extended_by"] for it in peers.values()):
        return
    for node, it in peers.items():
        if it["extended_by"]:
            yield f"{node} cannot renew its lock; {', '.join(it['extended_by'])} extend its lease"
        elif node in busy_nodes:
            yield f"the lease of {node} is not extended, so its services may be down; see `hacore why outage {node}`"
    yield "an extended lease needs every node that was online, so do not stop any; check the store: `hacore doctor`"


def format_outage(peers: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Return the lines of ``hacore status`` while the store does not answer."""
    nodes = (
        (
            *("node", node, "reachable" if it["addresses"] else "unreachable"),
            f"lease extended by {', '.join(it['extended_by'])}" if it["extended_by"] else "no lease extended",
        )
        for node, it in peers.items()
    )
    return [*format_columns([("warning", OUTAGE_WARNING)]), *format_columns(nodes)] if peers else []
