"""Find out whether new services of other nodes run on this one, without changing anything.

A service may have been left running when it was removed, or started by hand or by systemd. Each check runs in a thread
of its own, while the LRM's rounds continue.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from hacore.daemons.assignments import MAX_WORKERS
from hacore.drivers.services import ServiceError, create_driver
from hacore.drivers.services.execution import OperationThread, helper_process, raise_if_cancelled
from hacore.evidence.verdicts import UNKNOWN, judge
from hacore.linux.tasks import drain
from hacore.operations.driver import Member
from hacore.operations.searches import CopySearch, is_present, shows_copy
from hacore.protocol.requests import FindCopies, FindServices, Job, Outcome, StopCopy
from hacore.reports.collectors import make_problem
from hacore.runtime.workers import Workers


class ServiceFinder:
    """Checks services in the background. ``wake`` is set when a check has finished."""

    def __init__(self, workers: Workers, wake: threading.Event) -> None:
        self.workers, self.wake = workers, wake
        self._outcomes: deque[Outcome] = deque()
        self._pending: set[str] = set()
        """The request ids of checks whose outcome was not yet returned."""

    def find(self, request: FindServices) -> tuple[Outcome, ...]:
        """See :class:`FindServices`. A check that is in progress is not started again."""
        for job in request.jobs:
            if job.request_id not in self._pending:
                with suppress(RuntimeError):  # no thread can be started; the next request tries again
                    threading.Thread(target=self._check, args=(job,), name=f"find {job.sid}", daemon=True).start()
                    self._pending.add(job.request_id)
        outcomes = drain(self._outcomes)
        self._pending.difference_update(outcome.request_id for outcome in outcomes)
        return outcomes

    def _check(self, job: Job) -> None:
        failure = None
        try:
            code = "running" if is_present(self.workers, job, self.workers.list_jobs()) else "absent"
        except Exception as problem:  # whatever it is, the service may run
            self.workers.report_problem(job.sid, problem)
            code, failure = "unknown", make_problem(problem)
        self._outcomes.append(Outcome(job.request_id, job.sid, code, problem=failure))
        self.wake.set()


CANCEL_POLL_S = 0.1
ENGINE_TIMEOUT_S = 120.0
NO_NODE = "_none"
"""Stands for a node that has never started anything."""


class CopyFinder(CopySearch):
    """Answers :class:`FindCopies` and :class:`StopCopy`. ``wake`` is set when the LRM must act on an outcome.

    ``shares_machine``: other nodes run on this machine, as in a local cluster.
    """

    def __init__(self, workers: Workers, wake: threading.Event, *, shares_machine: bool) -> None:
        super().__init__(workers)
        self.workers, self.wake, self.shares_machine = workers, wake, shares_machine
        self._turns = threading.Semaphore(MAX_WORKERS)
        self._outcomes: deque[Outcome] = deque()

    def find(self, request: FindCopies) -> tuple[Outcome, ...]:
        for job in request.jobs:
            if job.sid not in self.workers.copy_threads:  # it has had a worker since, so earlier findings are void
                self.forget(job.sid)
            self._begin(job, partial(self._search, job, request.own), "unknown")
        return drain(self._outcomes)

    def stop(self, request: StopCopy) -> None:
        self._begin(request.job, partial(self._stop, request.job, request.own), "stuck")

    def _begin(self, job: Job, operate: Callable[[], str], failure_code: str) -> None:
        """Run the operation in a thread. It always has an outcome, because workers may be blocked until then."""

        def run() -> None:
            code, problem = failure_code, None
            try:
                code = operate()
            except Exception as error:
                problem = make_problem(error)
            finally:
                self._outcomes.append(Outcome(job.request_id, job.sid, code, problem=problem))
                if code not in {"absent", "unknown"}:  # each further round would write to the store
                    self.wake.set()

        thread = OperationThread(self.workers.home, job.sid, run)
        try:
            thread.start()
            self.workers.copy_threads[job.sid] = thread
        except RuntimeError as error:
            self._outcomes.append(Outcome(job.request_id, job.sid, failure_code, problem=make_problem(error)))

    def _search(self, job: Job, own: Sequence[Job]) -> str:
        while not self._turns.acquire(timeout=CANCEL_POLL_S):
            raise_if_cancelled()
        try:
            raise_if_cancelled()
            return "running" if self.list_copies(job, own) else "absent"
        finally:
            self._turns.release()

    def _stop(self, job: Job, own: Sequence[Job]) -> str:
        self.stop_copies(job, own)
        return "success"

    def was_revived(self, job: Job, member: Member) -> bool:
        # A probe misses the container of an inactive unit. The record of the last start outlasts the reboot as a file.
        with suppress(ServiceError):
            return self.workers.started.path(job.sid).exists() and bool(self._list_stop_commands(member))
        return False

    def stop_revived(self, member: Member) -> None:
        for command in self._list_stop_commands(member):
            helper_process.run(member.sid, command, ENGINE_TIMEOUT_S)  # the next probe shows the result

    def _list_stop_commands(self, member: Member) -> Sequence[Sequence[str]]:
        """Return commands for what another starter has started. A guest's clean shutdown would write for minutes."""
        with suppress(ServiceError):
            if not self.shares_machine:
                return self.workers.get_driver(member.sid).check_starters(*member).stop_commands
        return ()

    def is_shared(self, member: Member) -> bool:
        """Whether any node on this machine would find the same instance, as with a unit or an address."""
        if not self.shares_machine:
            return False
        stranger = create_driver(member.sid, self.workers.home / NO_NODE, NO_NODE)
        seen = judge(member.sid, stranger.glance(*member))
        if seen.is_present or seen.works.answer is UNKNOWN:  # in doubt, it is the instance of another node
            return True
        return not shows_copy(self.workers.get_driver(member.sid), member)  # it may just have ended
