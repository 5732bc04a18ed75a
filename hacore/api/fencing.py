"""The methods of ``Cluster`` that configure and query fence devices, and fence a node."""

from __future__ import annotations

import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.api import goals
from hacore.api.arguments import require_member
from hacore.api.operation import Operation, queue_command
from hacore.api.store_access import StoreConnection, read, update
from hacore.config.directory import timing_of
from hacore.documents.redaction import is_secret
from hacore.documents.schema import MEMBERS, SETTINGS, FenceDevice, Secret, Settings, dump, settings_of, status_of
from hacore.drivers.fence_agents import AgentMetadata, identify_target
from hacore.drivers.stores import Store
from hacore.errors import ArgumentError, NotFoundError, RefusedError
from hacore.linux.clock import now_s
from hacore.protocol.locks import agent_lock_key, heartbeat_key
from hacore.protocol.requests import Snapshot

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


def list_agents() -> dict[str, str]:
    """Return the fence agents on this machine, each with the reason why it cannot be used, or with ""."""
    from hacore.drivers.fence_agents import find_agents

    return find_agents(VALIDATION_TIMEOUT_S)


def add_fence_device(
    cluster: StoreConnection, node: str, agent: str, parameters: Mapping[str, str | Secret], *, level: int | None = None
) -> None:
    """Add a fence device for a node, as a new last level, or to an existing ``level``, counted from 1.

    A password must be a ``Secret``, which names a file on each node; otherwise this raises ArgumentError. Raises
    PowerError if the agent on this machine rejects the parameters, and RefusedError if the device is in use.
    """
    for name, value in parameters.items():
        if isinstance(value, str) and is_secret(name, value):
            raise ArgumentError(
                f"--set {name}: other users can read command lines; write the secret into a file on each node, and "
                f"pass --secret {name}=FILE"
            )
    device = FenceDevice(agent, dict(parameters))
    metadata = ask_agent(device)

    def change(snapshot: Snapshot) -> Settings:
        require_member(snapshot, node)
        settings = settings_of(snapshot)
        require_new_target(device, metadata, list_devices(settings))
        levels = [[*devices] for devices in settings.fencing.get(node, [])]
        if level is None or level == len(levels) + 1:
            levels.append([device])
        elif 1 <= level <= len(levels):
            levels[level - 1].append(device)
        else:
            raise NotFoundError(f"{node} has {len(levels)} levels; the next one is {len(levels) + 1}")
        return replace(settings, fencing={**settings.fencing, node: levels})

    update(cluster.store, SETTINGS, change, depends_on=(MEMBERS,))


def list_devices(settings: Settings) -> list[tuple[str, FenceDevice]]:
    """Return all fence devices, each with its node."""
    return [(node, device) for node, levels in settings.fencing.items() for device in chain.from_iterable(levels)]


def ask_agent(device: FenceDevice) -> AgentMetadata:
    """Return the metadata of the device's agent on this machine. Raises PowerError if the agent rejects the device."""
    from hacore.drivers.fence_agents import validate_device

    return validate_device(dump(device), now_s() + VALIDATION_TIMEOUT_S)


def require_new_target(device: FenceDevice, metadata: AgentMetadata, others: list[tuple[str, FenceDevice]]) -> None:
    """Raise RefusedError if the device switches what another one does already. If that is another node's, fencing
    would switch off the wrong node, and take the other one for off while its services run."""
    target = identify_target(metadata, device.parameters)
    for node, other in others:
        if target and other.agent == device.agent and identify_target(metadata, other.parameters) == target:
            raise RefusedError(
                f"{node} already has this device: {device.agent} {format_parameters(target)}; if it belongs to "
                f"another node, run `hacore fencing remove {node}` first"
            )


def format_parameters(parameters: Mapping[str, Any]) -> str:
    """Format the parameters of a device, given as JSON, as NAME=VALUE and NAME=file:FILE."""
    return " ".join(
        f"{name}={value if isinstance(value, str) else 'file:' + value['file']}" for name, value in parameters.items()
    )


def remove_fence_devices(cluster: StoreConnection, node: str, *, level: int | None = None) -> None:
    """Remove all fence devices of a node, or those of one level; later levels move up. Raises NotFoundError."""

    def change(snapshot: Snapshot) -> Settings:
        settings = settings_of(snapshot)
        levels = _get_levels(settings, node)
        if level is not None and not 1 <= level <= len(levels):
            raise NotFoundError(f"{node} has no level {level}, only {len(levels)}")
        left = [devices for number, devices in enumerate(levels, 1) if level not in {None, number}]
        return replace(
            settings, fencing={name: kept for name, kept in {**settings.fencing, node: left}.items() if kept}
        )

    update(cluster.store, SETTINGS, change)


def _get_levels(settings: Settings, node: str) -> list[list[FenceDevice]]:
    if node not in settings.fencing:
        known = ", ".join(sorted(settings.fencing)) or "none"
        raise NotFoundError(f"{node} has no fence devices; nodes with fence devices: {known}")
    return settings.fencing[node]


def check_fencing(cluster: StoreConnection, node: str) -> list[str]:
    """Return the services that ``fence`` would stop by force. Raises the same errors, but changes nothing."""
    seen = read(cluster.store)
    _require_fenceable(seen, node)
    return sorted(sid for sid, record in status_of(seen).services.items() if record.node == node)


def fence(cluster: StoreConnection, node: str) -> Operation:
    """Fence a node that seems to run; done when its services can be recovered. Raises RefusedError if disarmed."""

    def make_command(snapshot: Snapshot) -> str:
        _require_fenceable(snapshot, node)
        return f"fence {node}"

    return queue_command(cluster, make_command, partial(goals.fencing_progress, node))


def confirm_off(cluster: StoreConnection, node: str) -> Operation:
    """Confirm that a node is powered off, so that its services are recovered. Raises RefusedError if disarmed.

    If the node is still running, its services will run twice and may corrupt data.
    """

    def make_command(snapshot: Snapshot) -> str:
        _require_fenceable(snapshot, node)
        return f"confirm-off {node} {snapshot[agent_lock_key(node)].revision}"

    return queue_command(cluster, make_command, partial(goals.recovery_progress, node))


def _require_fenceable(snapshot: Snapshot, node: str) -> None:
    require_member(snapshot, node)
    if disarm := status_of(snapshot).disarm:
        raise RefusedError(f"the cluster is {disarm.state}, so no services are recovered; run `hacore arm`")


def query_fence_devices(cluster: StoreConnection, node: str, timeout_s: float = QUERY_TIMEOUT_S) -> list[DeviceStatus]:
    """Query all fence devices of a node from this machine, without switching anything. Raises NotFoundError.

    If one reports off, this also waits for a heartbeat that refutes it.
    """
    store = cluster.store
    settings = settings_of(read(store))
    devices = [(number, device) for number, level in enumerate(_get_levels(settings, node), 1) for device in level]
    with ThreadPoolExecutor(len(devices)) as pool:
        answers = list(pool.map(lambda numbered: _query_device(*numbered, timeout_s=timeout_s), devices))
    if any(answer.state == "off" for answer in answers) and _has_heartbeat(store, node, timing_of(settings).offline_s):
        problem = f"reports off, but {node} is running: check the device's address and plug"
        return [replace(answer, problem=problem) if answer.state == "off" else answer for answer in answers]
    return answers


def _has_heartbeat(store: Store, node: str, within_s: float) -> bool:
    """Return whether the node writes its heartbeat within this time, which it does while it is online."""
    until_s, seen = now_s() + within_s, read(store)[heartbeat_key(node)].revision
    while now_s() < until_s:
        if read(store)[heartbeat_key(node)].revision != seen:
            return True
        time.sleep(HEARTBEAT_POLL_S)
    return False


def _query_device(level: int, device: FenceDevice, *, timeout_s: float) -> DeviceStatus:
    from hacore.drivers.fence_agents import PowerError, query_status

    begin_s, state, problem = now_s(), "unknown", ""
    try:
        state = query_status(dump(device), begin_s + timeout_s)
    except PowerError as unknown:
        problem = str(unknown)
    return DeviceStatus(level, device.agent, state, round(now_s() - begin_s, 1), problem)
