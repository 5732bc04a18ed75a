"""Run a scenario in the event-driven simulator, with hacore's own tables and realistic delays and clocks.

Commands run at the same times as in the lockstep simulator. A node whose power is initially on boots at the start, and
a node boots again after a watchdog reset. Skipped rounds are simulated as a pause of the daemons, one lockstep loop per
round. During a fault of the cluster file system, all calls of that node to the store fail.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hacore.documents.schema import DYNAMIC_STATS, RESOURCES, STATIC_STATS, dump
from hacore.lab.sim.checks.safety import ConvergenceError, ViolationError
from hacore.lab.sim.operators import Operator
from hacore.lab.sim.scenarios.convergence import ConvergenceCheck
from hacore.lab.sim.scenarios.documents import initial_documents, initial_stats
from hacore.lab.sim.scenarios.format import COMMAND_INTERVAL_LOOPS, Scenario
from hacore.lab.sim.simulator import Simulator
from hacore.protocol.table import Table

CONVERGENCE_TIMEOUT_S = 240.0
"""The time within which the cluster must converge after the last command. Convergence is then checked once more."""
MEASURE_INTERVAL_S = 5.0


class ScenarioRun:
    """One run of a scenario. ``options``: see :class:`hacore.lab.sim.simulator.Simulator`."""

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
