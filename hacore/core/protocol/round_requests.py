"""The requests of each round: for the clocks, for signals, for sleep, and for the trace."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import field

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.job_requests import Outcome, ServiceNews
from hacore.core.protocol.requests import JSON, Request


class Clock(Request[float]):
    """The node's clock, in seconds."""


class WallClock(Request[float]):
    """The time of day, in seconds since 1970. It is shown to operators, and orders two recoveries of a store."""


class PendingSignals(Request[frozenset[str]]):
    """The requests of the init system or an operator to this daemon so far: ``restart``, ``shutdown``, ``reboot``."""


class Sleep(Request[None]):
    """The round is over. Continue at ``until_s``, or when a document below ``wake_on`` is newer than ``since``."""

    until_s: float
    since: int = 0
    wake_on: tuple[str, ...] = ()
    deferred_sids: frozenset[str] = frozenset()
    """The services whose workers need no round at once if they succeed: routine checks, and most jobs of a batch."""
    running_checks: Mapping[str, str] = {}
    """By node check with a run in progress: the outcome that needs no round at once; "" if each one does."""

    def is_ended_by_check(self, name: str, outcome: str) -> bool:
        """Whether this outcome of a node check needs a round at once."""
        return name in self.running_checks and outcome != self.running_checks[name]

    def is_ended_by(self, news: ServiceNews) -> bool:
        """Whether an outcome or a notice needs a round at once. Each round writes to the store."""
        is_success = isinstance(news, Outcome) and news.code == "success"
        return not is_success or news.sid not in self.deferred_sids


class RowDecision(Immutable):
    """A row that changes a service's record, a node's state, the disarm request, a second copy, or a job's wait."""

    row: str
    subject: str
    """The service or node that the row changes; "" for the disarm request."""
    facts: tuple[str, ...]
    """The facts that held, of those that were evaluated to find the row."""


class RowsDecided(Request[None]):
    """A notification without an answer: rows of the copy table or the gate table fired."""

    decided: tuple[RowDecision, ...]


class RowFired(Request[None]):
    """A notification without an answer: a row fired. ``facts`` are the facts of the state that held."""

    row: str
    state: str
    target: str
    facts: tuple[str, ...]
    decisions: tuple[RowDecision, ...] = ()
    """If the row chooses changes of the documents: the rows that led to these changes, in order."""


class EmitEvent(Request[None]):
    """A notification without an answer: an event for logs, notifications and the timeline. No decision uses it."""

    event: str
    fields: Mapping[str, JSON] = field(default_factory=dict)
