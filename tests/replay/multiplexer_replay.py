"""Replay the counterexamples of the multiplexer's model with the real multiplexer and the simulator's hardware.

The replay plays the clients. The multiplexer is paused as in the model: while it waits for a message, before a row,
and between a row and its effect.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from typing import Any

from msgspec.structs import force_setattr

from hacore.core.protocol import durations, properties
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.table import Table
from hacore.core.protocol.watchdog_requests import Accepted, CloseHardware, Message, Receive, Reply, ShortenTimeout
from hacore.interlock.multiplexer import WatchdogMux
from hacore_lab.sim.node_state import ANSWER_LATER, Node, SimProcess
from model_check.models.multiplexer import MultiplexerModel
from tests.replay.model_steps import ModelStep
from tests.replay.recording_simulator import RecordingSimulator
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import StepBegins, SteppedMachine

TICK_S = 100.0
STEP_S = 0.01
# The model lets the multiplexer act in the tick in which the hardware expires, and counts a reset in the last tick as
# late. So the hardware's timeouts are a little longer than in the model, and the clients' a little shorter.
HARDWARE_SLACK_S = 1.0
DEADLINE_SLACK_S = 10.0
_VERBS = {"opens": "open", "resumes": "resume", "moves": "keepalive", "closes": "close", "vanishes": "gone"}


class _SteppedMux(SteppedMachine, WatchdogMux):
    pass


def _make_timing(model: MultiplexerModel, *, has_own_lead: bool) -> Timing:
    timing = Timing()
    force_setattr(timing, "hardware_s", model.hardware.ticks * TICK_S + HARDWARE_SLACK_S)
    force_setattr(timing, "long_hardware_s", model.long_hardware.ticks * TICK_S + HARDWARE_SLACK_S)
    force_setattr(timing, "feed_s", timing.feed_interval_s(timing.hardware_s))
    force_setattr(timing, "reset_s", durations.reset_s(timing))
    lead_s = durations.long_lead_s(timing) if has_own_lead else model.long_lead.ticks * (TICK_S + STEP_S)
    force_setattr(timing, "long_lead_s", lead_s)
    return timing


class _MultiplexerSimulator(RecordingSimulator):
    """One node that runs only its multiplexer. The contract is judged by the answers that the clients get."""

    def __init__(self, model: MultiplexerModel, timing: Timing, tables: Mapping[str, Table]) -> None:
        super().__init__(nodes=1, timing=timing, tables=tables, mux=_SteppedMux)
        self.daemon_factories = {"mux": self.daemon_factories["mux"]}
        self.model = model
        self.node = self.nodes["n1"]
        self.ticks = 0
        self.unread: dict[int, Message] = {}
        """By client: the message that it has sent, until the multiplexer receives it."""
        self.accepted_s: dict[int, float] = {}
        """By client: the deadline on which it relies."""
        self.pause_point: Request[Any] | None = None
        """The request at which the multiplexer waits."""
        self.was_disturbed = False
        """Whether the multiplexer has missed a tick, or the node's processes were killed."""
        self.has_ended_round = True
        self.timeout_s = 0.0
        """The timeout with which the hardware was last fed."""
        self.boot(self.node.name)
        self.node.is_defective = True  # the run ends with the reset
        self.run(1.0)

    @property
    def mux(self) -> SimProcess | None:
        return self.node.daemons.get("mux")

    def handle(self, process: SimProcess, request: Request[Any]) -> object:
        match request:
            case Receive() | StepBegins() | RowFired():
                self.has_ended_round |= isinstance(request, Receive)
                self.pause_point = request
                return ANSWER_LATER
            case ShortenTimeout():
                return self._feed(process, self.model.shortest.ticks * TICK_S + HARDWARE_SLACK_S)
            case Reply(client, Accepted()):
                self._note_acceptance(process.machine, client)
            case CloseHardware():
                self._note_close(process.machine)
        return super().handle(process, request)

    # ------------------------------------------------------------------------------------------------------- steps

    def perform(self, step: ModelStep) -> None:
        self.log("replay", step)
        if step.event:
            self.faults.append(step.event)
            self._perform_event(step)
        elif step.outcome:
            self._pass(RowFired)
        else:
            self._pass(RowFired)
            self._pass(StepBegins)
            if "pending_row" not in step.changes:
                self._pass(RowFired)
        if step.row and "listening" in step.changes:
            self._end_round()
        self.run(STEP_S)

    def _perform_event(self, step: ModelStep) -> None:
        client = step.parameters.get("k", 0) + 1
        match step.event.split("_"):
            case "client", verb:
                deadline_s = self.read_clock(self.node) + self.model.watchdog.ticks * TICK_S - DEADLINE_SLACK_S
                self.unread[client] = Message(client, _VERBS[verb], deadline_s)
            case "message", "arrives":
                self._end_round()
                self._pass(Receive, self.unread.pop(client, None))
            case "no", "message", "arrives":
                self._end_round()
                self._pass(Receive)
            case "time", "passes":
                self._pass_tick()
            case "watchdog", "dies" if self.mux:
                self._restart_multiplexer(self.mux)
            case "node", "dies" if self.mux:  # the kernel closes the hardware, and feeds it once more
                self.was_disturbed = True
                self._feed(self.mux, self.timeout_s)
                self.node.saved_deadlines.clear()
                self._restart_multiplexer(self.mux)

    def _pass(self, kind: type, answer: object = None) -> None:
        """Let the multiplexer continue to its next pause, if it waits at this kind of request."""
        if self.mux and isinstance(self.pause_point, kind):
            self.pause_point = None
            try:
                self.answer(self.mux, answer)
            except TypeError as problem:  # a wrong table can lead to a state that the code does not provide for
                self.checker.fail(properties.TABLE_CONFORMANCE, f"the multiplexer has crashed: {problem}")
                self._restart_multiplexer(self.mux)

    def _restart_multiplexer(self, mux: SimProcess) -> None:
        self.pause_point = None
        self.kill(mux)
        self.run(1.0)

    def _end_round(self) -> None:
        while self.mux and isinstance(self.pause_point, StepBegins | RowFired):
            self._pass(type(self.pause_point))

    def _pass_tick(self) -> None:
        self.was_disturbed |= not (self.has_ended_round and isinstance(self.pause_point, Receive))
        self.has_ended_round = False
        self.ticks += 1
        self.run(self.ticks * TICK_S + 1.0 - self.now)
        self._check_reset_in_time()

    def run_until_reset(self) -> None:
        """Let the multiplexer run in time, while no client moves its deadline."""
        for _ in range(self.model.watchdog.ticks + self.model.reset.ticks + 1):
            self._end_round()
            self._pass(Receive)
            self._end_round()
            self._pass_tick()

    # ------------------------------------------------------------------------------------------------ the contract

    def _note_acceptance(self, mux: WatchdogMux, client: int) -> None:
        assert mux.message
        if not self.node.armed and mux.message.verb != "close":
            self.checker.fail(properties.STAYS_ARMED, f"client {client} is accepted without the hardware")
        if self.accepted_s.get(client, inf) <= mux.now_s:  # it relies on the reset by now
            return
        if mux.message.verb == "close":
            self.accepted_s.pop(client, None)
        else:
            self.accepted_s[client] = mux.message.deadline_s

    def _note_close(self, mux: WatchdogMux) -> None:
        closing = mux.message.client if mux.message else 0
        for client, deadline_s in self.accepted_s.items():
            if client != closing or deadline_s <= mux.now_s:
                self.checker.fail(properties.STAYS_ARMED, f"the hardware is disarmed, but client {client} relies on it")

    def _feed(self, mux: SimProcess, timeout_s: float) -> None:
        super()._feed(mux, timeout_s)
        is_shortened = timeout_s < self.timing.hardware_s
        self.timeout_s = timeout_s
        if not (is_shortened or self.was_disturbed) and self._find_first_deadline_s() <= mux.machine.now_s:
            self.checker.fail(properties.LAST_DEADLINE_COUNTS, "the hardware is fed after the accepted deadline")

    def _find_first_deadline_s(self) -> float:
        return min(self.accepted_s.values(), default=inf)

    def _check_reset_in_time(self) -> None:
        late_s = self.read_clock(self.node) - self._find_first_deadline_s()
        if self.node.powered and late_s > self.timing.reset_s:
            self.checker.fail(properties.RESET_IN_TIME, f"the node runs {late_s:.0f} s after a deadline")

    def reset(self, node: Node) -> None:
        self._check_reset_in_time()
        if not self.was_disturbed and self.read_clock(node) < self._find_first_deadline_s():
            self.checker.fail(properties.NO_EARLY_RESET, "the node is reset before any deadline")
        self.power_off(node.name, "watchdog")


@dataclass
class MultiplexerReplay(Replay):
    model: MultiplexerModel

    def _run(self, tables: Mapping[str, Table], *, is_wrong: bool) -> RunHistory:
        sim = _MultiplexerSimulator(self.model, _make_timing(self.model, has_own_lead=not is_wrong), tables)
        for step in self.steps:
            sim.perform(step)
        sim.run_until_reset()
        return sim.get_history()
