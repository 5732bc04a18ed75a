"""The hardware resets the node in time after each confirmed deadline, however the multiplexer is paused or killed.

Without such faults, it resets the node only after a deadline.
"""

from collections.abc import Sequence
from math import inf

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.watchdog_requests import (
    Accepted,
    CloseHardware,
    FeedHardware,
    Message,
    OpenHardware,
    Receive,
    Reply,
    SaveDeadlines,
    ShortenTimeout,
)
from hacore.interlock.multiplexer import WatchdogMux
from tests.unit.core.daemons.faulty_host import Fault, FaultyHost, ProcessEndedError, fault_lists, run_random_histories

MIN_WAIT_S = 0.125
"""Time passes even if the multiplexer never sleeps. All durations are multiples of this, so sums are exact."""
FAULTS = fault_lists(
    points=("FeedHardware", "FeedHardware", "SaveDeadlines", "Reply", "OpenHardware", "CloseHardware"),
    events=("", "", "kill_process"),
    pauses_s=(0.0, 1.0, 1.375, 3.375),
    round_length=8,
)


class MuxMachine(FaultyHost):
    """The clients of a multiplexer, its hardware, and the main process that restarts it."""

    def __init__(self) -> None:
        super().__init__()
        self.timing = Timing()
        self.last_client = 0
        self.message: Message | None = None
        self._boot()
        self.handlers |= {
            Receive: self._receive,
            Reply: self._reply,
            SaveDeadlines: self._save,
            OpenHardware: self._open,
            FeedHardware: self._feed,
            # A pause before this request is a known gap: docs/risks.md#a-watchdog-that-resets-late-or-never
            ShortenTimeout: lambda _: None,
            CloseHardware: self._close,
        }

    def _boot(self) -> None:
        self.reset_at_s = inf
        self.deadlines: dict[int, float] = {}
        """The deadlines on which clients rely. A request without an answer may have taken effect."""
        self.saved: dict[int, float] = {}
        self.saved_before: dict[int, float] = {}
        self.vanished: set[int] = set()
        self.is_disturbed = bool(self.faults)

    @initialize(pause_s=st.sampled_from([3.0, 0.0]))
    def start(self, pause_s: float) -> None:
        self.timing = Timing(pause_s=pause_s)
        self.mux = WatchdogMux(self.timing)

    @rule(
        verb=st.sampled_from(["open", "open", "keepalive", "keepalive", "close", "gone", "resume"]),
        choice=st.integers(0, 1),
        ahead_s=st.sampled_from([12.0, 7.0, 4.0, 0.5, 0.0]),
        idle_rounds=st.sampled_from([0, 1, 1, 5, 30]),
        faults=FAULTS,
    )
    def send(
        self, verb: str, ahead_s: float = 12.0, idle_rounds: int = 1, faults: Sequence[Fault] = (), choice: int = 0
    ) -> None:
        """Send a message of a new client, or of the connected one with the index ``choice``."""
        self.faults += faults
        self.is_disturbed |= bool(faults)
        self.last_client += 1
        client, connected = self.last_client, sorted(self.deadlines.keys() - self.vanished)
        if connected and verb not in {"open", "resume"}:
            client = connected[choice % len(connected)]
            if verb == "keepalive":
                self.deadlines[client] = max(self.deadlines[client], self.now_s + ahead_s)
            elif verb == "close":
                del self.deadlines[client]
            else:
                self.vanished.add(client)
        self._run_round(Message(client, verb, self.now_s + ahead_s))
        for _ in range(idle_rounds):
            self._run_round(None)

    def _run_round(self, message: Message | None) -> None:
        self.message = message
        try:
            self.serve(self.mux.run_round())
            if self.mux.is_finished:
                self.wait(self.reset_at_s - self.now_s)
        except ProcessEndedError:
            self.mux = WatchdogMux(self.timing, self.saved)
            for client in sorted(self.vanished & self.saved.keys()):
                self._run_round(Message(client, "gone"))

    def check_safety(self) -> None:
        latest_s = min(self.deadlines.values(), default=inf) + 2 * self.timing.hardware_s
        assert self.reset_at_s <= latest_s, "the node may outlive a deadline"

    def wait(self, duration_s: float) -> None:
        super().wait(duration_s)
        if self.now_s >= self.reset_at_s:
            is_due = min(self.deadlines.values(), default=inf) <= self.reset_at_s
            assert is_due or self.is_disturbed, "a healthy node is reset"
            self._boot()
            raise ProcessEndedError

    def _receive(self, request: Receive) -> Message | None:
        if self.message is None:
            self.wait(max(MIN_WAIT_S, request.until_s - self.now_s))
        return self.message

    def _reply(self, request: Reply) -> None:
        assert self.message is not None
        assert request.client == self.message.client
        if not isinstance(request.answer, Accepted):
            return
        if self.message.verb in {"open", "keepalive"}:
            self.deadlines[request.client] = self.message.deadline_s
        elif self.message.verb == "resume":
            replaced = self.vanished & self.saved_before.keys() - self.saved.keys()
            assert len(replaced) == 1, "the new client must replace one that has vanished"
            self.deadlines[request.client] = request.answer.deadline_s
            assert request.answer.deadline_s <= self.deadlines.pop(replaced.pop()), "a resumed deadline is extended"

    def _save(self, request: SaveDeadlines) -> None:
        self.saved_before, self.saved = self.saved, dict(request.deadlines)

    def _open(self, _: OpenHardware) -> bool:
        if self.reset_at_s < inf:
            return False
        self.reset_at_s = self.now_s + self.timing.hardware_s
        return True

    def _feed(self, request: FeedHardware) -> None:
        assert self.reset_at_s < inf, "closed hardware is fed"
        self.reset_at_s = self.now_s + request.timeout_s

    def _close(self, _: CloseHardware) -> None:
        self.reset_at_s, self.saved = inf, {}


@pytest.mark.thorough
@pytest.mark.hypothesis
def test_node_is_reset_in_time_and_only_after_a_deadline() -> None:
    run_random_histories(MuxMachine)


@pytest.fixture
def host() -> MuxMachine:
    host = MuxMachine()
    host.start(pause_s=3.0)
    host.send("open")
    return host


def test_near_deadline_of_a_second_client_resets_the_node(host: MuxMachine) -> None:
    host.send("open", ahead_s=0.5, idle_rounds=30)
    assert not host.deadlines


def test_pause_before_a_feeding_near_the_deadline_resets_the_node(host: MuxMachine) -> None:
    host.send("keepalive", ahead_s=4.0, idle_rounds=0)
    host.send("keepalive", ahead_s=4.0, faults=[Fault("FeedHardware", pause_s=3.375)])
    assert not host.deadlines


def test_deadline_of_a_vanished_client_outlasts_the_multiplexer_and_other_clients(host: MuxMachine) -> None:
    deadlines = dict(host.deadlines)
    host.send("open")
    host.send("gone", faults=[Fault("Receive", "kill_process")])
    host.send("close", idle_rounds=15)
    assert host.deadlines == deadlines
    host.send("resume")
    assert host.deadlines == {host.last_client: min(deadlines.values())}
