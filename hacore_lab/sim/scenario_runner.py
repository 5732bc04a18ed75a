"""Run a scenario in the event-driven simulator, with realistic delays and clocks, and check that it converges.

Commands run at the same times as in the lockstep simulator. A node whose power is initially on boots at the start, and
a node boots again after a watchdog reset. Skipped rounds are simulated as a pause of the daemons, one lockstep loop per
round. During a fault of the cluster file system, all calls of that node to the store fail.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import DYNAMIC_STATS, RESOURCES, STATIC_STATS
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.manager.placement.filters import NODE_CHECK, REPLICA
from hacore.core.manager.placement.selection import choose_node
from hacore.core.manager.round_state import NodeObservations, RoundState
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Table
from hacore_lab.sim.cluster_state import failure_digit
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.scenario_format import COMMAND_INTERVAL_LOOPS, Scenario, initial_documents, initial_stats
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError

UNDETERMINED_STATES = frozenset({"new", "freeze"})
"""States that persist while the service's node is unreachable, because the service may be running there."""


class ConvergenceCheck(Operator):
    """Finds deviations from the requested state, some time after the last command or fault."""

    sim: Simulator

    def find_problems(self) -> list[str]:
        """Describe all deviations. Without a quorum, a CRM or services there are none."""
        online = {
            name
            for name, node in self.sim.nodes.items()
            if "lrm" in node.daemons and self.sim.can_reach_store(node) and not node.shutdown_kind
        }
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
        return list(self._find_deviations(view, online))

    def _find_deviations(self, view: RoundState, online: set[str]) -> Iterator[str]:
        for name in sorted(online):
            wanted = "maintenance" if name in view.status.maintenance else "online"
            if view.node_state(name) != wanted:
                yield f"{name} works, but its state is {view.node_state(name)}"
        for sid, resource in view.resources.items():
            record = view.status.services.get(sid)
            if resource.state == "ignored":
                if record:
                    yield f"{sid} is managed, but should be ignored"
            elif record is None:
                yield f"{sid} is not managed"
            elif not self._is_blocked(sid) and not self._is_excused(view, online, sid, record):
                where = self.find_nodes(sid)
                expected = ("started", [record.node]) if resource.state == "started" else ("stopped", [])
                if (record.state, where) != expected:
                    nodes = ", ".join(where) or "none"
                    yield f"{sid} should be {resource.state}, is {record.state} on {record.node} and runs on {nodes}"
                elif where:
                    yield from _check_placement(view, sid, record)

    def _is_excused(self, view: RoundState, online: set[str], sid: str, record: ServiceRecord) -> bool:
        """Return whether the service fails on purpose, has no node left, or waits for a node that is off."""
        if record.state == "error":
            return failure_digit(sid, 2) > 0
        if record.state == "started" and not self.find_nodes(sid):
            # An LRM refuses a start because of a node check or an outdated replica.
            is_held = any(it.explain(view.placement, sid, record.node) for it in (NODE_CHECK, REPLICA))
            return failure_digit(sid, 1) > 0 or (is_held and not view.placement.available_nodes(sid))
        if record.state in {"recovery", "request_start"}:
            return not choose_node("best", sid, record, view.placement)
        return record.node not in online and record.state in UNDETERMINED_STATES

    def _is_blocked(self, sid: str) -> bool:
        """Return whether the service is locked by an operator or cannot be stopped, so that its state cannot change."""
        return self.sim.services.is_locked(sid) or failure_digit(sid, 3) > 0


def _check_placement(view: RoundState, sid: str, record: ServiceRecord) -> Iterator[str]:
    better = choose_node("stay", sid, record, view.placement, failback=view.resources[sid].failback)
    if better not in {"", record.node}:
        yield f"{sid} runs on {record.node}, but belongs on {better}"
    elif not view.rules.allows(sid, record.node) and (there := sorted(view.placement.candidates(sid))):
        yield f"{sid} runs on {record.node}, where it must not run, but could run on {', '.join(there)}"


CONVERGENCE_TIMEOUT_S = 240.0
"""The time within which the cluster must converge after the last command. Convergence is then checked once more."""
MEASURE_INTERVAL_S = 5.0


class ScenarioRun:
    """One run of a scenario. ``options``: see :class:`hacore_lab.sim.simulator.Simulator`."""

    def __init__(
        self, scenario: Scenario, seed: int = 0, tables: Mapping[str, Table] | None = None, **options: Any
    ) -> None:
        self.scenario = scenario
        self.sim = Simulator(seed, nodes=sorted(scenario.nodes), tables=tables, **options)
        self.sim.needs_majority = True
        self.sim.stats = initial_stats(scenario)
        self.operator = ConvergenceCheck(self.sim)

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
            if sim.nodes[name].running:
                sim.checker.ran_before.add(sim.nodes[name])
            sim.nodes[name].cut_off = node.network != "on"
            if node.power == "on":
                sim.boot(name)
        if self.scenario.settings.get("crs", {}).get("ha", "basic") != "basic":
            self._write_stats()

    def _run_commands(self) -> None:
        """Run a list of commands in every fifth loop, not counting the loops during a delay."""
        due_s = loop_s = self.scenario.loop_s
        for commands in self.scenario.commands:
            self.sim.run(due_s - self.sim.now)
            delay_s = loop_s
            for command in commands:
                delay_s = max(delay_s, self.operator.run_command(command))
                self._control_machines(*command.split())
            due_s += delay_s + (COMMAND_INTERVAL_LOOPS - 1) * loop_s

    def _await_convergence(self) -> None:
        for _ in range(2):
            self.sim.run(2 * self.sim.timing.failover_with_master_s)
            self.sim.run(CONVERGENCE_TIMEOUT_S, lambda: not self.operator.find_problems())
            if problems := self.operator.find_problems():  # with all nodes off, the run has no event to end at
                raise ConvergenceError("; ".join(problems) + f" (at {self.sim.now:.0f} s)")

    def _write_stats(self) -> None:
        store = self.sim.store
        stats = self.sim.stats
        sids = store[RESOURCES].value or ()
        measured = {
            STATIC_STATS: dump(stats.static_stats(sids)),
            DYNAMIC_STATS: dump(stats.dynamic_stats(sids, self.sim.services.running)),
        }
        for key, value in measured.items():
            if value != store[key].value:
                self.sim.write(key, value)
        self.sim.schedule(MEASURE_INTERVAL_S, self._write_stats)

    def _control_machines(self, *words: str) -> None:
        """Run a command if it is for the hardware or for an init system."""
        sim = self.sim
        match words:
            case "power", name, "on":
                sim.heal(name)
                sim.nodes[name].store_fails = False
                sim.boot(name)
            case "power", name, _:
                sim.power_off(name)
                sim.cut(name)
            case "network", name, value:
                (sim.heal if value == "on" else sim.cut)(name)
            case "cfs", name, _, value:
                sim.nodes[name].store_fails = value == "fail"
            case "reboot" | "shutdown" as how, name:
                sim.shut_down(name, how)
            case "restart-lrm", name:
                sim.send_signal(sim.nodes[name], "lrm", "restart")
            case "crm", name, "start":
                sim.enable_daemon(name, "crm")
            case "crm", name, "stop":
                sim.disable_daemon(name, "crm")
            case "skip-round", kind, *rounds:
                for node in sim.nodes.values():
                    if kind in node.daemons:
                        sim.pause(node.daemons[kind], int(rounds[0] if rounds else 1) * self.scenario.loop_s)
