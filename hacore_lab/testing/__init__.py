"""Tools with which authors of plug-ins test their drivers: docs/reference/api.md#add-a-type-of-service."""

from __future__ import annotations

import sys
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any

from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.side_effects import list_unexplained
from hacore.core.operations.driver import Config, Containment, Inspectable, ServiceError, Starters
from hacore.core.operations.hold_watch import HoldWatch
from hacore.core.operations.part_stop import PartStop
from hacore.core.operations.searches import shows_copy
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.supervision.part_machine import PartsRequest, PartTask
from hacore.core.supervision.parts import Supervision, Supervisor, Waiting
from hacore.interlock.permits import Permits
from hacore.services.execution import OperationThread
from hacore.services.local_host import LocalHost


class ServiceBrokenError(ServiceError):
    """The service does not work, and has not ended."""


class ServiceCalls:
    """Calls drivers through the verdicts of a node, but without a worker, its retries and its start records.

    Each method takes the id and the configuration of a service, and may raise ServiceError. The key ``holds`` of a
    configuration stands for the service's declaration.
    """

    def __init__(self, home: Path, node: str) -> None:
        self._host = LocalHost(home, node)
        self.home, self.node = self._host.home, node

    def _open(self, sid: str, config: Config) -> Service:
        settings = dict(config)
        holds = settings.pop("holds", ())
        service = Service(self._host, sid, settings, holds)
        service.permit = Permits().accept(Permit(sid, 0, may_start=True))  # there is no other node
        return service

    def probe(self, sid: str, config: Config) -> bool:
        """True if the service runs, False if it has ended. Raises :class:`ServiceBrokenError`, or else if unknown."""
        found = self._open(sid, config).observe()
        expected = "running" if any(part.state == "running" for part in found) else "stopped"
        for part in found:
            if part.state != expected:
                raise (ServiceError if part.state == "unknown" else ServiceBrokenError)(part.explain())
        return expected == "running"

    def probe_copy(self, sid: str, config: Config) -> bool:
        """Whether the search for second copies would find any part."""
        parts = self._host.list_parts(sid, config)
        return any(shows_copy(self._host.get_driver(part.sid), part) for part in parts)

    def list_main_pids(self, sid: str, config: Config) -> list[int]:
        """Return the processes whose exit makes a probe due at once."""
        return [pid for part in self._open(sid, config).observe() for pid in part.list_main_pids()]

    def list_data_places(self, sid: str, config: Config) -> list[str]:
        """Return where the parts are meant to keep data, whether or not a disk covers that."""
        parts = self._open(sid, config).select(Inspectable)
        return [place for driver, part in parts for place in driver.read_data_sources(part.sid, part.config).places]

    def start(self, sid: str, config: Config) -> None:
        """Start all parts, without waiting for the health checks that some bring along."""
        service = self._open(sid, config)
        if not service.is_group:
            service.start_alone(service.parts[0])
            return
        supervisor = self._supervise(service)
        self._wait(supervisor.change(PartsRequest.RUN, stop=service.stop_part, start=service.start_part))
        if (failed := supervisor.find_failed()) and failed.problem:
            with suppress(ServiceError):
                self._wait(supervisor.stop(None))
            raise ServiceError(failed.problem.reason)

    def start_and_abort(self, sid: str, config: Config, trigger: str) -> None:
        """Start the service, and abort that as an operator's stop does, once the file ``trigger`` exists."""
        problems: list[BaseException] = []
        thread = OperationThread(self.home, sid, lambda: self.start(sid, config), problems.append)
        thread.is_start_aborted = Path(trigger).exists
        thread.start()
        thread.wait(None)
        if problems:
            raise problems[0]

    def _supervise(self, service: Service) -> Supervisor:
        """Return a supervisor that runs the tasks of the parts at once, in this thread."""
        return Supervision(PartTask.run, HealthTracker(print)).supervise(service, Job("", service.sid, "", {}))

    def _wait(self, waiting: Waiting[None]) -> None:
        for duration_s in waiting:
            self._host.pause(duration_s)

    def list_side_effects(self, sid: str, config: Config) -> list[str]:
        """End the start as a worker's probe does, and return what has appeared meanwhile and would be a warning."""
        service = self._open(sid, config)
        appeared = service.update_side_effects(service.observe())
        if appeared is None:
            raise ServiceError("its side effects cannot be examined", sid)
        return list_unexplained(appeared, service.footprints.holds, ())

    def watch_holds(self, sid: str, config: Config) -> str:
        """Examine the holds as a worker's probe does. Return the failure, or else their states, such as ``active``."""
        findings = HoldWatch(self._open(sid, config)).examine()
        return findings.failure or " ".join(findings.states.values())

    def adopt(self, sid: str, config: Config) -> None:
        service = self._open(sid, config)
        for part, found in zip(service.parts, service.observe(), strict=True):
            if found.state == "running" or not service.is_group:
                service.adopt(part)

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> None:
        supervisor = self._supervise(service := self._open(sid, config))
        supervisor.parts[0].is_recorded |= not service.is_group  # so that its stop runs without a probe
        self._wait(supervisor.stop(timeout_s))

    def stop_with_extension(self, sid: str, config: Config, timeout_s: float) -> list[str]:
        """Stop a service that is no group as if ``timeout_s`` were its type's default. Return the causes of kills."""
        service = self._open(sid, config)
        service.stop_alone(service.parts[0], PartStop(timeout_s, inf, service.footprints.holds))
        return [kill.cause for kill in service.kills]

    def kill(self, sid: str, config: Config) -> None:
        self._open(sid, config).kill()

    def check_containment(self, sid: str, config: Config) -> Containment:
        return self._open(sid, config).check_containment()

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Return all starters for which `hacore add` would refuse the service."""
        service = self._open(sid, config)
        return Starters.join([service.check_starters(), service.check_boot_starters()])

    def __getattr__(self, method: str) -> Any:
        """Return any other method of the service's driver."""
        return lambda sid, *arguments: getattr(self._host.get_driver(sid), method)(sid, *arguments)


if pytest := sys.modules.get("pytest"):  # the machine on which a driver is called may lack it
    pytest.register_assert_rewrite("hacore_lab.testing.driver_contract")  # so that a failure shows its values
