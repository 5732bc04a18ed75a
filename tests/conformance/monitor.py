"""Follow one simulated process through the model.

A step of the model is atomic, and a real one is not. So facts are compared on the documents as they were read, a write
when the store applies it, and the other effects when the step ends.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import Clock, RowFired
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact
from hacore.core.protocol.table import FactSource, Row
from hacore.core.protocol.tables import QUORATE
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from model_check.language.model import Action
from model_check.models.rows import skip_internal_states
from tests.conformance.comparison import Comparison, Disagreement
from tests.conformance.documents import DocumentMapper, Documents
from tests.conformance.formulas import Binding, Index, State, Values, load_formulas, merge, place


class ModelRun:
    """The model's side of a simulated run."""

    def __init__(self, sim: Simulator, comparison: Comparison) -> None:
        self.sim, self.comparison = sim, comparison
        self.mapper = DocumentMapper(sim.nodes)
        self.memory: Values = {}
        """What the model's actions have written. It supplies the fields that are not mapped from the real state."""
        self.power_offs: dict[Index, int] = {}
        """By manager and node: the revision of the node's lock before the last power-off or confirmation."""
        self.written_s = {0: 0.0}
        """By revision: when the store has applied the transaction, without skipped time."""

    def read_store(self) -> Documents:
        return self.mapper.map(Snapshot(dict(self.sim.store.documents), self.sim.store.revision))


@dataclass
class Step:
    """A row that has fired, and the requests of its actions."""

    row: Row
    read: Documents
    state: State
    """The state before the step."""
    lock_revision: int
    do_facts_agree: bool = True
    payload: Any = None
    """What the process has chosen to write, which a late write must be compared with."""
    exchanges: list[tuple[Any, Any]] = field(default_factory=list)
    """Requests and their answers."""

    def find(self, *kinds: type) -> tuple[Any, Any]:
        """Return the last request of these kinds and its answer, or None twice."""
        return next((it for it in reversed(self.exchanges) if isinstance(it[0], kinds)), (None, None))

    @property
    def is_granted(self) -> bool:
        return isinstance(self.find(Transact)[1], Committed)


def _drop_facts(action: Action) -> Action:
    """Return the action without the guard that the model builds from the row's facts."""
    in_state, _, *others = action.guards
    return replace(action, guards=(in_state, *others))


class Monitor:
    """Compares the steps of one process. A subclass maps the state of its kind of process."""

    binding: Binding
    lock_key = ""

    def __init__(self, run: ModelRun, process: SimProcess) -> None:
        self.run, self.process, self.machine, self.node = run, process, process.machine, process.node
        self.formulas, self.table = load_formulas(), process.machine.table
        timing = run.sim.timings[self.node.name]
        self.durations_s = {name: getattr(timing, name) for name in ("watchdog_s", "reset_s", "lock_ttl_s", "reboot_s")}
        self.read = run.mapper.map(Snapshot({}, 0))
        self.is_read_fresh = False
        self.now_s = self.read_clock()
        """When the process has last read its clock or received an input."""
        self.lock_revision = -1
        """The revision of the process's lock after its last confirmed write."""
        self.step: Step | None = None
        self._unanswered: list[tuple[Transact, Step]] = []

    def __str__(self) -> str:
        return f"seed {self.run.sim.seed}, {self.run.sim.now:.3f} s, {self.process}"

    # ------------------------------------------------------------------------------------------- the mapping

    def map_inputs(self) -> Values:
        """Return the fields that the environment has set before a step, besides the documents."""
        raise NotImplementedError

    def map_results(self, step: Step) -> Values:
        """Return the real values of fields after a step, besides the documents."""
        raise NotImplementedError

    def map_write_inputs(self, step: Step, store: Documents) -> Values:
        """Return the fields that relate the step to the store, at the moment of its write."""
        raise NotImplementedError

    def bind_choice(self, step: Step) -> Binding:
        """Return the parameters of the step's action."""
        return self.binding

    # ---------------------------------------------------------------------------------------- the comparison

    def read_clock(self) -> float:
        return self.run.sim.read_clock(self.node)

    def make_state(self, values: Values, documents: Documents) -> State:
        nodes = self.run.sim.nodes
        domains: dict[str, Collection[str]] = {"Node": nodes, "Manager": nodes, "Service": documents.request_ids}
        return State(values | documents.values, domains, self.now_s, self.durations_s)

    def map_state(self, name: str) -> State:
        """Return the current state, in which the process is in this state of its table."""
        own = {self.table.name: {tuple(self.binding.values()): name}}
        return self.make_state(self.run.memory | self.map_inputs() | own, self.read)

    def remember(self, changes: Values) -> None:
        self.run.memory = merge(self.run.memory, changes)

    def apply_event(self, name: str) -> None:
        """Let an action of the model's environment happen to this process."""
        state = self.make_state(self.run.memory, self.run.read_store())
        self.remember(state.find_changes(self.formulas.actions[name], self.binding))

    def compare(self, actions: Sequence[Action], state: State, binding: Binding, real: Values) -> Values:
        return self.run.comparison.compare_step(self, actions, state, binding, real)

    def report(self, claim: str, state: State) -> None:
        self.run.comparison.report([Disagreement(claim, state, self.binding, self)])

    def on_answer(self, request: Request[Any], answer: Any) -> None:
        if isinstance(request, RowFired):
            self.begin_step(request)
        elif self.step:
            self._record_exchange(self.step, request, answer)
        elif isinstance(request, Clock | Read):
            self.now_s = self.read_clock()
            if isinstance(answer, Snapshot):
                self.read, self.is_read_fresh = self.run.mapper.map(answer), True

    def _record_exchange(self, step: Step, request: Request[Any], answer: Any) -> None:
        # A clock that is read after the request was sent would give a later deadline than the model's.
        if isinstance(request, Clock) and not step.find(Transact)[0]:
            step.state = replace(step.state, now_s=answer)
        step.exchanges.append((request, answer))
        if isinstance(request, Transact):
            if not isinstance(answer, Committed):
                self._unanswered.append((request, step))
            elif self.lock_key in request.writes:
                self.lock_revision = answer.revision

    def begin_step(self, fired: RowFired) -> Step:
        """Compare the facts on which a row has fired."""
        step = self.step = Step(self.table.by_id[fired.row], self.read, self.map_state(fired.state), self.lock_revision)
        if QUORATE.name in fired.facts and not self.is_read_fresh:
            self.report("QUORATE holds without a read", step.state)
        for fact in self.table.facts_of(fired.state):
            if self.is_read_fresh or fact.source is not FactSource.READ:
                name, value = f"{self.table.name}.{fact}", fact.name in fired.facts
                step.do_facts_agree &= self.run.comparison.compare_fact(self, name, value, step.state, self.binding)
        self.is_read_fresh = False
        return step

    def end_step(self) -> None:
        if step := self.step:
            self.compare_results(step)
        self.step = None

    def compare_results(self, step: Step) -> None:
        """Compare the step with the actions of its row, and let the model take the one that matches."""
        actions = self.formulas.by_row[step.row.id]
        if not actions:
            self.report(f"the model has no step for {step.row.id}", step.state)
            return
        if not step.do_facts_agree:  # a known difference
            actions = list(map(_drop_facts, actions))
        target, _ = skip_internal_states(self.formulas.semantics[self.table.name], self.table, self.machine.state)
        real = place(tuple(self.binding.values()), **{self.table.name: target}) | self.map_results(step)
        self.remember(self.compare(actions, step.state, self.bind_choice(step), real))
        self.run.comparison.rows.add(step.row.id)

    def on_transaction(self, request: Transact, before: Documents, after: Documents | None) -> None:
        """Compare a write that reaches the store, however late. ``after`` is None if the store has rejected it."""
        step = self.step
        if request is not self.process.request:
            step = next(earlier for sent, earlier in reversed(self._unanswered) if sent is request)
        assert step
        values = step.state.values | self.map_write_inputs(step, before)
        state = step.state = replace(self.make_state(values, before), now_s=step.state.now_s)
        for fact in step.row.given:
            name = f"{self.table.name}.{fact}"
            # The model lets any write fail, so the code may check more than the formula.
            if after or not state.evaluate(self.formulas.facts[name].may, self.binding):
                self.run.comparison.compare_fact(self, name, after is not None, state, self.binding)
        if after:
            self.compare_write(step, before, after)

    def compare_write(self, step: Step, before: Documents, after: Documents) -> None:
        self.compare([self.formulas.actions[step.row.id]], step.state, self.binding, after.values)
