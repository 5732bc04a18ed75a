"""Replay the counterexamples of the parts' model with a real worker and supervisor, on a simulated group of three.

A real worker steps all parts by itself, so the replay does not schedule single rows. An event becomes a lasting fault
of one part's agent, and the rows between two changes of the request or of a part become one job.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from unittest.mock import patch

from hacore.core.evidence.observations import Observations, PendingStart, Report, Unknown
from hacore.core.operations.driver import Part, ServiceError
from hacore.core.protocol import properties
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.table import Table
from hacore.core.supervision.part_machine import PartMachine, PartTask
from hacore.core.supervision.parts import Supervisor
from hacore_lab.sim import cluster_state
from hacore_lab.sim.cluster_state import RESTORABLE_ADDRESS
from hacore_lab.sim.node_state import Node
from hacore_lab.sim.simulated_parts import SimulatedSupervision
from tests.replay.agent_simulator import BROKEN, HERE, AgentSimulator
from tests.replay.model_steps import ModelStep
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import TURN_S

SID = "group:1"
_JOB_STATES = {"none": "new", "run": "started", "clear": "started", "spent": "started", "end": "request_stop"}
"""By the model's request. The job for the state ``new`` only observes."""
_STARTING = (Report("running"), PendingStart())
_ANSWERS: Mapping[str, Observations] = {
    "monitor_absent": (Report("stopped"),),
    "monitor_broken": BROKEN,
    "found_broken": BROKEN,
    "found_starting": _STARTING,
    "found_unclear": (Unknown("injected fault"),),
}


class _GroupSimulator(AgentSimulator):
    def __init__(self, tables: Mapping[str, Table]) -> None:
        super().__init__(tables, SID)
        self.parts = cluster_state.list_parts(SID)
        self.request = "none"
        self.failing: set[tuple[str, str]] = set()
        """The starts and stops that fail, each with its part."""
        self.slow: set[str] = set()
        """The parts that are still starting when their start action has returned."""
        self._started: set[str] = set()
        """The parts that the current job has tried to start."""
        self._stepped: set[str] = set()
        """The parts that the model has stepped since the last job."""

    def start(self, node: Node, kind: str) -> None:
        super().start(node, kind)
        if kind == "lrm":
            node.daemons[kind].supervision = _ObservedSupervision(self, node.daemons[kind])

    def perform(self, step: ModelStep) -> None:
        part = self.parts[step.parameters.get("p", 0)]
        if step.row:
            self._stepped.add(part)
            return
        kind, _, result = step.event.partition("_")
        is_about_job = kind in {"start", "stop"} or (kind == "monitor" and part not in self._stepped)
        if not is_about_job:
            self.run_due_job()
        self.log("replay", step)
        self.faults.append(str(step))
        if kind == "found":
            self.answers.pop(part, None)
            self.services.start(HERE, SID, part)
        if step.event in _ANSWERS and (result == "broken" or part in self.list_running()):
            self.answers[part] = _ANSWERS[step.event]
        elif step.event == "start_done":  # that shows no more than the end of the action
            self.slow.add(part)
        elif kind in {"start", "stop"} and result != "done":
            self.failing.add((kind, part))
        elif kind == "request":
            self.request = result
            if result == "spent":  # the start of each part has failed in this request
                self.services.faults.refusals |= {(HERE, SID, each) for each in self.parts}
        elif step.event == "lrm_forgets":
            self.kill(self.node.daemons["lrm"])
            self.run(TURN_S)

    def run_due_job(self) -> None:
        if self._stepped:
            self._stepped.clear()
            self._started.clear()
            state = _JOB_STATES[self.request]
            self.run_job(Job(str(self.next_number()), SID, state, {}, is_start_withheld=self.request == "clear"))

    def act(self, action: str, part: str, perform: Callable[[], object]) -> None:
        is_failing = (action, part) in self.failing
        if action == "start" or not is_failing:
            self.answers.pop(part, None)
            perform()
        if action == "start" and part in self.slow:
            self.answers[part] = _STARTING
        if is_failing:
            raise ServiceError(f"its {action} has failed", part)

    def check_end(self) -> None:
        if left := self.list_running():
            self.checker.fail(properties.ENDED_ONLY_IF_ALL_PARTS, f"{SID} is reported as ended, but {left[0]} runs")

    def check_order(self, action: str, part: str) -> None:
        running = {*self.list_running()}
        position = self.parts.index(part)
        is_repair = part == RESTORABLE_ADDRESS and _JOB_STATES[self.request] == "started"
        problem = ""
        if self.request == "none":
            problem = "without a request"
        elif action == "start" and not (running - self.slow).issuperset(self.parts[:position]):
            problem = "before an earlier part"
        elif action == "start" and part in self._started and self.request == "spent":
            problem = "although it has failed already"
        elif running.intersection(self.parts[position + 1 :]) and not is_repair:
            problem = "while a later part runs"
        if action == "start":
            self._started.add(part)
        if problem:
            self.checker.fail(properties.PARTS_KEEP_ORDER, f"{action} of {part} {problem}")


class _ObservedPart(PartMachine):
    on_end: Callable[[], None]

    def advance(self) -> bool:
        """Take a step, and report if the supervisor then has evidence that all parts have ended."""
        has_changed = super().advance()
        if all(part.has_ended and part.is_answered for part in self.supervisor.parts):
            self.on_end()
        return has_changed


class _ObservedSupervision(SimulatedSupervision):
    _sim: _GroupSimulator

    def make_part(self, supervisor: Supervisor, part: Part) -> PartMachine:
        machine = _ObservedPart(supervisor, part)
        machine.on_end = self._sim.check_end
        return machine

    def _begin_task(self, task: PartTask) -> None:
        if task.kind != "monitor":
            self._sim.check_order(task.kind, task.part)
            if any(other.part == task.part and other.kind != "monitor" for other in self.tasks.values()):
                self._sim.checker.fail(properties.ONE_ACTION_PER_PART, f"{task.kind} of {task.part} during an action")
        super()._begin_task(task)


class PartReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        has_address = any(step.event == "middle_becomes_address" for step in self.steps)
        parts = ("ocf:disk", RESTORABLE_ADDRESS if has_address else "ocf:middle", "ocf:server")
        with patch.object(cluster_state, "GROUP_PARTS", parts):
            sim = _GroupSimulator(tables)
            for step in self.steps:
                sim.perform(step)
            sim.run_due_job()
        return sim.get_history()
