"""Kill a service in place of a reset. The watchdog is closed afterwards, so each doubt is an error."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress

from hacore.evidence.observations import Observations, Unknown
from hacore.evidence.verdicts import YES, judge_end
from hacore.operations.config import Config, possible_configs, with_timeouts_of
from hacore.operations.errors import NotInstalledError, ServiceError
from hacore.operations.host import ServiceHost
from hacore.operations.service import Service, require_end
from hacore.protocol.requests import Job, Migrate, Start


def find_survivor(host: ServiceHost, job: Job) -> str | Unknown:
    """Return why a part of the service may survive a kill unnoticed; "" if it is contained."""
    recorded = None
    try:
        recorded = host.started.read(job.sid)
        for config in possible_configs(job.config, recorded):
            containment = Service(host, job.sid, config).check_containment()
            if not containment.is_contained:
                return containment.reason or "its driver gives no reason"
    except Exception as problem:
        if recorded is not None or not isinstance(problem, NotInstalledError):  # otherwise it cannot run here
            text = str(problem) if isinstance(problem, ServiceError) else repr(problem)
            return Unknown(f"its check failed: {text}")
    return ""


def kill_service(host: ServiceHost, sid: str, config: Config, interrupted: Start | Migrate | None = None) -> None:
    """Kill the service, whose worker must have ended, and remove its record.

    ``interrupted`` is the request that the worker has not completed. Raises :class:`ServiceError` unless all of the
    service has ended.
    """
    kill_instances(host, sid, config)
    if interrupted and Service(host, sid, interrupted.config).can_continue_elsewhere():
        operation = "migration" if isinstance(interrupted, Migrate) else "start"
        raise ServiceError(f"{sid}: cannot verify that its interrupted {operation} has ended")
    host.started.remove(sid)


def kill_instances(host: ServiceHost, sid: str, config: Config) -> None:
    """Kill the service as it was started, and as it is configured now. Raises :class:`ServiceError`."""
    try:
        recorded = host.started.read(sid)
    except ServiceError:  # it may run with any configuration
        Service(host, sid, config).kill()
        raise
    try:
        Service(host, sid, with_timeouts_of(config, recorded)).kill()
    except NotInstalledError:
        if recorded is not None:  # otherwise hacore has not started it here since the node booted
            raise
    for changed in possible_configs(config, recorded)[1:]:  # such as a new member of a group, which may run already
        with suppress(NotInstalledError):
            Service(host, sid, changed).kill()


def is_kill_complete(host: ServiceHost, jobs: Sequence[Job], killed: Collection[str], operations: Observations) -> bool:
    """Whether nothing of a node's services is left, after :func:`kill_service` has succeeded for those in ``killed``.

    ``operations`` are the observations of the commands and requests of its workers, which could still start a service.
    """
    if writer := next((job.sid for job in jobs if job.shared_storage), None):
        try:
            require_end(writer, host.observe_storage(writer, is_urgent=True))
        except ServiceError as problem:
            host.report_problem(writer, problem)
            return False
    return all(job.sid in killed for job in jobs) and judge_end(operations).answer is YES
