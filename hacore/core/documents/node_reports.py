"""What the nodes report about themselves and their services, and how to read it.

Each report is one document per node, declared as a :class:`NodeReport`. The LRM writes the reports on presence, copies,
checks, hangs and defects with its heartbeat, because it acts on them itself. Collectors publish the others: see
:mod:`hacore.node.reports.collectors`. A report has a key of its own only if a daemon decides on it, or writes it. All
that only operators read is in one report: see :mod:`hacore.core.documents.findings_report`.

The document ``lrm/NODE`` is also read here, because it shows why a service does not run or cannot be monitored.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Generic, TypeVar, cast, get_origin

from msgspec import Struct, field

from hacore.core.documents.checks import HEALTHY, STARTING, UNHEALTHY, UNKNOWN
from hacore.core.documents.document_codec import convert, dump
from hacore.core.documents.document_types import Lifetime
from hacore.core.documents.generation import LOST_MACHINES, LostMachine
from hacore.core.documents.load_figures import (
    Capacity,
    DynamicStats,
    StaticStats,
    Usage,
    dynamic_stats_of,
    static_stats_of,
)
from hacore.core.documents.lrm_status import (
    CheckReport,
    CopyReport,
    LrmStatus,
    advice_entry,
    is_from_this_boot,
    lrm_of,
    reason_entry,
)
from hacore.core.documents.manager_status import (
    ServiceRecord,
    Status,
    drop_entries,
    list_obsolete_services,
)
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.replica_records import ReplicaReport
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import FenceDevice, settings_of
from hacore.core.protocol.job_requests import Facility, HangingJob, HangSubject
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.service_results import Health
from hacore.core.protocol.store_requests import Snapshot

T = TypeVar("T")


class NodeReport(Struct, Generic[T], frozen=True):
    """A kind of document of which each node writes its own: the prefix of its key, and the type of its content."""

    prefix: str
    content: type[T]
    lifetime: Lifetime = Lifetime.MEMBERSHIP
    is_by_service: bool = False
    """Whether its entries belong to services, and must end with them: see :mod:`hacore.core.manager.removals`."""
    may_quote: bool = False
    """Whether it may have the output of a service, an agent or a check: see :mod:`hacore.core.documents.own_causes`."""

    @property
    def has_entries(self) -> bool:
        """Whether the content is a mapping, whose entries are valid or invalid one by one."""
        return get_origin(self.content) is dict

    def key(self, node: str) -> str:
        """Return the key of the node's document."""
        return self.prefix + node

    def read(self, snapshot: Snapshot, node: str) -> T:
        """Return the node's report without its stale parts. Raises DocumentError.

        Without a report, the result is an empty mapping, or else None.
        """
        return self._decode(self._leave_out_stale(snapshot, node), node)

    def make_writes(self, snapshot: Snapshot, node: str, report: T) -> dict[str, JSON]:
        """Return the write that publishes the node's report; none if it is published, and has no stale parts."""
        stored = snapshot[self.key(node)].value
        has_stale_parts = stored and stored != self._leave_out_stale(snapshot, node)
        if has_stale_parts or report != self._decode(stored, node):
            return {self.key(node): dump(report)}
        return {}

    def _leave_out_stale(self, snapshot: Snapshot, node: str) -> JSON:
        """Return the document without the entries of removed services; None if its lifetime has ended."""
        key = self.key(node)
        if self.lifetime is Lifetime.BOOT and not is_from_this_boot(snapshot, key, node):
            return None
        value = snapshot[key].value
        if isinstance(value, dict) and (obsolete := list_obsolete_services(snapshot, key)):
            return drop_entries(value, obsolete)
        return value

    def _decode(self, value: JSON, node: str) -> T:
        if value is None:
            return cast(T, {} if self.has_entries else None)
        return convert(value, self.content, self.key(node))


SIGNIFICANT_SHARE = 0.05
"""By which share of the node's size a usage must change until it is reported again."""


class LoadReport(Struct, omit_defaults=True):
    """What a node has measured."""

    size: Capacity
    service_sizes: dict[str, Capacity] = {}
    """Only of services whose drivers can read a size."""
    usage: Usage | None = None
    """Only with the scheduler ``dynamic``."""
    service_usages: dict[str, Usage] = {}
    """Of exactly those services that were active on the node while it measured."""

    def __post_init__(self) -> None:
        if not (self.size.maxcpu and self.size.maxmem):
            raise ValueError("a node must have processors and memory")

    def differs_from(self, old: LoadReport) -> bool:
        """Whether the difference is worth a write to the store."""
        usages, before = ({"": report.usage, **report.service_usages} for report in (self, old))
        if (self.size, self.service_sizes, usages.keys()) != (old.size, old.service_sizes, before.keys()):
            return True
        return any(self._has_changed(before[name], usage) for name, usage in usages.items())

    def _has_changed(self, old: Usage | None, new: Usage | None) -> bool:
        if old is None or new is None:
            return old is not new
        shares = abs(new.cpu - old.cpu) / self.size.maxcpu, abs(new.mem - old.mem) / self.size.maxmem
        return max(shares) >= SIGNIFICANT_SHARE


class Lack(Struct, frozen=True):
    """Something that a node was found to lack for the start of a service."""

    reason: Reason = field(name="detail")
    is_per_node: bool = False
    """Whether operators put it on each node, like an image. A file, in contrast, may be on a disk that moves."""
    has_earlier_parts: bool = False
    """Whether a part of its group starts first that could provide it."""
    is_network: bool = False
    """Whether it is the network of the service's address, so that even a running service serves no client there."""

    def __str__(self) -> str:
        return str(self.reason)

    @property
    def is_provided(self) -> bool:
        """Whether it is no real lack, because it is expected to appear with an earlier part."""
        return self.has_earlier_parts and not self.is_per_node


def checked_entry(sid: str) -> str:
    """Return the entry of a report of prerequisites that has the version of the configuration that was checked."""
    return f"{sid}/checked"


class Autostart(Struct, frozen=True):
    """A container or a guest that its engine starts when the node boots."""

    names: tuple[str, ...]
    """The ways to declare it. The usual one is first."""
    cause: str
    advice: str


class NetworkReach(Struct, frozen=True):
    """What a node's pings show of one of its networks."""

    reached: list[str]
    """The other nodes that answer there; if none does, a witness that does."""
    cut_off: list[str]
    """Those that have answered only in other networks for ``outage_s``, while another machine has answered there."""


class LateMountReport(Struct, frozen=True):
    """A disk that was mounted after the start of the services ``sids``."""

    sids: list[str]
    uuids: list[str]
    """Of its file system, and of the layers below. Empty if any node may be able to use the disk."""


class InspectionResult(Struct, frozen=True, omit_defaults=True):
    """What one inspection of a node has found."""

    findings: list[Any] = []
    """Each is a ``Finding``, and is decoded by itself, because a later release may have other codes."""
    request_ids: dict[str, str] = {}
    """By service with a finding: the request of its record at the time of the inspection."""
    fact: Any = None
    failed_purpose: str = ""
    """If the inspection fails or hangs: the words that follow "the node fails to"."""
    error: str = ""
    """The type of its exception."""


PRESENCE_REPORT = NodeReport("presence/", dict[str, str], may_quote=True)
"""Whether new services of other nodes run on this one, by request id: ``running``, ``absent`` or ``unknown``.

Only ``absent`` permits the start. The reason for ``unknown`` is in the entry that :func:`reason_entry` names.
"""
COPIES_REPORT = NodeReport("copies/", dict[str, CopyReport], is_by_service=True, may_quote=True)
"""The second copies of other nodes' services, by service. A search that fails shows no copy."""
COPY_WARNING_S = 86400.0
"""For how long a second copy that has ended is still a warning: its starter remains, and it may have done damage."""
CHECKS_REPORT = NodeReport[Mapping[str, CheckReport]]("checks/", dict[str, CheckReport], Lifetime.BOOT, may_quote=True)
"""The results of the node checks, by name."""
DEFECTS_REPORT = NodeReport("defects/", dict[str, str])
"""Why the node cannot run services, by the part that fails. It outlasts a boot: only evidence of a repair ends it."""
HANG = "hang"
"""The entry of that report for an overdue hang that concerns all services of the node."""
HANGS_REPORT = NodeReport("hangs/", dict[str, bool], Lifetime.BOOT)
"""What hangs on the node now, by service or Facility: see :func:`hangs_of`."""
FINDINGS_REPORT = NodeReport("findings/", dict[str, InspectionResult])
"""All that only operators read, by inspection. Read it with :mod:`hacore.core.documents.findings_report`."""
LOCAL_DATA_REPORT = NodeReport("localdata/", dict[str, list[str]], is_by_service=True)
"""By service: the places with its data on the node's own disks. See hacore.core.documents.local_data."""
LATE_MOUNTS_REPORT = NodeReport("latemounts/", dict[str, LateMountReport], Lifetime.BOOT)
"""By the name of a mount that no service owns. See hacore.core.documents.late_mounts."""
SEEN_DISKS_REPORT = NodeReport("seendisks/", dict[str, bool], Lifetime.BOOT)
"""By UUID in those reports of the other nodes: whether a disk of this node has it."""
REACH_REPORT = NodeReport("reach/", dict[str, NetworkReach], Lifetime.BOOT)
"""By network, if the node has several. See judge_networks in hacore.core.manager.node_checks."""
DEVICES_REPORT = NodeReport("devices/", dict[str, list[str]])
"""By other node with a fence device that fails this node's queries: the errors of each level; "" if it has none."""
AUTOSTART_REPORT = NodeReport[list[Autostart] | None]("autostart/", list[Autostart])
"""What the engines start at boot, while the node has services that could own it: see hacore.core.documents.unowned."""
BOOT_STARTERS_REPORT = NodeReport("bootstarters/", dict[str, Reason], is_by_service=True, may_quote=True)
"""By service: what activates its storage when the node boots, or why that is unknown."""
PREREQUISITES_REPORT = NodeReport("prerequisites/", dict[str, Lack | str], is_by_service=True, may_quote=True)
"""By service: what the node lacks for a start, or why the check has had no result.

Only the entry that :func:`checked_entry` names shows that there was a check.
"""
LOAD_REPORT = NodeReport[LoadReport | None]("stats/nodes/", LoadReport)
"""The sizes and the usage of the node and its services. Figures that an operator wrote take precedence."""
REPLICAS_REPORT = NodeReport("replica/node/", dict[str, ReplicaReport | str], may_quote=True)
"""For operators, by name: the node's view of a replica, or why it cannot inspect the device."""
LOST_MACHINES_REPORT = NodeReport(LOST_MACHINES, dict[str, LostMachine])
"""Written by the CRM: the machines that `recover` or `restore` has left behind, and that have returned unjoined."""
TASK_REPORTS = {daemon: NodeReport(f"tasks/{daemon}/", dict[str, str]) for daemon in ("crm", "lrm")}
"""Each daemon's failing background tasks that safety needs, by their purpose: the type of the exception."""


def reports_on_new_service(snapshot: Snapshot, status: Status, sid: str) -> dict[str, str]:
    """Return for each other node in operation whether the service runs there, "" if it has not reported yet.

    Empty if no report is needed, because the service is not new or has arrived by a live move. Raises DocumentError.
    """
    record = status.services.get(sid)
    if record is None or record.state != "new" or record.arrived:
        return {}
    unfenced = {node for node, state in status.nodes.items() if state == "fence"}
    awaited = sorted(unfenced.union(status.left_running) - {record.node})
    return dict.fromkeys(awaited, "") | collect_reports(snapshot, status, record.request_id, record.node)


def collect_reports(snapshot: Snapshot, status: Status, request_id: str, home: str) -> dict[str, str]:
    """Return the answer to a request of each node in operation but ``home``; "" if the node has not reported yet."""
    others = (node for node, state in status.nodes.items() if state in {"online", "maintenance"} and node != home)
    return {node: PRESENCE_REPORT.read(snapshot, node).get(request_id, "") for node in sorted(others)}


def find_failed_check(snapshot: Snapshot, status: Status, sid: str, record: ServiceRecord) -> tuple[str, Reason] | None:
    """Return a node that cannot check whether the new service runs there, and why; None if none reports a reason."""
    if record.node in status.nodes and (problem := lrm_of(snapshot, record.node).problems.get(sid)):
        return record.node, problem.reason
    for node, text in collect_reports(snapshot, status, reason_entry(record.request_id), record.node).items():
        if text:
            advice = PRESENCE_REPORT.read(snapshot, node).get(advice_entry(record.request_id), "")
            return node, Reason(Cause.OTHER, sid, text, advice=advice)
    return None


def load_reports_of(snapshot: Snapshot) -> dict[str, LoadReport]:
    """Return the reports of the nodes, the newest last. Raises DocumentError."""
    nodes = sorted(node_names_of(snapshot), key=lambda node: snapshot[LOAD_REPORT.key(node)].revision)
    return {node: report for node in nodes if (report := LOAD_REPORT.read(snapshot, node))}


def sizes_of(snapshot: Snapshot, resources: Mapping[str, Resource]) -> StaticStats:
    """Return the sizes: a service's options, else ``stats/static``, else the reports. Raises DocumentError."""
    reports = load_reports_of(snapshot)
    written = static_stats_of(snapshot)
    services = {}
    if settings_of(snapshot).scheduler != "basic":  # otherwise an update would limit clusters that overcommit
        for node, report in reports.items():
            for sid, size in report.service_sizes.items():
                if sid in resources and (sid not in services or resources[sid].node == node):
                    services[sid] = size
    services |= written.services
    for sid, resource in resources.items():
        if resource.memory or resource.cpus:
            size = services.get(sid) or Capacity()
            memory = parse_memory(resource.memory) if resource.memory else size.maxmem
            services[sid] = Capacity(resource.cpus or size.maxcpu, memory)
    return StaticStats({node: report.size for node, report in reports.items()} | written.nodes, services)


def usages_of(snapshot: Snapshot) -> DynamicStats:
    """Return the usage: ``stats/dynamic``, else the reports. Raises DocumentError."""
    reports = load_reports_of(snapshot)
    written = dynamic_stats_of(snapshot)
    nodes = {node: report.usage for node, report in reports.items() if report.usage}
    services = {sid: usage for report in reports.values() for sid, usage in report.service_usages.items()}
    return DynamicStats(nodes | written.nodes, services | written.services)


def is_active(record: ServiceRecord) -> bool:
    """Whether the usage of the record's node includes that of the service."""
    return record.running or record.state in {"migrate", "relocate", "request_stop"}


def has_outdated_report(snapshot: Snapshot, records: Mapping[str, ServiceRecord], nodes: list[str]) -> bool:
    """Whether one of the nodes was measured with other services than it has, or is about to have after a move."""
    reports = load_reports_of(snapshot)
    written = dynamic_stats_of(snapshot).nodes
    expected = {node: set[str]() for node in nodes if node in reports and node not in written}
    for sid, record in records.items():
        is_arriving = record.state in {"new", "started"} and record.has_moved and not record.failed_cycles
        if record.node in expected and (is_active(record) or is_arriving):
            expected[record.node].add(sid)
    return any(sids != reports[node].service_usages.keys() for node, sids in expected.items())


class ServiceProblem(Struct, frozen=True):
    """The last failed operation on a service that should run."""

    node: str
    reason: Reason
    failed_at_s: float | None
    """The time of day of the failure; None if the service was running and cannot be monitored."""
    is_cleanup: bool = False
    """Whether the service is broken and could not be stopped."""
    has_start_failed: bool = True
    """False if the service has failed while it ran, and no start has failed since."""


def find_problem(lrms: Mapping[str, LrmStatus], record: ServiceRecord, sid: str) -> ServiceProblem | None:
    """Return the last problem of a service that should run, None if there is none. ``lrms`` is by node."""
    if record.state != "started" and not (record.state == "relocate" and record.node in record.failed_nodes):
        return None
    problems = {node: lrm.problems[sid] for node, lrm in lrms.items() if sid in lrm.problems}
    own = problems.get(record.node)
    if own and lrms[record.node].get_answer(record.request_id).result == "unknown":
        return ServiceProblem(record.node, own.reason, None, own.is_cleanup)
    if record.running or not (own or (problems and record.has_failed_starts)):
        return None
    node, last = max(problems.items(), key=lambda item: item[1].at_s)
    tries = last.tries if node == record.node else 0
    return ServiceProblem(node, last.reason, last.at_s, has_start_failed=tries > 0 or record.has_failed_starts)


def describe_defects(snapshot: Snapshot, node: str) -> str:
    """Return why the node cannot run services, as a clause about it; "" if it can. Raises DocumentError."""
    return " and ".join(DEFECTS_REPORT.read(snapshot, node).values())


def list_working_levels(snapshot: Snapshot, node: str) -> list[list[FenceDevice]]:
    """Return the levels of the node's fence devices of which no node reports an error. Raises DocumentError."""
    reports = (DEVICES_REPORT.read(snapshot, other).get(node, ()) for other in node_names_of(snapshot))
    failing = {number for errors in reports for number, error in enumerate(errors) if error}
    return [level for number, level in enumerate(settings_of(snapshot).fencing.get(node, ())) if number not in failing]


def hangs_of(snapshot: Snapshot, node: str) -> dict[HangSubject, bool]:
    """Return what hangs on the node, and whether that has lasted for ``hang_limit_s``."""
    report = HANGS_REPORT.read(snapshot, node)
    return {_parse_hang_subject(key): is_overdue for key, is_overdue in report.items()}


def _parse_hang_subject(key: str) -> HangSubject:
    try:
        return Facility(key)
    except ValueError:
        return HangingJob(key)


def describe_hang(subject: HangSubject) -> str:
    """Return a hang as a clause about the node."""
    match subject:
        case HangingJob(sid):
            return f"an operation on {sid} hangs"
        case Facility.STATE_DISK:
            return "the disk with its state does not answer"
        case Facility.THREAD:
            return "a part of hacore has crashed"


def find_last_reason(snapshot: Snapshot, sid: str, node: str) -> str:
    """Return why the last operation on the service failed on this node; "" if none did. Raises DocumentError."""
    problem = lrm_of(snapshot, node).problems.get(sid)
    return problem.reason.describe_with_advice(sid) if problem else ""


def summarize_health(parts: Mapping[str, Health]) -> Health | None:
    """Return the worst result of the checks, with its member in the reason; None if no check has begun."""
    for state in (UNHEALTHY, STARTING, UNKNOWN, HEALTHY):
        for part, health in parts.items():
            if health.state == state:
                return Health(state, f"{part}: {health.reason}" if part and health.reason else health.reason)
    return None
