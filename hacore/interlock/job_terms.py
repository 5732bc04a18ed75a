"""The settings of a job on which the end of its service is judged, as the operator has stored them.

The LRM makes the jobs. The interlock only makes them stricter, so that no slip there skips a flush, overlooks a
declared hold, or replaces a reset by a kill.
"""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.documents.document_keys import RESOURCES, SETTINGS
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot


def enforce_terms(job: Job, snapshot: Snapshot) -> Job:
    """Return the job with at least the stored precautions. Anything missing or invalid counts as the safe default."""
    entry = _get_field(snapshot[RESOURCES].value, job.sid)
    policy = _get_field(entry, "if_isolated")
    if policy in (None, "default"):
        policy = _get_field(snapshot[SETTINGS].value, "if_isolated")
    declared = _get_field(entry, "holds")
    names = [name for name in declared if isinstance(name, str)] if isinstance(declared, list) else []
    return replace(
        job,
        shared_storage=job.shared_storage or _get_field(entry, "shared_storage") is not False,
        is_safe_to_kill=job.is_safe_to_kill and policy == "kill",
        holds=(*job.holds, *(name for name in names if name not in job.holds)),
    )


def _get_field(value: JSON, name: str) -> JSON:
    return value.get(name) if isinstance(value, dict) else None
