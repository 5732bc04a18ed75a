"""The barrier that follows a stop. :mod:`hacore.core.evidence.storage` explains its steps.

A restart on the same node leaves out the flush, so that a hanging backup server keeps no crashed service down. The
service then has a record in ``host.unflushed``, which outlasts its next instance and the LRM's process. Only a full
barrier removes that record, and the service cannot leave the node before.
"""

from __future__ import annotations

from contextlib import suppress

from hacore.core.operations.driver import Config, ServiceError
from hacore.core.operations.host import ServerPorts, ServiceHost
from hacore.core.operations.service import require_end
from hacore.core.protocol.requests import Job


def pass_full_barrier(host: ServiceHost, job: Job, server_ports: ServerPorts = ()) -> None:
    """Wait for all writes that ended instances of the service have left. Raises :class:`ServiceError`."""
    if job.shared_storage:
        require_end(job.sid, host.observe_storage(job.sid, server_ports))
    host.unflushed.remove(job.sid)


def pass_restart_barrier(host: ServiceHost, job: Job, config: Config, server_ports: ServerPorts) -> None:
    """Wait for the writes that could overtake those of the next instance on this node. Raises :class:`ServiceError`.

    ``config`` is that of the instance that has ended. Call this before its start record is removed.
    """
    if not job.shared_storage:
        return
    is_postponed = False
    with suppress(ServiceError):  # the next LRM would not find the record, so the flush cannot wait
        host.unflushed.write(job.sid, config)
        is_postponed = True
    require_end(job.sid, host.observe_storage(job.sid, server_ports, skips_flush=is_postponed))
