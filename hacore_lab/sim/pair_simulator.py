"""Simulate a pair: two machines whose store needs both members, unless one has taken over.

The real takeover daemon runs on each machine. The documents exist once, because the run fails as soon as a member is
forced that could have other documents. Dropped writes and barriers are only in the model.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from hacore.core.daemons.takeover import (
    AskPeerAgain,
    ObservePair,
    PairObservation,
    PairSettings,
    QueryPeerPower,
    Takeover,
    TakeoverStep,
    confirm_others_off,
)
from hacore.core.documents.schema import PAIR_KEY
from hacore.core.protocol import properties
from hacore.core.protocol.requests import JSON, Committed, Conflict, PowerOff, Request, Transact, Votes
from hacore.core.protocol.table import Action, Row
from hacore.core.protocol.tables import takeover_table as protocol
from hacore_lab.sim.node_links import MAX_STATUS_S, fencing_setting
from hacore_lab.sim.node_state import ANSWER_LATER, Node, SimProcess
from hacore_lab.sim.simulator import RESTART_DELAY_S, Simulator
from hacore_lab.table_stepper import use_table_stepper

WATCH_INTERVAL_S = 0.5
SWITCH_TIMEOUT_S = 20.0
MAX_STEP_S = {protocol.FORCE_MEMBER: 1.7, protocol.RELEASE_MEMBER: 1.7, protocol.REJOIN_STORE: 3.0}
"""The longest durations of the steps that start etcd."""
MAX_OTHER_STEP_S = 0.1


class _BrieflyLoggedTakeover(Takeover):
    """Keeps the row of an idle round out of the log."""

    def announce(self, row: Row, true_facts: tuple[str, ...]) -> Request[None] | None:
        return None if protocol.NOTE_CURRENT in row.do else super().announce(row, true_facts)


@dataclass(eq=False)
class PairMachine:
    """A node's member of the store, its takeover daemon with that daemon's files, and its fence device."""

    node: Node
    daemon: SimProcess | None = None
    is_alone: bool = False
    """The member is the only one that votes."""
    has_learner: bool = False
    has_decision: bool = False
    is_held: bool = False
    noted: PairSettings | None = None
    has_written: bool = False
    """A daemon has written to the store since the node booted."""
    is_rebooting: bool = False
    """Nothing runs, but the device reports on."""

    @property
    def is_serving(self) -> bool:
        return self.node.powered and not (self.is_held or self.has_decision)


class PairSimulator(Simulator):
    """A simulator of two nodes with fence devices, each with a member of the store."""

    def __init__(self, seed: int, **options: Any) -> None:
        super().__init__(seed, **{"nodes": 2, **options})
        self.machines = {name: PairMachine(node) for name, node in self.nodes.items()}
        first, second = self.machines.values()
        self._peers = {first: second, second: first}
        self._tables = options.get("tables")
        self.required_settings = {"fencing": fencing_setting(self.nodes)}
        self.handler.add_handlers({ObservePair: self._observe, QueryPeerPower: self._query, TakeoverStep: self._step})
        self.handler.add_handlers({AskPeerAgain: self._ping})

    def start_cluster(self, services: Mapping[str, str], **settings: JSON) -> None:
        self.write(PAIR_KEY, {"nodes": list(self.nodes)})
        super().start_cluster(services, **self.required_settings | settings)

    def find_store_problem(self) -> str:
        lagging = [name for name, it in self.machines.items() if not (it.noted and self._can_confirm(it))]
        return f"the members of {lagging} are not current" if lagging else ""

    def describe_store(self) -> object:
        """Return the state of the members; or the time, while a daemon counts the silence of its peer."""
        if any(map(self._is_counting, self.machines.values())):
            return self.now
        return [(it.is_alone, it.has_learner, it.noted) for it in self.machines.values()]

    def _is_counting(self, machine: PairMachine) -> bool:
        return machine.noted is not None and machine.noted.is_armed and not self._can_confirm(machine)

    # ------------------------------------------------------------------------------------------------------- store

    def _is_linked(self) -> bool:
        first, second = self.nodes.values()
        return first.can_reach(second) and second.can_reach(first)

    def _can_confirm(self, machine: PairMachine) -> bool:
        peer = self._peers[machine]
        has_quorum = machine.is_alone or (peer.is_serving and not peer.is_alone and self._is_linked())
        return machine.is_serving and has_quorum

    def _is_excluded(self, machine: PairMachine) -> bool:
        peer = self._peers[machine]
        return peer.is_alone and peer.is_serving and self._is_linked()

    def count_votes(self) -> Votes:
        voters = [name for name, machine in self.machines.items() if machine.is_alone] or self.machines
        return Votes(len(voters), {name: 1 for name in voters if self._can_confirm(self.machines[name])})

    def can_reach_store(self, node: Node) -> bool:
        machine = self.machines.get(node.name)
        if machine is None:  # a clone
            return any(map(self._can_confirm, self.machines.values()))
        return not node.store_fails and (self._can_confirm(machine) or self._is_excluded(machine))

    def commit(self, process: SimProcess | None, request: Transact, token: Any = None) -> Committed | Conflict:
        if process and process.alive:
            self.machines[process.node.name].has_written = True
        return super().commit(process, request, token)

    # ----------------------------------------------------------------------------------------- machines and daemons

    def boot(self, name: str) -> None:
        super().boot(name)
        self._start_takeover_daemon(self.machines[name])

    def power_off(self, name: str, reason: str) -> None:
        super().power_off(name, reason)
        machine = self.machines[name]
        if machine.daemon:
            machine.daemon.alive = False
        machine.daemon = machine.noted = None
        machine.is_held = machine.has_written = False
        machine.is_rebooting = reason in {"reboot", "watchdog"}

    def kill(self, process: SimProcess) -> None:
        if process.kind != "takeover":
            super().kill(process)
        elif process.alive:
            self.log(process, "KILLED")
            machine = self.machines[process.node.name]
            process.alive, machine.daemon = False, None
            self.schedule(RESTART_DELAY_S, partial(self._start_takeover_daemon, machine))

    def finish(self, process: SimProcess, result: Any) -> None:
        if process.kind == "takeover":
            self._schedule_round(process)
        else:
            super().finish(process, result)

    def _start_takeover_daemon(self, machine: PairMachine) -> None:
        if machine.node.powered and not machine.daemon:
            takeover = use_table_stepper(_BrieflyLoggedTakeover(self._tables))
            machine.daemon = SimProcess(self.next_number(), "takeover", machine.node, takeover)
            self._schedule_round(machine.daemon)

    def _schedule_round(self, process: SimProcess) -> None:
        process.generator = process.machine.run_steps()
        self.schedule(WATCH_INTERVAL_S, partial(self.answer, process, None))

    # ---------------------------------------------------------------------------------------------------- requests

    def _answer_after(self, process: SimProcess, delay_s: float, perform: Callable[[], object]) -> object:
        self.schedule(delay_s, partial(self.proceed, process, lambda: self.answer(process, perform())))
        return ANSWER_LATER

    def _observe(self, process: SimProcess, _: ObservePair) -> object:
        node, machine = process.node, self.machines[process.node.name]
        has_answers = not (node.store_fails or node.store_refuses or node.loses_answers)
        seen = PairObservation(
            has_decision=machine.has_decision,
            is_held=machine.is_held,
            member_confirms=has_answers and self._can_confirm(machine),
            member_works=machine.is_serving,
            is_excluded=has_answers and self._is_excluded(machine),
            peer_failing_s=self._ping(process),
            has_link=not node.cut_off,
            noted=machine.noted,
        )
        is_timed_out = seen.member_works and not seen.member_confirms
        return self._answer_after(process, self.timing.call_timeout_s if is_timed_out else self.latency_s, lambda: seen)

    def _ping(self, process: SimProcess, _: object = None) -> float | None:
        crm = self._peers[self.machines[process.node.name]].node.daemons.get("crm")
        return 0.0 if crm is not None and not crm.paused and self._is_linked() else None

    def _query(self, process: SimProcess, _: QueryPeerPower) -> object:
        peer = self._peers[self.machines[process.node.name]]
        states = {"on" if peer.node.powered or peer.is_rebooting else "off"}
        if self.rng.choice(self.handler.fence_devices.behaviours) in {"fails", "hangs"}:
            states.clear()
        return self._answer_after(process, self.rng.uniform(0, MAX_STATUS_S), partial(frozenset, states))

    def _step(self, process: SimProcess, request: TakeoverStep) -> object:
        machine = self.machines[process.node.name]
        if request.action == protocol.SWITCH_PEER_OFF:
            until_s = self.read_clock(process.node) + SWITCH_TIMEOUT_S
            self.handler.fence_devices.power_off(process, PowerOff(self._peers[machine].node.name, 0, until_s, []))
            return ANSWER_LATER
        duration_s = self.rng.uniform(0.4, 1) * MAX_STEP_S.get(request.action, MAX_OTHER_STEP_S)
        return self._answer_after(process, duration_s, partial(self._perform, machine, request.action))

    def wake(self, process: SimProcess) -> None:
        if process.kind == "takeover":  # only a fence device wakes this daemon
            self.answer(process, process.power_outcomes.pop().off)
        else:
            super().wake(process)

    def _perform(self, machine: PairMachine, action: Action) -> bool:
        name, peer = machine.node.name, self._peers[machine]
        match action:
            case protocol.NOTE_CURRENT:
                machine.noted = PairSettings.of(self.store.read(("",)), name)
            case protocol.HOLD_MEMBER | protocol.RELEASE_MEMBER:
                machine.is_held = action == protocol.HOLD_MEMBER
            case protocol.RECORD_DECISION | protocol.CLEAR_DECISION:
                machine.has_decision = action == protocol.RECORD_DECISION
            case protocol.FORCE_MEMBER:
                if peer.is_alone:
                    self.checker.fail(properties.ONE_STORE, f"{name} takes over, as {peer.node.name} has done")
                machine.is_held, machine.is_alone, machine.has_learner = False, True, False
            case protocol.CONFIRM_OTHERS_OFF:
                if peer.has_written:
                    self.checker.fail(properties.TRUE_CONFIRMATION, f"{peer.node.name} runs, and has used the store")
                self.commit(None, Transact({}, confirm_others_off(self.store.read(("",)), name)))
            case protocol.REJOIN_STORE:
                if self._is_excluded(machine):  # one attempt adds the learner, and the next one promotes it
                    peer.is_alone = peer.has_learner = not peer.has_learner
                return not peer.is_alone
        return True
