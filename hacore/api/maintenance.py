"""The methods of ``Cluster`` that prepare a node or the whole cluster for maintenance."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Literal

from hacore.api import goals
from hacore.api.arguments import require_member
from hacore.api.operation import Operation, queue_command
from hacore.api.planner import Planner
from hacore.api.service_control import warn_of_doubtful_starts
from hacore.api.status_reader import find_quorum_warnings
from hacore.api.store_access import StoreConnection, read
from hacore.documents.schema import commands_of, status_of
from hacore.errors import RefusedError
from hacore.explain.conditions import Condition, WarningCode
from hacore.protocol.requests import Snapshot


def enable_maintenance(cluster: StoreConnection, node: str) -> Operation:
    """Move all services away from a node; done when it can be powered off. Raises RefusedError while disarmed."""
    seen = read(cluster.store)
    warnings = find_quorum_warnings(cluster.store, seen, node)

    def make_command(snapshot: Snapshot) -> str:
        require_member(snapshot, node)
        current = status_of(snapshot).disarm
        if current is not None and not _is_queued(snapshot, "arm-ha"):
            raise RefusedError(f"the cluster is {current.state}, so no service can move; run `hacore arm`")
        return f"enable-node-maintenance {node}"

    operation = queue_command(cluster, make_command, partial(goals.evacuation_progress, node))
    expected = Planner(seen).maintenance(node)
    for sid, reason in expected.stranded.items():
        code = WarningCode.NO_ROOM if sid in expected.shortages else WarningCode.BLOCKS_MAINTENANCE
        warnings += (Condition(code, sid, f"{sid} {reason}"),)
    return replace(operation, warnings=warnings + warn_of_doubtful_starts(expected))


def disable_maintenance(cluster: StoreConnection, node: str) -> Operation:
    """Return a node to service; done when it is online. The services that were moved away then move back."""

    def make_command(snapshot: Snapshot) -> str:
        require_member(snapshot, node)
        return f"disable-node-maintenance {node}"

    return queue_command(cluster, make_command, partial(goals.return_progress, node))


def disarm(cluster: StoreConnection, mode: Literal["freeze", "ignore"] = "freeze") -> Operation:
    """Release all watchdogs; done when work on the network can reset no node. Raises RefusedError if disarmed.

    No service is started, stopped or recovered until ``arm``. In the mode ``ignore``, services may be moved by hand.
    """

    def make_command(snapshot: Snapshot) -> str:
        current = status_of(snapshot).disarm
        if current is not None and not _is_queued(snapshot, "arm-ha"):
            raise RefusedError(f"the cluster is already {current.state} (mode {current.mode})")
        return f"disarm-ha {mode}"

    return queue_command(cluster, make_command, goals.disarm_progress)


def arm(cluster: StoreConnection) -> Operation:
    """Manage the services again after ``disarm``. Raises RefusedError if the cluster is not disarmed."""

    def make_command(snapshot: Snapshot) -> str:
        if status_of(snapshot).disarm is None and not _is_queued(snapshot, "disarm-ha"):
            raise RefusedError("the cluster is not disarmed")
        return "arm-ha"

    return queue_command(cluster, make_command, goals.arm_progress)


def shutdown(cluster: StoreConnection) -> Operation:
    """Stop all services in the reverse of their start order; done when none runs. Arms a disarmed cluster.

    The services start again when hacore starts on any node, or after ``cancel_shutdown``.
    """
    return queue_command(cluster, lambda _: "shutdown-cluster", goals.shutdown_progress)


def cancel_shutdown(cluster: StoreConnection) -> Operation:
    """End a ``shutdown``, if there is one; done when the master has requested the starts."""
    return queue_command(
        cluster, lambda _: "resume-cluster", lambda _: goals.Progress("the services may start again", True)
    )


def _is_queued(snapshot: Snapshot, verb: str) -> bool:
    return any(command.text.split()[:1] == [verb] for command in commands_of(snapshot).queue)
