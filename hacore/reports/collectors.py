"""Publish the reports of a node: its load, and what it lacks for the start of services."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path

from hacore.daemons.assignments import NodeDuties
from hacore.documents.node_reports import LOAD_REPORT, PREREQUISITES_REPORT, LoadReport, is_active
from hacore.documents.schema import Capacity, Usage, dump
from hacore.drivers.services import ServiceError
from hacore.drivers.services.local_host import open_service
from hacore.drivers.stores import Store, StoreError
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.control_group import find_root
from hacore.linux.hardware import Reading, read_cgroup, read_machine, read_size
from hacore.linux.tasks import BackgroundTask
from hacore.operations.driver import Config, Inspectable
from hacore.protocol.requests import JSON, Committed, Problem


class ReportWriter:
    """Writes one document, with a connection of its own for each write."""

    def __init__(self, open_store: Callable[[], Store]) -> None:
        self._open_store = open_store
        self._published: JSON = None

    def publish(self, key: str, report: JSON) -> None:
        """Write the report, unless the store has confirmed it already. After a failure, the next call tries again."""
        if report != self._published:
            self._published = None  # a write without an answer may take effect
            with suppress(StoreError), closing(self._open_store()) as store:
                if isinstance(store.transact({}, {key: report}), Committed):
                    self._published = report


MAX_REASON_LENGTH = 300
"""How many characters of a problem are published."""


def make_problem(error: Exception) -> Problem:
    """Return an error that has just occurred, as it is published."""
    return Problem(_shorten(str(error) if isinstance(error, ServiceError) else repr(error)), time_of_day_s())


def _shorten(text: str) -> str:
    """Return a text that fits into a line and that every store accepts, although it may quote a service's output."""
    return "".join(character if character.isprintable() else " " for character in text[:MAX_REASON_LENGTH])


MONITORS_PER_INTERVAL = 3
"""Usage is averaged over this many ``monitor_s``."""
SIZE_INTERVAL_S = 300.0
"""How often drivers are asked again for the sizes of services."""
_NODE = ""


class LoadReporter:
    """Keeps the node's :class:`LoadReport` up to date, in a thread with its own connection to the store."""

    def __init__(self, home: Path, monitor_s: float, open_store: Callable[[], Store], *, shares_machine: bool) -> None:
        self._home, self._open_store, self._shares_machine = home, open_store, shares_machine
        self._interval_s = MONITORS_PER_INTERVAL * monitor_s
        self._task = BackgroundTask(self._update)
        self._duties: NodeDuties | None = None
        self._due_s = self._read_s = self._sizes_due_s = 0.0
        self._readings: dict[str, Reading] = {}
        self._sizes: dict[str, Capacity] = {}
        self._asked: set[str] = set()
        self._published: LoadReport | None = None

    def observe(self, duties: NodeDuties) -> None:
        """Begin an update if one is due. Does not wait. With the scheduler ``basic``, one report is enough."""
        self._duties, last = duties, self._published
        is_needed = duties.settings.scheduler != "basic" or last is None or last.usage
        if is_needed and now_s() >= self._due_s:
            self._due_s = now_s() + self._interval_s
            self._task.start()

    def _update(self) -> None:
        """After an exception, the next update tries again."""
        if (duties := self._duties) is None:
            return
        scheduler = duties.settings.scheduler
        report = LoadReport(Capacity(*read_size(find_root())), {} if scheduler == "basic" else self._find_sizes(duties))
        if scheduler == "dynamic":
            if not (usages := self._measure(duties)):
                return
            report.usage, report.service_usages = usages.pop(_NODE), usages
        if self._published is None or report.differs_from(self._published):
            self._published = None  # a write without an answer may take effect
            with closing(self._open_store()) as store:
                if isinstance(store.transact({}, {LOAD_REPORT.key(duties.node): dump(report)}), Committed):
                    self._published = report

    def _find_sizes(self, duties: NodeDuties) -> dict[str, Capacity]:
        """Services that have left are kept, because their new node may not have reported them yet."""
        if now_s() >= self._sizes_due_s:
            self._asked, self._sizes_due_s = set(), now_s() + SIZE_INTERVAL_S
        local = {sid for sid, _ in duties.local_records}
        for sid in local - self._asked:
            with suppress(Exception):  # one driver must not prevent the report
                service = open_service(sid, duties.resources[sid].config, self._home, duties.node)
                sizes = [driver.read_size(*member) for driver, member in service.select(Inspectable)]
                if known := [size for size in sizes if size]:
                    self._sizes[sid] = Capacity(sum(cpus for cpus, _ in known), sum(memory for _, memory in known))
                self._asked.add(sid)
        self._asked &= local
        return {sid: size for sid, size in self._sizes.items() if sid in duties.resources}

    def _measure(self, duties: NodeDuties) -> dict[str, Usage]:
        """Return the usage since the last call; nothing if the node had other services then."""
        readings = {sid: self._read(duties, sid) for sid, record in duties.local_records if is_active(record)}
        readings[_NODE] = _add(readings.values()) if self._shares_machine else read_machine(find_root())
        before, began_s, self._readings, self._read_s = self._readings, self._read_s, readings, now_s()
        if before.keys() != readings.keys():
            return {}
        return {
            name: Usage(round(max(0.0, cpu_s - before[name].cpu_s) / (self._read_s - began_s), 3), memory_bytes)
            for name, (cpu_s, memory_bytes) in readings.items()
        }

    def _read(self, duties: NodeDuties, sid: str) -> Reading:
        readings = []
        with suppress(Exception):  # a service that cannot be measured counts as using nothing
            service = open_service(sid, duties.resources[sid].config, self._home, duties.node)
            for driver, member in service.select(Inspectable):
                group = driver.find_control_group(*member)
                if group and group.exists():
                    readings.append(read_cgroup(group))
        return _add(readings)


def _add(readings: Iterable[Reading]) -> Reading:
    return Reading(*map(sum, zip(Reading(0.0, 0), *readings, strict=True)))


MIN_PAUSE_S, MAX_PAUSE_S = 15.0, 300.0
PAUSE_FACTOR = 200
"""A pause is this many times as long as the check before it, because an engine takes long to answer."""


def find_missing(home: Path, node: str, configs: Mapping[str, Config]) -> dict[str, str]:
    """Return why this node cannot start services, by service."""
    missing = {}
    for sid, config in configs.items():
        try:
            open_service(sid, config, home, node).check_prerequisites()
        except Exception as problem:  # one driver must not prevent the checks of others
            missing[sid] = make_problem(problem).reason
    return missing


class PrerequisiteReporter:
    """Checks the prerequisites of all services in a thread: regularly, and when a configuration changes."""

    def __init__(self, home: Path, node: str, open_store: Callable[[], Store]) -> None:
        self._home, self._node, self._writer = home, node, ReportWriter(open_store)
        self._task, self._due_s = BackgroundTask(self._update), 0.0
        self._configs: dict[str, Config] = {}
        self._checked: dict[str, Config] = {}

    def observe(self, duties: NodeDuties) -> None:
        """Begin an update if one is due. Does not wait."""
        self._configs = {sid: resource.config for sid, resource in duties.resources.items()}
        if self._configs and (now_s() >= self._due_s or self._configs != self._checked):
            self._task.start()

    def _update(self) -> None:
        configs, began_s = self._configs, now_s()
        missing = find_missing(self._home, self._node, configs)
        pause_s = min(max(MIN_PAUSE_S, PAUSE_FACTOR * (now_s() - began_s)), MAX_PAUSE_S)
        self._checked, self._due_s = configs, now_s() + pause_s
        self._writer.publish(PREREQUISITES_REPORT.key(self._node), dump(missing))
