"""The one problem of a machine that does not reach the store: what etcd's members and the nodes show of its cause."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from hacore.admin.explain.etcd_findings import SLOW_CONTACTS, SLOW_STORE_ADVICE
from hacore.admin.explain.problems import ClusterProblem, build_problem
from hacore.core.documents.names import join_names
from hacore.core.evidence.observations import EtcdContact, EtcdMemberHealth
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.traits import Source


def explain_outage(
    findings: Sequence[Finding], members: Sequence[EtcdMemberHealth], answering: Collection[str], *, is_pair: bool
) -> ClusterProblem:
    """Return the problem. The members are named by their machines, and ``answering`` are the other nodes that run."""
    for finding in findings:
        if finding.code is WarningCode.MACHINE_OUTDATED:
            return build_problem(Source.CLUSTER.value, [finding])
    outlook = (
        "a node without the store keeps its services only while all nodes that were online can reach it, "
        "so do not stop any node"
    )
    usual_remedy = "run `hacore status` on another node, and `hacore doctor`"
    if is_pair:
        outlook = "a node of a pair keeps its services running without the store"
        usual_remedy = "run `systemctl status hacore-takeover` and `hacore doctor`"
    cause, remedy, quoted = _find_cause(findings, members, answering, is_pair=is_pair)
    problem = "the store does not answer this machine"
    outage = WarningCode.STORE_UNAVAILABLE("", problem, remedy or usual_remedy, cause, outlook)
    # The failing members show the lack of a majority.
    others = [finding for finding in findings if finding.code is not WarningCode.ETCD_NO_MAJORITY]
    return build_problem(Source.CLUSTER.value, [outage, *(finding for finding in others if finding is not quoted)])


def _find_cause(
    findings: Sequence[Finding], members: Sequence[EtcdMemberHealth], answering: Collection[str], *, is_pair: bool
) -> tuple[str, str, Finding | None]:
    """Return the most specific cause that the evidence shows, its remedy, and the finding that it quotes, if any."""
    by_code = {finding.code: finding for finding in reversed(findings)}
    failing = [member for member in members if member.problem]
    for finding in findings:
        if finding.code.traits.explains_store_outage and finding.cause:
            return finding.reason, finding.remedy, finding
    unreachable = [member.name for member in failing if member.contact is EtcdContact.NO_CONNECTION]
    if running := [name for name in unreachable if name in answering]:
        cause = f"the network of etcd fails or is blocked, although hacore answers on {join_names(running)}"
        return cause, "check the switch and the cables of that network, and the firewall", None
    if majority := by_code.get(WarningCode.ETCD_NO_MAJORITY):
        device = by_code.get(WarningCode.FENCE_DEVICE_FAILED)
        if is_pair and device:
            cause = f"the other machine is lost, and there is no takeover, because {device.reason}"
            return cause, majority.remedy, device
        return majority.problem, majority.remedy, majority
    if members and all(member.contact in {*SLOW_CONTACTS, EtcdContact.HAS_LEADER} for member in members):
        names = join_names([member.name for member in members])
        return f"etcd accepts connections on {names}, but does not serve requests in time", SLOW_STORE_ADVICE, None
    return "", "", None
