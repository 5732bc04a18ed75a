"""Kill a node's services in place of a reset, and verify that nothing is left.

The answer True closes the watchdog, so each error and each doubt is False. All work is done in threads, because a disk
or an agent may hang beyond the deadline.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

from hacore.devices.clock import now_s
from hacore.devices.resources import Config, GroupResource, NotInstalledError, ResourceError, list_members, resource_for
from hacore.devices.resources.commands import Orphans, find_commands
from hacore.devices.resources.operation import OperationThread
from hacore.protocol.requests import EndOrphans, FindResetReasons, KillServices, Migrate, Start
from hacore.runtime.started_configs import possible_configs, with_timeouts_of
from hacore.runtime.workers import Workers

WORKER_WAIT_S = 0.2
"""How long a cancelled worker may delay the kill of its service."""
GUEST_PREFIXES = ("vm:", "ct:")
"""Services whose starts and migrations are continued by other daemons and nodes when the command is killed."""


class ServiceKiller:
    """Answers :class:`KillServices` and :class:`EndOrphans` for the node of ``workers``."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        self._orphans = Orphans(workers.home)
        self._attempt: threading.Thread | None = None
        self._verified: set[str] | None = None
        """The services of the last attempt, once it has succeeded."""

    def end_orphans(self, _: EndOrphans) -> bool:
        """See :class:`EndOrphans`."""
        try:
            return self._orphans.end()
        except OSError:
            return False

    def find_reset_reasons(self, request: FindResetReasons) -> tuple[str, ...]:
        """See :class:`FindResetReasons`."""
        return request.known

    def kill(self, request: KillServices) -> bool:
        """See :class:`KillServices`. An attempt in progress is continued: a new one would kill the agents' stops."""
        cancelled, configs = self._workers.cancel(), {job.sid: job.config for job in request.jobs}
        if not (self._attempt and self._attempt.is_alive()):
            self._verified = None
            self._attempt = threading.Thread(target=self._kill_all, args=(configs, cancelled), name="kill", daemon=True)
            self._attempt.start()
        self._attempt.join(max(0.0, request.until_s - now_s()))
        return self._verified is not None and self._verified >= configs.keys()

    def _kill_all(self, configs: Mapping[str, Config], cancelled: Sequence[OperationThread]) -> None:
        home, unfinished = self._workers.home, self._workers.unfinished
        configs = {sid: it.config for sid, it in unfinished.copy().items() if isinstance(it, Start)} | dict(configs)
        killed: set[str] = set()

        def kill(sid: str) -> None:
            try:
                self._kill_after_workers(sid, configs[sid], [worker for worker in cancelled if worker.sid == sid])
                killed.add(sid)
            except Exception as problem:  # whatever it is, the service may run
                self._workers.report_problem(sid, problem)

        threads = [OperationThread(home, sid, partial(kill, sid)) for sid in configs]
        for thread in threads:
            thread.start()
        for thread in (*threads, *cancelled):
            thread.join()
        with suppress(OSError):
            if killed == configs.keys() and not unfinished and not find_commands(home):
                self._verified = killed

    def _kill_after_workers(self, sid: str, config: Config, workers: Sequence[OperationThread]) -> None:
        """Only a kill after the end of all workers counts, because a worker may still start the service."""
        for worker in workers:
            worker.join(WORKER_WAIT_S)
            if worker.is_alive():
                with suppress(ResourceError):
                    self._kill_service(sid, config)
                worker.join()
        self._kill_service(sid, config)
        request = self._workers.unfinished.get(sid)
        if request and any(member.sid.startswith(GUEST_PREFIXES) for member in list_members(sid, request.config)):
            operation = "migration" if isinstance(request, Migrate) else "start"
            raise ResourceError(f"{sid}: cannot verify that its interrupted {operation} has ended")
        self._workers.unfinished.pop(sid, None)
        with suppress(ResourceError):  # the next probe removes it
            self._workers.started.remove(sid)

    def _kill_service(self, sid: str, config: Config) -> None:
        resource = resource_for(sid, self._workers.home, self._workers.node)
        try:
            recorded = self._workers.started.read(sid)
        except ResourceError:  # it may run with any configuration
            resource.kill(sid, config)
            raise
        try:
            resource.kill(sid, with_timeouts_of(config, recorded))
        except NotInstalledError:
            if recorded is not None:  # otherwise hacore has not started it here since the node booted
                raise
        if isinstance(resource, GroupResource):  # a member that was added since the start may run already
            for changed in possible_configs(config, recorded)[1:]:
                resource.kill(sid, changed)
