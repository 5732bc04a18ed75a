"""Count the votes for the store's quorum in the background, while the master asks for them."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from hacore.core.protocol.requests import Votes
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
        """See :class:`CountVotes`."""
        self._task.start_if_due(COUNT_INTERVAL_S)
        began_s, votes = self._last
        return votes if now_s() - began_s < MAX_COUNT_AGE_S else None

    def _update(self) -> None:
        self._last = now_s(), self._count()
