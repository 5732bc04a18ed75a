"""A simulated cluster whose services are checked for needless interruptions."""

from __future__ import annotations

from typing import Any

from hacore.admin.explain.findings import list_findings
from hacore.admin.explain.status_types import ServiceStatus
from hacore.core.findings.codes import WarningCode
from hacore_lab.sim.faults.fault_injection import TIMING
from hacore_lab.sim.faults.operation_checker import OperationChecker
from hacore_lab.sim.skip_idle import advance
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster

APP, DB, OTHER = SIDS
LIMIT_S = 90.0
GIB = 2**30


class CheckedCluster(SimulatedCluster):
    """APP runs on n1, DB on n2 and OTHER on n3. Calm is checked all the time."""

    def __init__(self, *sids: str, **options: Any) -> None:
        super().__init__(*sids, timing=TIMING, **options)
        self.wait_until(30, lambda: all(self.read_record(sid).get("running") for sid in self.sids))
        self.checker = OperationChecker(self.sim, LIMIT_S)
        self.sim.observers.append(self.checker)
        self.sim.ends_slow_shutdowns = False

    def settle(self) -> None:
        """Let the cluster react without an operator, and check that its status is true."""
        advance(self.sim, LIMIT_S)
        self.checker.check_truth()

    def show(self, sid: str) -> ServiceStatus:
        return self.checker.read_view().services[sid]

    def list_warnings(self, subject: str) -> list[WarningCode]:
        conditions = list_findings(self.checker.read_view())
        return [it.code for it in conditions if it.subject == subject and it.code.is_warning]
