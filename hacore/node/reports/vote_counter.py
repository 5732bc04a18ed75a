"""Count the votes for the store's quorum in the background, while the master asks for them."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from hacore.core.protocol.store_requests import Votes
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask

COUNT_INTERVAL_S = 3.0
MAX_COUNT_AGE_S = 15.0
"""From the begin of a count. That is enough for two counts in which two members do not answer."""


class VoteCounter:
    """Keeps the last result of ``count``, which may wait or fail."""

    def __init__(self, count: Callable[[], Votes]) -> None:
        self._count = count
        self._last: tuple[float, Votes | None] = -inf, None
        self._task = BackgroundTask(self._update, "votes")

    def get_recent(self) -> Votes | None:
        """See :class:`CountVotes`. Raises RuntimeError without a thread, which ends the CRM."""
        self._task.start_if_due(COUNT_INTERVAL_S)
        # A master whose machine was out of processes spared its own node for ever. The next master can count.
        if not self._task.has_started:
            raise RuntimeError("no thread can be started to count the votes")
        began_s, votes = self._last
        return votes if now_s() - began_s < MAX_COUNT_AGE_S else None

    def _update(self) -> None:
        self._last = now_s(), self._count()
