"""Reads ``findings/NODE``, the one report for all that only operators read. :mod:`hacore.node.reporter` writes it.

It has the node's findings, and the few facts that mean something only beside those of other nodes. A finding counts
only as long as its evidence, so it ends

- when its node boots, or is offline;
- when its service gets another request, as for a stop or a move, or when it is removed and added again;
- when its inspection fails or hangs, which the report then shows instead;
- when the reporter is silent. An idle reporter writes nothing, so the node's LRM publishes that.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Generic, Literal, TypeAlias, TypeVar

import msgspec
from msgspec import Struct

from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.document_types import Lifetime
from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.node_reports import FINDINGS_REPORT, TASK_REPORTS, InspectionResult
from hacore.core.findings.codes import Finding, Findings
from hacore.core.findings.traits import Subject
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

T = TypeVar("T")

REPORTER_PURPOSE = "inspect its disks, mounts and networks"
"""The entry among the failing tasks of an LRM that shows a silent reporter."""


def is_reporter_silent(snapshot: Snapshot, node: str) -> bool:
    """Whether the node's reporter had ceased to work when its LRM last ran. Raises DocumentError."""
    return REPORTER_PURPOSE in TASK_REPORTS["lrm"].read(snapshot, node)


def has_inspection_failed(snapshot: Snapshot, node: str, name: str) -> bool:
    """Whether the last result of this inspection or collector may be outdated. Raises DocumentError."""
    result = FINDINGS_REPORT.read(snapshot, node).get(name, InspectionResult())
    return bool(result.error) or is_reporter_silent(snapshot, node)


def has_current_report(snapshot: Snapshot, node: str) -> bool:
    """Whether the reporter of an online node works, and has reported since the boot. Raises DocumentError."""
    return is_from_this_boot(snapshot, FINDINGS_REPORT.key(node), node) and not is_reporter_silent(snapshot, node)


def read_current_results(snapshot: Snapshot, node: str) -> dict[str, InspectionResult]:
    """Return the results of an online node by inspection; none if they may be outdated. Raises DocumentError."""
    if not has_current_report(snapshot, node):
        return {}
    return FINDINGS_REPORT.read(snapshot, node)


def read_findings(snapshot: Snapshot, node: str, records: Mapping[str, ServiceRecord]) -> Findings:
    """Yield the findings of an online node about itself and its services. Raises DocumentError."""
    for result in read_current_results(snapshot, node).values():
        for stored in result.findings:
            finding = _decode(stored, Finding)
            if finding is None:
                continue
            record = records.get(finding.subject)
            if finding.code.subject is Subject.SERVICE and record:
                if (record.node, record.request_id) == (node, result.request_ids.get(finding.subject)):
                    yield finding
            elif finding.is_about(Subject.NODE, node):
                yield finding


def read_unconfirmed_findings(snapshot: Snapshot, node: str, records: Mapping[str, ServiceRecord]) -> Findings:
    """Yield what the node has last found about itself and the services that it still has. Raises DocumentError."""
    for result in FINDINGS_REPORT.read(snapshot, node).values():
        for stored in result.findings:
            finding = _decode(stored, Finding)
            if finding is None:
                continue
            record = records.get(finding.subject)
            if finding.is_about(Subject.NODE, node) or (record and record.node == node):
                yield finding


def _decode(stored: JSON, kind: type[T]) -> T | None:
    try:
        return msgspec.convert(stored, kind)
    except msgspec.ValidationError:
        return None


class NodeFact(Struct, Generic[T], frozen=True):
    """A value in the report of each node: the name of its entry, and its type."""

    name: str
    content: type[T]
    description: str
    """The words that follow "the node has not reported"."""
    lifetime: Lifetime = Lifetime.MEMBERSHIP
    """With ``MEMBERSHIP``, the last value counts until there is a new one."""

    def read(self, snapshot: Snapshot, node: str) -> T | None:
        """Return the node's value; None if there is no valid one. Raises DocumentError."""
        if self.lifetime is Lifetime.BOOT:
            results = read_current_results(snapshot, node)
        else:
            results = FINDINGS_REPORT.read(snapshot, node)
        return _decode(results.get(self.name, InspectionResult()).fact, self.content)

    def is_missing(self, snapshot: Snapshot, node: str) -> bool:
        """Whether the node fails to report a current value. One that has never run has nothing to report yet."""
        is_current = self.read(snapshot, node) is not None and not has_inspection_failed(snapshot, node, self.name)
        return has_run(snapshot, node) and not is_current

    def explain_refusal(self, node: str, sid: str) -> str:
        """Return why a change of the service is refused without the node's value, and how to get that."""
        return (
            f"{sid} is refused, because {node} has not reported {self.description}; try again in some seconds, and if "
            f"that fails, start or update hacore on {node}, or fix the problem that `hacore status` shows there"
        )


def has_run(snapshot: Snapshot, node: str) -> bool:
    """Whether a machine has registered as the node."""
    return snapshot[machine_key(node)].value is not None


class PoolReport(Struct, frozen=True, omit_defaults=True):
    """What a node shows of the protection that keeps two nodes from importing one pool of ZFS."""

    host_id: int | None = None
    """0 if the node has none; None if it needs none, because it has no ZFS."""
    without_multihost: tuple[str, ...] = ()
    """Of the pools that are imported there."""


class LostPath(Struct, frozen=True):
    """A network, such as ``10.0.1.0/24``, in which another node has answered, but now answers only in others."""

    network: str
    peer: str
    lost_at_s: float
    """The time of day."""


AddressRole: TypeAlias = Literal["own", "gateway"]
DiskNames: TypeAlias = dict[str, dict[str, list[str]]]
"""By request id of a running service, and by its unstable name of a disk: that disk's stable names, the best first."""

ADDRESSES = NodeFact("addresses", dict[str, AddressRole], "the addresses that it needs for itself")
AUTHORITY = NodeFact("authority", bool, "whether it has the certificate authority")
DISK_NAMES = NodeFact("disk_names", DiskNames, "which disks its services use", Lifetime.BOOT)
LOST_PATHS = NodeFact("lost_paths", list[LostPath], "the networks in which it no longer reaches other nodes")
POOLS = NodeFact("pools", PoolReport, "its host id for ZFS")
UNTESTED_WATCHDOG = NodeFact("untested_watchdog", str, "whether its watchdog is tested")
"""The identity of the node's watchdog, if that was never seen to reset the machine; otherwise ""."""


def read_stable_names(snapshot: Snapshot, record: ServiceRecord | None, name: str) -> list[str]:
    """Return the stable names of the disk that a running service uses as ``name``; none if they are unknown."""
    if record is None or not record.running:
        return []
    by_request = DISK_NAMES.read(snapshot, record.node) or {}
    return by_request.get(record.request_id, {}).get(name, [])


def are_disk_names_missing(snapshot: Snapshot, record: ServiceRecord) -> bool:
    """Whether a service with an unstable name runs, but its node has not reported the disks of this run."""
    if not (record.running and has_run(snapshot, record.node)):
        return False
    return record.request_id not in (DISK_NAMES.read(snapshot, record.node) or {})
