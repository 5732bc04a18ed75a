"""A simulated run with random faults, in which a monitor follows each LRM, worker, part and CRM."""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Any

from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.document_keys import HOLDS, OWNERS
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import Sleep
from hacore.core.protocol.store_requests import Committed, Conflict, Transact
from hacore.core.protocol.table import Row
from hacore.core.protocol.tables import crm_table, lrm_table
from hacore_lab.sim.faults.fault_injection import ALL_KINDS, FaultRun
from hacore_lab.sim.node_state import Deferral, Node, SimProcess
from hacore_lab.sim.simulator import Simulator
from tests.conformance.comparison import Comparison
from tests.conformance.crm_monitor import CrmMonitor
from tests.conformance.monitor import ModelRun, Monitor
from tests.conformance.node_monitors import LrmMonitor, WorkerMonitor
from tests.conformance.part_monitors import PartMonitors

MONITORS: dict[str, type[Monitor]] = {"lrm": LrmMonitor, "crm": CrmMonitor, "worker": WorkerMonitor}
SERVICES = {"ct:1": "n1", "vm:2": "n2", "guest:3": "n1", "group:4": "n3"}
DURATION_S = 60.0
FAULT_KINDS = (
    (),
    (ALL_KINDS,),
    ("outage", "no_store", "partition", "lost_answers", "power", "crash", "shutdown"),
    ("update", "disarm", "maintenance", "migrate", "relocate", "request", "stop", "shutdown", "policy"),
    ("lock", "failing", "stuck", "crash", "migrate", "relocate", "restart", "request", "shutdown", "service_setting"),
)
"""The seeds take turns. Their number is odd, because only odd seeds have fencing devices."""
EXCEPTION_RATE = 0.01
DELAY_RATES = {
    crm_table.TAKE_AGENT_LOCK: 0.3,
    crm_table.WRITE_CHANGES: 0.03,
    lrm_table.TAKE_LOCK: 0.1,
    lrm_table.RENEW_LOCK: 0.02,
    lrm_table.RELEASE_LOCK: 0.3,
    lrm_table.PUBLISH: 0.03,
}
"""How often a write is delayed. Otherwise the conditions that the store checks would hardly ever be false."""
MAX_DELAY_S = 15.0


class InjectedError(Exception):
    """An unexpected exception in an LRM's round."""


class InterruptedLrm(Lrm):
    """An LRM whose writes sometimes raise an exception, which it handles as its real host does."""

    rng: Random

    def run_round(self) -> RequestGenerator[Sleep | None]:
        try:
            return (yield from super().run_round())
        except InjectedError as problem:
            return (yield from self.abandon_round(problem))

    def expected_revisions(self) -> dict[str, int] | None:
        if not self.is_finished and self.rng.random() < EXCEPTION_RATE:
            raise InjectedError
        return super().expected_revisions()


class Monitors:
    """Connects monitors to the processes of a simulator that has not started yet."""

    def __init__(self, sim: Simulator, comparison: Comparison) -> None:
        self.run = ModelRun(sim, comparison)
        self.by_process: dict[SimProcess | None, Monitor] = {}
        self._last_lrms: dict[str, LrmMonitor] = {}
        """By node. The calls of an LRM can outlast it."""
        self._parts: dict[SimProcess, PartMonitors] = {}
        """By LRM."""
        self._spawn, self._commit = sim.spawn, sim.commit
        vars(sim).update(spawn=self._spawn_monitored, commit=self._commit_monitored)
        sim.observers.append(self)

    def on_daemon_started(self, process: SimProcess) -> None:
        if process.kind not in MONITORS:
            return
        monitor = self.by_process[process] = MONITORS[process.kind](self.run, process)
        if isinstance(monitor, LrmMonitor):
            self._last_lrms[monitor.n] = monitor
        step = process.machine.step

        def take_step() -> RequestGenerator[Row]:
            try:
                row: Row = yield from step()
            except InjectedError:
                monitor.end_step()
                raise
            monitor.end_step()
            return row

        process.machine.step = take_step

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        if monitor := self.by_process.get(process):
            monitor.on_answer(request, answer)
        elif process.kind == "mux" and process.node.name in self._last_lrms:
            self._last_lrms[process.node.name].on_multiplexer_answer(process, request, answer)

    def on_node_off(self, node: Node, reason: str) -> None:
        """Do nothing: the model's memory of a daemon is cleared when the next one starts."""

    def _spawn_monitored(self, lrm: SimProcess, job: Job, permit: Permit) -> None:
        if lrm not in self._parts:
            self._parts[lrm] = PartMonitors(self.run, lrm)
        self._spawn(lrm, job, permit)
        self.on_daemon_started(lrm.node.workers[-1])

    def _commit_monitored(
        self, process: SimProcess | None, request: Transact, token: Any = None
    ) -> Committed | Conflict:
        before, after = self.run.read_store(), None
        answer = self._commit(process, request, token)
        if isinstance(answer, Committed):
            self.run.written_s[answer.revision] = self.run.sim.unskipped_s
            after = self.run.read_store()
        is_only_for_records = process and process.kind == "lrm" and set() < request.writes.keys() <= {HOLDS, OWNERS}
        if not is_only_for_records and (monitor := self.by_process.get(process)):  # the model has no such records
            monitor.on_transaction(request, before, after)
        return answer


def compare_run(seed: int, comparison: Comparison) -> None:
    """Run one seed. Raises DisagreementError."""
    rng = Random(f"{seed} conformance")
    lrm = type("SeededLrm", (InterruptedLrm,), {"rng": rng})
    kinds = FAULT_KINDS[seed % len(FAULT_KINDS)]
    run = FaultRun(seed, SERVICES, DURATION_S, fault_kinds=kinds, checks_operation=False, lrm=lrm)
    sim, monitors = run.sim, Monitors(run.sim, comparison)

    def delay_write(process: SimProcess, _: Transact) -> Deferral | None:
        monitor = monitors.by_process.get(process)
        effect = monitor.step.row.effect if monitor and monitor.step else None
        if effect in DELAY_RATES and rng.random() < DELAY_RATES[effect]:
            return partial(sim.schedule, MAX_DELAY_S * rng.random() ** 2)
        return None

    sim.defer_write = delay_write
    run.run(converge=False)
