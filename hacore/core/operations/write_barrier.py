"""The barrier that follows a stop. :mod:`hacore.core.evidence.storage` explains its steps.

A restart on the same node leaves out the flush, so that a hanging backup server keeps no crashed service down. The
service then has a record in ``host.unflushed``, which outlasts its next instance and the LRM's process. Only a full
barrier removes that record, and the service cannot leave the node before. A service that needs no stop gets the same
record if its start was refused, or if its state was unknown.
"""

from __future__ import annotations

from hacore.core.operations.driver import Config, ServiceError
from hacore.core.operations.host import ServerPorts, ServiceHost
from hacore.core.operations.service import require_end
from hacore.core.protocol.job_requests import Job


def pass_full_barrier(host: ServiceHost, job: Job, server_ports: ServerPorts = ()) -> None:
    """Wait for all writes that ended instances of the service have left. Raises :class:`ServiceError`."""
    if job.shared_storage:
        require_end(job.sid, host.observe_storage(job.sid, server_ports))
    host.unflushed.remove(job.sid)


def postpone_barrier(host: ServiceHost, job: Job, config: Config) -> bool:
    """Keep the service on this node until a full barrier has passed. Returns whether the next LRM would do so, too."""
    try:
        if job.shared_storage:
            host.unflushed.write(job.sid, config)
    except ServiceError:
        return False
    return True


def pass_restart_barrier(host: ServiceHost, job: Job, config: Config, server_ports: ServerPorts) -> None:
    """Wait for the writes that could overtake those of the next instance on this node. Raises :class:`ServiceError`.

    ``config`` is that of the instance that has ended. Call this before its start record is removed.
    """
    if job.shared_storage:
        is_postponed = postpone_barrier(host, job, config)
        require_end(job.sid, host.observe_storage(job.sid, server_ports, skips_flush=is_postponed))
