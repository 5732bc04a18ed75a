"""Check that a simulated cluster has converged: requested services run where they may, and nothing else runs."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from hacore.documents.schema import Resource, ServiceRecord
from hacore.lab.sim.operators import Operator
from hacore.lab.sim.simulator import Simulator
from hacore.lab.sim.state.processes import Node
from hacore.lab.sim.state.services import failure_digit
from hacore.manager.placement.filters import NODE_CHECK, REPLICA
from hacore.manager.placement.selection import choose_node
from hacore.manager.round_state import NodeObservations, RoundState
from hacore.protocol.requests import Snapshot

UNDETERMINED_STATES = frozenset({"new", "freeze"})
"""States that persist while the service's node is unreachable, because the service may be running there."""


class ConvergenceCheck:
    """Finds deviations from the requested state, some time after the last command or fault."""

    def __init__(self, sim: Simulator) -> None:
        self.sim, self.operator = sim, Operator(sim)

    def find_problems(self) -> list[str]:
        """Describe all deviations. Without a quorum, a CRM or services there are none."""
        online = {name for name, node in self.sim.nodes.items() if self._is_working(node)}
        view = RoundState.from_snapshot(
            "", Snapshot(self.sim.store.documents, self.sim.store.revision), NodeObservations()
        )
        if not view.resources or not any("crm" in self.sim.nodes[name].daemons for name in online):
            return []
        if view.status.shutdown:
            view.resources = {
                sid: replace(resource, state="disabled")
                for sid, resource in view.resources.items()
                if resource.state != "ignored"
            }
        is_recovering = any(record.state in {"recovery", "fence"} for record in view.status.services.values())
        if view.status.disarm:
            # A service that cannot be stopped ends in error, where it stays guarded.
            is_stuck = any(it.state == "error" and self._is_blocked(sid) for sid, it in view.status.services.items())
            has_converged = is_recovering or is_stuck or view.status.disarm.state == "disarmed"
            return [] if has_converged else [f"the cluster is still {view.status.disarm.state}"]
        return [*self._check_nodes(view, online), *self._check_services(view, online)]

    def _is_working(self, node: Node) -> bool:
        return node.powered and "lrm" in node.daemons and self.sim.can_reach_store(node) and not node.shutdown_kind

    def _check_nodes(self, view: RoundState, online: set[str]) -> Iterator[str]:
        for name in sorted(online):
            wanted = "maintenance" if name in view.status.maintenance else "online"
            if view.node_state(name) != wanted:
                yield f"{name} works, but its state is {view.node_state(name)}"

    def _check_services(self, view: RoundState, online: set[str]) -> Iterator[str]:
        for sid, resource in view.resources.items():
            record = view.status.services.get(sid)
            if resource.state == "ignored":
                problem = "is managed, but should be ignored" if record else ""
            elif record is None:
                problem = "is not managed"
            else:
                problem = self._check_service(view, online, sid, resource, record)
            if problem:
                yield f"{sid} {problem}"

    def _check_service(
        self, view: RoundState, online: set[str], sid: str, resource: Resource, record: ServiceRecord
    ) -> str:
        if self._is_blocked(sid):
            return ""
        where = self.operator.find_nodes(sid)
        problem = (
            f"should be {resource.state}, is {record.state} on {record.node} and runs on {', '.join(where) or 'none'}"
        )
        if record.state == "error":
            is_correct = failure_digit(sid, 2) > 0
        elif record.state == "started" and not where and failure_digit(sid, 1) > 0:
            is_correct = True
        elif record.state == "started" and not where and _is_start_held(view, sid, record.node):
            is_correct = not view.placement.available_nodes(sid)
        elif record.state in {"recovery", "request_start"}:
            is_correct = choose_node("best", sid, record, view.placement) == ""
        elif record.node not in online and record.state in UNDETERMINED_STATES:
            is_correct = True
        elif resource.state != "started":
            is_correct = record.state == "stopped" and not where
        else:
            is_correct = record.state == "started" and where == [record.node]
            problem = self._check_placement(view, sid, record) if is_correct else problem
            is_correct = not problem
        return "" if is_correct else problem

    def _is_blocked(self, sid: str) -> bool:
        """Return whether the service is locked by an operator or cannot be stopped, so that its state cannot change."""
        return self.sim.services.is_locked(sid) or failure_digit(sid, 3) > 0

    def _check_placement(self, view: RoundState, sid: str, record: ServiceRecord) -> str:
        failback = view.resources[sid].failback
        better = choose_node("stay", sid, record, view.placement, failback=failback)
        if better not in {"", record.node}:
            return f"runs on {record.node}, but belongs on {better}"
        if view.rules.allows(sid, record.node):
            return ""
        there = sorted(view.placement.candidates(sid))
        return f"runs on {record.node}, where it must not run, but could run on {', '.join(there)}" if there else ""


def _is_start_held(view: RoundState, sid: str, node: str) -> bool:
    """Return whether the node's LRM refuses to start the service, because of a node check or an outdated replica."""
    return any(node_filter.explain(view.placement, sid, node) for node_filter in (NODE_CHECK, REPLICA))
