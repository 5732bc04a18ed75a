"""Run a scenario in the event-driven simulator, with realistic delays and clocks, and check that it converges.

Commands run at the same times as in the lockstep simulator. A node whose power is initially on boots at the start, and
a node boots again after a watchdog reset. Skipped rounds are simulated as a pause of the daemons, one lockstep loop per
round. During a fault of the cluster file system, all calls of that node to the store fail.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from hacore.core.documents.schema import DYNAMIC_STATS, RESOURCES, STATIC_STATS, Resource, ServiceRecord, dump
from hacore.core.manager.placement.filters import NODE_CHECK, REPLICA
from hacore.core.manager.placement.selection import choose_node
from hacore.core.manager.round_state import NodeObservations, RoundState
from hacore.core.protocol.requests import Snapshot
from hacore.core.protocol.table import Table
from hacore_lab.sim.cluster_state import failure_digit
from hacore_lab.sim.node_state import Node
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.scenario_format import COMMAND_INTERVAL_LOOPS, Scenario, initial_documents, initial_stats
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError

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
        nodes = ", ".join(where) or "none"
        problem = f"should be {resource.state}, is {record.state} on {record.node} and runs on {nodes}"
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


CONVERGENCE_TIMEOUT_S = 240.0
"""The time within which the cluster must converge after the last command. Convergence is then checked once more."""
MEASURE_INTERVAL_S = 5.0


class ScenarioRun:
    """One run of a scenario. ``options``: see :class:`hacore_lab.sim.simulator.Simulator`."""

    def __init__(
        self, scenario: Scenario, seed: int = 0, tables: Mapping[str, Table] | None = None, **options: Any
    ) -> None:
        self.scenario, self.loop_s = scenario, scenario.loop_s
        self.sim = Simulator(seed, nodes=sorted(scenario.nodes), tables=tables, **options)
        self.sim.needs_majority = True
        self.sim.stats = initial_stats(scenario)
        self.operator, self.convergence = Operator(self.sim), ConvergenceCheck(self.sim)

    def run(self) -> None:
        """Raises ViolationError if a safety property is violated, ConvergenceError if the cluster does not converge."""
        try:
            self._start_cluster()
            self._run_commands()
            self._await_convergence()
        except ViolationError as problem:
            problem.add_note(self.sim.format_log())
            raise

    def _start_cluster(self) -> None:
        sim = self.sim
        for key, value in initial_documents(self.scenario).items():
            sim.write(key, value)
        for name, node in self.scenario.nodes.items():
            sim.nodes[name].running.update(self.scenario.running.get(name, ()))
            sim.nodes[name].cut_off = node.network != "on"
            if node.power == "on":
                sim.boot(name)
        if self.scenario.settings.get("crs", {}).get("ha", "basic") != "basic":
            self._write_stats()

    def _run_commands(self) -> None:
        """Run a list of commands in every fifth loop, not counting the loops during a delay."""
        sim, due_s = self.sim, float(self.loop_s)
        for commands in self.scenario.commands:
            sim.run(due_s - sim.now)
            delays_s = [self.operator.run_command(command, self) for command in commands]
            due_s += max(self.loop_s, *delays_s, 0) + (COMMAND_INTERVAL_LOOPS - 1) * self.loop_s

    def _await_convergence(self) -> None:
        for _ in range(2):
            self.sim.run(2 * self.sim.timing.failover_with_master_s)
            self.sim.run(CONVERGENCE_TIMEOUT_S, lambda: not self.convergence.find_problems())
            if problems := self.convergence.find_problems():  # with all nodes off, the run has no event to end at
                raise ConvergenceError("; ".join(problems) + f" (at {self.sim.now:.0f} s)")

    def _write_stats(self) -> None:
        store, stats = self.sim.store, self.sim.stats
        sids = store[RESOURCES].value or ()
        measured = {
            STATIC_STATS: dump(stats.static_stats(sids)),
            DYNAMIC_STATS: dump(stats.dynamic_stats(sids, self.sim.services.running)),
        }
        for key, value in measured.items():
            if value != store[key].value:
                self.sim.write(key, value)
        self.sim.schedule(MEASURE_INTERVAL_S, self._write_stats)

    # ------------------------------------------------------------------------------- hardware and init systems

    def set_power(self, node: str, *, on: bool) -> None:
        machine = self.sim.nodes[node]
        if on:
            self.sim.heal(node)
            machine.store_fails = False
            self.sim.boot(node)
        else:
            self.sim.power_off(node, "power")
            machine.cut_off = True

    def set_network(self, node: str, *, on: bool) -> None:
        if on:
            self.sim.heal(node)
        else:
            self.sim.cut(node)

    def set_file_system(self, node: str, aspect: str, *, works: bool) -> None:
        self.sim.nodes[node].store_fails = not works

    def shut_down(self, node: str, how: str) -> None:
        self.sim.shut_down(node, how)

    def restart_lrm(self, node: str) -> None:
        self.sim.send_signal(self.sim.nodes[node], "lrm", "restart")

    def stop_crm(self, node: str) -> None:
        self.sim.disable_daemon(node, "crm")

    def start_crm(self, node: str) -> None:
        self.sim.enable_daemon(node, "crm")

    def skip_rounds(self, kind: str, rounds: int) -> None:
        for node in self.sim.nodes.values():
            if kind in node.daemons:
                self.sim.pause(node.daemons[kind], rounds * self.loop_s)
