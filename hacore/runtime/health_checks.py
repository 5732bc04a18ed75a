"""Repeat the health checks of a real node, each in a thread of its own: see :mod:`hacore.evidence.health`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from hacore.drivers.checks import run_check
from hacore.drivers.services.execution.operation import OperationThread, pause, raise_if_cancelled
from hacore.drivers.services.execution.orphans import Orphans
from hacore.evidence.health import Monitor
from hacore.linux.background_task import BackgroundTask
from hacore.linux.clock import now_s


class HealthChecks:
    """``notify`` gets each service whose health has changed, and must not block."""

    def __init__(self, node: str, home: Path, notify: Callable[[str], None]) -> None:
        # Commands are marked apart from those of workers, so that a kill does not wait for a check that hangs.
        self._node, self._mark, self._notify = node, home / "health", notify
        self._may_have_orphans = True

    def run(self, monitor: Monitor) -> None:
        """Repeat the check until it is cancelled."""
        if self._may_have_orphans and monitor.counter.check.command:
            self._may_have_orphans = False
            BackgroundTask(Orphans(self._mark).end).start()
        thread = OperationThread(self._mark, monitor.sid, partial(self._repeat, monitor))
        monitor.cancel = thread.cancelled.set
        thread.start()

    def _repeat(self, monitor: Monitor) -> None:
        variables = {"HACORE_SID": monitor.part or monitor.sid, "HACORE_NODE_NAME": self._node}
        while True:
            result = run_check(monitor.counter.check, variables)
            raise_if_cancelled()
            if monitor.record(result, now_s()):
                self._notify(monitor.sid)
            pause(monitor.counter.interval_s(now_s()))
