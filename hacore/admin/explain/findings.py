"""What is wrong with the cluster now, or in progress: the one list of findings.

:func:`list_findings` computes the list from a :class:`ClusterView`, with one function per subject. ``why``,
waiting commands, ``doctor`` and the warnings after a change only filter that list, by the code and by what
:class:`WarningCode` declares for it. :mod:`hacore.admin.explain.problems` groups it by cause, for all other outputs.
No code may depend on the wording.

Each subject has a module in this package, such as ``service_findings``, and ``request_findings`` has the advice for
a particular request. Some findings show only on a machine, such as a missing watchdog; :mod:`hacore.admin.api.doctor`
adds them to the list. All have their codes in :mod:`hacore.core.findings.codes`.

To add a finding, declare its code and yield it from the function of its subject: see
hacore/README.md#a-new-warning.
"""

from __future__ import annotations

from collections.abc import Collection

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.copy_findings import check_replica, check_second_copy
from hacore.admin.explain.etcd_findings import (
    check_expiry,
    check_store,
    check_votes,
    list_etcd_findings,
)
from hacore.admin.explain.hold_findings import check_side_effects
from hacore.admin.explain.node_findings import check_leases, check_node
from hacore.admin.explain.reported_findings import check_reports
from hacore.admin.explain.service_findings import check_service
from hacore.admin.explain.standby_findings import check_standbys
from hacore.admin.explain.status_types import InvalidDocument
from hacore.admin.explain.stop_findings import check_stops
from hacore.admin.explain.storage_findings import check_late_mounts, check_local_data
from hacore.admin.explain.timer_status import check_timers
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import dismissed_of
from hacore.core.documents.shape import etcd_urls_of
from hacore.core.documents.stored_format import list_unsupported_nodes
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import advise_command
from hacore.core.findings.traits import Severity, Subject
from hacore.core.manager.commands import is_shutdown_requested
from hacore.core.manager.node_lifecycle import TimingChange
from hacore.core.protocol import previous_release


def list_findings(view: ClusterView) -> Findings:
    """Yield all findings that are not dismissed, beginning with the reason why the states are outdated."""
    dismissed = dismissed_of(view.snapshot)
    for finding in _check_all(view):
        if not (finding.event and finding.occurrence in dismissed):
            yield finding


def list_dismissible(view: ClusterView) -> list[Finding]:
    """Return the findings that an operator can dismiss, including those that are dismissed already."""
    return [finding for finding in _check_all(view) if finding.event]


def _check_all(view: ClusterView) -> Findings:
    yield from _check_cluster(view)
    for copy in view.second_copies:
        yield from check_second_copy(view, copy)
    for replica in view.replicas:
        yield from check_replica(replica)
    yield from map(_describe_invalid_document, view.invalid)
    for name, node in view.nodes.items():
        yield from check_node(view, name, node)
    for rule, reasons in view.rules.infeasible.items():
        yield WarningCode.RULE_INFEASIBLE(
            rule, f"rule {rule} is not followed", "change or remove it with `hacore edit`", cause=reasons[0]
        )
    for sid, service in view.services.items():
        yield from check_service(view, sid, service)
    yield from check_stops(view)
    yield from check_timers(view)
    yield from check_side_effects(view)
    yield from check_local_data(view)
    yield from check_late_mounts(view)
    yield from check_standbys(view)
    yield from check_leases(view)
    yield from check_store(view)
    yield from check_reports(view)
    if view.etcd:
        witnesses = etcd_urls_of(view.snapshot).keys() - node_names_of(view.snapshot)
        running = [node for node in view.nodes if node == view.own_node or view.is_online(node)]
        on_running = [name for node in running for name in view.list_voters_on(node)]
        yield from list_etcd_findings(view.etcd, witnesses, on_running, is_pair=view.is_pair)
        yield from check_votes(view, view.etcd)
        yield from check_expiry(view.etcd, view.time_of_day_s)


def find_obstacles(view: ClusterView, sid: str = "") -> list[Finding]:
    """Return what a service waits for, or with "" the cluster: the most general findings first.

    The findings of the cluster and of the service's node count only if the service has an obstacle of its own.
    """
    waited_for = [finding for finding in list_findings(view) if finding.code.is_waited_for]
    outdated = [finding for finding in waited_for if finding.code.severity is Severity.OUTDATED]
    if blocked := [finding for finding in waited_for if finding.code is WarningCode.DECISIONS_BLOCKED]:
        return outdated + blocked  # the other findings would be guesses
    if not sid:
        return waited_for
    own = [finding for finding in waited_for if finding.is_about(Subject.SERVICE, sid)]
    if not own:
        return outdated
    node = view.services[sid].node if sid in view.services else ""
    return [
        finding
        for finding in waited_for
        if finding.code.subject is Subject.CLUSTER or finding.is_about(Subject.NODE, node)
    ] + own


def drop_explained_transitions(findings: Collection[Finding]) -> list[Finding]:
    """Return the findings, with a service's transition only if no other finding explains it."""
    explained = {finding.subject for finding in findings if finding.code is not WarningCode.IN_TRANSITION}
    return [
        finding
        for finding in findings
        if finding.code is not WarningCode.IN_TRANSITION or finding.subject not in explained
    ]


def _check_cluster(view: ClusterView) -> Findings:
    if view.outdated_machine:
        yield WarningCode.MACHINE_OUTDATED("", *view.outdated_machine)
    elif view.local_cluster is None:
        yield WarningCode.LOCAL_CLUSTER_STOPPED("", "the local cluster is not running", "run `hacore local up`")
    elif view.needs_master and not view.has_master:
        yield WarningCode.NO_ACTIVE_MASTER(
            "",
            "no node manages the cluster",
            "if that lasts, run `hacore doctor` on the nodes",
            f"{view.master.node} was in charge, and has stopped responding" if view.master.node else "",
            "no service is recovered and no command is carried out until a node takes over",
        )
    for part in view.invalid:
        if part.blocks:
            yield WarningCode.DECISIONS_BLOCKED(
                "", f"the document {part.document} is invalid", f"run `{part.repair}`", cause=part.reason
            )
    if disarm := view.manager.disarm:
        problem = "the cluster is paused" if disarm.state == "disarmed" else "the cluster is being paused"
        yield WarningCode.DISARMED(
            "",
            problem,
            advise_command("when done, run", "cluster resume"),
            outlook="no service is monitored, started, stopped or recovered",
        )
    for node in list_unsupported_nodes(view.snapshot):
        yield WarningCode.NODE_MAINTENANCE(
            node,
            f"{node} has last run a version of hacore before {previous_release.VERSION}",
            f"update all nodes to {previous_release.VERSION} first",
            outlook="no node starts the daemons of this version until then",
        )
    if is_shutdown_requested(view.snapshot):
        yield WarningCode.SHUT_DOWN(
            "",
            "the cluster is shut down",
            advise_command("to start them now, run", "cluster shutdown --cancel"),
            outlook="services stay stopped until the next boot",
        )
    if not view.invalid_timing and (progress := TimingChange(view.snapshot).describe()):
        yield WarningCode.TIMING_CHANGE("", progress)


def _describe_invalid_document(part: InvalidDocument) -> Finding:
    """Return the finding for a part of a document that cannot be used."""
    entry = " ".join(map(str, part.path))
    place = f"the entry {entry} of the document" if entry else "the document"
    outlook = "until it is repaired, nothing is started, stopped or recovered" if part.blocks else ""
    return WarningCode.INVALID_DOCUMENT(
        part.document, f"{place} {part.document} is invalid", f"run `{part.repair}`", cause=part.reason, outlook=outlook
    )
