"""Search this node for services of other nodes: for new ones before they start, and for second copies of the others.

A service may have been left running when it was removed, or started by hand or by systemd. Each search runs in a thread
of its own, while the LRM's rounds continue. The two kinds draw opposite conclusions from an error: a new service may
run here, so it does not start; but a copy counts only with evidence, because it is stopped.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from hacore.core.documents.hold_names import ContainerName, UnitName, parse_hold, select_holds
from hacore.core.evidence.verdicts import UNKNOWN, judge
from hacore.core.operations.driver import Part, ServiceError, as_service_error
from hacore.core.operations.release import search_end
from hacore.core.operations.searches import CopySearch, is_present, shows_copy
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import (
    MAX_PROBES,
    CheckEnds,
    FindCopies,
    FindServices,
    Job,
    Outcome,
    Permit,
    Receipt,
    StopCopy,
)
from hacore.linux.tasks import Task, TaskRunner, start_all
from hacore.node.runtime.job_host import JobHost
from hacore.services import container_ownership
from hacore.services.container_ownership import Definition
from hacore.services.engines import run_stop_command
from hacore.services.execution import CancelledError, OperationThread, raise_if_cancelled
from hacore.services.local_host import LocalHost
from hacore.services.public_problems import make_problem


class ServiceFinder:
    """Answers :class:`FindServices`. ``wake`` is set when a search has ended."""

    def __init__(self, workers: JobHost, wake: threading.Event) -> None:
        self._workers = workers
        self._tasks = TaskRunner[Outcome](wake)

    def find(self, request: FindServices) -> tuple[Outcome, ...]:
        """See :class:`FindServices`. A search that is in progress is not started again."""
        start_all([self._prepare(job) for job in request.jobs if not self._tasks.is_pending(job.request_id)])
        return self._tasks.collect()

    def _prepare(self, job: Job) -> Task:
        return self._tasks.prepare(Task, job.request_id, partial(self._search, job), partial(self._fail, job))

    def _search(self, job: Job) -> Outcome:
        code = "running" if is_present(self._workers, job, self._workers.list_jobs()) else "absent"
        return Outcome(job.request_id, job.sid, code)

    def _fail(self, job: Job, problem: BaseException) -> Outcome:
        # Whatever the problem is, the service may run.
        self._workers.report_problem(job.sid, problem)
        return Outcome(job.request_id, job.sid, "unknown", problem=make_problem(problem))


class EndFinder:
    """Answers :class:`CheckEnds`. ``wake`` is set when a search has found an end."""

    def __init__(self, workers: JobHost, wake: threading.Event) -> None:
        self._workers = workers
        self._tasks = TaskRunner[Receipt](wake, lambda receipt: receipt.has_ended)

    def check(self, request: CheckEnds) -> tuple[Receipt, ...]:
        """See :class:`CheckEnds`."""
        start_all([self._prepare(job, permit) for job, permit in request.searches])
        return self._tasks.collect()

    def _prepare(self, job: Job, permit: Permit) -> Task:
        use = self._workers.permits.accept(permit)
        search = partial(search_end, self._workers, job, use)
        return self._tasks.prepare(Task, job.sid, search, lambda _: use.make_receipt(has_ended=False))


CANCEL_POLL_S = 0.1
NO_NODE = "_none"
"""Stands for a node that has never started anything."""


class CopyFinder(CopySearch):
    """Answers :class:`FindCopies` and :class:`StopCopy`. ``wake`` is set when the LRM must act on an outcome."""

    def __init__(self, workers: JobHost, wake: threading.Event, *, shares_machine: bool) -> None:
        super().__init__(workers, shares_machine=shares_machine)
        self.workers = workers
        self._turns = threading.Semaphore(MAX_PROBES)
        # Other outcomes wait for the next round, because each further round would write to the store.
        self._tasks = TaskRunner[Outcome](wake, lambda outcome: outcome.code not in {"absent", "unknown"})

    def find(self, request: FindCopies) -> tuple[Outcome, ...]:
        """See :class:`FindCopies`."""
        for sid in {*self._found} - {*self.workers.copy_threads}:  # each has had a worker since, or was removed
            self.forget(sid)
        searches = [self._prepare(job, partial(self._search, job, request.own), "unknown") for job in request.jobs]
        start_all(searches, self._turns)
        return self._tasks.collect()

    def stop(self, request: StopCopy) -> None:
        """See :class:`StopCopy`."""
        self._prepare(request.job, partial(self._stop, request.job, request.own), "stuck").start()

    def _prepare(self, job: Job, operate: Callable[[], str], failure_code: str) -> Task:
        """Return a thread for an operation that returns the code of its outcome. A worker or a kill can cancel it."""

        def work() -> Outcome:
            code = operate()
            return Outcome(job.request_id, job.sid, code, copied_members=self.list_findings(job.sid))

        def fail(error: BaseException) -> Outcome:
            problem = None if isinstance(error, CancelledError) else make_problem(error)
            return Outcome(job.request_id, job.sid, failure_code, problem=problem)

        thread = self._tasks.prepare(partial(OperationThread, self.workers.home), job.sid, work, fail)
        self.workers.copy_threads[job.sid] = thread
        return thread

    def _search(self, job: Job, own: Sequence[Job]) -> str:
        while not self._turns.acquire(timeout=CANCEL_POLL_S):
            raise_if_cancelled()
        try:
            raise_if_cancelled()
            return "running" if self.has_copy(job, own) else "absent"
        finally:
            self._turns.release()

    def _stop(self, job: Job, own: Sequence[Job]) -> str:
        self.stop_copies(job, own)
        return "success"

    def was_revived(self, job: Job, part: Part) -> bool:
        # A probe misses the container of an inactive unit. The record of the last start outlasts the reboot as a file.
        with suppress(ServiceError):
            return self.workers.started.path(job.sid).exists() and bool(self._list_stop_commands(job, part))
        return False

    def stop_revived(self, job: Job, part: Part) -> None:
        for command in self._list_stop_commands(job, part):
            run_stop_command(part.sid, command)
        for hold in self._list_agent_containers(part):  # the agent's stop would end all containers with that name
            foreign = container_ownership.list_foreign(hold, self._read_definition([part]))
            container_ownership.refuse_foreign(hold, foreign)

    def stop_hold(self, job: Job, name: str) -> None:
        if not isinstance(parse_hold(name), ContainerName):
            super().stop_hold(job, name)
            return
        with as_service_error(name):
            container_ownership.stop_own(name, self._read_definition(self._list_valid_parts(job)))

    def _list_stop_commands(self, job: Job, part: Part) -> Sequence[Sequence[str]]:
        """Return the commands that stop what another starter has started."""
        # The driver's own stop is not used, because a guest's clean shutdown would write for minutes.
        commands: Sequence[Sequence[str]] = ()
        with suppress(ServiceError):
            if not self.shares_machine:
                commands = Service(self.workers, part.sid, part.config, job.holds).check_starters().stop_commands
        if not commands:
            return ()
        definition = self._read_definition(self._list_valid_parts(job))
        holds = (*job.holds, *self._list_agent_containers(part))
        foreign = [container for hold in holds for container in container_ownership.list_foreign(hold, definition)]
        spared = [container.stop_command for container in foreign]
        return [command for command in commands if command not in spared]

    def _list_valid_parts(self, job: Job) -> list[Part]:
        with suppress(ServiceError):  # the declared holds of an invalid service are stopped all the same
            return self.workers.list_parts(job.sid, job.config)
        return []

    def _list_managed(self, part: Part) -> Sequence[str]:
        """Return the holds that the part's type manages."""
        with suppress(ServiceError):
            return self.workers.get_driver(part.sid).describe_uses(part.sid, part.config).holds
        return ()

    def _list_agent_containers(self, part: Part) -> list[str]:
        return select_holds(self._list_managed(part), ContainerName) if part.sid.startswith("ocf:") else []

    def _read_definition(self, parts: Sequence[Part]) -> Definition:
        units = [unit for part in parts for unit in UnitName.list_targets(self._list_managed(part))]
        return Definition.read(parts, units)

    def is_shared(self, part: Part) -> bool:
        """Whether any node on this machine would find the same instance, as with a unit or an address."""
        if not self.shares_machine:
            return False
        stranger = LocalHost(self.workers.home / NO_NODE, NO_NODE).get_driver(part.sid)
        seen = judge(part.sid, stranger.glance(part.sid, part.config))
        if seen.is_present or seen.works.answer is UNKNOWN:  # in doubt, it is the instance of another node
            return True
        return not shows_copy(self.workers.get_driver(part.sid), part)  # it may just have ended
