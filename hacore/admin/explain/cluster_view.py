"""One snapshot of the cluster as operators see it: the input of :mod:`hacore.admin.explain.findings`."""

from __future__ import annotations

from functools import cached_property

from hacore.admin.explain.failure_findings import find_failures
from hacore.admin.explain.run_evidence import EvidenceView, explain_part
from hacore.admin.explain.service_status import build_services
from hacore.admin.explain.status_types import ServiceStatus
from hacore.core.documents.checks import (
    UNOBSERVED,
)
from hacore.core.findings.codes import Finding


class ClusterView(EvidenceView, frozen=True):
    """All that is known of a cluster at one moment, with the status of its services."""

    @cached_property
    def problems(self) -> dict[str, Finding]:
        """By service: why it cannot be started or monitored at present."""
        return find_failures(self)

    @cached_property
    def services(self) -> dict[str, ServiceStatus]:
        """The configuration of each service, combined with the master's record of it; either may be missing."""
        return build_services(self, self.problems)

    def explain_unobserved_start(self, sid: str) -> str:
        """Return for which monitor a start waits, until a failure is reported; otherwise ""."""
        record = self.manager.services[sid]
        if record.state != "started" or sid in self.problems or not self.has_current_report(record.node):
            return ""
        parts = self.lrms[record.node].get_answer(record.request_id).health
        reasons = (explain_part(part, health) for part, health in parts.items() if health.state == UNOBSERVED)
        return str(next(reasons, ""))
