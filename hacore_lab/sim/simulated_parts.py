"""Run the monitors, starts, stops and health checks of a simulated LRM's parts, each with its own duration."""

from __future__ import annotations

from functools import partial
from math import inf

from hacore.core.documents.checks import CheckResult
from hacore.core.evidence.health import HealthTracker, Monitor
from hacore.core.operations.driver import Part, ServiceError
from hacore.core.protocol.job_requests import (
    ExitNotice,
    Facility,
    HangingJob,
    HangSubject,
    ProgressNotice,
    Purpose,
    ServiceNotice,
)
from hacore.core.supervision.part_machine import MONITOR_TRIES, RETRY_S, PartMachine, PartTask
from hacore.core.supervision.parts import Supervision, Supervisor
from hacore_lab.sim.cluster_state import list_parts
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S
from hacore_lab.sim.simulator_control import SimulatorControl
from hacore_lab.sim.simulator_core import Task
from hacore_lab.table_stepper import use_table_stepper

HANG_DELAY_S = 12.0
"""The additional time it takes to start, stop or move a service that hangs."""
PROBE_GIVE_UP_S = MONITOR_TRIES * (AGENT_TIMEOUT_S + RETRY_S)
"""The time after which a worker gives up on a monitor that keeps timing out."""
_DELAYS_S = {"times_out": AGENT_TIMEOUT_S, "hangs": inf, None: 0.0}
LONGEST_S = {"start": 0.4, "stop": 1.5}
"""How long the start and the stop of a whole service may take."""
PASSED = CheckResult("passed")
TIMED_OUT = CheckResult("failed", "timed out")


def draw_duration_s(sim: SimulatorControl, sid: str, min_s: float, max_s: float) -> float:
    """Return how long an operation on the service takes."""
    hangs_s = HANG_DELAY_S if sid in sim.services.hanging else 0.0
    return sim.rng.uniform(min_s + hangs_s, max_s + hangs_s)


class SimulatedSupervision(Supervision):
    """Takes the place of the threads of one LRM."""

    def __init__(self, sim: SimulatorControl, lrm: SimProcess) -> None:
        super().__init__(
            self._begin_task,
            HealthTracker(lambda monitor: sim.run_task(self._check_health(monitor))),
            partial(self.give_notice, kind=ProgressNotice),
        )
        self._sim = sim
        self._lrm = lrm
        self._node = lrm.node
        self.tables = sim.tables
        self.outage_s = sim.timing.outage_s
        self.tasks: dict[int, PartTask] = {}
        """Those that have not ended, by their number among the node's operations."""

    def make_part(self, supervisor: Supervisor, part: Part) -> PartMachine:
        return use_table_stepper(PartMachine(supervisor, part))

    def cancel(self) -> None:
        """End all tasks and checks, for a kill."""
        self.tasks.clear()
        self.retain(None)

    # ------------------------------------------------------------------------------------------------------- tasks

    def _begin_task(self, task: PartTask) -> None:
        sid = task.job.sid
        for number, earlier in [*self.tasks.items()]:
            if (earlier.job.sid, earlier.part, earlier.kind) == (sid, task.part, "monitor"):
                del self.tasks[number]
        is_brief = task.kind == "monitor" or (task.kind == "stop" and sid not in self._node.running)
        if is_brief and not (self.tasks or self._find_delay_s(task)):
            self._run(task)
            return
        number = self._sim.next_number()
        self.tasks[number] = task
        if task.kind != "monitor":
            self._node.operations.add(number)
        duration_s = 0.0 if is_brief else draw_duration_s(self._sim, sid, 0.01, LONGEST_S[task.kind])
        self._sim.schedule(duration_s / len(list_parts(sid)), self._finish, number, task, 0.0)

    def _find_delay_s(self, task: PartTask) -> float:
        """Return for how long a fault holds the task. Monitors need no disk, but starts and stops are recorded."""
        sid = task.job.sid
        services = self._sim.services
        symptom = services.faults.find_symptom(self._node.name, sid, task.part, task.kind)
        if sid in self._node.hanging or (task.kind != "monitor" and Facility.STATE_DISK in self._node.hanging):
            return inf
        if task.kind == "monitor" and sid in services.unresponsive:
            return AGENT_TIMEOUT_S
        if task.is_aborted and symptom == "times_out":
            return 0.0
        return _DELAYS_S.get(symptom, 0.0)

    def _finish(self, number: int, task: PartTask, waited_s: float) -> None:
        """End the task unless it must wait. A start or stop outlasts its LRM, until the next LRM kills it."""
        if not (number in self._node.operations or (task.kind == "monitor" and number in self.tasks)):
            return
        earlier = (it for other, it in self.tasks.items() if other < number)
        is_queued = any((it.job.sid, it.part) == (task.job.sid, task.part) for it in earlier)
        if is_queued or waited_s < self._find_delay_s(task):
            if self._lrm.alive:
                round_s = self._sim.timing.round_s
                self._sim.schedule(round_s, self._finish, number, task, waited_s + round_s)
            else:
                self._node.operations.discard(number)
            return
        self._node.operations.discard(number)
        self.tasks.pop(number, None)
        self._run(task)
        self._wake_worker(task.job.sid)

    def _run(self, task: PartTask) -> None:
        sid = task.job.sid
        node = self._node
        if task.kind != "monitor" and task.job.purpose is not Purpose.SHUTDOWN:
            self._sim.checker.on_service_action(node, sid, task.kind)
        was_running = sid in node.running
        try:  # unlike PartTask.run, which would take a violation or a bug for a failure of the part
            task.result = task.work()
        except ServiceError as problem:
            task.problem = problem
        task.is_done = True
        if was_running != (sid in node.running):
            self._sim.log(self._lrm, f"STOPS {sid}" if was_running else f"STARTS {sid}")
        if task.kind == "start" and sid in node.running:
            node.copies.discard(sid)  # it is the legitimate instance now
            self._sim.checker.on_service_started(node, sid)

    def _wake_worker(self, sid: str) -> None:
        for worker in self._node.workers:
            if worker.resume and worker.machine.job.sid == sid:
                self._sim.schedule(self._sim.rng.uniform(0, 0.05), worker.resume)

    # ----------------------------------------------------------------------------------------------------- notices

    def give_notice(self, sid: str, kind: type[ServiceNotice] = ExitNotice) -> None:
        """Tell the LRM that the service may have ended, or that its health has changed."""
        if self._lrm.alive:
            self._wake_worker(sid)
            self._lrm.outcomes.append(kind(sid, self.report(sid)))
            if self._lrm.sleep:  # otherwise its round may still collect the notice
                self._sim.wake(self._lrm)

    def list_hanging(self) -> list[HangSubject]:
        """Return the state disk if that hangs, and the jobs whose worker waits for a task that never ends."""
        endless = {task.job.sid for task in self.tasks.values() if self._find_delay_s(task) == inf}
        working = {worker.machine.job.sid for worker in self._node.workers} if endless else set()
        hanging: list[HangSubject] = [HangingJob(sid) for sid in sorted(endless & working)]
        if Facility.STATE_DISK in self._node.hanging:
            hanging.append(Facility.STATE_DISK)
        return hanging

    # ----------------------------------------------------------------------------------------------- health checks

    def _check_health(self, monitor: Monitor) -> Task:
        while True:
            has_passed = self._sim.services.answers(self._node.name, monitor.sid, monitor.part)
            yield 0.01 if has_passed else monitor.counter.check.timeout_s
            if not self._lrm.alive or self.health.monitors.get(monitor.sid, {}).get(monitor.part) is not monitor:
                return
            now_s = self._sim.read_clock(self._node)
            if not self._lrm.paused and monitor.record(PASSED if has_passed else TIMED_OUT, now_s):
                self.give_notice(monitor.sid)
            yield monitor.counter.interval_s(now_s)


def get_supervision(lrm: SimProcess) -> SimulatedSupervision:
    assert isinstance(lrm.supervision, SimulatedSupervision)
    return lrm.supervision
