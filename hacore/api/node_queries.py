"""Reaches the nodes without the store: pings their CRMs, and calls the control socket of a local cluster."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from hacore.config.machine import load_config, state_path
from hacore.errors import HacoreError
from hacore.linux.clock import now_s
from hacore.linux.unix_socket import Message, SocketClient, connect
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
    from hacore.runtime.lease_messages import COPY_NAME, MONITOR_DIRECTORY, PeerDirectory, ping_peers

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


class LocalClusterError(HacoreError):
    """A request to the local cluster failed. The message gives the reason, for operators."""


class ClusterNotRunningError(LocalClusterError):
    """No local cluster runs in this directory."""


def call_cluster(directory: Path, request: Message, timeout_s: float = 10.0) -> Message:
    """Send a request, see :meth:`LocalCluster.control`, to the local cluster in ``directory``, and return its answer.

    Raises ClusterNotRunningError if none runs there, LocalClusterError if it refuses or does not answer within
    ``timeout_s``.
    """
    try:
        client = SocketClient(connect(directory / "cluster.sock", timeout_s))
    except OSError:
        raise ClusterNotRunningError(
            f"no local cluster runs in {directory}; start it with `hacore -C {directory} local up`"
        ) from None
    try:
        client.send(request, timeout_s)
        answer = client.receive(now_s() + timeout_s)
    except OSError as problem:
        raise LocalClusterError(f"the local cluster in {directory} does not answer: {problem}") from None
    finally:
        client.close()
    if "error" in answer:
        raise LocalClusterError(answer["error"])
    return answer


def read_power(directory: Path, timeout_s: float = 10.0) -> dict[str, str]:
    """Return whether each node is "on" or "off". Raises LocalClusterError."""
    machines = call_cluster(directory, {"do": "status"}, timeout_s)["nodes"]
    return {node: machine["power"] for node, machine in machines.items()}


def set_power(directory: Path, node: str, to: str) -> None:
    """Switch a node "off" or "on", or "reset" it. Raises LocalClusterError."""
    call_cluster(directory, {"do": "power", "node": node, "to": to})
