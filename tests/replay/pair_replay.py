"""Replay the counterexamples of the takeover table's two models on a simulated pair, with its members of etcd.

The pair works at first. A process that chooses a row which the counterexample has later waits there, before the row's
actions. The models leave open why a machine suspects its peer, leaves or is recovered, so such a row brings its cause.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from hacore.core.membership.etcd_member import HOLD_FILE
from hacore.core.membership.machine_requests import RemovePath, SwitchOff, WriteFile
from hacore.core.protocol import properties
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.table import Table
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.members.fake_systemd import SimMachine
from hacore_lab.sim.members.machine_handlers import MachineHandlers
from hacore_lab.sim.members.machine_simulator import MachineSimulator, Program
from hacore_lab.sim.node_state import ANSWER_LATER, SimProcess
from hacore_lab.sim.simulator_core import MAX_LOG_LINES
from tests.replay.harm_checker import RecordingChecker
from tests.replay.model_steps import ModelStep
from tests.replay.recording_simulator import SEED
from tests.replay.replays import Replay, RunHistory
from tests.simulation.daemons.simulated_machines import PEERS, SERVICES, TIMING, Machines

PATIENCE_S = 150.0
"""How long a machine may need to choose a row: longer than the wait for a stalled peer, and than a turn."""
ACTIONS_S = 20.0
"""How long the actions of a row may take."""
POWER_LAG_S = 8.0
"""From a device's command to the loss of power. It is long, so that two commands can cross."""
_ROW_OF_A_WORKING_PAIR = "takeover.watching.current"
"""A real daemon takes it in each round in which its member confirms a call, so it needs no turn."""


class _PairSimulator(MachineSimulator):
    checker: RecordingChecker
    power_lag_s = POWER_LAG_S, POWER_LAG_S

    def __init__(self, tables: Mapping[str, Table]) -> None:
        super().__init__(SEED, timing=TIMING, tables=tables)
        self.checker = RecordingChecker(self)
        self.faults: list[str] = []
        self.is_disarmed = False
        self.awaited: list[tuple[str, str]] = []
        """The machines and rows of the counterexample's remaining steps."""
        self.waiting: dict[tuple[str, str], SimProcess] = {}
        self.acting: set[SimProcess] = set()
        """The processes that were released, until they choose their next row."""
        self.failing: dict[str, tuple[type, ...]] = {}
        """By machine: the kinds of its requests that fail."""
        self.handlers[RowFired] = partial(self._hold, self.handlers[RowFired])

    def _hold(self, log_row: Callable[..., object], process: SimProcess, fired: RowFired) -> object:
        log_row(process, fired)
        self.acting.discard(process)
        if (process.node.name, fired.row) not in self.awaited:
            return None
        self.waiting[process.node.name, fired.row] = process
        return ANSWER_LATER

    def release(self, name: str, row: str) -> None:
        if process := self.waiting.pop((name, row), None):
            self.acting.add(process)
            self.answer(process)

    def _spawn(self, machine: SimMachine, kind: str, program: Program) -> None:
        def run(host: MachineHandlers) -> Any:
            for request in (RemovePath, SwitchOff, WriteFile):
                host.handlers[request] = partial(self._perform, machine, host.handlers[request])
            return program(host)

        super()._spawn(machine, kind, run)

    def _perform(self, machine: SimMachine, handler: Callable[[Any], object], request: Request[Any]) -> object:
        peer = self.nodes[PEERS[machine.name]]
        is_linked = peer.powered and machine.is_linked(peer)
        if isinstance(request, self.failing.get(machine.name, ())):
            raise OSError(f"{type(request).__name__} fails")
        if isinstance(request, SwitchOff):
            if (is_linked and not peer.is_full) or machine.is_full or self.is_disarmed:
                self.checker.fail(properties.NO_NEEDLESS_TAKEOVER, f"{machine.name} switches {peer.name} off")
        elif isinstance(request, WriteFile) and request.path == HOLD_FILE and not self.faults:
            self.checker.fail(properties.NO_NEEDLESS_TAKEOVER, f"{machine.name} stops its member in a healthy pair")
        return handler(request)

    def switch_off(self, machine: SimMachine) -> None:
        super().switch_off(machine)
        if all(it.is_switched_off for it in self.nodes.values()):
            self.checker.fail(properties.NO_MUTUAL_POWER_OFF, "the machines have switched each other off")


class _ReplayedPair(Machines):
    sim: _PairSimulator

    def __init__(self, tables: Mapping[str, Table], steps: Sequence[ModelStep], *, adds_causes: bool) -> None:
        super().__init__(_PairSimulator(tables), SERVICES, dict(EtcdBackend.timing), 30)
        self._adds_causes = adds_causes
        if adds_causes:  # that model lets a peer return between the choice of its power-off and the command
            self.sim.checker.disabled_properties = frozenset({properties.NO_NEEDLESS_TAKEOVER})
        self._booted: set[str] = set()
        """The machines that are on in the model."""
        first = next((step.parameters["n"] for step in steps if step.event == "a_turn_begins"), 0)
        self._names = sorted(PEERS, reverse=bool(first))  # the first name has the first turn
        self._acting_rows = {row.id for row in tables["takeover"].rows if row.do}
        self.sim.awaited = [(self._name(step), step.row) for step in steps if step.row in self._acting_rows]

    def _name(self, step: ModelStep) -> str:
        return self._names[step.parameters.get("n", 0)]

    def perform(self, step: ModelStep) -> None:
        self.sim.log("replay", step)
        name = self._name(step)
        if step.event:
            self._inject(step.event, name)
            return
        if self._adds_causes:
            self._inject(step.row, name)
        self._await_choice(name)
        if step.row in self._acting_rows:
            self._act(name, step)

    def _await_choice(self, name: str) -> None:
        """Wait until the machine has chosen its next row with actions. Its peer must not miss its turn for that."""
        sim = self.sim
        earlier = {it for it in sim.waiting if it[0] != name}

        def has_chosen() -> bool:
            return not self.nodes[name].powered or any(sim.waiting[it].alive for it in sim.waiting.keys() - earlier)

        if any(it[0] == name for it in sim.awaited) and not has_chosen():
            sim.run(PATIENCE_S, has_chosen)

    def _act(self, name: str, step: ModelStep) -> None:
        sim = self.sim
        sim.awaited.remove((name, step.row))
        fails = step.outcome == "fails" and (name, step.row) in sim.waiting
        if fails:
            sim.faults.append(f"{step.row} fails")
            sim.failing[name] = RemovePath, SwitchOff, WriteFile
        sim.release(name, step.row)
        if self._adds_causes or fails:  # the other model has the end of a power-off as an event
            sim.run(ACTIONS_S, lambda: not any(process.alive for process in sim.acting))
        if fails:
            del sim.failing[name]

    def _inject(self, cause: str, name: str) -> None:
        sim = self.sim
        machine = self.nodes[name]
        match cause:
            case "the_link_is_cut" | "takeover.watching.suspect":
                self.nodes["n1"].unreachable_peers.add("n2")
            case "the_link_returns":
                self.nodes["n1"].unreachable_peers.clear()
            case "a_disk_fails":
                machine.is_full = True
                machine.stop_etcd(sim.now)
            case "the_devices_fail":
                sim.are_devices_cut = True
            case "an_operator_pauses_the_cluster":
                self.disarm()
                sim.run(ACTIONS_S)
                sim.is_disarmed = True
            case "machine_loses_power":
                self._booted.discard(name)
                sim.power_off(name)
            case "machine_boots":
                self._booted.add(name)
                if not sim.faults:
                    return
                self.nodes["n1"].unreachable_peers.clear()
                sim.boot(name)
                sim.run(ACTIONS_S)
            case "takeover.watching.leave":
                sim.shut_down(name, "shutdown")
            case "takeover.watching.recover" | "takeover.watching.recover_old":
                self._recover(machine)
            case _:
                return
        sim.faults.append(cause)

    def _recover(self, machine: SimMachine) -> None:
        """Run `hacore cluster recover`, which needs a store without a quorum."""
        peer = PEERS[machine.name]
        if peer in self._booted:
            self.nodes["n1"].unreachable_peers.add("n2")
        else:
            self.sim.power_off(peer)
        self.sim.boot(machine.name)
        self.sim.recover(machine.name)

    def continue_freely(self) -> None:
        sim = self.sim
        sim.awaited.clear()
        for name, row in [*sim.waiting]:
            sim.release(name, row)
        sim.run(PATIENCE_S)


def _add_failures(steps: Sequence[ModelStep]) -> list[ModelStep]:
    """Return the steps with the failure of each power-off as the outcome of the machine's last row."""
    merged: list[ModelStep] = []
    for step in steps:
        if step.event == "the_request_for_a_power_off_fails":
            last = max(number for number, it in enumerate(merged) if it.row and it.parameters == step.parameters)
            merged[last] = replace(merged[last], outcome="fails")
        else:
            merged.append(step)
    return merged


class PairReplay(Replay):
    """For the model of the store, in which a row needs no cause."""

    adds_causes = True

    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        steps = [step for step in _add_failures(self.steps) if step.row != _ROW_OF_A_WORKING_PAIR]
        steps.sort(key=lambda step: step.event != "an_operator_pauses_the_cluster")  # it needs a store that works
        pair = _ReplayedPair(tables, steps, adds_causes=self.adds_causes)
        for step in steps:
            pair.perform(step)
        pair.continue_freely()
        return RunHistory(pair.sim.faults, pair.sim.checker.harms, pair.sim.format_log(MAX_LOG_LINES))


class TurnReplay(PairReplay):
    """For the model of the turns, which has each cause as an event."""

    adds_causes = False
