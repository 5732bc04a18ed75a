"""Every row of the watchdog table fires, and a passed deadline is final for any behaviour of clients and clocks."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import Clock, EmitEvent
from hacore.core.protocol.tables.watchdog_table import ALL_DEADLINES_AHEAD, WATCHDOG
from hacore.core.protocol.watchdog_requests import (
    NO_DEADLINE,
    Accepted,
    CloseHardware,
    FeedHardware,
    Message,
    OpenHardware,
    Receive,
    Refused,
    Reply,
    SaveDeadlines,
    ShortenTimeout,
)
from hacore.interlock.multiplexer import WatchdogMux
from tests.unit.core.daemons.drive import drive, fired_rows, select

TIMING = Timing()
FED_S = TIMING.feed_s
FEED = FeedHardware(TIMING.hardware_s)
TOLERANT = Timing(pause_s=3.0)
HARDWARE_REQUESTS = (OpenHardware, FeedHardware, ShortenTimeout, CloseHardware)


Requests = list[Request[Any]]


class MuxHarness:
    """A multiplexer with fake hardware and a clock that the test controls."""

    def __init__(self, deadlines: Mapping[int, float] = {}, timing: Timing = TIMING) -> None:
        self.mux = WatchdogMux(timing, deadlines)
        self.now_s = 100.0
        self.can_open = True
        self.pause_s = 0.0
        """How long each request to the hardware takes."""
        self.rows: list[str] = []

    def round(self, message: Message | None = None) -> Requests:
        """Run one round; returns the requests to the hardware and the replies to clients."""

        def answer(request: Request[Any]) -> Any:
            self.now_s += self.pause_s if isinstance(request, HARDWARE_REQUESTS) else 0.0
            return {Receive: message, Clock: self.now_s, OpenHardware: self.can_open}.get(type(request))

        _, asked = drive(self.mux.run_round(), answer)
        self.rows += fired_rows(asked)
        return [each for each in asked if isinstance(each, (Reply, *HARDWARE_REQUESTS))]

    def send(self, verb: str, client: int = 1, ahead_s: float = 10.0) -> Requests:
        return self.round(Message(client, verb, self.now_s + ahead_s if verb in {"open", "keepalive"} else 0.0))

    def advance(self, seconds: float) -> "MuxHarness":
        self.now_s += seconds
        return self

    def until_s(self) -> float:
        """The time until which the multiplexer waits for a message."""
        request = next(self.mux.run_round())
        assert isinstance(request, Receive)
        return request.until_s


def make_armed(*clients: int, ahead_s: float = 10.0) -> MuxHarness:
    harness = MuxHarness()
    for client in clients or (1,):
        harness.send("open", client, ahead_s)
    return harness


def accept_reply(client: int) -> Reply:
    return Reply(client, Accepted())


ACCEPTED = accept_reply(1)


def make_resumed(ahead_s: float = 10.0) -> MuxHarness:
    """A multiplexer that continues with the client of a killed one."""
    return MuxHarness({1: 100.0 + ahead_s})


def make_tolerant() -> MuxHarness:
    return MuxHarness({1: 110.0}, TOLERANT)


def make_slow(*clients: int) -> MuxHarness:
    """A multiplexer that will be paused, beyond all deadlines, whenever it is about to use the hardware."""
    harness = make_armed(*clients) if clients else MuxHarness()
    harness.pause_s = 10.0
    return harness


def is_refused(requests: Requests, client: int = 1) -> bool:
    (reply,) = requests
    return isinstance(reply, Reply) and reply.client == client and isinstance(reply.answer, Refused)


# ---------------------------------------------------------------------------------------------------- every row


def make_vanished() -> MuxHarness:
    harness = make_armed()
    harness.send("gone")
    return harness


def make_long_fed() -> MuxHarness:
    harness = make_tolerant()
    harness.round()
    return harness


def test_every_row_fires_with_the_expected_requests() -> None:
    opened, closed = [OpenHardware(), ACCEPTED], [CloseHardware(), ACCEPTED]
    cases: dict[str, tuple[MuxHarness, Message | None, Sequence[object]]] = {
        "closed.open": (MuxHarness(), Message(1, "open", 110), opened),
        "opening.admit": (MuxHarness(), Message(1, "open", 110), opened),
        "closed.wait": (MuxHarness(), None, []),
        "closed.resume": (make_resumed(), Message(1, "keepalive", 110), [FEED, ACCEPTED]),
        "armed.expire": (make_armed().advance(10.0), None, []),
        "armed.fed_late": (make_slow(1).advance(FED_S), None, [FEED, ShortenTimeout()]),
        "armed.feed": (make_armed().advance(FED_S), None, [FEED]),
        "armed.feed_long": (make_tolerant(), None, [FeedHardware(4.0)]),
        "armed.end_long_timeout": (make_long_fed(), Message(2, "open", 106), [FEED, accept_reply(2)]),
        "armed.admit": (make_armed(), Message(2, "open", 110), [accept_reply(2)]),
        "armed.move_deadline": (make_armed(), Message(1, "keepalive", 120), [ACCEPTED]),
        "armed.close": (make_armed(), Message(1, "close"), closed),
        "closing.done": (make_armed(), Message(1, "close"), closed),
        "armed.remove_client": (make_armed(1, 2), Message(2, "close"), [accept_reply(2)]),
        "armed.client_vanished": (make_armed(), Message(1, "gone"), []),
        "armed.replace_client": (make_vanished(), Message(2, "resume"), [Reply(2, Accepted(110.0))]),
        "armed.wait": (make_armed().advance(FED_S / 2), None, []),
    }
    for row, (harness, message, expected) in cases.items():
        assert harness.round(message) == expected, row
        assert f"watchdog.{row}" in harness.rows
    refusals = "closed.refuse", "opening.late", "opening.fail", "armed.refuse"
    assert {f"watchdog.{row}" for row in (*cases, *refusals)} == set(WATCHDOG.by_id)


@pytest.mark.parametrize(("verb", "ahead_s"), [("open", 0.0), ("open", -1.0), ("keepalive", 9.0), ("close", 0.0)])
def test_refused_request_opens_nothing(verb: str, ahead_s: float) -> None:
    harness = MuxHarness()
    assert is_refused(harness.send(verb, 1, ahead_s))
    assert harness.rows == ["watchdog.closed.refuse"]
    assert harness.mux.deadlines == {}


def test_client_is_refused_if_the_hardware_cannot_be_opened() -> None:
    harness = MuxHarness()
    harness.can_open = False
    opened, *replies = harness.send("open")
    assert opened == OpenHardware()
    assert is_refused(replies)
    assert harness.rows == ["watchdog.closed.open", "watchdog.opening.fail"]
    assert (harness.mux.state, harness.mux.deadlines) == ("closed", {})


def test_client_is_refused_if_its_deadline_passes_while_the_hardware_is_opened() -> None:
    harness = make_slow()
    opened, closed, *replies = harness.send("open")
    assert (opened, closed) == (OpenHardware(), CloseHardware())
    assert is_refused(replies)
    assert harness.rows == ["watchdog.closed.open", "watchdog.opening.late", "watchdog.opening.fail"]
    assert (harness.mux.state, harness.mux.deadlines) == ("closed", {})


@pytest.mark.parametrize(
    ("verb", "client", "ahead_s"),
    [("open", 1, 9.0), ("open", 2, 0.0), ("keepalive", 2, 9.0), ("keepalive", 1, 0.0), ("close", 2, 0.0)],
    ids=[
        "open twice",
        "open too late",
        "keepalive of an unknown client",
        "keepalive too late",
        "close of an unknown client",
    ],
)
def test_invalid_request_changes_nothing(verb: str, client: int, ahead_s: float) -> None:
    harness = make_armed()
    assert is_refused(harness.send(verb, client, ahead_s), client)
    assert harness.rows[-1] == "watchdog.armed.refuse"
    assert harness.mux.deadlines == {1: 110.0}


# ---------------------------------------------------------------------------------------------------- deadlines


@pytest.mark.parametrize("verb", ["keepalive", "close", "open", ""])
def test_no_request_is_accepted_after_a_passed_deadline(verb: str) -> None:
    harness = make_armed(1, 2)
    harness.send("keepalive", 2, 99.0)
    assert harness.advance(10.0).round(Message(3 if verb == "open" else 1, verb, 130.0) if verb else None) == []
    assert (harness.mux.is_finished, harness.mux.public_state) == (True, "expired")


def test_deadline_that_passed_between_two_multiplexers_is_final() -> None:
    harness = make_resumed(ahead_s=0.0)
    assert harness.send("keepalive") == []
    assert harness.mux.is_finished


def test_deadlines_are_saved_before_they_are_confirmed() -> None:
    answers = {Receive: Message(1, "open", 9.0), Clock: 1.0, OpenHardware: True}
    _, asked = drive(WatchdogMux(TIMING).run_round(), lambda request: answers.get(type(request)))
    saved, confirmed = (asked.index(request) for request in (SaveDeadlines({1: 9.0}), ACCEPTED))
    assert saved < confirmed


def test_deadline_may_be_moved_nearer() -> None:
    harness = make_armed()
    assert harness.send("keepalive", 1, 1.0) == [ACCEPTED]
    harness.advance(1.0).round()
    assert harness.mux.is_finished


def test_vanished_client_causes_a_reset() -> None:
    harness = make_armed(1, 2)
    harness.send("gone", 1)
    assert is_refused(harness.send("open", 3), 3)
    assert harness.send("keepalive", 2, 99.0) == [accept_reply(2)]
    assert harness.send("close", 2) == [accept_reply(2)]
    assert harness.mux.state == "armed"
    assert FEED in harness.advance(9.9).round()
    assert harness.advance(0.1).round() == []
    assert harness.mux.is_finished


def test_unknown_client_may_vanish() -> None:
    harness = make_armed()
    assert harness.send("gone", 2) == []
    assert harness.send("open", 3) == [accept_reply(3)]


def test_closed_client_may_disconnect() -> None:
    harness = make_armed(1, 2)
    harness.send("close", 1)
    assert harness.send("gone", 1) == []
    assert harness.send("open", 3) == [accept_reply(3)]


def test_hardware_can_be_opened_repeatedly() -> None:
    harness = MuxHarness()
    for client in (1, 2, 3):
        assert harness.send("open", client) == [OpenHardware(), accept_reply(client)]
        assert harness.send("close", client) == [CloseHardware(), accept_reply(client)]
        harness.advance(100.0)


def test_feeding_comes_before_the_message_and_keeps_its_pace() -> None:
    harness = make_armed()
    assert harness.send("keepalive") == [ACCEPTED]
    assert harness.advance(FED_S).send("keepalive") == [FEED, ACCEPTED]
    assert harness.send("keepalive") == [ACCEPTED]


def test_multiplexer_wakes_for_the_next_feeding_or_deadline() -> None:
    assert make_armed().until_s() == 100.0 + FED_S
    assert make_armed(ahead_s=FED_S / 2).until_s() == 100.0 + FED_S / 2


# ------------------------------------------------------------------------------ any behaviour of clients and clocks


@dataclass(frozen=True)
class ClientEvent:
    """A client's message, or none, and how far the clock advances before each of the next readings."""

    verb: str
    client: int
    ahead_s: float
    steps_s: tuple[float, ...]


client_events = st.builds(
    ClientEvent,
    st.sampled_from(["open", "open", "keepalive", "keepalive", "close", "gone", "nothing", "nothing"]),
    st.integers(1, 3),
    st.sampled_from([-1.0, 0.0, 0.3, 1.0, 3.0, 10.0]),
    st.lists(st.sampled_from([0.0, 0.0, 0.1, FED_S, 1.0, 3.0]), min_size=1, max_size=3).map(tuple),
)


class DeadlineChecker:
    """Runs a script, and checks independently that the hardware is never fed after a passed deadline."""

    def __init__(self, script: list[ClientEvent]) -> None:
        self.mux = WatchdogMux(TIMING)
        self.script = script
        self.now_s = self.clock_read_s = 100.0
        self.deadlines: dict[int, float] = {}
        self.disconnected: set[int] = set()
        self.message: Message | None = None
        self.steps: list[float] = []
        self.hardware_open = self.deadline_passed = False

    def run(self) -> None:
        for event in self.script:
            if self.mux.is_finished:
                return
            self.steps = [*event.steps_s]
            self.message = None
            if event.verb != "nothing" and event.client not in self.disconnected:
                self.message = Message(event.client, event.verb, self.now_s + event.ahead_s)
            if self.message and event.verb == "gone":
                self.disconnected.add(event.client)
            drive(self.mux.run_round(), self.answer)

    def answer(self, request: Request[Any]) -> Any:
        match request:
            case Receive():
                return self.message
            case Clock():
                self.now_s += self.steps.pop(0) if self.steps else 0.0
                self.clock_read_s = self.now_s
                self.deadline_passed |= any(deadline_s <= self.now_s for deadline_s in self.deadlines.values())
                return self.clock_read_s
            case OpenHardware():
                assert not self.hardware_open
                self.hardware_open = True
                return True
            case FeedHardware():
                assert self.hardware_open
                assert not self.deadline_passed
                assert all(deadline_s > self.clock_read_s for deadline_s in self.deadlines.values())
            case ShortenTimeout():
                assert self.deadline_passed
            case CloseHardware():
                assert not self.deadline_passed
                assert self.message is not None
                last_client = {"close": {self.message.client}, "open": set()}  # an open that took too long is undone
                assert {*self.deadlines} == last_client[self.message.verb]
                self.hardware_open = False
            case Reply(answer=Accepted()):
                self._accepted()
        return None

    def _accepted(self) -> None:
        assert not self.deadline_passed
        assert self.message is not None
        if self.message.verb == "close":
            del self.deadlines[self.message.client]
        else:
            assert self.hardware_open
            assert self.message.deadline_s > self.clock_read_s
            assert (self.message.client in self.deadlines) == (self.message.verb == "keepalive")
            assert self.message.verb == "keepalive" or not self.disconnected & {*self.deadlines}
            self.deadlines[self.message.client] = self.message.deadline_s


@settings(max_examples=150)
@given(st.lists(client_events, max_size=25))
def test_hardware_is_never_fed_after_a_passed_deadline(script: list[ClientEvent]) -> None:
    checker = DeadlineChecker(script)
    checker.run()
    assert checker.mux.is_finished == checker.deadline_passed
    assert checker.hardware_open == bool(checker.deadlines)
    assert checker.deadlines == checker.mux.deadlines


def test_long_timeout_is_ended_at_once_if_its_feeding_was_late() -> None:
    harness = make_tolerant()
    harness.pause_s = 3.6
    assert harness.round()[:2] == [FeedHardware(TOLERANT.long_hardware_s), FEED]


class IgnoresExpiryMux(WatchdogMux):
    """Treats every deadline as if it lay in the future."""

    evaluators: ClassVar = {**WatchdogMux.evaluators, ALL_DEADLINES_AHEAD: lambda _: True}


def test_feeding_after_a_passed_deadline_is_detected() -> None:
    script = [ClientEvent("open", 1, 0.3, (0.0,)), ClientEvent("nothing", 1, 0.0, (3.0,))]
    DeadlineChecker(script).run()
    checker = DeadlineChecker(script)
    checker.mux = IgnoresExpiryMux(TIMING)
    with pytest.raises(AssertionError):
        checker.run()


def test_new_multiplexer_assumes_nothing_and_does_not_spin() -> None:
    harness = MuxHarness()
    facts = {fact.name for fact, holds in WatchdogMux.evaluators.items() if holds(harness.mux)}
    assert facts == {"ALL_DEADLINES_AHEAD", "FEED_DUE"}
    harness.round()
    assert harness.until_s() == 100 + FED_S


@pytest.mark.parametrize(
    ("verb", "ahead_s", "is_short"), [("keepalive", 6.5, True), ("keepalive", 7, False), ("gone", 0, False)]
)
def test_long_timeout_ends_before_a_near_deadline_is_accepted(verb: str, ahead_s: float, is_short: bool) -> None:
    harness = make_long_fed()
    assert (FEED in harness.send(verb, 1, ahead_s)) == is_short


def test_only_a_multiplexer_without_clients_answers_that_no_deadline_is_left() -> None:
    assert MuxHarness().send("resume", 2) == [Reply(2, NO_DEADLINE)] != make_armed().send("resume", 2)


def test_resumed_multiplexer_reports_its_clients() -> None:
    _, asked = drive(make_resumed().mux.run_round(), lambda request: 100.0 if isinstance(request, Clock) else None)
    assert [it.fields for it in select(asked, EmitEvent)] == [
        {"clients": [1]},
        {"from": "closed", "to": "armed"},
    ]


def test_deadline_of_a_vanished_client_is_taken_over_once() -> None:
    harness = make_vanished()
    assert harness.send("resume", 2) == [Reply(2, Accepted(110.0))]
    assert is_refused(harness.send("resume", 3), 3)


def test_hardware_is_opened_again_with_the_short_timeout() -> None:
    harness = make_tolerant()
    harness.send("close")
    harness.send("open", 2, 5.0)
    assert harness.round() == []
