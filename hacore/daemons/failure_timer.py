"""Measure for how long nodes have been online since their last failures, so that services do not return too early."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from hacore.documents.schema import NodeFailure


class FailureTimer:
    """The timers of one CRM, kept for its whole process run. A timer restarts while its node is not online."""

    def __init__(self) -> None:
        self._timers: dict[NodeFailure, tuple[int, float]] = {}
        """How often the failure has occurred, and since when the node has been online after the last time."""

    def observe(
        self,
        failures: Mapping[str, Mapping[str, int]],
        online: Collection[str],
        now_s: float,
        lasting: Collection[NodeFailure] = (),
    ) -> None:
        """Record the failures of the manager status, which nodes are online now, and which failures still last."""
        timers = {}
        for node, counts in failures.items():
            for sid, count in counts.items():
                failure = NodeFailure(node, sid)
                known_count, since_s = self._timers.get(failure, (0, now_s))
                is_over = known_count == count and node in online and failure not in lasting
                timers[failure] = count, since_s if is_over else now_s
        self._timers = timers

    def find_elapsed(self, wait_s: Callable[[int], float], now_s: float) -> frozenset[NodeFailure]:
        """The failures since which the node has been online for ``wait_s`` of the number of failures."""
        return frozenset(
            failure for failure, (count, since_s) in self._timers.items() if now_s - since_s >= wait_s(count)
        )

    def find_running(
        self, wait_s: Callable[[int], float], online: Collection[str], now_s: float
    ) -> frozenset[NodeFailure]:
        """The failures of online nodes for which ``wait_s`` has not elapsed yet."""
        elapsed = self.find_elapsed(wait_s, now_s)
        return frozenset(failure for failure in self._timers if failure.node in online and failure not in elapsed)
