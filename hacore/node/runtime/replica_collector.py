"""Runs the regular check of a node's replicas, and publishes its result for operators."""

from __future__ import annotations

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import REPLICAS_REPORT
from hacore.core.documents.replica_records import ReplicaReport
from hacore.core.operations.driver import Part
from hacore.node.reports.collectors import Collector
from hacore.node.runtime.replica_keeper import ReplicaKeeper


class ReplicaCollector(Collector[dict[str, ReplicaReport | str]]):
    """Has the keeper check each replica that the master's status names."""

    report = REPLICAS_REPORT

    def __init__(self, keeper: ReplicaKeeper, interval_s: float) -> None:
        self._keeper = keeper
        self.interval_s = interval_s

    def is_needed(self, duties: NodeDuties, _published: object) -> bool:
        return bool(duties.status.replicas)

    def collect(self, duties: NodeDuties) -> dict[str, ReplicaReport | str]:
        found = {
            name: self._keeper.check(name, Part(sid, duties.resource_or_default(sid).config))
            for sid, names in duties.status.replicas.items()
            for name in names
        }
        return {name: report for name, report in found.items() if report}
