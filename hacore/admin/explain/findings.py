"""What is wrong with the cluster now, or in progress: the one list of findings.

:func:`list_findings` computes the list from a :class:`ClusterView`, with one function per subject. ``why``,
waiting commands, ``doctor`` and the warnings after a change only filter that list, by the code and by what
:class:`WarningCode` declares for it. :mod:`hacore.admin.explain.problems` lists each finding under the one that has
caused it, for all other outputs. No code may depend on the wording.

Each subject has a module in this package, such as ``service_findings``, and ``request_findings`` has the advice for
a particular request. Some findings show only on a machine, such as a missing watchdog; :mod:`hacore.admin.api.doctor`
adds them to the list. All have their codes in :mod:`hacore.core.findings.codes`.

To add a finding, declare its code and yield it from the function of its subject: see
hacore/README.md#a-new-warning.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.admin.explain.cluster_findings import check_cluster, describe_invalid_document
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.copy_findings import check_replicas, check_second_copy
from hacore.admin.explain.etcd_findings import check_etcd, check_store
from hacore.admin.explain.hold_findings import check_side_effects
from hacore.admin.explain.node_findings import check_crash_coverage, check_leases, check_node
from hacore.admin.explain.reported_findings import check_reports
from hacore.admin.explain.service_findings import check_service
from hacore.admin.explain.service_outages import link_consequences
from hacore.admin.explain.standby_findings import check_standbys
from hacore.admin.explain.storage_findings import check_late_mounts, check_local_data
from hacore.admin.explain.timer_status import check_timers
from hacore.core.documents.operator_documents import dismissed_of
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.traits import Severity, Subject


def list_findings(view: ClusterView) -> list[Finding]:
    """Return all findings that are not dismissed, beginning with the reason why the states are outdated."""
    dismissed = dismissed_of(view.snapshot)
    findings = [finding for finding in _check_all(view) if not (finding.event and finding.occurrence in dismissed)]
    return link_consequences(findings)


def list_dismissible(view: ClusterView) -> list[Finding]:
    """Return the findings that an operator can dismiss, including those that are dismissed already."""
    return [finding for finding in _check_all(view) if finding.event]


def _check_all(view: ClusterView) -> Findings:
    yield from check_cluster(view)
    for copy in view.second_copies:
        yield from check_second_copy(view, copy)
    yield from check_replicas(view)
    yield from map(describe_invalid_document, view.invalid)
    for name, node in view.nodes.items():
        yield from check_node(view, name, node)
    for rule, reasons in view.rules.infeasible.items():
        yield WarningCode.RULE_INFEASIBLE(
            rule, f"rule {rule} is not followed", "change or remove it with `hacore edit`", cause=reasons[0]
        )
    for sid, service in view.services.items():
        yield from check_service(view, sid, service)
    yield from check_timers(view)
    yield from check_side_effects(view)
    yield from check_local_data(view)
    yield from check_late_mounts(view)
    yield from check_standbys(view)
    yield from check_leases(view)
    yield from check_store(view)
    yield from check_reports(view)
    if view.etcd:
        yield from check_etcd(view, view.etcd)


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


def find_request_warnings(
    view: ClusterView, advice: Mapping[str, Collection[WarningCode]], redefined: Collection[str] = ()
) -> tuple[Finding, ...]:
    """Return the warnings about services whose configuration was just written.

    ``advice`` has for each of these services the codes of the advice that matters for the request. ``redefined`` are
    those whose definition has changed.
    """
    is_start_wanted = any(view.resources[sid].state == "started" for sid in advice if sid in view.resources)

    def is_relevant(finding: Finding) -> bool:
        code = finding.code
        if code is WarningCode.SHUT_DOWN:
            return is_start_wanted
        if code.subject is not Subject.SERVICE or finding.subject not in advice:
            return False
        if code is WarningCode.SERVICE_ERROR:  # the requested state disabled leads out of it
            return view.resources[finding.subject].state != "disabled"
        if code.traits.may_end_with_change:
            return finding.subject not in redefined
        # No master can have processed a service that was just added.
        return code in advice[finding.subject] or (code.is_warning and code is not WarningCode.SERVICE_UNPROCESSED)

    return tuple(filter(is_relevant, list_findings(view)))


def warn_of_lost_redundancy(view: ClusterView) -> Findings:
    """Yield the warnings that a failover may be slow or impossible."""
    yield from (finding for finding in list_findings(view) if finding.code.traits.impairs_failover)
    yield from check_crash_coverage(view.snapshot)
