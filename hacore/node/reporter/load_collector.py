"""Reports the size and the usage of this node and its services, for placement."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.load_figures import Capacity, Usage
from hacore.core.documents.node_reports import (
    LOAD_REPORT,
    LoadReport,
    is_active,
)
from hacore.core.operations.driver import (
    Details,
    Inspectable,
    ServiceError,
)
from hacore.linux.clock import now_s
from hacore.linux.control_group import find_root
from hacore.linux.error_log import ErrorLog
from hacore.node.reports.collectors import Collector
from hacore.node.reports.usage import Reading, read_cgroup, read_machine, read_size
from hacore.services.local_host import open_service

MONITORS_PER_INTERVAL = 3
"""Usage is averaged over this many ``monitor_s``."""
SIZE_INTERVAL_S = 300.0
"""How often drivers are asked again for the sizes of services."""
_NODE = ""


class LoadCollector(Collector[LoadReport]):
    """Measures the sizes and the usage of the node and its services."""

    report = LOAD_REPORT

    def __init__(self, home: Path, monitor_s: float, *, shares_machine: bool) -> None:
        self._home, self._shares_machine = home, shares_machine
        self.interval_s = MONITORS_PER_INTERVAL * monitor_s
        self._read_s = self._sizes_due_s = 0.0
        self._readings: dict[str, Reading] = {}
        self._sizes: dict[str, Capacity] = {}
        self._asked: set[str] = set()
        self._errors = ErrorLog("measure services", expected=(ServiceError, OSError))  # a service may just have ended

    def is_needed(self, duties: NodeDuties, published: LoadReport | None) -> bool:
        # With the scheduler `basic`, one report without usage is enough.
        return duties.settings.scheduler != "basic" or published is None or published.usage is not None

    def is_worth_writing(self, report: LoadReport, published: LoadReport) -> bool:
        return report.differs_from(published)

    def collect(self, duties: NodeDuties) -> LoadReport | None:
        scheduler = duties.settings.scheduler
        report = LoadReport(Capacity(*read_size(find_root())))
        if scheduler != "basic":
            report.service_sizes = self._find_sizes(duties)
        if scheduler == "dynamic":
            usages = self._measure(duties)
            if not usages:
                return None
            report.usage = usages.pop(_NODE)
            report.service_usages = usages
        return report

    def _find_sizes(self, duties: NodeDuties) -> dict[str, Capacity]:
        """Return the sizes that drivers have read, by service."""
        # Services that have left are kept, because their new node may not have reported them yet.
        if now_s() >= self._sizes_due_s:
            self._asked, self._sizes_due_s = set(), now_s() + SIZE_INTERVAL_S
        local = {sid for sid, _ in duties.local_records}
        for sid in local - self._asked:
            with self._errors.catch():  # one driver must not prevent the report
                if known := [part.size for part in self._inspect(duties, sid) if part.size]:
                    self._sizes[sid] = Capacity(sum(cpus for cpus, _ in known), sum(memory for _, memory in known))
                self._asked.add(sid)
        self._asked &= local
        self._sizes = {sid: size for sid, size in self._sizes.items() if sid in duties.resources}
        return self._sizes.copy()

    def _measure(self, duties: NodeDuties) -> dict[str, Usage]:
        """Return the usage since the last call; nothing if the node had other services then."""
        readings = {sid: self._read(duties, sid) for sid, record in duties.local_records if is_active(record)}
        readings[_NODE] = _add(readings.values()) if self._shares_machine else read_machine(find_root())
        before, began_s = self._readings, self._read_s
        self._readings, self._read_s = readings, now_s()
        if before.keys() != readings.keys():
            return {}
        return {
            name: Usage(round(max(0.0, it.cpu_s - before[name].cpu_s) / (self._read_s - began_s), 3), it.memory_bytes)
            for name, it in readings.items()
        }

    def _read(self, duties: NodeDuties, sid: str) -> Reading:
        readings = []
        with self._errors.catch():  # a service that cannot be measured counts as using nothing
            cgroups = (part.control_group for part in self._inspect(duties, sid))
            readings = [read_cgroup(cgroup) for cgroup in cgroups if cgroup and cgroup.exists()]
        return _add(readings)

    def _inspect(self, duties: NodeDuties, sid: str) -> list[Details]:
        service = open_service(sid, duties.resources[sid].config, self._home, duties.node)
        return [driver.read_details(part.sid, part.config) for driver, part in service.select(Inspectable)]


def _add(readings: Collection[Reading]) -> Reading:
    return Reading(sum((it.cpu_s for it in readings), 0.0), sum(it.memory_bytes for it in readings))
