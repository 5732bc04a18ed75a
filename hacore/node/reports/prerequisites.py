"""Check what this node lacks for the start of each service. :mod:`hacore.core.manager.standbys` judges the report.

A check may hang, as on a broken disk. So the checks run in further threads, and the report has their last results.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address, ip_network
from math import inf
from pathlib import Path
from typing import TypeAlias

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.hold_names import AddressName, MountName, list_kinds
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, Lack, checked_entry
from hacore.core.documents.resources import Resource
from hacore.core.operations.driver import (
    CheckFailedError,
    Config,
    Inspectable,
    MissingDeviceError,
    NotProvisionedError,
    Part,
    ServiceError,
)
from hacore.core.operations.service import Service, is_upgrading
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.reasons import Cause, Reason
from hacore.linux.clock import now_s
from hacore.linux.tasks import Task
from hacore.node.reports.collectors import Collector
from hacore.services.disk_identity import DiskGuard, ForeignDiskError
from hacore.services.execution.helper_process import HelperTimeoutError
from hacore.services.local_host import LocalHost
from hacore.services.public_problems import make_problem
from hacore.services.registry import describe_service

Lacks: TypeAlias = dict[str, Lack | str]
"""The content of :data:`PREREQUISITES_REPORT`."""

COLLECTION_PAUSE_S = 5.0
CHECK_PAUSE_S = 8.0
"""The least time between two checks of a service, so each second collection has one."""
PAUSE_FACTOR = 200
MAX_PAUSE_S = 300.0
"""While their files are unchanged, expensive checks pause for PAUSE_FACTOR times their duration, and at most this."""
MIN_DURATION_S = 0.025
"""A quicker check pauses as if it took this long. Otherwise it would only be repeated more often, at the same cost."""
PATIENCE_S = 3.0
"""How long a report waits for the checks, and how long the other checks wait for a slow one."""
OVERDUE_S = 12.0
"""For how long after the next check was due a success still counts."""
NO_RESULT = "the check of what it needs has not ended"


def find_lack(home: Path, node: str, sid: str, config: Config) -> Lack | str | None:
    """Return why this node cannot start the service, or why that cannot be checked; None if it can."""
    return _ServiceCheck(LocalHost(home, node), sid, config).run()


def check_all(home: Path, node: str, resources: Mapping[str, Resource]) -> Lacks:
    """Return the node's report as it is now, however long that takes."""
    report: Lacks = {}
    for sid, resource in resources.items():
        report[checked_entry(sid)] = str(resource.version)
        if lack := find_lack(home, node, sid, resource.config):
            report[sid] = lack
    return report


class _PartCheck:
    """The check of one part, whose result is kept while the files on which it depends are unchanged."""

    def __init__(self, service: Service, driver: Inspectable, part: Part) -> None:
        self._driver = driver
        self._part = part
        earlier = service.parts[: service.parts.index(part)]
        self._earlier_kinds = [_list_held_kinds(service, other) for other in earlier]
        self._own_kinds = _list_held_kinds(service, part)
        self._files = driver.list_prerequisite_files(part.sid, part.config)
        self._stamps: object = None
        self._valid_until_s = -inf

    def find_lack(self, service_count: int) -> Lack | None:
        """Raise an exception if the check has no result."""
        began_s = now_s()
        stamps = [_read_stamp(file) for file in self._files]
        has_changed = stamps != self._stamps
        if not has_changed and began_s < self._valid_until_s:
            return None
        self._stamps = stamps
        self._valid_until_s = -inf
        if lack := self._ask_driver():
            return lack
        # A change may not be complete yet, as between `systemctl mask` and its reload, so one more check follows.
        if self._files and not has_changed:
            pause_s = PAUSE_FACTOR * service_count * max(now_s() - began_s, MIN_DURATION_S)
            self._valid_until_s = now_s() + min(pause_s, MAX_PAUSE_S)
        return None

    def _ask_driver(self) -> Lack | None:
        try:
            self._driver.check_prerequisites(self._part.sid, self._part.config)
        except (CheckFailedError, HelperTimeoutError):
            raise
        except ServiceError as problem:
            is_device = isinstance(problem, MissingDeviceError)
            is_per_node = isinstance(problem, NotProvisionedError) and not is_device
            # An address provides nothing, a file system no device, and a volume group no other one.
            futile = {AddressName.kind, MountName.kind, *self._own_kinds} if is_device else {AddressName.kind}
            has_provider = any(kinds.isdisjoint(futile) for kinds in self._earlier_kinds)
            if isinstance(problem, ForeignDiskError):  # the name is taken, whatever starts first
                has_provider = False
            lack = Lack(make_problem(problem).reason, is_per_node, has_provider)
            return None if lack.is_provided else lack
        return None


def _list_held_kinds(service: Service, part: Part) -> set[str]:
    """Return the kinds of the holds that the part is known to manage, such as ``mount``."""
    uses = service.host.get_driver(part.sid).describe_uses(part.sid, part.config)
    return list_kinds(uses.holds)


def _read_stamp(file: str) -> tuple[int, int] | None:
    """Return a value that changes with the file, or with the names in a directory."""
    with suppress(OSError):
        status = Path(file).stat()
        return status.st_ino, status.st_ctime_ns
    return None


class _ServiceCheck:
    """The check of one service with one configuration, and its last result."""

    def __init__(self, host: LocalHost, sid: str, config: Config) -> None:
        self.config = config
        self._host = host
        self._sid = sid
        self._parts: list[_PartCheck] = []
        self._turn = threading.Lock()
        self._result: Lack | str | None = None
        self._began_s = -inf
        self._due_s = now_s()
        self._has_run = False

    @property
    def is_due(self) -> bool:
        return now_s() >= self._due_s and not self._turn.locked()

    @property
    def has_just_begun(self) -> bool:
        return self._turn.locked() and now_s() - self._began_s < PATIENCE_S

    def make_due(self) -> None:
        self._due_s = min(self._due_s, now_s())

    def run_if_due(self, service_count: int) -> None:
        if not (self.is_due and self._turn.acquire(blocking=False)):
            return
        try:
            self._began_s = now_s()
            self._result = self.run(service_count)
            self._due_s = now_s() + CHECK_PAUSE_S
            self._has_run = True
        finally:
            self._turn.release()

    def run(self, service_count: int = 1) -> Lack | str | None:
        """Return the lack that the other parts are least likely to provide, or else why a check has no result."""
        try:
            if not self._parts:
                service = Service(self._host, self._sid, self.config)
                self._parts = [_PartCheck(service, driver, part) for driver, part in service.select(Inspectable)]
        except Exception as problem:  # one driver must not prevent the checks of others
            return str(make_problem(problem).reason)
        lacks = []
        doubt = None
        for part in self._parts:
            try:
                if lack := part.find_lack(service_count):
                    lacks.append(lack)
            except Exception as problem:
                doubt = str(make_problem(problem).reason)
        return min(lacks, key=lambda lack: (lack.has_earlier_parts, not lack.is_per_node)) if lacks else doubt

    def add_to(self, report: Lacks, version: int) -> None:
        """Add the last result, unless there is none yet. An old success is no evidence."""
        is_overdue = now_s() > self._due_s + OVERDUE_S
        if self._has_run or is_overdue:
            report[checked_entry(self._sid)] = str(version)
        if self._result:
            report[self._sid] = self._result
        elif is_overdue:
            report[self._sid] = NO_RESULT


def _run_due(checks: Sequence[_ServiceCheck]) -> None:
    for check in checks:
        check.run_if_due(len(checks))


def _find_upgrades(host: LocalHost, resources: Mapping[str, Resource]) -> dict[str, Lack]:
    """Return a lack for each service whose start would wait for the package manager."""
    activity = host.observe_packages(next(iter(resources))) if resources else None
    if not (activity and activity.unfinished):
        return {}
    return {
        sid: Lack(Reason(Cause.OTHER, sid, "its package is being upgraded there"), is_per_node=True)
        for sid, resource in resources.items()
        if is_upgrading(host, Job("", sid, "started", resource.config))
    }


def _find_lost_networks(duties: NodeDuties, networks: Sequence[str]) -> dict[str, Lack]:
    """Return a lack for each service with an address in one of these networks, which this node has lost."""
    lacks = {}
    for network in networks:
        for sid, resource in duties.resources.items():
            holds = (*describe_service(sid, resource.config).holds, *resource.holds)
            if any(_is_address_in(address, network) for address in AddressName.list_targets(holds)):
                text = f"this node has lost the network {network}, in which other nodes reach each other"
                reason = Reason(Cause.OTHER, sid, text, advice="check its interface, and the port of its switch")
                lacks[sid] = Lack(reason, is_per_node=True, is_network=True)
    return lacks


def _is_address_in(address: str, network: str) -> bool:
    with suppress(ValueError):  # an agent's parameter may be any text
        return ip_address(address) in ip_network(network)
    return False


class PrerequisiteCollector(Collector[Lacks]):
    """Checks the prerequisites of all services: regularly, after a failure, and when a configuration changes.

    Package upgrades are short, so each collection searches for them. That is cheap unless one is in progress.
    """

    report = PREREQUISITES_REPORT
    interval_s = COLLECTION_PAUSE_S

    def __init__(
        self,
        home: Path,
        disk_guard: DiskGuard = LocalHost.disk_guard,
        list_lost_networks: Callable[[NodeDuties], list[str]] = lambda _: [],
    ) -> None:
        self._home = home
        self._disk_guard = disk_guard
        self._list_lost_networks = list_lost_networks
        self._lost_networks: list[str] = []
        """Those of the last collection."""
        self._checks: dict[str, _ServiceCheck] = {}
        self._failing: set[str] = set()
        """The services whose last operation here had failed at the last collection."""

    def is_needed(self, duties: NodeDuties, _published: Lacks | None) -> bool:
        return bool(duties.resources)

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        if self._list_lost_networks(duties) != self._lost_networks:
            return True
        if duties is collected:
            return False
        has_new_failure = not duties.lrm_status.problems.keys() <= collected.lrm_status.problems.keys()
        return has_new_failure or _list_definitions(collected) != _list_definitions(duties)

    def collect(self, duties: NodeDuties) -> Lacks:
        began_s = now_s()
        self._lost_networks = self._list_lost_networks(duties)
        host = LocalHost(self._home, duties.node)
        host.disk_guard = self._disk_guard
        self._follow_configurations(host, duties.resources)
        # If a lack explains a failure, the master moves the service before its next attempt here.
        for sid in self._checks.keys() & duties.lrm_status.problems.keys() - self._failing:
            self._checks[sid].make_due()
        self._failing = {*duties.lrm_status.problems}
        checks = list(self._checks.values())
        if any(check.is_due for check in checks) and not any(check.has_just_begun for check in checks):
            task = Task("checks of prerequisites", partial(_run_due, checks))
            task.start()
            task.wait(began_s + PATIENCE_S)
        report: Lacks = {}
        for sid, check in self._checks.items():
            check.add_to(report, duties.resources[sid].version)
        report |= _find_upgrades(host, duties.resources)
        report |= _find_lost_networks(duties, self._lost_networks)
        self.interval_s = now_s() - began_s + COLLECTION_PAUSE_S
        return report

    def _follow_configurations(self, host: LocalHost, resources: Mapping[str, Resource]) -> None:
        checks = {}
        for sid, resource in resources.items():
            check = self._checks.get(sid)
            if check is None or check.config != resource.config:
                check = _ServiceCheck(host, sid, resource.config)
            checks[sid] = check
        self._checks = checks


def _list_definitions(duties: NodeDuties) -> dict[str, tuple[int, Config]]:
    return {sid: (resource.version, resource.config) for sid, resource in duties.resources.items()}
