"""The metrics about the states of nodes and services. The simulator compares them with what really runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TypeAlias

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.vocabulary import ServiceState, find_node_state, find_service_state
from hacore.core.manager.standbys import Readiness

Samples: TypeAlias = Iterator[tuple[str, list[str], float]]
"""Each sample has the name of a metric, the values of its labels, and a value."""


def list_state_samples(view: ClusterView) -> Samples:
    """Yield the metrics that only an active master keeps up to date."""
    for name, node in view.nodes.items():
        yield "hacore_node_state", [name, find_node_state(view, name)], 1
        if node.memory_limit_bytes is not None:
            yield "hacore_node_memory_limit_bytes", [name], node.memory_limit_bytes
            yield "hacore_node_memory_declared_bytes", [name], node.memory_declared_bytes
        for check, result in node.checks.items():
            if result.state != "updating":  # no result is known then, and 0 would raise an alert
                yield "hacore_node_check_passing", [name, check], result.state == "passing"
        if node.lrm:
            yield "hacore_lrm_mode", [name, node.lrm.mode or "silent"], 1
    states = {sid: find_service_state(view, sid) for sid in view.services}
    for state, count in Counter(states.values()).items():
        yield "hacore_services", [state], count
    for sid, service in view.services.items():
        yield "hacore_service_state", [sid, service.node, states[sid]], 1
        if service.state == "started" or (service.requested == "started" and service.state in {"fence", "recovery"}):
            yield "hacore_service_running", [sid], states[sid] is ServiceState.RUNNING
        if service.state == "started":
            is_monitored = not service.unmonitored and "unknown" not in {service.health, service.observed}
            yield "hacore_service_monitored", [sid], is_monitored
            for member in service.members:
                yield "hacore_member_running", [sid, member.id], member.state == "running"
        for standby_node, standby in view.standbys.get(sid, {}).items():
            # A node that is stuck no longer renews its report.
            is_outdated = standby.readiness is Readiness.READY and not view.can_work(standby_node)
            readiness = Readiness.UNKNOWN if is_outdated else standby.readiness
            yield "hacore_standby_state", [sid, standby_node, readiness], 1
        if service.health:
            yield "hacore_service_health", [sid, service.health], 1
