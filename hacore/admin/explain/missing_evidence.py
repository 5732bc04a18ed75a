"""Whether a problem that is no longer listed has ended, or only lacks its evidence.

`hacore status` lists only what is known to hold now. So a problem also leaves that list when its node is off, has just
booted or is not updated yet, or when the inspection that has found it fails. None of that resolves the problem.
"""

from __future__ import annotations

from functools import cached_property

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import NodeCheckStatus
from hacore.admin.explain.vocabulary import ServiceState, find_service_state
from hacore.core.documents.findings_report import (
    AUTHORITY,
    LOST_PATHS,
    has_current_report,
    read_findings,
    read_unconfirmed_findings,
)
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import CHECKS_REPORT, FINDINGS_REPORT, LOST_MACHINES_REPORT, hangs_of
from hacore.core.documents.notices import Notice
from hacore.core.findings.codes import WarningCode
from hacore.core.findings.traits import Severity, Source, Subject
from hacore.core.protocol.job_requests import Facility

_PLAIN_WARNINGS = {code.value: code for code in WarningCode if code.severity is Severity.WARNING}


class NodeEvidence:
    """What the reports of the nodes in one view can show."""

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self._snapshot = view.snapshot
        self._nodes = node_names_of(view.snapshot)

    @cached_property
    def inspected_ids(self) -> set[str]:
        """The ids of the findings that the inspections have last made, even if those no longer count."""
        records = self._view.manager.services
        return {each.id for node in self._nodes for each in read_unconfirmed_findings(self._snapshot, node, records)}

    def is_missing(self, id_: str, notice: Notice) -> bool:
        """Whether the problem with this id may still hold, although it is not listed."""
        kind, _, rest = id_.partition("/")
        subject = rest.partition("/")[0]
        match kind:
            case Source.CHECK:
                return self._has_check_failed(rest)
            case WarningCode.NETWORK_LOST:
                return self._may_be_lost(rest)
            case WarningCode.LOST_MACHINE_RETURNED:
                return self._was_lost_machine_seen(subject)
            case WarningCode.AUTHORITY_SINGLE_COPY:
                return any(AUTHORITY.is_missing(self._snapshot, node) for node in self._nodes)
            case WarningCode.SAFETY_TASK_FAILED:
                return subject in self._nodes and not self._is_reporting(subject)
            case _:
                needs_inspection = notice.is_from_inspection or kind == WarningCode.POOL_UNPROTECTED
                return needs_inspection and (id_ in self.inspected_ids or self._is_uninspected(kind, subject))

    def _is_uninspected(self, kind: str, subject: str) -> bool:
        """Whether an inspection could not find the warning ``kind`` about this node or service now."""
        code = _PLAIN_WARNINGS.get(kind)
        if code is None:
            return False
        if code.subject is Subject.SERVICE:
            return self._is_service_uninspected(subject)
        return code.subject is Subject.NODE and subject in self._nodes and not self._is_inspected(subject)

    def _is_reporting(self, node: str) -> bool:
        """Whether the node's failing tasks and inspections are listed."""
        is_disk_hanging = Facility.STATE_DISK in hangs_of(self._snapshot, node)
        return self._view.is_online(node) and has_current_report(self._snapshot, node) and not is_disk_hanging

    def _is_inspected(self, node: str) -> bool:
        """Whether all inspections of the node work."""
        has_error = any(result.error for result in FINDINGS_REPORT.read(self._snapshot, node).values())
        codes = {finding.code for finding in read_findings(self._snapshot, node, {})}
        return self._is_reporting(node) and not has_error and WarningCode.SAFETY_TASK_FAILED not in codes

    def _is_service_uninspected(self, sid: str) -> bool:
        """Whether the service still exists, but no node examines its disks. Those are mounted only while it runs."""
        if sid not in self._view.resources:
            return False
        is_running = find_service_state(self._view, sid) is ServiceState.RUNNING
        return not (is_running and self._is_inspected(self._view.services[sid].node))

    def _may_be_lost(self, network: str) -> bool:
        """Whether an online node has not seen the repair of the network. A peer that is off shows none."""
        for node in filter(self._view.is_online, self._nodes):
            networks = {path.network for path in LOST_PATHS.read(self._snapshot, node) or ()}
            if network in networks or LOST_PATHS.is_missing(self._snapshot, node):
                return True
        return False

    def _has_check_failed(self, name: str) -> bool:
        """Whether the check still exists, and the last result of a node is a failure."""
        if name not in self._view.rules.checks:
            return False
        expected = filter(self._view.rules.checks[name].is_expected_on, self._nodes)
        reports = [CHECKS_REPORT.read(self._snapshot, node).get(name) for node in expected]
        return any(NodeCheckStatus(report.state, None).is_failing for report in reports if report)

    def _was_lost_machine_seen(self, name: str) -> bool:
        """Whether the machine has not rejoined, and the last report of a node still has it."""
        is_reported = any(name in LOST_MACHINES_REPORT.read(self._snapshot, node) for node in self._nodes)
        return is_reported and not self._view.is_online(name)
