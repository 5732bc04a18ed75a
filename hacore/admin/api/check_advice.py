"""Name the services that have clients, but whose failure to serve them would go unnoticed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.hold_names import AddressName, select_holds
from hacore.core.findings.codes import Finding, WarningCode
from hacore.services.registry import describe_service


def advise_health_checks(view: ClusterView, sids: Iterable[str]) -> Iterator[Finding]:
    """Yield the advice for each of these services that has an address, and no check."""
    for sid in sids:
        resource = view.resources.get(sid)
        if resource is None or _has_check(view, sid):
            continue
        if select_holds(describe_service(sid, resource.config).holds, AddressName):
            yield WarningCode.NO_HEALTH_CHECK(
                sid,
                f"{sid} has an address, but no health check, so it counts as running even if it serves no client",
                f"run `hacore set {sid} --health-command COMMAND`, or with --health-http or --health-tcp",
            )


def _has_check(view: ClusterView, sid: str) -> bool:
    """Whether the service has or needs a check, or shares its node with one that has. An image may bring one along."""
    if view.rules.checks_of(sid):
        return True
    for companion in view.services.keys() & view.rules.companions(sid):
        service = view.services[companion]
        if service.has_health_check or service.health:
            return True
    return False
