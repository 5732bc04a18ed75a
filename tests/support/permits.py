"""Permits for tests that run jobs without an interlock."""

from itertools import count

from hacore.core.protocol.job_requests import Job, Permit, Spawn
from hacore.interlock.permits import Permits, PermitUse

_numbers = count(1)


def make_permit(job: Job) -> Permit:
    """Return the permit that a node gives for a service that it owns. It allows no more than the job needs."""
    target = job.target if job.state == "migrate" else ""
    return Permit(job.sid, next(_numbers), job.wants_running, target)


def make_spawn(job: Job) -> Spawn:
    return Spawn(job, make_permit(job))


def accept_permit(job: Job) -> PermitUse:
    return Permits().accept(make_permit(job))
