"""Node checks: a service runs only where its checks pass. Each LRM runs all checks, and publishes ``checks/<node>``.

Nodes notice at different times that a shared gateway has failed, or has returned. So one node's failure and another's
success may be the same fault, and a service leaves its node A for B only on evidence in this order:

1. A reports that the check is failing, with an id for this failure.
2. B reads that, then passes the check, and lists the id in ``passed_after``.
3. A reads that, then fails again, and lists B in ``failed_after``. A must also have failed ``retries`` times in a row
   since B reports the check as passing.

A unit that is not active is a fault of A alone, so its services leave without steps 2 and 3. They also leave while A
is being updated, because the frozen services of A could not follow a daemon that the update stops.

No clocks are compared, and a node that has died confirms nothing. The protocol allows placement to choose any node, and
any start to be late, so no table has a row for node checks.

A node without a current replica of a service's data is avoided in the same way, but no service leaves it for that.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from hacore.core.documents.compiled_rules import NO_RULES, CompiledRules
from hacore.core.documents.document_codec import dump
from hacore.core.documents.lrm_status import CheckReport
from hacore.core.documents.manager_status import NodeFailure, Status, status_summary_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import CHECKS_REPORT, NetworkReach, describe_defects
from hacore.core.documents.replica_records import advise_acceptance, describe_outdated_replica, read_current
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import rules_of
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

NO_REPORT = CheckReport("pending")


def failure_of_check(name: str) -> str:
    """Return what stands for a check in ``NodeFailure.sid``."""
    return f"check {name}"


class CheckReports(Struct, frozen=True):
    """The reports of all nodes on the checks in force."""

    rules: CompiledRules
    by_check: Mapping[str, Mapping[str, CheckReport]]
    """By check and node."""
    replicas: Mapping[str, Mapping[str, list[str] | None]] = {}
    """By service, and by its replicated data or that of a companion: the nodes with a current replica."""
    defects: Mapping[str, str] = {}
    """By node: why it cannot run any service."""

    def of_service(self, sid: str, node: str) -> dict[str, CheckReport]:
        """The node's reports on the checks that the service needs."""
        return {name: self.by_check[name].get(node, NO_REPORT) for name in self.rules.checks_of(sid)}

    def explain_replica_wait(self, sid: str, status: Status) -> str:
        """Return for which node a recovery waits, because no online node has the service's data; else ""."""
        if sid not in status.services or status.services[sid].state != "recovery":
            return ""
        for name, current in self.replicas.get(sid, {}).items():
            if current == []:
                return f"{sid} cannot start: {describe_outdated_replica(name, current, '')}"
            if current and {*current}.isdisjoint(status.online_nodes()):
                wait = (
                    f"{sid} starts when {' or '.join(current)} is online, because no other node has a current replica"
                )
                return f"{wait} of {name}; if that data is lost for good, run `{advise_acceptance(name)}`"
        return ""

    def find_failed(self, sid: str, node: str) -> dict[str, CheckReport]:
        """The checks because of which the service should leave. One that cannot be run moves no running service."""
        return {
            name: report
            for name, report in self.of_service(sid, node).items()
            if report.state in {"failing", "updating"} or (report.state == "unknown" and sid in report.held)
        }

    def lacks_evidence(self, sid: str, node: str, targets: frozenset[str]) -> bool:
        """Whether a check fails on the service's node, and may be failing on one of the targets, too."""
        failed = self.find_failed(sid, node).values()
        if any(report.is_local for report in failed):
            return False
        return bool(failed) and not targets <= {other for report in failed for other in report.failed_after}

    def find_failures(self, nodes: frozenset[str]) -> frozenset[NodeFailure]:
        """The checks that are failing on these nodes."""
        return frozenset(
            NodeFailure(node, failure_of_check(name))
            for name, reports in self.by_check.items()
            for node in nodes
            if reports.get(node, NO_REPORT).state == "failing"
        )


NO_CHECKS = CheckReports(NO_RULES, {})


def read_checks(snapshot: Snapshot, rules: CompiledRules | None = None) -> CheckReports:
    """Return the reports of all nodes, by default for the snapshot's rules. Raises DocumentError."""
    rules = rules or compile_rules(rules_of(snapshot), node_names_of(snapshot))
    replicas: dict[str, dict[str, list[str] | None]] = {}
    for user, names in status_summary_of(snapshot).replicas.items():
        for sid in rules.companions(user):
            replicas.setdefault(sid, {}).update({name: read_current(snapshot, name) for name in names})
    defects = {node: text for node in node_names_of(snapshot) if (text := describe_defects(snapshot, node))}
    reports = {node: CHECKS_REPORT.read(snapshot, node) for node in node_names_of(snapshot)}
    by_check = {
        name: {node: own[name] for node, own in reports.items() if name in own and rule.is_expected_on(node)}
        for name, rule in rules.checks.items()
    }
    return CheckReports(rules, by_check, replicas, defects)


def assume_passing(snapshot: Snapshot) -> dict[str, JSON]:
    """Return the documents to replace in a preview, in which a check passes on each node that has not reported it."""
    passing = dict.fromkeys(read_checks(snapshot).by_check, CheckReport("passing"))
    reports = {node: CHECKS_REPORT.read(snapshot, node) for node in node_names_of(snapshot)}
    return {
        CHECKS_REPORT.key(node): dump({**passing, **own})
        for node, own in reports.items()
        if passing.keys() - own.keys()
    }


def judge_networks(
    earlier: Mapping[str, list[str]], reports: Mapping[str, Mapping[str, NetworkReach]]
) -> dict[str, list[str]]:
    """Return which nodes have lost a network, such as the clients' VLAN, while they still work in another one.

    ``reports`` are those of the online nodes without a defect, by node and network. Two nodes that do not reach each
    other cannot tell which of them is cut off. So a node has lost a network only if two other machines reach each other
    there. The verdict stays in the status when one of these goes, and ends only with evidence.

    If its own next pings agree, the node reports a lack for the services that have an address in that network. So it is
    no ready standby for them, and gives them up if another node is.
    """
    lost = {(node, network) for node, networks in earlier.items() for network in networks}
    working: set[tuple[str, str]] = set()
    for observer, report in reports.items():
        for network, reach in report.items():
            lost.update((node, network) for node in reach.cut_off)
            if reach.reached:
                working.update((node, network) for node in (observer, *reach.reached))
    verdicts: dict[str, list[str]] = {}
    for node, network in sorted(lost - working):
        has_left_network = bool(reports.get(node)) and network not in reports[node]
        if not has_left_network:
            verdicts.setdefault(node, []).append(network)
    return verdicts
