"""The base of the CRM and the LRM: rounds, signals, the documents and the heartbeat."""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import Any, ClassVar

from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.progress import LastRound, make_progress_writes, progress_key
from hacore.core.documents.validation import DocumentFilter
from hacore.core.protocol.durations import CallTimeout, Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, Sleep, WallClock
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.store_requests import Committed, Conflict, Snapshot, Transact, Unavailable
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, QUORATE, RESTART_REQUESTED, SHUTDOWN_REQUESTED


class Daemon(StateMachine):
    """A state machine that runs in rounds on a node: the CRM or the LRM."""

    name: ClassVar[str]
    wake_on: ClassVar[tuple[str, ...]]

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(tables)
        self.node = node
        self.timing = timing
        self.signals: frozenset[str] = frozenset()
        self.round_start_s = self.now_s = 0.0
        self.last_busy_s = 0.0
        """When there was last something to do."""
        self.snapshot = Snapshot({}, 0)
        """The last read documents, without their invalid parts."""
        self.read_revision = 0
        """The revision of the last read; newer documents have not been processed yet."""
        self.granted = self.quorate = False
        self.has_written_heartbeat = False
        """Whether another transaction of this round has included the heartbeat."""
        self.completed_s: float | None = None
        """When the last round that has read the documents came to its end."""
        self.documents = DocumentFilter()
        self.call_timeout = CallTimeout(timing, self.get_call_limit_s)
        """For the host, which calls the store."""

    @property
    def turn(self) -> int:
        """The daemon's place when idle daemons take turns: after those whose locks it observes."""
        return 0

    @property
    def is_shutting_down(self) -> bool:
        return "shutdown" in self.signals or "reboot" in self.signals

    def postpones_shutdown(self) -> bool:
        """Whether a shutdown waits for another round. The protocol allows any signal to be late."""
        return False

    def get_call_limit_s(self) -> float:
        """Return the time of the clock after which a slow store is no reason to wait for longer than usual."""
        return inf

    def run_round(self) -> RequestGenerator[Sleep | None]:
        """Run one round. Returns when the next one is due, or None if the daemon has exited."""
        signals = yield from ask(PendingSignals())
        self.round_start_s = yield from ask(Clock())
        is_new_shutdown = bool(signals - {"restart"}) and not self.signals
        is_postponed = is_new_shutdown and self.postpones_shutdown()
        if not is_postponed:
            self.signals = signals
        self.has_written_heartbeat = False
        yield from self.run_steps()
        if self.is_finished:
            return None
        is_idle = self.quorate and self.granted and not is_postponed
        interval_s = self.timing.heartbeat_s if is_idle else self.timing.round_s
        return Sleep(self.round_start_s + interval_s, self.read_revision, self.wake_on)

    def leave_out_invalid(self, snapshot: Snapshot) -> RequestGenerator[Snapshot]:
        """Return the snapshot without the invalid parts of its documents, and report each of these once."""
        before = self.documents.invalid_parts
        valid = self.documents.apply(snapshot)
        if self.documents.invalid_parts != before:
            self.forget_documents()
            for part in self.documents.invalid_parts:
                if part not in before:
                    yield EmitEvent("document_error", {"problem": str(part)})
        return valid

    def forget_documents(self) -> None:
        """Discard what was computed from earlier documents: without their invalid parts, the same revisions differ."""

    def transact(self, writes: dict[str, Any]) -> RequestGenerator[Committed | Conflict | Unavailable]:
        """Write the documents if the row's ``given`` facts hold.

        If one is already known not to hold, no request is sent, and the answer is a Conflict.
        """
        conditions = self.expected_revisions()
        if conditions is None:
            answer: Committed | Conflict | Unavailable = Conflict("known not to hold")
        else:
            answer = yield from ask(Transact(conditions, writes))
        self.granted = isinstance(answer, Committed)
        return answer

    def on_state_change(self, previous_state: str) -> RequestGenerator[None]:
        if not self.is_finished:  # the host reports the exit
            yield EmitEvent("daemon_state", {"from": previous_state, "to": self.public_state})

    evaluators: ClassVar[Evaluators[Any]] = {
        QUORATE: lambda daemon: daemon.quorate,
        GRANTED: lambda daemon: daemon.granted,
        RESTART_REQUESTED: lambda daemon: "restart" in daemon.signals and not daemon.is_shutting_down,
        SHUTDOWN_REQUESTED: lambda daemon: daemon.is_shutting_down,
    }

    @performs(HEARTBEAT)
    def _heartbeat(self) -> RequestGenerator[None]:
        reports = yield from self.make_reports()
        if self.quorate:
            self.completed_s = self.now_s
        if self.has_written_heartbeat and not reports:
            return
        heartbeat = yield from self.make_heartbeat()
        writes = heartbeat | reports
        if not self.is_redundant(writes):
            yield from self.transact(writes)

    def is_redundant(self, writes: Mapping[str, JSON]) -> bool:
        """Whether these writes at the end of a round would show nothing new."""
        return False

    def make_heartbeat(self) -> RequestGenerator[dict[str, JSON]]:
        """Return the node's next heartbeat, and this daemon's progress if that is due, by their keys."""
        at_s = yield from ask(WallClock())
        writes: dict[str, JSON] = {heartbeat_key(self.node): {"by": self.name, "at_s": round(at_s, 1)}}
        if self.completed_s is not None:
            completed_at_s = round(at_s - self.now_s + self.completed_s, 1)
            progress = LastRound(completed_at_s, self.list_unconfirmed(), format=FORMAT)
            writes |= make_progress_writes(self.snapshot, progress_key(self.node, self.name), progress)
        return writes

    def list_unconfirmed(self) -> list[str]:
        """Return :attr:`LastRound.unconfirmed`."""
        return []

    def make_reports(self) -> RequestGenerator[dict[str, JSON]]:
        """Return the documents to write together with a heartbeat."""
        yield from ()
        return {}
