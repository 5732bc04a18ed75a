"""The watchdog multiplexer: the code for the facts and actions of its table."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import watchdog_table as protocol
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


class WatchdogMux(StateMachine):
    """The watchdog multiplexer of one node. A round processes one message, or feeds the hardware, or both.

    ``deadlines`` are those that a killed multiplexer has saved, if this one continues with its clients and hardware.
    """

    table = protocol.WATCHDOG
    name = "watchdog"

    def __init__(
        self, timing: Timing, deadlines: Mapping[int, float] = {}, tables: Mapping[str, Table] | None = None
    ) -> None:
        super().__init__(tables)
        self.timing = timing
        self.deadlines = {**deadlines}
        """The deadline of each admitted client, on the node's clock. Clients that have vanished keep theirs."""
        self.vanished_clients: set[int] = set()
        self.message: Message | None = None
        self.now_s = 0.0
        self.next_feed_s = 0.0
        """When the next feeding is due."""
        self.hardware_open = False
        self.fed_in_round = False
        self.is_timeout_long = False

    def run_round(self) -> RequestGenerator[None]:
        """Run one round. In the final state the process must stay alive and idle, because the hardware is armed."""
        self.message = yield from ask(Receive(self._wait_until_s()))
        self.fed_in_round = False
        yield from self.run_steps()

    def _wait_until_s(self) -> float:
        if self.state == "armed":
            return min(self.next_feed_s, *self.deadlines.values())
        return self.now_s + self.timing.feed_s

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        self.now_s = yield from ask(Clock())

    def on_state_change(self, previous_state: str) -> RequestGenerator[None]:
        yield EmitEvent("watchdog_state", {"from": previous_state, "to": self.public_state})

    def _has_message(self, verb: str, *, admitted: bool) -> bool:
        return (
            self.message is not None
            and self.message.verb == verb
            and (self.message.client in self.deadlines) == admitted
        )

    @property
    def _client(self) -> int:
        return self.message.client if self.message else 0

    evaluators: ClassVar[Evaluators[WatchdogMux]] = {
        protocol.OPEN_REQUESTED: lambda mux: mux._has_message("open", admitted=False),
        protocol.RESUME_REQUESTED: lambda mux: mux._has_message("resume", admitted=False),
        protocol.MOVE_REQUESTED: lambda mux: mux._has_message("keepalive", admitted=True),
        protocol.CLOSE_REQUESTED: lambda mux: mux._has_message("close", admitted=True),
        protocol.CLIENT_VANISHED: lambda mux: mux._has_message("gone", admitted=True),
        protocol.MESSAGE_WAITING: lambda mux: mux.message and mux.message.verb != "gone",
        protocol.CLIENT_LOST: lambda mux: mux.vanished_clients,
        protocol.LAST_CLIENT: lambda mux: set(mux.deadlines) == {mux._client},
        protocol.CLIENTS_LEFT: lambda mux: mux.deadlines,
        protocol.HARDWARE_OPEN: lambda mux: mux.hardware_open,
        protocol.DEADLINE_AHEAD: lambda mux: mux.message and mux.message.deadline_s > mux.now_s,
        protocol.ALL_DEADLINES_AHEAD: lambda mux: mux._all_deadlines_ahead(),
        protocol.ALL_DEADLINES_FAR: lambda mux: mux._all_deadlines_far(),
        protocol.TIMEOUT_LONG: lambda mux: mux.is_timeout_long,
        protocol.FEED_DUE: lambda mux: mux.now_s >= mux.next_feed_s,
        protocol.FED_IN_ROUND: lambda mux: mux.fed_in_round,
    }

    def _all_deadlines_ahead(self) -> bool:
        return all(deadline_s > self.now_s for deadline_s in self.deadlines.values())

    def _all_deadlines_far(self) -> bool:
        requested = [self.message.deadline_s] if self.message and self.message.verb in {"open", "keepalive"} else []
        lead_s = self.timing.long_lead_s
        return lead_s > 0 and all(at_s > self.now_s + lead_s for at_s in (*self.deadlines.values(), *requested))

    @performs(protocol.OPEN_HARDWARE)
    def _open_hardware(self) -> RequestGenerator[None]:
        self.next_feed_s = self.now_s + self.timing.feed_s
        self.is_timeout_long = False
        self.hardware_open = yield from ask(OpenHardware())

    @performs(protocol.FEED_HARDWARE, protocol.FEED_LONG)
    def _feed_hardware(self, action: Action) -> RequestGenerator[None]:
        self.fed_in_round = True
        self.is_timeout_long = action == protocol.FEED_LONG
        timeout_s = self.timing.long_hardware_s if self.is_timeout_long else self.timing.hardware_s
        self.next_feed_s = self.now_s + self.timing.feed_interval_s(timeout_s)
        yield FeedHardware(timeout_s)

    @performs(protocol.SHORTEN_TIMEOUT)
    def _shorten_timeout(self) -> RequestGenerator[None]:
        yield ShortenTimeout()

    @performs(protocol.CLOSE_HARDWARE)
    def _close_hardware(self) -> RequestGenerator[None]:
        self.hardware_open = False
        yield CloseHardware()

    @performs(protocol.REPORT_CLIENTS)
    def _report_clients(self) -> RequestGenerator[None]:
        yield EmitEvent("watchdog_resumed", {"clients": [*self.deadlines]})

    @performs(protocol.ACCEPT)
    def _accept(self) -> RequestGenerator[None]:
        yield SaveDeadlines({**self.deadlines})
        has_resumed = self._has_message("resume", admitted=True)
        answer = Accepted(self.deadlines[self._client]) if has_resumed else Accepted()
        yield Reply(self._client, answer)

    @performs(protocol.REFUSE)
    def _refuse(self) -> RequestGenerator[None]:
        refusal = Refused("the watchdog is armed, or the deadline has passed") if self.deadlines else NO_DEADLINE
        yield Reply(self._client, refusal)

    @performs(protocol.ADMIT_CLIENT, protocol.MOVE_DEADLINE)
    def _note(self, _: object) -> None:
        if self.message:
            self.deadlines[self.message.client] = self.message.deadline_s

    @performs(protocol.REPLACE_CLIENT)
    def _replace_client(self) -> None:
        vanished = min(self.vanished_clients)
        self.vanished_clients.remove(vanished)
        self.deadlines[self._client] = self.deadlines.pop(vanished)

    @performs(protocol.REMOVE_CLIENT)
    def _remove_client(self) -> None:
        del self.deadlines[self._client]

    @performs(protocol.BLOCK_RENEWAL)
    def _block_renewal(self) -> None:
        self.vanished_clients.add(self._client)
