"""The one list of problems, for ``status``, ``--check``, the metrics, the status page and notifications.

One fault causes many findings. A dead machine is an offline node, a failing member of etcd, and a wait for each of
its services. A *problem* is a finding that nothing else has caused, and each finding that follows from it is listed
under it. The id of a problem is ``CODE/SUBJECT/ITEM``, unless its code declares a :class:`Source`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum, auto

from msgspec import Struct

from hacore.admin.explain.summary import Summary
from hacore.core.documents.names import join_names
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.traits import Role, Source, Subject

MAX_NAMES = 10
"""How many subjects with the same consequence are named."""


class ProblemLevel(StrEnum):
    """How urgent a problem is. The worst is first."""

    CRITICAL = auto()
    """A service cannot work, may be down or runs twice, or nothing would be recovered."""
    WARNING = auto()
    """The services work, but something needs attention, such as lost redundancy."""


class Consequence(Struct, frozen=True):
    """A finding that follows from the cause of a problem, and all subjects for which it holds."""

    code: WarningCode
    subjects: list[str]
    text: str


class ClusterProblem(Struct, frozen=True):
    """One cause, with all that follows from it. The wording of the texts may change."""

    id: str
    """It stays the same while the cause lasts, even if the code changes, as when an offline node is fenced."""
    level: ProblemLevel
    code: WarningCode
    subject: str
    headline: str
    cause: str
    outlook: str
    """What hacore does next."""
    remedy: str
    """What an operator can do."""
    consequences: list[Consequence] = []
    services: list[str] = []
    """The services that cannot work because of it, or may be down."""
    is_past: bool = False
    """Whether it is an event that is over, which `hacore node dismiss` removes from the list."""
    item: str = ""
    """Which of several things of the subject it is about, such as a mount point."""
    includes: list[str] = []
    """The ids that its consequences would have as problems of their own."""

    @property
    def fields(self) -> list[tuple[str, str]]:
        """The texts below the headline that are not empty, each with its label."""
        also = [("Also", consequence.text) for consequence in self.consequences]
        fields = [("Cause", self.cause), *also, ("Next", self.outlook), ("Do", self.remedy)]
        return [(label, text) for label, text in fields if text]

    def list_findings(self) -> list[tuple[WarningCode, str]]:
        """Return the code and the subject of each finding that the problem consists of."""
        following = [(entry.code, subject) for entry in self.consequences for subject in entry.subjects]
        return [(self.code, self.subject), *following]

    def concerns(self, sid: str) -> bool:
        """Whether the problem is about this service, or keeps it from working."""
        named = {subject for code, subject in self.list_findings() if code.subject is Subject.SERVICE}
        return sid in named or sid in self.services


def check_redundancy(findings: Iterable[Finding], summary: Summary) -> list[Finding]:
    """Return a warning if the cluster cannot lose a node, and none of the findings explains that."""
    if summary.can_lose_node is not False or any(finding.code.traits.costs_redundancy for finding in findings):
        return []
    remedy = "to see what would happen, run `hacore plan node-down NODE`"
    return [WarningCode.REDUNDANCY_LOST("", "not every failover is possible", remedy, summary.obstacle)]


def find_problems(findings: Sequence[Finding]) -> list[ClusterProblem]:
    """Return the problems: critical ones first, and past events last. ``findings`` are all that hold."""
    shown = [finding for finding in findings if finding.code.is_warning]
    named = {finding.caused_by for finding in shown}
    steps = (finding for finding in findings if not finding.code.is_warning)
    shown += [step for step in steps if step.is_outage or step.id in named]
    causes = {finding.id: finding.caused_by for finding in shown if finding.caused_by}
    has_cluster_failed = any(finding.code.traits.source is Source.CLUSTER for finding in shown)
    groups = defaultdict[str, list[Finding]](list)
    for finding in shown:
        root = _find_root(finding.caused_by, causes) or finding.id
        if has_cluster_failed and root.startswith(Source.MACHINE.identify("")):
            root = Source.CLUSTER.value
        groups[root].append(finding)
    return sorted((build_problem(root, group) for root, group in groups.items()), key=_rank_problem)


def _find_root(id_: str, causes: Mapping[str, str]) -> str:
    """Return the first cause in the chain that ends with this id."""
    seen = set()
    while id_ in causes and id_ not in seen:
        seen.add(id_)
        id_ = causes[id_]
    return id_


def _rank_problem(problem: ClusterProblem) -> tuple[bool, ...]:
    is_second_copy = problem.code is WarningCode.SECOND_COPY_RUNNING  # it may be destroying data
    return problem.is_past, problem.level is ProblemLevel.WARNING, not is_second_copy, problem.id != Source.CLUSTER


def build_problem(id_: str, findings: Sequence[Finding]) -> ClusterProblem:
    """Return the problem that consists of these findings."""
    lead, *others = sorted(dict.fromkeys(findings), key=_rank_finding)
    steps = [lead]
    if lead.code.traits.source is not Source.CLUSTER:
        steps += [finding for finding in others if finding.code.subject is Subject.SERVICE]
    # If a service waits for an operator's command, then that matters more than what hacore would do next.
    step = min(steps, key=lambda finding: (not finding.commands, not finding.outlook))
    remedy = step.remedy or next((finding.remedy for finding in steps if finding.remedy), "")
    outages = [finding for finding in findings if finding.is_outage]
    is_critical = outages or any(finding.code.traits.is_critical for finding in findings)
    return ClusterProblem(
        id=id_,
        level=ProblemLevel.CRITICAL if is_critical else ProblemLevel.WARNING,
        code=lead.code,
        subject=lead.subject,
        headline=lead.problem,
        cause=lead.cause,
        outlook=step.outlook or lead.outlook,
        remedy=remedy,
        consequences=_list_consequences(lead, others),
        services=sorted({finding.subject for finding in outages if finding.code.subject is Subject.SERVICE}),
        is_past=all(finding.code.traits.is_past and finding.event for finding in findings),
        item=lead.item,
        includes=sorted({finding.id for finding in findings} - {id_}),
    )


_POSITIONS = {code: position for position, code in enumerate(WarningCode)}


def _rank_finding(finding: Finding) -> tuple[bool, bool, int]:
    """Return a key by which a cause precedes its consequences. Findings with equal keys keep their order."""
    code = finding.code
    is_ordered = code.traits.source in {Source.CLUSTER, Source.MACHINE, Source.REPLICA}
    is_dependent = code is WarningCode.WAITS_FOR_SERVICE or code.role is Role.CONSEQUENCE
    return is_dependent, code.subject is Subject.SERVICE, _POSITIONS[code] if is_ordered else len(_POSITIONS)


def _list_consequences(lead: Finding, others: Iterable[Finding]) -> list[Consequence]:
    """Return one entry for all subjects that have the same finding for the same reason."""
    alike = defaultdict[tuple[WarningCode, str | int], list[Finding]](list)
    for position, finding in enumerate(others):
        alike[finding.code, finding.about or position].append(finding)
    consequences = []
    for key, (first, *rest) in alike.items():
        is_known = first.repeats_cause_of(lead) or key == (lead.code, lead.about)
        text = first.problem if is_known else first.reason
        subjects = [*dict.fromkeys(finding.subject for finding in (first, *rest))]
        if subjects[1:]:
            text += f"; the same holds for {abbreviate_names(subjects[1:], MAX_NAMES)}"
        consequences.append(Consequence(first.code, subjects, text))
    return consequences


def abbreviate_names(names: Sequence[str], limit: int) -> str:
    """Join the names. Of more than ``limit`` names, the last ones are only counted."""
    if len(names) <= limit:
        return join_names(names)
    return join_names([*names[: limit - 1], f"{len(names) - limit + 1} more"])
