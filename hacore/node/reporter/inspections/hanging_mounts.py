"""Finds the mounted file servers that do not answer. That is only a warning: no node is fenced for it."""

from __future__ import annotations

from collections.abc import Collection
from shlex import quote

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.findings.codes import Findings, WarningCode
from hacore.node.reporter.inspection import Inspection
from hacore.services.pending_writes import find_hanging_mounts


class HangingMountInspection(Inspection):
    """Sends a request to each server. Otherwise its hang would show only when a stop or a move fails."""

    purpose = "check its mounted file servers"
    interval_s = 10.0

    def find(self, duties: NodeDuties) -> Findings:
        exempt = duties.settings.list_exempt_mounts()
        return warn_of_hanging_mounts(self.node.name, find_hanging_mounts(self.node.home, exempt), exempt)


def warn_of_hanging_mounts(node: str, hanging: Collection[str], exempt: Collection[str]) -> Findings:
    """Yield a warning per mount point. The setting is replaced as a whole, so each command names all points."""
    points = quote(",".join([*exempt, *hanging]))
    for point in hanging:
        yield WarningCode.MOUNT_HANGING(
            node,
            f"stops and moves on {node} will fail",
            f"reconnect it, or if no service writes there, run `hacore cluster set exempt_mounts={points}`",
            cause=f"the server of {point} does not answer",
            item=point,
        )
