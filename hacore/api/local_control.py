"""The client of a local cluster's control socket."""

from __future__ import annotations

import os
import signal
from pathlib import Path

from hacore.errors import HacoreError, NotFoundError, RefusedError
from hacore.linux.clock import now_s
from hacore.linux.unix_socket import Message, SocketClient, connect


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


def restart_lrm(directory: Path, node: str) -> None:
    """Restart a node's LRM, as a package update does. Raises NotFoundError, RefusedError, LocalClusterError."""
    nodes = call_cluster(directory, {"do": "status"})["nodes"]
    if node not in nodes:
        raise NotFoundError(f"{node} is not a node of this cluster; its nodes: {', '.join(sorted(nodes))}")
    if not nodes[node]["pid"]:
        raise RefusedError(f"{node} is off; run `hacore local power {node} on`")
    os.kill(nodes[node]["pid"], signal.SIGHUP)
