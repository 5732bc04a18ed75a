"""Finds that the disk with the node's state is nearly full, or refuses writes."""

from __future__ import annotations

import shutil

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.node.reporter.inspection import Inspection
from hacore.node.reports.state_disk import PROBE_INTERVAL_S, write_probe

MIN_FREE_MIB = 200


class StateSpaceInspection(Inspection):
    """Writes to that disk. Otherwise its fault would show only at the next start of a service."""

    purpose = "check the disk with its state"
    interval_s = PROBE_INTERVAL_S

    def find(self, _duties: NodeDuties) -> Findings:
        home = self.node.home
        try:
            write_probe(home / "space-probe")  # not the LRM's file, whose writes must not wait for this process
            free_bytes = shutil.disk_usage(home).free
        except OSError as problem:
            yield warn_of_state_disk(self.node.name, f"{home} cannot be written: {problem.strerror}")
            return
        if free_bytes < MIN_FREE_MIB * 2**20:
            yield warn_of_state_disk(self.node.name, f"{home} has less than {MIN_FREE_MIB} MiB free")


def warn_of_state_disk(node: str, cause: str) -> Finding:
    return WarningCode.DISK_FULL(node, f"starts on {node} may fail", "run `df -h` and `hacore doctor` there", cause)
