"""Finds that the node's watchdog may fail to reset it."""

from __future__ import annotations

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.findings_report import (
    UNTESTED_WATCHDOG,
)
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.node.reporter.inspection import FactInspection, Inspection
from hacore.node.reports.softdog_fallback import has_fallen_back
from hacore.node.reports.untested_watchdog import name_untested_watchdog


class SoftdogInspection(Inspection):
    """Finds that softdog stands in for a hardware watchdog."""

    purpose = "check which watchdog it uses"
    interval_s = 60.0

    def is_needed(self) -> bool:
        return bool(self.node.config.watchdog.device)

    def find(self, _duties: NodeDuties) -> Findings:
        if has_fallen_back(self.node.config.watchdog.device, self.node.home):
            yield warn_of_softdog(self.node.name)


def warn_of_softdog(node: str) -> Finding:
    return WarningCode.WATCHDOG_FALLBACK(
        node,
        f"{node} lacks its hardware watchdog, and uses softdog, which cannot reset a kernel that hangs",
        "see `hacore node watchdog` there; load the driver or name a device, then `systemctl reload hacore`",
    )


class ResetTestInspection(FactInspection[str]):
    """Names an untested watchdog. That is a fact, because all such nodes share one problem and one command."""

    purpose = "check whether its watchdog is tested"
    fact = UNTESTED_WATCHDOG
    interval_s = 60.0

    def is_needed(self) -> bool:
        return bool(self.node.config.watchdog.device)

    def read(self, _duties: NodeDuties) -> str:
        return name_untested_watchdog(self.node.config.watchdog)
