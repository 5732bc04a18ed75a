"""Reaches the nodes directly: their CRMs by a ping, their fence devices, and the control socket of a local cluster."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.admin.api.store_access import read
from hacore.core.documents.document_codec import dump
from hacore.core.documents.settings_document import FenceDevice, Settings, settings_of
from hacore.core.errors import HacoreError, NotFoundError
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import now_s
from hacore.linux.peer_socket import PeerMessage, PeerSocket
from hacore.linux.tasks import map_in_parallel
from hacore.linux.unix_socket import Message, SocketClient, connect
from hacore.node.config.directory import timing_of
from hacore.node.config.machine import Config, ConfigError, load_config, state_path
from hacore.node.runtime.lease_messages import COPY_NAME, MONITOR_DIRECTORY, PeerDirectory, ping_peers
from hacore.node.stores import Store
from hacore.services.execution import wait_until


class PeerStatus(Struct, frozen=True):
    """The UDP ``port`` of a node's CRM, the ``addresses`` at which it answers, and the nodes that extend its lease."""

    port: int
    addresses: list[str]
    extended_by: list[str]


def ask_peers(directory: Path, snapshot: Snapshot | None = None) -> dict[str, PeerStatus]:
    """Ping all nodes, for up to half a second. Without a snapshot that has the key, this machine's copy is used."""
    config = load_config(directory)
    peers = find_peers(directory, config, snapshot)
    if config.is_local and not peers.is_local:  # an operator's machine, which is no node
        return {}
    reports = ping_peers(peers, config.node)
    extenders = {node: [peer for peer in reports if node in reports[peer].extended] for node in reports}
    return {
        node: PeerStatus(peers.listeners[node].port, sorted(report.addresses), extenders[node])
        for node, report in reports.items()
    }


def wake_crm(directory: Path, snapshot: Snapshot, node: str) -> None:
    """Ask the node's CRM for a round. This needs only the key for pings, and has no effect without that key."""
    with suppress(ConfigError, OSError):  # the next round comes anyway
        config = load_config(directory)
        request_round(find_peers(directory, config, snapshot), config, node)


def find_peers(directory: Path, config: Config, snapshot: Snapshot | None = None) -> PeerDirectory:
    """Return where the nodes listen. Without a snapshot that has the key, this machine's copy is used."""
    peers = PeerDirectory() if snapshot is None else PeerDirectory.of(snapshot)
    if not peers.keys.ping and os.geteuid() != 0:
        from hacore.admin.machine.relay import RELAY_SOCKET, RelayedStore, needs_relay

        with suppress(HacoreError), closing(RelayedStore(RELAY_SOCKET)) as relay:
            peers = relay.fetch_peers() if needs_relay(directory) else peers
    if not peers.keys.ping and config.node:
        peers = PeerDirectory.load(state_path(directory, config.node) / MONITOR_DIRECTORY)
    elif not peers.keys.ping:
        copies = directory.glob(f"nodes/*/{MONITOR_DIRECTORY}/{COPY_NAME}")
        newest = max(copies, key=lambda path: path.stat().st_mtime, default=None)
        peers = PeerDirectory.load(newest.parent) if newest else PeerDirectory()
    return peers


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
            f"no local cluster runs in {directory}; start it with `hacore -C {shlex.quote(str(directory))} local up`"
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


# --------------------------------------------------------------------------------------------------- fence devices

QUERY_TIMEOUT_S = 20.0
HEARTBEAT_POLL_S = 0.2
VALIDATION_TIMEOUT_S = 20.0
"""For an agent that only describes itself or checks its parameters: that takes a second on a busy machine."""


class DeviceStatus(Struct, frozen=True):
    """The answer of a fence device: its ``state`` is "on", "off" or "unknown". ``problem`` is empty if it works."""

    level: int
    agent: str
    state: str
    duration_s: float = field(name="s")
    problem: str


def format_parameters(parameters: Mapping[str, Any]) -> str:
    """Format the parameters of a device, given as JSON, as NAME=VALUE and NAME=file:FILE."""
    texts = {name: value if isinstance(value, str) else f"file:{value['file']}" for name, value in parameters.items()}
    return " ".join(f"{name}={text}" for name, text in texts.items())


def get_levels(settings: Settings, node: str) -> list[list[FenceDevice]]:
    """Return the fence devices of a node, by level. Raises NotFoundError if it has none."""
    if node not in settings.fencing:
        known = ", ".join(sorted(settings.fencing)) or "none"
        advice = "to add one, see `hacore node device --help`"
        raise NotFoundError(f"{node} has no fence devices; nodes with fence devices: {known}; {advice}")
    return settings.fencing[node]


def query_devices(store: Store, node: str, timeout_s: float) -> list[DeviceStatus]:
    """Query all fence devices of a node from this machine, without switching anything. Raises NotFoundError.

    If one reports off, this also waits for a heartbeat that refutes it.
    """
    settings = settings_of(read(store))
    answers = query_levels(get_levels(settings, node), timeout_s)
    if any(answer.state == "off" for answer in answers) and _has_heartbeat(store, node, timing_of(settings).offline_s):
        problem = f"reports off, but {node} is running: check the device's address and plug"
        return [replace(answer, problem=problem) if answer.state == "off" else answer for answer in answers]
    return answers


def query_levels(levels: list[list[FenceDevice]], timeout_s: float) -> list[DeviceStatus]:
    """Query all these devices at the same time."""
    devices = [(number, device) for number, level in enumerate(levels, 1) for device in level]
    return map_in_parallel(lambda numbered: _query_device(*numbered, timeout_s=timeout_s), devices)


def _has_heartbeat(store: Store, node: str, within_s: float) -> bool:
    """Return whether the node writes its heartbeat within this time, which it does while it is online."""
    seen = read(store)[heartbeat_key(node)].revision
    return wait_until(lambda: read(store)[heartbeat_key(node)].revision != seen, within_s, HEARTBEAT_POLL_S)


def _query_device(level: int, device: FenceDevice, *, timeout_s: float) -> DeviceStatus:
    from hacore.node.fence_agents import PartlyOnError, PowerError, query_status

    begin_s, state, problem = now_s(), "unknown", ""
    try:
        state = query_status(dump(device), begin_s + timeout_s)
    except PartlyOnError as failure:
        state, problem = "on", str(failure)
    except (PowerError, OSError) as unknown:
        problem = str(unknown)
    return DeviceStatus(level, device.agent, state, round(now_s() - begin_s, 1), problem)


def request_round(directory: PeerDirectory, config: Config, node: str) -> None:
    """Ask the CRM of a node to begin its next round now. The request may be lost or ignored. Raises OSError."""
    with closing(PeerSocket(lambda: directory.keys, is_local=config.is_local)) as socket:
        for endpoint in directory.find_endpoints(node, config.node):
            socket.send(PeerMessage("ping", "", node, "", 0, wants_round=True), endpoint)
