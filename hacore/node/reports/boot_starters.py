"""Find what would activate the storage of a service on this node: an entry in fstab, say, or another service."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from hacore.core.documents.resources import Resource
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.service import Service
from hacore.core.protocol.reasons import Cause, Reason
from hacore.services.disk_overlaps import find_overlaps
from hacore.services.local_host import LocalHost


def find_boot_starters(home: Path, node: str, resources: Mapping[str, Resource]) -> dict[str, Reason]:
    """Return the node's report as it is now."""
    host = LocalHost(home, node)
    managed = {sid: resource.config for sid, resource in resources.items() if resource.state != "ignored"}
    overlaps = find_overlaps(managed)
    found = {}
    for sid, resource in resources.items():
        with suppress(ServiceError):  # an invalid service has a warning of its own
            if starter := overlaps.get(sid) or _explain_starters(Service(host, sid, resource.config, resource.holds)):
                found[sid] = host.make_public(starter)
    return found


def _explain_starters(service: Service) -> Reason | None:
    """Return the starters of the service's storage on this node, or why they are unknown; None if there is none."""
    try:
        starters = service.check_boot_starters()
    except ServiceError as problem:
        text = f"the search for other starters has failed: {problem.reason.describe(service.sid)}"
        return Reason(Cause.OTHER, service.sid, text, advice="fix that, and run `hacore doctor` there")
    refusal = starters.explain(service.sid)
    return Reason(Cause.OTHER, service.sid, "; ".join(starters.found), advice=refusal.advice) if refusal else None
