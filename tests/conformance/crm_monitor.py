"""Map a CRM to the model's fields, and follow its decisions through the model's plans."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cache
from typing import Any
from unittest.mock import patch

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.node_reports import PRESENCE_REPORT
from hacore.core.documents.operator_documents import commands_of
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.lease_requests import CollectLeaseRequests, SendAgreement
from hacore.core.protocol.power_requests import CollectPowerOutcomes, PowerOff
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.table import CompiledTable, DecisionNode, Match, build_tree
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, node_table
from hacore.core.protocol.tables import crm_table as protocol
from hacore.interlock.locks import MANAGER_LOCK_KEY, agent_lock_key, expiry_key
from hacore_lab.sim.node_state import SimProcess
from model_check.language.model import Action
from model_check.models.fields import PLANNED_TABLES
from model_check.models.master_plans import changes_record, relies_on_lock
from tests.conformance.documents import Documents, is_listed
from tests.conformance.formulas import Binding, Index, State, Values, place
from tests.conformance.monitor import ModelRun, Monitor, Step

NODE_CHOICES = {protocol.CHOOSE_NODE_TO_FENCE, protocol.CHOOSE_NODE_POWERED_OFF, protocol.CHOOSE_NODE_TO_POWER_OFF}


@dataclass(frozen=True)
class RecordStep:
    """A step of a service, a node or the disarm request, within one decision."""

    table: str
    match: Match
    case: Any
    requests: Values
    """What operators had requested by then. The model's environment sets these fields, whereas commands do in a run."""

    def bind(self) -> dict[str, str]:
        if self.table != "service":
            return {"n": self.case.node} if self.table == "node" else {}
        record = self.case.new
        return {"s": self.case.sid, "d": record.target or record.node}


@cache
def list_evaluated_facts(table: str, state: str, true_facts: tuple[str, ...]) -> list[tuple[str, bool]]:
    """Return the facts that the master has evaluated on its way to a row, with their values."""
    branch, facts = _build_tree(table, state), []
    while isinstance(branch, DecisionNode):
        value = branch.fact.name in true_facts
        facts.append((f"{table}.{branch.fact}", value))
        branch = branch.if_true if value else branch.if_false
    return facts


_build_tree = cache(lambda table, state: build_tree(TABLES[table].by_state[state]))


def _map_requests(round_state: RoundState) -> Values:
    states = {sid: round_state.get_requested_state(sid) for sid in (*round_state.resources, *round_state.due_stops)}
    handed_over = [s for s, record in round_state.status.services.items() if record.handed_over]
    return {
        "moved_to": {(s,): round_state.resources[s].node for s in handed_over if s in round_state.resources},
        "requested_state": {(s,): state for s, state in states.items()},
        "maintenance_requested": {(n,): True for n in round_state.status.maintenance},
    }


def _map_untouched(power_offs: dict[Index, int], store: Documents) -> Values:
    return {"lock_untouched": {(m, n): store.get_lock_revision(n) == it for (m, n), it in power_offs.items()}}


def _free_locks_last(steps: list[RecordStep]) -> list[RecordStep]:
    """Return the steps in the model's order, in which a lock is freed after the services have used it as evidence."""
    freed = {step.case.node for step in steps if node_table.FREE_LOCK in step.match.row.do}
    late = [step for step in steps if step.table == "node" and step.case.node in freed]
    # A step without an effect may have seen a service in state fence, which is recovered by then in this order.
    return [step for step in steps if step not in late] + [step for step in late if changes_record(step.match.row)]


class CrmMonitor(Monitor):
    """Evidence for fencing comes from the store's history and the devices' answers, not from the CRM's notes."""

    lock_key = MANAGER_LOCK_KEY

    def __init__(self, run: ModelRun, process: SimProcess) -> None:
        super().__init__(run, process)
        self.m = self.node.name
        self.binding = {"m": self.m}
        self._requesters: list[str] = []
        self._count_ends: dict[str, float] = {}
        """By node: the end of the count that the model has last restarted."""
        self._plans: list[Values] = []
        """The model's plans for the latest decision, which the CRM writes in one transaction."""
        self._new_records: Values = {}
        self._decide, self.machine._decide = self.machine._decide, self._follow_decision
        self.apply_event("world.crm_dies")

    def on_answer(self, request: Request[Any], answer: Any) -> None:
        super().on_answer(request, answer)
        if isinstance(request, CollectLeaseRequests) and answer:
            self._requesters, self.now_s = [message.node for message in answer], self.read_clock()
        elif isinstance(request, CollectPowerOutcomes):
            for outcome in answer:
                if outcome.off and outcome.revision == self.run.power_offs.get((self.m, outcome.target)):
                    self.remember(place((self.m, outcome.target), power_off="verified"))

    def map_inputs(self) -> Values:
        own = {at: revision for at, revision in self.run.power_offs.items() if at[0] == self.m}
        return place((self.m,), requester=next(iter(self._requesters), None)) | _map_untouched(own, self.read)

    def _map_expiry(self, n: str) -> Values:
        """Return the fields about the expiry of a lock, as read. The count begins when the lock was really written."""
        lock, revision = self.read.get_lock(n), self.read.get_lock_revision(n)
        age_s = (self.run.sim.unskipped_s - self.run.written_s[revision]) * self.node.clock_rate
        end_s = self.read_clock() - age_s + lock.get("lifetime_s", 0.0)
        reports = [self.read.snapshot[expiry_key(peer)].value or {} for peer in lock.get("peers", ())]
        return {
            **place((n, self.m), count_end=max(end_s, self._count_ends.get(n, end_s))),
            **place((n, self.m), listed=is_listed(self.m, lock.get("peers"))),
            **place((n,), expiry_reported=any(report.get(n) == revision for report in reports)),
            **place((n,), has_grace="grace_s" in lock, grace_end=end_s + lock.get("grace_s", 0.0)),
        }

    def begin_step(self, fired: RowFired) -> Step:
        step = super().begin_step(fired)
        if step.row.effect == protocol.WRITE_CHANGES:
            step.payload = self._new_records, self._plans
        elif step.row.effect == protocol.TAKE_AGENT_LOCK:
            step.payload = dict(self.run.power_offs)
        elif protocol.RESTART_LOCK_COUNT in step.row.do:
            lifetime_s = self.read.get_lock(self._requesters[0]).get("lifetime_s", 0.0)
            durations_s = {"lock_ttl_s": max(lifetime_s, self.durations_s["lock_ttl_s"])}
            step.state = replace(step.state, durations_s=durations_s)
        return step

    def bind_choice(self, step: Step) -> Binding:
        return self.binding if NODE_CHOICES.isdisjoint(step.row.do) else {"m": self.m, "n": self.machine.node_to_fence}

    def compare_results(self, step: Step) -> None:
        actions, n = step.row.do, self.machine.node_to_fence
        if protocol.CHOOSE_CHANGES in actions or protocol.WRITE_CHANGES in actions:  # compared plan by plan
            self.remember(place((self.m,), granted=step.is_granted))
            self.run.comparison.rows.add(step.row.id)
            return
        if protocol.CHOOSE_NODE_TO_FENCE in actions:
            step.state = step.state.change(self._map_expiry(n))
        elif protocol.AGREE in actions:  # the LRM may have sent a new request since the row fired
            step.state = step.state.change({name: self.run.memory[name] for name in ("asked", "agreed")})
        super().compare_results(step)
        if protocol.CHOOSE_NODE_TO_POWER_OFF in actions:
            self.run.power_offs[self.m, n] = self.read.get_lock_revision(n)
        elif protocol.AGREE in actions:
            requester = self._requesters.pop(0)
            self._count_ends[requester] = self.run.memory["count_end"][requester, self.m]
        elif protocol.DROP_LEASE_REQUEST in actions:
            del self._requesters[0]

    def map_results(self, step: Step) -> Values:
        if GRANTED in self.table.facts_of(step.row.target):
            return place((self.m,), granted=step.is_granted)
        if request := step.find(PowerOff)[0]:
            return place((self.m, request.target), power_off="requested")
        if request := step.find(SendAgreement)[0]:
            remaining_s = self.machine.watch.find_remaining_s(
                self.read.snapshot, agent_lock_key(request.peer), self.now_s
            )
            return place((request.peer, self.m), count_end=self.now_s + remaining_s)
        return {}

    # ---------------------------------------------------------------------------------------------- decisions

    def _follow_decision(self, *inputs: Any) -> Any:
        steps: list[RecordStep] = []
        find = CompiledTable.find

        def record(compiled: CompiledTable[Any], state: str, case: Any) -> Match:
            if compiled.table.name not in PLANNED_TABLES:
                return find(compiled, state, case)
            requests = _map_requests(getattr(case, "round_state", case))
            steps.append(RecordStep(compiled.table.name, find(compiled, state, case), case, requests))
            return steps[-1].match

        with patch.object(CompiledTable, "find", record):
            decision = self._decide(*inputs)
        if self.m in self.machine.watch.observations.online:  # otherwise the master abandons its decision
            self._follow_confirmations(decision.confirmed_off)
            self._plans = list(self._compare_plans(steps))
        return decision

    def _follow_confirmations(self, accepted: frozenset[str]) -> None:
        for command in commands_of(self.read.snapshot).queue:
            match command.text.split():
                case ["confirm-off", n, revision] if n in accepted:
                    self.run.power_offs[self.m, n] = int(revision)
                    self.remember(place((self.m, n), power_off="verified"))

    def _compare_plans(self, steps: list[RecordStep]) -> Iterator[Values]:
        """Let the model decide and write each row in turn, on a copy of the documents, and yield its plans."""
        round_state = steps[0].case.round_state
        added = round_state.status.services.keys() - self.read.request_ids.keys()
        self._new_records = {"node_of": {(s,): round_state.original[1][s].node for s in added}}
        state = self.map_state("master.deciding").change(self._new_records)
        state = replace(state, domains={**state.domains, "Service": round_state.status.services})
        for step in _free_locks_last(steps):
            row, binding = step.match.row, {"m": self.m, **step.bind()}
            state = replace(state, values=state.values | step.requests | place((self.m,), crm="master.deciding"))
            state = state.change(self._map_search(step))
            facts = list_evaluated_facts(step.table, row.state, step.match.true_facts)
            agreements = [self.run.comparison.compare_fact(self, *fact, state, binding) for fact in facts]
            if all(agreements):
                self.run.comparison.rows.add(row.id)
            if changes_record(row):
                plan = self._decide_row(row.id, state, binding, do_facts_agree=all(agreements))
                yield plan
                state = state.change(plan)
                state = state.change(state.find_changes(self.formulas.actions[f"crm.master.write {row.id}"], binding))

    def _map_search(self, step: RecordStep) -> Values:
        """Return the nodes that have reported a new service absent, or that the master excuses as lost and ended."""
        if (step.table, step.match.row.state) != ("service", "new"):
            return {}
        sid, excused = step.case.sid, step.case.round_state.find_ended_nodes()
        request_id = self.read.request_ids.get(sid, "")
        reports = {n: PRESENCE_REPORT.read(self.read.snapshot, n).get(request_id) for n in self.run.sim.nodes}
        return {"searched": {(n, sid): report == "absent" or n in excused for n, report in reports.items()}}

    def _decide_row(self, row: str, state: State, binding: Binding, *, do_facts_agree: bool) -> Values:
        action = self.formulas.actions.get(f"crm.master.choose_changes {row}")
        if action is None:
            self.report(f"the model has no step for {row}", state)
            return place((self.m,), plan=row, crm="master.writing", documents_unchanged=True, seen_lock_unchanged=True)
        return self.compare([action], state, binding, {}) if do_facts_agree else state.find_changes(action, binding)

    # ------------------------------------------------------------------------------------------------- writes

    def map_write_inputs(self, step: Step, store: Documents) -> Values:
        inputs = place(
            (self.m,),
            token_current=store.snapshot[MANAGER_LOCK_KEY].revision == step.lock_revision,
            documents_unchanged=store.snapshot[STATUS].revision == step.read.snapshot[STATUS].revision,
            seen_lock_unchanged=self._are_locks_unchanged(step, store),
        )
        power_offs = step.payload if step.row.effect == protocol.TAKE_AGENT_LOCK else self.run.power_offs
        return inputs | _map_untouched(power_offs, store)

    def _are_locks_unchanged(self, step: Step, store: Documents) -> bool:
        """Whether the locks on which the write relies, according to the model, are as they were read."""
        if step.row.effect not in {protocol.WRITE_CHANGES, protocol.TAKE_AGENT_LOCK}:
            return True
        c = self.formulas.context
        relies = relies_on_lock(c, c.symbol("m"), c.symbol("n"))
        plans = step.payload[1] if step.row.effect == protocol.WRITE_CHANGES else [{}]
        changed = [n for n in self.run.sim.nodes if store.get_lock_revision(n) != step.read.get_lock_revision(n)]
        return not any(
            step.state.change(plan).evaluate(relies, {"m": self.m, "n": n}) for plan in plans for n in changed
        )

    def compare_write(self, step: Step, before: Documents, after: Documents) -> None:
        if step.row.effect == protocol.WRITE_CHANGES:
            self._compare_changes(step, after)
            return
        super().compare_write(step, before, after)
        if step.row.effect == HEARTBEAT and step is self.step:
            self._compare_expiry_report(step.state, before, after)

    def _compare_expiry_report(self, state: State, before: Documents, after: Documents) -> None:
        old, new = (store.snapshot[expiry_key(self.m)].value or {} for store in (before, after))
        for n, revision in new.items():
            if old.get(n) != revision and self.m in self.read.get_lock(n).get("peers", ()):
                real = place((n,), expiry_reported=revision == self.read.get_lock_revision(n))
                action = self.formulas.actions["world.peer_reports_expiry"]
                self.compare([action], state.change(self._map_expiry(n)), {"m": self.m, "n": n}, real)

    def _compare_changes(self, step: Step, after: Documents) -> None:
        """Compare the stored documents with the result of the model's writes, one per plan."""
        new_records, plans = step.payload
        state = step.state.change(new_records)
        inputs = {"requested_state", "maintenance_requested", "registered"}
        real = {name: it for name, it in after.values.items() if name not in inputs}
        for plan in plans:
            action, state = self.formulas.actions[f"crm.master.write {plan['plan'][self.m,]}"], state.change(plan)
            changes = self.compare([action], state, self.binding, {})
            self.run.comparison.fields |= changes.keys() & real.keys()
            state = state.change(changes)
        self.run.power_offs = {at: it for at, it in self.run.power_offs.items() if state.get("lock_untouched", *at)}
        rows = [plan["plan"][self.m,] for plan in plans]
        self.compare([Action(f"crm.master.write {rows}", (), (), ())], state, self.binding, real)
