"""Find and stop second copies: services of other nodes that run on this one.

Unlike the check of a new service, this needs positive evidence, because a stop follows. On a node without the service's
disk many agents fail, or report a failure, and their stop may delete files of the legitimate instance. For the same
reason the members of a group are probed and stopped one by one.
"""

from __future__ import annotations

import threading
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from hacore.daemons.assignments import MAX_WORKERS
from hacore.drivers.services import ServiceDriver, ServiceError, create_driver, list_members
from hacore.drivers.services.base import Member
from hacore.drivers.services.effects.storage_flush import flush_shared_file_systems
from hacore.drivers.services.execution import helper_process
from hacore.drivers.services.execution.operation import OperationThread, raise_if_cancelled
from hacore.drivers.services.started_configs import possible_configs
from hacore.protocol.requests import FindCopies, Job, Outcome, StopCopy
from hacore.runtime.request_loop import drain
from hacore.runtime.workers import Workers, make_problem

CANCEL_POLL_S = 0.1
ENGINE_TIMEOUT_S = 120.0
NO_NODE = "_none"
"""Stands for a node that has never started anything."""


class CopyFinder:
    """Answers :class:`FindCopies` and :class:`StopCopy`. ``wake`` is set when the LRM must act on an outcome.

    ``shares_machine``: other nodes run on this machine, as in a local cluster.
    """

    def __init__(self, workers: Workers, wake: threading.Event, *, shares_machine: bool) -> None:
        self.workers, self.wake, self.shares_machine = workers, wake, shares_machine
        self._turns = threading.Semaphore(MAX_WORKERS)
        self._outcomes: deque[Outcome] = deque()
        self._found: defaultdict[str, dict[str, bool]] = defaultdict(dict)
        """By service and member: whether it was a copy at the last conclusive probe, and was not stopped since."""

    def find(self, request: FindCopies) -> tuple[Outcome, ...]:
        for job in request.jobs:
            if job.sid not in self.workers.copy_threads:  # it has had a worker since, so earlier findings are void
                self._found.pop(job.sid, None)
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
            return "running" if self._list_copies(job, own) else "absent"
        finally:
            self._turns.release()

    def _stop(self, job: Job, own: Sequence[Job]) -> str:
        """If a member cannot be stopped, the members before it keep running, because it may still use them."""
        for member in reversed(self._list_copies(job, own)):
            for command in self._list_stop_commands(member):
                helper_process.run(member.sid, command, ENGINE_TIMEOUT_S)  # the next probe shows the result
            self._driver(member).stop(*member, None)
            self._found[job.sid][member.sid] = False
            if self._is_copy(job, member, own):
                raise ServiceError(f"{member.sid}: it still runs after its stop")
        if job.shared_storage:
            flush_shared_file_systems(job.sid)
        return "success"

    def _list_copies(self, job: Job, own: Sequence[Job]) -> list[Member]:
        return [member for member in list_members(job.sid, job.config) if self._is_copy(job, member, own)]

    def _is_copy(self, job: Job, member: Member, own: Sequence[Job]) -> bool:
        """The end of a copy needs the evidence of a full probe."""
        found = self._found[job.sid]
        with suppress(ServiceError):  # an error shows neither a copy nor the end of one
            driver = self._driver(member)
            runs = self._was_revived(job, member) or driver.probe_copy(*member)
            runs = runs or (found.get(member.sid, False) and driver.probe(*member))
            found[member.sid] = runs and not self._is_shared(member)
        if found.get(member.sid) and any(self._is_part_of(member, service) for service in own):
            found[member.sid] = False
        return found.get(member.sid, False)

    def _was_revived(self, job: Job, member: Member) -> bool:
        """Whether an engine has started a part of the service again after this node failed with it.

        A probe misses the container of an inactive unit. The record of the last start outlasts the reboot as a file.
        """
        with suppress(ServiceError):
            return self.workers.started.path(job.sid).exists() and bool(self._list_stop_commands(member))
        return False

    def _list_stop_commands(self, member: Member) -> Sequence[Sequence[str]]:
        """Return commands for what another starter has started. A guest's clean shutdown would write for minutes."""
        with suppress(ServiceError):
            return () if self.shares_machine else self._driver(member).check_starters(*member).stop_commands
        return ()

    def _is_shared(self, member: Member) -> bool:
        """Whether any node on this machine would find the same instance, as with a unit or an address."""
        if not self.shares_machine:
            return False
        stranger = create_driver(member.sid, self.workers.home / NO_NODE, NO_NODE)
        return stranger.probe_copy(*member) or not self._driver(member).probe_copy(*member)  # it may just have ended

    def _is_part_of(self, member: Member, service: Job) -> bool:
        """Whether a service of this node manages the same thing, perhaps with the configuration of its last start."""
        parts: set[str] = set()
        with suppress(ServiceError):  # an invalid configuration starts nothing
            for config in possible_configs(service.config, self.workers.started.read(service.sid)):
                parts.update(*map(self._identify, list_members(service.sid, config)))
        return not parts.isdisjoint(self._identify(member))

    def _identify(self, member: Member) -> set[str]:
        return set(self._driver(member).list_probed_names(*member))

    def _driver(self, member: Member) -> ServiceDriver:
        return create_driver(member.sid, self.workers.home, self.workers.node)
