"""Watch a node and its services while the LRM's rounds continue: exits, health checks and node checks.

The results affect only when and where a service should run. A notice of an exit is no evidence, because only a probe
shows whether the service runs. So a missing or a false notice costs only time.
"""

from __future__ import annotations

import os
import select
import threading
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import convert

from hacore.core.documents.checks import CheckResult
from hacore.core.documents.rules import CheckOfNode
from hacore.core.evidence.health import Monitor
from hacore.core.protocol.job_requests import CollectCheckResults, RunCheck
from hacore.core.protocol.round_requests import Sleep
from hacore.linux.clock import now_s
from hacore.linux.error_log import ErrorLog
from hacore.linux.procfs import open_pidfd
from hacore.linux.tasks import BackgroundTask, Task, drain, start_all
from hacore.services.check_runner import run_check
from hacore.services.execution import OperationThread, pause, raise_if_cancelled
from hacore.services.execution.helper_process import Orphans
from hacore.services.unit import unit_hold
from hacore.services.unit.every_node import run_node_check

HOLD_INTERVAL_S = 60.0
"""How often the hold of a watched unit is created again if it is missing."""


class ExitWatcher:
    """Waits in a thread for the main processes of services. ``notify`` gets the service, and must not block."""

    def __init__(self, notify: Callable[[str], None]) -> None:
        self._notify, self._lock = notify, threading.Lock()
        self._poll: select.epoll | None = None
        self._pidfds: dict[str, dict[int, int]] = {}
        """By watched service, and by process."""

    def watch(self, sid: str, pids: Collection[int]) -> None:
        """Give one notice when any of the processes has exited. These replace the earlier ones of the service.

        Raises OSError, or RuntimeError if no thread can be started.
        """
        if not pids or self._pidfds.get(sid, {}).keys() == {*pids}:
            return
        with self._lock:
            self._close(sid)
            pidfds = self._pidfds[sid] = {}
            try:
                for pid in {*pids}:
                    poll = self._poll = self._poll or self._start()
                    pidfds[pid] = open_pidfd(pid)
                    poll.register(pidfds[pid], select.EPOLLIN)
            except ProcessLookupError:
                self._give_notice(sid)
            except (OSError, RuntimeError):  # otherwise the next call would take the service for watched
                self._close(sid)
                raise

    def forget(self, sid: str) -> None:
        """Stop watching the service."""
        with self._lock:
            self._close(sid)

    def forget_all(self) -> None:
        """Stop watching all services."""
        for sid in [*self._pidfds]:
            self.forget(sid)

    def _start(self) -> select.epoll:
        poll = select.epoll()
        Task("exits", partial(self._run, poll)).start()
        return poll

    def _run(self, poll: select.epoll) -> None:
        while True:
            ready = {pidfd for pidfd, _ in poll.poll()}
            with self._lock:
                for sid in [sid for sid, pidfds in self._pidfds.items() if not ready.isdisjoint(pidfds.values())]:
                    self._give_notice(sid)

    def _give_notice(self, sid: str) -> None:
        self._close(sid)
        self._notify(sid)

    def _close(self, sid: str) -> None:
        for pidfd in self._pidfds.pop(sid, {}).values():
            assert self._poll
            with suppress(FileNotFoundError):  # its registration has failed
                self._poll.unregister(pidfd)  # closing is not enough while a new child has a copy
            os.close(pidfd)


class HealthChecks:
    """Runs health checks. ``notify`` gets each service whose health has changed, and must not block."""

    def __init__(self, node: str, home: Path, notify: Callable[[str], None]) -> None:
        # Commands are marked apart from those of workers, so that a kill does not wait for a check that hangs.
        self._node, self._mark, self._notify = node, home / "health", notify
        self._may_have_orphans = True

    def run(self, monitor: Monitor) -> None:
        """Repeat the check until it is cancelled."""
        if self._may_have_orphans and monitor.counter.check.command:
            self._may_have_orphans = False
            BackgroundTask(Orphans(self._mark).end, "end old checks").start()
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


class CheckRunner:
    """Runs the checks of one node. ``notify`` is called after each run, and must not block."""

    def __init__(self, node: str, notify: Callable[[], None]) -> None:
        self._node = node
        self._notify = notify
        self._errors = ErrorLog("report the end of a check")
        self._prepared: list[Task] = []
        self._results: deque[tuple[str, CheckResult]] = deque()
        self._holds: dict[str, BackgroundTask] = {}
        """By unit."""

    def prepare(self, request: RunCheck) -> None:
        """See :class:`RunCheck`. The run begins with :meth:`start_prepared`."""

        def finish(result: CheckResult) -> None:
            self._results.append((request.name, result))
            with self._errors.catch():  # a second result for this run would end each round with an exception
                self._notify()

        def run() -> None:
            check = convert(request.check, CheckOfNode)
            result = run_node_check(check, {"HACORE_NODE_NAME": self._node})
            if check.unit and result.outcome == "passed":
                self._hold(check.unit)
            finish(result)

        def fail(problem: BaseException) -> None:
            finish(CheckResult("unknown", type(problem).__name__))

        self._prepared.append(Task(f"check {request.name}", run, fail))

    def _hold(self, unit: str) -> None:
        """Have a shutdown stop the unit after hacore, so that it serves until the services that need it have left."""
        task = BackgroundTask(partial(unit_hold.hold, unit, [unit]), f"hold {unit}")
        self._holds.setdefault(unit, task).start_if_due(HOLD_INTERVAL_S)

    def start_prepared(self) -> None:
        """Begin the runs of a round together, so that their number does not delay the next renewal."""
        start_all(self._prepared)
        self._prepared = []

    def collect_results(self, _: CollectCheckResults) -> dict[str, tuple[str, str]]:
        """See :class:`CollectCheckResults`."""
        return {name: (result.outcome, result.reason) for name, result in drain(self._results)}

    def has_news(self, sleep: Sleep) -> bool:
        """Whether a result that is not collected yet ends the sleep. Any thread may call this."""
        return any(sleep.is_ended_by_check(name, result.outcome) for name, result in self._results.copy())
