"""How a service leaves a node: the end of a stop, a move, and the receipt that lets the interlock free its record.

Apart from the kill and a refused start, only these functions remove a start record, and only with evidence.
"""

from __future__ import annotations

from contextlib import suppress

from hacore.core.operations.driver import Lockable, Migratable, MoveFailedError, ServiceError
from hacore.core.operations.host import ServerPorts, ServiceHost
from hacore.core.operations.searches import is_found
from hacore.core.operations.service import Service
from hacore.core.operations.write_barrier import pass_full_barrier, pass_restart_barrier
from hacore.core.protocol.job_requests import Job, MoveResult, Receipt
from hacore.interlock.permits import PermitUse


def finish_stop(service: Service, job: Job, server_ports: ServerPorts, *, is_for_restart: bool) -> None:
    """Wait for the writes of a stopped service, and remove its start record. Raises :class:`ServiceError`."""
    if not service.is_stop_verified:
        raise ServiceError("its stop was not verified", service.sid)
    if is_for_restart:
        pass_restart_barrier(service.host, job, service.config, server_ports)
    else:
        pass_full_barrier(service.host, job, server_ports)
    service.host.started.remove(service.sid)
    service.permit.is_stop_finished = True


def move_away(service: Service, target: str) -> bool:
    """Move a service, or the data of a stopped one, and return whether it has left.

    Raises :class:`MoveFailedError` if it is still here, and another :class:`ServiceError` if it may be on either node.
    """
    host = service.host
    sid = service.sid
    use = service.permit
    if service.is_group or not isinstance(driver := host.get_driver(sid), Migratable):
        return False
    if host.unflushed.has(sid):
        raise MoveFailedError("an earlier instance may have left writes", sid)
    with use.permits.changing(sid) as is_alone:
        if not (is_alone and use.may_move(target)) and (host.started.has(sid) or not _is_all(service, "stopped")):
            raise MoveFailedError(f"this node has no permit to move it to {target}", sid)
        use.move = "open"
        try:
            has_moved = driver.migrate(sid, service.config, target)
        except MoveFailedError:
            use.move = _judge_failure(service)
            raise
    if has_moved:
        host.started.remove(sid)
    else:
        use.move = _judge_failure(service)
    return has_moved


def _is_all(service: Service, state: str) -> bool:
    return all(seen.state == state for seen in service.observe())


def _judge_failure(service: Service) -> MoveResult:
    """Return what a failed move shows. It also fails if an earlier attempt has succeeded."""
    return "failed" if _is_all(service, "running") else "unused"


def make_receipt(host: ServiceHost, job: Job, use: PermitUse) -> Receipt | None:
    """Return the receipt at the end of a worker; None if its permit asks for none."""
    if not use.permit.wants_receipt:
        return None
    has_ended = False
    # The records are read after the revocation, because a start writes them while it is in progress.
    if use.permits.revoke(use.permit) and not _has_record(host, job.sid):
        try:
            with suppress(ServiceError):  # the worker's own probe reports that
                has_ended = _is_absent(Service(host, job.sid, job.config, job.holds, job.unrelated), use)
        except Exception as problem:  # a bug in a plug-in must not withhold the worker's outcome
            host.report_problem(job.sid, problem)
    return use.make_receipt(has_ended=has_ended)


def _has_record(host: ServiceHost, sid: str) -> bool:
    return host.started.has(sid) or host.unflushed.has(sid)


def _is_absent(service: Service, use: PermitUse) -> bool:
    """Whether each part was just stopped, or is not found. It may run without a start by hacore."""
    if use.stopped_parts and not use.is_stop_finished:  # a full disk may have prevented the start record
        return False
    if use.stopped_parts.issuperset(part.sid for part in service.parts):
        return True
    return all(seen.state == "stopped" or seen.sid in use.stopped_parts for seen in service.observe())


def search_end(host: ServiceHost, job: Job, use: PermitUse) -> Receipt:
    """Return the receipt for a service without a worker.

    Only a stop shows the end of what hacore has started, unless an operator may have carried out that stop.
    """
    has_ended = False
    with suppress(ServiceError):
        if use.permit.wants_receipt and use.permits.revoke(use.permit):
            is_absent = not is_found(host, job.sid, job.config, job.holds)
            needs_stop = host.started.has(job.sid) and not use.permit.was_left_alone
            if is_absent and not needs_stop and _has_record(host, job.sid):
                pass_full_barrier(host, job)
            has_ended = is_absent and not needs_stop
            if not is_absent and _has_stayed(Service(host, job.sid, job.config), job):
                use.move = "failed"
    return use.make_receipt(has_ended=has_ended)


def _has_stayed(service: Service, job: Job) -> bool:
    """Whether the service runs here, and no other daemon continues a move of it."""
    locks = (driver.find_lock(part.sid, part.config, job.released_by) for driver, part in service.select(Lockable))
    return not any(locks) and _is_all(service, "running")
