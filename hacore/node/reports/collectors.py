"""Collect a node's reports in the background, and publish them. Those of disk, load and devices are here.

A new report needs a :class:`NodeReport`, a :class:`Collector`, and entries in the catalogue and the LRM's host. Each
report has its own thread and its own connection to the store, so neither the LRM nor another report waits for it.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from math import inf
from pathlib import Path
from typing import Any, Generic, TypeAlias, TypeVar

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.disk_names import UnstableName, list_unstable_names
from hacore.core.documents.document_codec import dump
from hacore.core.documents.load_figures import Capacity, Usage
from hacore.core.documents.node_reports import (
    ADDRESSES_REPORT,
    AUTHORITY_REPORT,
    AUTOSTART_REPORT,
    DEVICES_REPORT,
    DISK_NAMES_REPORT,
    DISK_REPORT,
    LOAD_REPORT,
    MOUNTS_REPORT,
    SOFTDOG_REPORT,
    UNTESTED_WATCHDOG_REPORT,
    Autostart,
    LoadReport,
    NodeReport,
    is_active,
)
from hacore.core.documents.unowned import runs_own_commands
from hacore.core.operations.driver import (
    Details,
    DisruptiveMoveError,
    Inspectable,
    ServiceError,
)
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.store_requests import Committed
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.control_group import find_root
from hacore.linux.error_log import ErrorLog
from hacore.linux.file_access import open_private
from hacore.linux.tasks import BackgroundTask
from hacore.node.config import machine
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.reports.addresses import find_reserved_addresses
from hacore.node.reports.device_problems import name_device, read_problems
from hacore.node.reports.softdog_fallback import has_fallen_back
from hacore.node.reports.untested_watchdog import name_untested_watchdog
from hacore.node.reports.usage import Reading, read_cgroup, read_machine, read_size
from hacore.node.stores import Store, StoreError
from hacore.services import engines, known_secrets
from hacore.services.local_host import StartedConfigs, open_service
from hacore.services.pending_writes import find_hanging_mounts
from hacore.services.stable_names import list_names_in_use

T = TypeVar("T")

SLOW_COLLECTION_S = 0.05
DELAY_FACTOR, MAX_DELAY_S = 10, 5.0
"""After a slow collection, changed duties cause no early one for this multiple of its duration."""


class Collector(ABC, Generic[T]):
    """Declares when and how a node collects one of its reports. Only :meth:`collect` may block."""

    report: NodeReport[T] | NodeReport[T | None]
    interval_s: float
    """From the begin of one collection to the next. :meth:`collect` may change it."""

    @abstractmethod
    def collect(self, duties: NodeDuties, /) -> T | None:
        """Return the report; None if there is none yet."""

    def is_needed(self, _duties: NodeDuties, _published: T | None, /) -> bool:
        """Whether the report is collected at all, given the duties and the published report."""
        return True

    def is_outdated(self, _collected: NodeDuties, _duties: NodeDuties, /) -> bool:
        """Whether a collection is due at once, given the duties of the last one and the present duties."""
        return False

    def is_worth_writing(self, report: T, published: T) -> bool:
        """Whether the report differs enough from the published one."""
        return report != published


class PlainCollector(Collector[T]):
    """Calls a function at a fixed interval, for a report that needs no more than that."""

    def __init__(self, report: NodeReport[T], interval_s: float, read: Callable[[NodeDuties], T]) -> None:
        self.report, self.interval_s, self._read = report, interval_s, read

    def collect(self, duties: NodeDuties) -> T:
        return self._read(duties)


def list_plain_collectors(directory: Path, home: Path, config: machine.Config) -> Iterator[Collector[Any]]:
    """Yield the collectors of hanging mounts, and of those facts of the machine that its configuration needs."""
    # Without regular requests, the hang of a file server would show only when a stop or a move fails.
    yield PlainCollector(MOUNTS_REPORT, 10.0, lambda it: find_hanging_mounts(home, it.settings.list_exempt_mounts()))
    if device := config.watchdog.device:
        yield PlainCollector(SOFTDOG_REPORT, 60.0, lambda _: has_fallen_back(device, home))
        yield PlainCollector(UNTESTED_WATCHDOG_REPORT, 60.0, lambda _: name_untested_watchdog(config.watchdog))
    if isinstance(config.store, EtcdBackend) and config.store.ca:
        yield PlainCollector(AUTHORITY_REPORT, 10.0, lambda _: machine.has_authority(directory))
    if not config.store.is_local:
        yield PlainCollector(ADDRESSES_REPORT, 30.0, lambda _: find_reserved_addresses())


class ReportPublisher(Generic[T]):
    """Keeps one report of the node up to date."""

    def __init__(self, collector: Collector[T], open_store: Callable[[], Store]) -> None:
        self._collector, self._open_store = collector, open_store
        # The LRM's own calls report the errors of the store.
        self._task = BackgroundTask(self._update, collector.report.prefix, expected=(StoreError,))
        self._duties: NodeDuties | None = None
        self._collected: NodeDuties | None = None
        """The duties with which the last collection began."""
        self._published: T | None = None
        """The report that the store has confirmed."""
        self._not_before_s = 0.0

    def forget_published(self) -> None:
        """Write the next report even if it is unchanged."""
        self._published = None

    def observe(self, duties: NodeDuties) -> None:
        """Begin an update if one is due. Does not wait."""
        self._duties = duties
        if self._collector.report.key(duties.node) in duties.status.obsolete_entries:
            self.forget_published()  # a new service with the same name may have the same entry
        if not self._collector.is_needed(duties, self._published):
            return
        may_be_early = now_s() >= self._not_before_s
        if may_be_early and self._collected and self._collector.is_outdated(self._collected, duties):
            self._task.start()
        else:
            self._task.start_if_due(self._collector.interval_s)

    def _update(self) -> None:
        """Collect the report, and write it if it has changed. After a failure, the next update tries again."""
        duties = self._collected = self._duties
        assert duties
        key = self._collector.report.key(duties.node)
        began_s = now_s()
        report = self._collector.collect(duties)
        if (took_s := now_s() - began_s) >= SLOW_COLLECTION_S:
            self._not_before_s = now_s() + min(DELAY_FACTOR * took_s, MAX_DELAY_S)
        if report is None:
            return
        if self._published is None or self._collector.is_worth_writing(report, self._published):
            self._write(key, report)

    def _write(self, key: str, report: T) -> None:
        document = json.loads(json.dumps(dump(report)))  # stores accept no tuples
        self._published = None  # a write without an answer may take effect
        with closing(self._open_store()) as store:
            if isinstance(store.transact({}, {key: document}), Committed):
                self._published = report


def make_problem(error: BaseException) -> Problem:
    """Return an error that has just occurred, as it is published."""
    reason = error.reason if isinstance(error, ServiceError) else Reason(Cause.OTHER, "", repr(error))
    reason = known_secrets.make_public(reason)
    return Problem(str(reason), time_of_day_s(), has_interrupted=isinstance(error, DisruptiveMoveError), detail=reason)


MIN_FREE_MIB = 200
MAX_WRITE_S = 10.0
"""A disk that needs longer for one small write hangs."""


class DiskCollector(Collector[str]):
    """Writes to the disk with the node's state regularly. Otherwise its fault would show only at the next start."""

    report = DISK_REPORT
    interval_s = 10.0

    def __init__(self, home: Path) -> None:
        self._home = home
        self._deadline_s = inf

    @property
    def is_hanging(self) -> bool:
        return now_s() > self._deadline_s

    def collect(self, _duties: NodeDuties) -> str:
        self._deadline_s = now_s() + MAX_WRITE_S
        try:
            with os.fdopen(open_private(self._home / "disk-probe", os.O_WRONLY | os.O_DSYNC), "wb") as file:
                file.write(b"\n")
            is_full = shutil.disk_usage(self._home).free < MIN_FREE_MIB * 2**20
        except OSError as problem:
            return f"{self._home} cannot be written: {problem.strerror}"
        finally:
            self._deadline_s = inf
        return f"{self._home} has less than {MIN_FREE_MIB} MiB free" if is_full else ""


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


class DeviceCollector(Collector[dict[str, list[str]]]):
    """Publishes the errors of the fence devices that are configured now."""

    report = DEVICES_REPORT
    interval_s = 5.0

    def __init__(self, home: Path) -> None:
        self._home = home

    def is_needed(self, duties: NodeDuties, published: dict[str, list[str]] | None) -> bool:
        return bool(duties.settings.fencing or published)

    def is_worth_writing(self, report: dict[str, list[str]], published: dict[str, list[str]]) -> bool:
        # Errors may differ each time: those of fence_redfish have the address of a Python object.
        new, old = (re.sub(r"0x\w+|\d+", "", str([*it.values()])) for it in (report, published))
        return report.keys() != published.keys() or new != old

    def collect(self, duties: NodeDuties) -> dict[str, list[str]]:
        problems, report = read_problems(self._home), {}
        for target, levels in duties.settings.fencing.items():
            errors = ([problems.get(name_device(target, dump(device))) for device in level] for level in levels)
            if any(by_level := ["; ".join(filter(None, level)) for level in errors]):
                report[target] = by_level
        return report


class AutostartCollector(Collector[list[Autostart]]):
    """Publishes the containers and guests that start at boot, while the node has a command or a unit.

    A service with which the node has failed still counts, because the next boot is what starts its containers again.
    """

    report = AUTOSTART_REPORT
    interval_s = 60.0

    def __init__(self, home: Path) -> None:
        self._started = StartedConfigs(home)

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return duties is not collected and _list_running(collected) != _list_running(duties)

    def collect(self, duties: NodeDuties) -> list[Autostart]:
        sids = {sid for sid, _ in duties.local_records}.union(self._started.list_sids())
        if any(runs_own_commands(sid, duties.resources[sid]) for sid in sids & duties.resources.keys()):
            return engines.list_autostarts()
        return []


def _list_running(duties: NodeDuties) -> list[str]:
    return [sid for sid, record in duties.local_records if record.running]


DiskNames: TypeAlias = dict[str, dict[str, list[str]]]


class DiskNameCollector(Collector[DiskNames]):
    """Publishes the stable names of the disks that this node's services use by an unstable one.

    A command on another node cannot find them, because that name may mean another disk there.
    """

    report = DISK_NAMES_REPORT
    interval_s = 30.0

    def is_needed(self, duties: NodeDuties, published: DiskNames | None) -> bool:
        return bool(published or _find_unstable_names(duties))

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return duties is not collected and _find_unstable_names(collected) != _find_unstable_names(duties)

    def collect(self, duties: NodeDuties) -> DiskNames:
        return {
            request_id: {found.name: list_names_in_use(found) for found in names}
            for request_id, names in _find_unstable_names(duties).items()
        }


def _find_unstable_names(duties: NodeDuties) -> dict[str, list[UnstableName]]:
    """Return the unstable names of the services that run on this node, by request id."""
    found = {}
    for sid, record in duties.local_records:
        resource = duties.resources.get(sid)
        if resource and record.running and (names := list_unstable_names(sid, resource.config)):
            found[record.request_id] = names
    return found
