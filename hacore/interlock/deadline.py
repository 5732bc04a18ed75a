"""The deadline at which the watchdog resets a node, as the multiplexer's client knows it."""

from __future__ import annotations

from math import inf

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.watchdog_requests import (
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    ResumeWatchdog,
)


class WatchdogDeadline:
    """An LRM's requests to the multiplexer, and the deadline that results from them."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.at_s = 0.0
        """The last deadline that the multiplexer has accepted."""
        self.was_accepted = False
        """Whether the multiplexer has accepted the last request."""
        self.is_resume_due = False
        """Whether this round must still try to take over the deadline of a client that has vanished."""
        self.may_have_orphan = True
        """Whether the multiplexer may have such a deadline."""
        self._may_have_predecessor = True
        """Whether that deadline may be another LRM's. A request without an answer can leave one of this LRM."""
        self._refusals_s = (0.0, -inf)
        """When the first and the last of the current attempts to open the watchdog were refused."""

    def can_open(self) -> bool | None:
        """Whether the watchdog can be opened; None if the attempts of this process do not show that."""
        first_s, last_s = self._refusals_s
        # A deadline that an earlier client has left causes refusals, too, but resets the node sooner.
        if last_s - first_s >= self._timing.lock_ttl_s:
            return False
        was_opened = self.at_s > 0 and last_s == -inf
        return True if was_opened else None

    @property
    def kill_at_s(self) -> float:
        """When the kill of the services must begin, so that it can end before the deadline."""
        return self.at_s - self._timing.kill_s

    def begin_round(self) -> None:
        self.is_resume_due = self.may_have_orphan

    def open(self, now_s: float) -> RequestGenerator[None]:
        yield from self._set(OpenWatchdog(now_s + self._timing.watchdog_s))
        self.may_have_orphan = not self.was_accepted
        first_s, last_s = self._refusals_s
        is_repeated = now_s - last_s < self._timing.lock_ttl_s
        if self.was_accepted:
            self._refusals_s = (0.0, -inf)
        else:
            self._refusals_s = (first_s if is_repeated else now_s, now_s)

    def resume(self) -> RequestGenerator[None]:
        answer = yield from ask(ResumeWatchdog())
        self.was_accepted = isinstance(answer, Accepted)
        self.may_have_orphan = not self.was_accepted and answer != NO_DEADLINE
        if isinstance(answer, Accepted):
            self.at_s = answer.deadline_s
            if self._may_have_predecessor:
                yield EmitEvent("lrm_resumed", {})
        if not self.may_have_orphan:
            self._may_have_predecessor = False

    def move(self, sent_s: float) -> RequestGenerator[None]:
        """Move the deadline to ``watchdog_s`` after ``sent_s``, the clock before a renewal or extension was sent."""
        yield from self._set(KeepAlive(sent_s + self._timing.watchdog_s))

    def close(self) -> RequestGenerator[None]:
        answer = yield from ask(CloseWatchdog())
        self.was_accepted = isinstance(answer, Accepted)
        self.may_have_orphan = not self.was_accepted

    def _set(self, request: OpenWatchdog | KeepAlive) -> RequestGenerator[None]:
        answer = yield from ask(request)
        self.was_accepted = isinstance(answer, Accepted)
        if self.was_accepted:
            self.at_s = request.deadline_s
            self._may_have_predecessor = False
