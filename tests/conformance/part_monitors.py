"""Map the parts of an LRM's services to the fields of the part table's model.

The records and what runs come from the simulated node, not from the supervisor's notes. In the model, a task ends at
the moment at which the table takes its result. So the node is mapped when the task ends, and compared at that step.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from hacore.core.operations.driver import Part, StartRefusedError
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.table import Row
from hacore.core.protocol.tables import part_table as protocol
from hacore.core.supervision.part_machine import PartMachine, PartsRequest, PartTask
from hacore.core.supervision.parts import Supervisor
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulated_parts import get_supervision
from model_check.language.model import Action
from tests.conformance.formulas import State, Values, load_formulas, place
from tests.conformance.monitor import ModelRun

ANSWERS = {"running": "running", "starting": "starting", "stopped": "absent", "broken": "broken", "unknown": "unclear"}
"""The model's event, by the state that a monitor has found."""
REQUESTS = {None: "none", PartsRequest.RUN: "run", PartsRequest.STOP_FAILED: "clear", PartsRequest.END: "end"}


class PartTruth(NamedTuple):
    """What the simulated node has of one part."""

    runs: bool
    has_record: bool


class EndedTask(NamedTuple):
    task: PartTask
    before: PartTruth
    after: PartTruth


class PartMonitors:
    """Connects a monitor to each part that an LRM supervises from now on."""

    def __init__(self, run: ModelRun, lrm: SimProcess) -> None:
        self._run = run
        self._lrm = lrm
        self._monitors: dict[tuple[str, str], PartMonitor] = {}
        """By service and part."""
        supervision = get_supervision(lrm)
        self._make_part = supervision.make_part
        self._run_task = supervision._run
        vars(supervision).update(make_part=self._make_monitored, _run=self._run_monitored)

    def _make_monitored(self, supervisor: Supervisor, part: Part) -> PartMachine:
        machine = self._make_part(supervisor, part)
        self._monitors[supervisor.job.sid, part.sid] = PartMonitor(self._run, self._lrm, machine)
        return machine

    def _run_monitored(self, task: PartTask) -> None:
        monitor = self._monitors[task.job.sid, task.part]
        before = monitor.find_truth(monitor.machine)
        self._run_task(task)
        if task is monitor.machine.task:  # otherwise the LRM has forgotten the task
            monitor.ended = EndedTask(task, before, monitor.find_truth(monitor.machine))


class PartMonitor:
    """Compares the steps of one part. The model's parts are numbers, in the order of their starts."""

    def __init__(self, run: ModelRun, lrm: SimProcess, machine: PartMachine) -> None:
        self.run = run
        self.node = lrm.node
        self.machine = machine
        self.formulas = load_formulas()
        self.ended: EndedTask | None = None
        """The task whose result the next step may take."""
        self._step = machine.step
        vars(machine).update(step=self._take_step)

    def __str__(self) -> str:
        sim = self.run.sim
        return f"seed {sim.seed}, {sim.now:.3f} s, {self.node.name}, part {self.machine.part.sid}"

    @property
    def position(self) -> int:
        return len(self.machine.earlier)

    def find_truth(self, machine: PartMachine) -> PartTruth:
        service = machine.supervisor.service
        running = self.run.sim.services.running_parts(self.node.name, service.sid)
        return PartTruth(machine.part.sid in running, service.is_recorded(machine.part))

    def _map_state(self) -> State:
        supervisor = self.machine.supervisor
        is_aborted = supervisor.is_starting and supervisor.is_aborting
        values = place((), request="none" if is_aborted else REQUESTS[supervisor.request])
        state = State(values, {"Part": range(len(supervisor.parts))}, 0.0, {})
        for position, machine in enumerate(supervisor.parts):
            truth = self.find_truth(machine)
            has_action = machine.task is not None and machine.task.kind != "monitor"
            fields = {
                "part": machine.state,
                "part_runs": truth.runs,
                # A start or a stop changes the record at once, but the model only at the step that takes the result.
                "record": machine.is_recorded if has_action else truth.has_record,
                "task": machine.task.kind if machine.task and has_action else "none",
                "restorable": supervisor.service.is_restorable(machine.part),
            }
            state = state.change(place((position,), **fields))
        return state

    def _take_step(self) -> RequestGenerator[Row]:
        state = self._map_state()
        state = state.change(place((self.position,), event=self._compare_event(state)))
        steps = self._step()
        fired = next(steps)
        assert isinstance(fired, RowFired)
        for fact in protocol.PART.facts_of(fired.state):
            holds = fact.name in fired.facts
            self.run.comparison.compare_fact(self, f"part.{fact}", holds, state, {"p": self.position})
        row: Row = yield from steps
        self._compare(self.formulas.by_row[row.id], state, self._map_results(row))
        self.run.comparison.rows.add(row.id)
        return row

    def _map_results(self, row: Row) -> Values:
        machine, at = self.machine, (self.position,)
        real = place(at, part=machine.state, event="none")
        if row.effect in {protocol.START_PART, protocol.STOP_PART}:
            real |= place(at, task=machine.task.kind if machine.task else "none") | place((), wrong_order=False)
        elif row.effect == protocol.RECORD_PART:
            real |= place(at, record=self.find_truth(machine).has_record)
        return real

    def _compare_event(self, state: State) -> str:
        """Compare the end of a task with the model's environment, and return the event of this step."""
        machine, ended = self.machine, self.ended
        self.ended = None
        if machine.task and machine.task.kind == "monitor" and machine._is_overdue():
            return ANSWERS.get(machine.event, "unclear")
        if ended and ended.task.kind != "monitor":
            return self._compare_action(state, ended)
        answer = ANSWERS.get(machine.event, "none")
        if ended and answer != "none":
            truth = place((self.position,), part_runs=ended.after.runs, may_hide=ended.after.has_record)
            self._compare([self.formulas.actions[f"world.monitor_{answer}"]], state.change(truth), {})
        return answer

    def _compare_action(self, state: State, ended: EndedTask) -> str:
        task, at = ended.task, (self.position,)
        if task.problem is None:
            event, results = "done", ["done"]
        elif task.kind == "stop":
            event, results = "failed", ["failed", "refused"]
        else:
            event = "refused" if isinstance(task.problem, StartRefusedError) else "failed"
            results = [event]
        before = place(at, task=task.kind, part_runs=ended.before.runs, record=ended.before.has_record)
        real = place(at, event=event, record=ended.after.has_record)
        if ended.after.runs:  # the model lets a part crash at any moment
            real |= place(at, part_runs=True)
        actions = [self.formulas.actions[f"world.{task.kind}_{result}"] for result in results]
        self._compare(actions, state.change(before), real)
        return event

    def _compare(self, actions: Sequence[Action], state: State, real: Values) -> None:
        self.run.comparison.compare_step(self, actions, state, {"p": self.position}, real)
