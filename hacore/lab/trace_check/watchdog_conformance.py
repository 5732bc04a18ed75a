"""Check a multiplexer's process run against the requests of its clients.

The multiplexer cannot be replayed, because its reads of the clock are not recorded. But the messages and the rows
determine which clients are admitted, and thus the facts about them. The time that a row used lies between the message
and the row.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from hacore.protocol.catalog import TABLES
from hacore.protocol.properties import CLIENT_CONFORMANCE
from hacore.protocol.table import Row
from hacore.trace.format import ROUNDING_S
from hacore.trace.reader import Line, ProcessRun, TraceProblem

CLIENT_FACTS = frozenset(
    {
        "OPEN_REQUESTED",
        "RESUME_REQUESTED",
        "MOVE_REQUESTED",
        "CLOSE_REQUESTED",
        "CLIENT_VANISHED",
        "MESSAGE_WAITING",
        "CLIENT_LOST",
        "LAST_CLIENT",
    }
)


class ClientTracker:
    """Tracks the admitted clients and the last message."""

    def __init__(self) -> None:
        self.admitted: dict[int, float | None] = {}
        """The deadline of each client; None if an earlier multiplexer has accepted it."""
        self.vanished: set[int] = set()
        self.message: dict[str, Any] | None = None
        self.message_line: Line | None = None
        self.state = self.reported_state = _public_state(TABLES["watchdog"].initial)

    def facts(self) -> set[str]:
        """Return the facts of :data:`CLIENT_FACTS` that hold."""
        facts = {"CLIENT_LOST"} if self.vanished else set[str]()
        client = self.message["client"] if self.message else 0
        if self.admitted.keys() == {client}:
            facts.add("LAST_CLIENT")
        if self.message:
            asks = {
                (False, "open"): "OPEN_REQUESTED",
                (False, "resume"): "RESUME_REQUESTED",
                (True, "keepalive"): "MOVE_REQUESTED",
                (True, "close"): "CLOSE_REQUESTED",
            }
            asks[True, "gone"] = "CLIENT_VANISHED"
            facts |= {asks[key] for key in [(client in self.admitted, self.message["verb"])] if key in asks}
            facts |= {"MESSAGE_WAITING"} if self.message["verb"] != "gone" else set()
        return facts

    def check_line(self, line: Line) -> Iterator[TraceProblem]:
        message = line.answer("Message") if line.request == "Receive" else None
        if message is not None:
            if self.message and "MESSAGE_WAITING" in self.facts():
                yield TraceProblem.at(
                    CLIENT_CONFORMANCE, "a new message, but the previous one was not processed", line, *self._evidence()
                )
            if self.reported_state != self.state:
                yield TraceProblem.at(
                    CLIENT_CONFORMANCE, f"a new message, but state {self.state} was not reported", line
                )
            self.message, self.message_line, self.reported_state = message, line, self.state
        elif line.fields.get("event") == "watchdog_state":
            if line.fields["about"] != {"from": self.reported_state, "to": self.state}:
                yield TraceProblem.at(CLIENT_CONFORMANCE, "a change of state is reported that no row has made", line)
            self.reported_state = self.state
        elif line.fields.get("event") == "watchdog_resumed":
            self.admitted |= dict.fromkeys(line.fields["about"]["clients"])
        elif line.row in TABLES["watchdog"].by_id:
            yield from self._check_row(line)
        elif line.request == "Reply" and self.message_line:
            yield from self._check_reply(line, self.message_line.answer("Message"))

    def _check_reply(self, line: Line, message: dict[str, Any]) -> Iterator[TraceProblem]:
        accepted, deadline_s = line.fields["reply"].get("Accepted"), self.admitted.get(message["client"])
        if message["verb"] == "resume" and accepted and deadline_s not in {None, accepted["deadline_s"]}:
            text = f"a client resumes with the deadline {accepted['deadline_s']:.3f} instead of {deadline_s:.3f}"
            yield TraceProblem.at(CLIENT_CONFORMANCE, text, line, *self._evidence())
        if line.fields["client"] != message["client"]:
            yield TraceProblem.at(
                CLIENT_CONFORMANCE,
                f"a reply to client {line.fields['client']}, which did not send the last message",
                line,
                *self._evidence(),
            )

    def _evidence(self) -> list[Line]:
        return [self.message_line] if self.message_line else []

    def _check_row(self, line: Line) -> Iterator[TraceProblem]:
        table = TABLES["watchdog"]
        row, recorded = table.by_id[line.row], set(line.fields["facts"])
        used = {fact.name for fact in table.facts_of(row.state)}
        for fact in sorted(used & CLIENT_FACTS & (recorded ^ self.facts())):
            yield TraceProblem.at(
                CLIENT_CONFORMANCE, f"{fact} {'did not hold' if fact in recorded else 'held'}", line, *self._evidence()
            )
        if "DEADLINE_AHEAD" in used and self.message and self.message_line:
            deadline, ahead = self.message["deadline_s"], "DEADLINE_AHEAD" in recorded
            if (deadline > line.t + ROUNDING_S and not ahead) or (
                deadline < self.message_line.t - ROUNDING_S and ahead
            ):
                yield TraceProblem.at(
                    CLIENT_CONFORMANCE,
                    f"the deadline {deadline:.3f} {'had passed' if ahead else 'had not passed'}",
                    line,
                )
        elif "DEADLINE_AHEAD" in recorded:
            yield TraceProblem.at(CLIENT_CONFORMANCE, "no message has a deadline", line)
        self._record_actions(row)

    def _record_actions(self, row: Row) -> None:
        self.state = _public_state(row.target)
        client = self.message["client"] if self.message else 0
        for action in row.do:
            if action.name in {"ADMIT_CLIENT", "MOVE_DEADLINE"} and self.message:
                self.admitted[client] = self.message["deadline_s"]
            elif action.name == "REPLACE_CLIENT" and self.vanished:
                replaced = min(self.vanished)
                self.vanished.remove(replaced)
                self.admitted[client] = self.admitted.pop(replaced, None)
            elif action.name == "REMOVE_CLIENT":
                self.admitted.pop(client, None)
            elif action.name == "BLOCK_RENEWAL":
                self.vanished.add(client)
        if row.ends_round:
            self.message = None


def _public_state(state: str) -> str:
    return TABLES["watchdog"].states_by_name[state].public_name


def check_watchdog_mux(process_run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield what does not follow from the clients' requests in a multiplexer's process run."""
    clients = ClientTracker()
    if process_run.daemon == "watchdog" and process_run.has_start:
        for line in process_run.lines:
            yield from clients.check_line(line)
