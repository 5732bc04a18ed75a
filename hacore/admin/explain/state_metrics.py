"""The metrics about the states of nodes and services. The simulator compares them with what really runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import TypeAlias

from hacore.admin.explain.cluster_view import NodeStatus, ServiceStatus

Samples: TypeAlias = Iterator[tuple[str, list[str], float]]
"""Each sample has the name of a metric, the values of its labels, and a value."""


def list_state_samples(nodes: Mapping[str, NodeStatus], services: Mapping[str, ServiceStatus]) -> Samples:
    """Yield the metrics that only an active master keeps up to date."""
    for name, node in nodes.items():
        yield "hacore_node_state", [name, node.state or "unseen"], 1
        if node.memory_limit_bytes is not None:
            yield "hacore_node_memory_limit_bytes", [name], node.memory_limit_bytes
            yield "hacore_node_memory_declared_bytes", [name], node.memory_declared_bytes
        for check, result in node.checks.items():
            yield "hacore_node_check_passing", [name, check], result.state == "passing"
        if node.lrm:
            yield "hacore_lrm_mode", [name, node.lrm.mode or "silent"], 1
    states = {sid: _name_state(service) for sid, service in services.items()}
    for state, count in Counter(states.values()).items():
        yield "hacore_services", [state], count
    for sid, service in services.items():
        yield "hacore_service_state", [sid, service.node, states[sid]], 1
        if service.state == "started":
            is_monitored = not service.unmonitored and "unknown" not in {service.health, service.observed}
            yield "hacore_service_running", [sid], service.running
            yield "hacore_service_monitored", [sid], is_monitored
            for member in service.members:
                yield "hacore_member_running", [sid, member.id], member.state == "running"
        if service.health:
            yield "hacore_service_health", [sid, service.health], 1


def _name_state(service: ServiceStatus) -> str:
    """Return the service's state, but ``started`` only while a report of its node supports that."""
    state = service.state or service.requested or "new"
    if state == "started" and service.observed is None:
        return "starting"
    return "unknown" if service.observed == "unknown" else state
