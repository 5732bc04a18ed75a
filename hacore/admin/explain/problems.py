"""The one list of problems, for ``status``, ``--check``, the metrics, the status page and notifications.

One fault causes many findings. A dead machine is an offline node, a failing member of etcd, and a wait for each of
its services. So each finding is traced to its *source*, and all findings with the same source become one problem.
The one that is nearest to the cause leads it, and the others are listed as its consequences.

    cluster            nothing keeps the states up to date, or the store fails on several machines
    machine/NAME       a machine is absent, stuck or in maintenance, or its member of etcd fails
    service/ID         a service fails, or cannot start
    check/NAME         a node check fails, on any number of nodes
    replica/ID         the data of a service is not fully replicated
    watchdog_untested  the watchdogs of any number of nodes are untested, as in a new cluster
    CODE/SUBJECT       any other finding is a problem of its own

A service that is down because of its node, a check or another service has the source of that.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import StrEnum, auto

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import drop_explained_transitions
from hacore.admin.explain.summary import Summary
from hacore.admin.explain.vocabulary import NodeState, ServiceState, find_node_state, is_outdated
from hacore.core.documents.names import join_names
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.traits import Severity, Subject

CLUSTER_SOURCE = "cluster"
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


def name_machine_source(name: str) -> str:
    return f"machine/{name}"


def name_service_source(sid: str) -> str:
    return f"service/{sid}"


_MACHINE_CODES = (
    *(WarningCode.NODE_FENCING, WarningCode.LEASE_EXTENDED, WarningCode.LEASE_NOT_EXTENDED, WarningCode.NODE_OFFLINE),
    *(WarningCode.NODE_SHUTTING_DOWN, WarningCode.NODE_DEFECTIVE, WarningCode.NODE_HANGING),
    *(WarningCode.ETCD_MEMBER_DOWN, WarningCode.NODE_WITHOUT_VOTE, WarningCode.NODE_MAINTENANCE),
)
"""The findings of a machine that have one source. An earlier one explains the later ones."""
_OUTDATED_CODES = tuple(code for code in WarningCode if code.severity is Severity.OUTDATED)
_LEADING_CODES = (WarningCode.STORE_UNAVAILABLE, WarningCode.STORE_IMPAIRED, *_OUTDATED_CODES)
"""The findings that make all findings about machines and failing services doubtful."""
_ORDER = (*_LEADING_CODES, *_MACHINE_CODES, WarningCode.REPLICA_SPLIT_BRAIN, WarningCode.REPLICA_SUSPENDED)
"""Which finding leads a problem. Without one of these, the first that was found does."""
_FAILURE_CODES = frozenset(
    {
        *(WarningCode.SERVICE_PROBLEM, WarningCode.SERVICE_ERROR, WarningCode.SERVICE_UNHEALTHY),
        *(WarningCode.CRASH_LOOP, WarningCode.MEMBER_STUCK, WarningCode.LAST_FAILURE),
    }
)
"""The ways in which a service itself fails."""
_STANDING_CODES = frozenset({WarningCode.SIDE_EFFECT, WarningCode.HOLD_MISSING, WarningCode.HEALTH_UNKNOWN})
"""The obstacles that have a cause of their own, also while their service is down for another reason."""
_OUTAGE_CODES = _FAILURE_CODES | {code for code in WarningCode if code.severity is Severity.OBSTACLE} - _STANDING_CODES
_STANDBY_CODES = frozenset({WarningCode.NO_STANDBY, WarningCode.STANDBY_NOT_READY})
_REPLICA_CODES = frozenset(
    {
        *(WarningCode.REPLICA_SPLIT_BRAIN, WarningCode.REPLICA_SUSPENDED),
        *(WarningCode.REPLICA_DISCONNECTED, WarningCode.REPLICA_OUTDATED),
    }
)
_REDUNDANCY_CODES = frozenset(
    {
        *(*_LEADING_CODES, *_MACHINE_CODES, *_STANDBY_CODES, *_REPLICA_CODES),
        *(WarningCode.DISARMED, WarningCode.SHUT_DOWN, WarningCode.QUOTA_EXCEEDED, WarningCode.SERVICE_FROZEN),
        *(WarningCode.ETCD_TOO_FEW_MEMBERS, WarningCode.ETCD_PACKETS_LOST, WarningCode.ETCD_CERTIFICATE_REJECTED),
        *(WarningCode.FENCE_DEVICE_FAILED, WarningCode.PAIR_WITHOUT_FENCE_DEVICE, WarningCode.NODE_CHECK_FAILING),
    }
)
"""The findings that explain why the cluster cannot lose a node."""
_CRITICAL_CODES = frozenset(
    {
        *_OUTDATED_CODES,
        *(WarningCode.STORE_UNAVAILABLE, WarningCode.QUOTA_EXCEEDED),
        *(WarningCode.SECOND_COPY_RUNNING, WarningCode.REPLICA_SUSPENDED),
    }
)
"""The findings that are critical even if no service is known to be down."""
_PAST_CODES = frozenset({WarningCode.SECOND_COPY_ENDED, WarningCode.MOVE_INTERRUPTED, WarningCode.TIMER_FAILING})
_DOWN_STATES = frozenset({ServiceState.WAITING, ServiceState.UNKNOWN, ServiceState.STOPPED})
_PASSING_STATES = frozenset({ServiceState.STARTING, ServiceState.STOPPING, ServiceState.MOVING})


def check_redundancy(findings: Iterable[Finding], summary: Summary) -> list[Finding]:
    """Return a warning if the cluster cannot lose a node, and none of the findings explains that."""
    if summary.can_lose_node is not False or any(finding.code in _REDUNDANCY_CODES for finding in findings):
        return []
    remedy = "to see what would happen, run `hacore plan node-down NODE`"
    return [WarningCode.REDUNDANCY_LOST("", "not every failover is possible", remedy, summary.obstacle)]


def find_problems(
    view: ClusterView, findings: Sequence[Finding], states: Mapping[str, ServiceState]
) -> list[ClusterProblem]:
    """Return the problems: critical ones first, and past events last. ``findings`` are all that hold."""
    tracer = _SourceTracer(view, findings, states)
    sources = {finding: tracer.trace(finding) for finding in tracer.list_shown()}
    shared = {source for finding, source in sources.items() if source != _name_own_source(finding)}
    down = tracer.select_outages()
    groups = defaultdict[tuple[str, str], list[Finding]](list)
    for finding, source in sources.items():
        # Two containers that start at boot have the same code and subject, but each needs its own command.
        is_separate = source == _name_own_source(finding) and source not in shared
        groups[source, finding.remedy if is_separate else ""].append(finding)
    problems = [build_problem(source, group, down) for (source, _), group in groups.items()]
    return sorted(problems, key=_rank_problem)


def _rank_problem(problem: ClusterProblem) -> tuple[bool, ...]:
    is_second_copy = problem.code is WarningCode.SECOND_COPY_RUNNING  # it may be destroying data
    return problem.is_past, problem.level is ProblemLevel.WARNING, not is_second_copy, problem.id != CLUSTER_SOURCE


def _name_own_source(finding: Finding) -> str:
    if finding.code is WarningCode.WATCHDOG_UNTESTED:
        return finding.code.value
    return f"{finding.code}/{finding.subject}".removesuffix("/")


def build_problem(source: str, findings: Sequence[Finding], down: Collection[Finding] = ()) -> ClusterProblem:
    """Return the problem that consists of these findings. ``down`` are those that keep a service from working."""
    lead, *others = sorted(findings, key=_rank_finding)
    of_services = [finding for finding in others if finding.code.subject is Subject.SERVICE]
    steps = [lead] if lead.code in _LEADING_CODES else [lead, *of_services]
    # If a service waits for an operator's command, then that matters more than what hacore would do next.
    step = min(steps, key=lambda finding: (not finding.commands, not finding.outlook))
    services = sorted({finding.subject for finding in findings if finding in down})
    is_critical = services or any(map(_is_critical, findings))
    return ClusterProblem(
        id=source,
        level=ProblemLevel.CRITICAL if is_critical else ProblemLevel.WARNING,
        code=lead.code,
        subject=lead.subject,
        headline=lead.problem,
        cause=lead.cause,
        outlook=step.outlook or lead.outlook,
        remedy=step.remedy or next((finding.remedy for finding in steps if finding.remedy), ""),
        consequences=_list_consequences(lead, others),
        services=services,
        is_past=all(finding.code in _PAST_CODES and finding.event for finding in findings),
    )


def _rank_finding(finding: Finding) -> tuple[bool, bool, int]:
    position = _ORDER.index(finding.code) if finding.code in _ORDER else len(_ORDER)
    is_dependent = finding.code is WarningCode.WAITS_FOR_SERVICE or finding.code in _STANDBY_CODES
    return is_dependent, finding.code.subject is Subject.SERVICE, position


def _is_critical(finding: Finding) -> bool:
    blocks_decisions = finding.code is WarningCode.INVALID_DOCUMENT and bool(finding.outlook)
    return blocks_decisions or finding.code in _CRITICAL_CODES


def _list_consequences(lead: Finding, others: Iterable[Finding]) -> list[Consequence]:
    """Return one entry for all subjects that have the same finding for the same reason."""
    alike = defaultdict[tuple[str, str], list[Finding]](list)
    for finding in others:
        alike[finding.code, finding.about or finding.reason].append(finding)
    consequences = []
    for first, *rest in alike.values():
        is_known = first.repeats_cause_of(lead) or first.cause == lead.cause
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


class _SourceTracer:
    """Finds the source of each finding of one view."""

    def __init__(self, view: ClusterView, findings: Sequence[Finding], states: Mapping[str, ServiceState]) -> None:
        self._view = view
        self._states = states
        self._warnings = [finding for finding in findings if finding.code.is_warning]
        self._codes = {warning.code for warning in self._warnings}
        self._machines = {self._get_machine(warning) for warning in self._warnings if warning.code in _MACHINE_CODES}
        self._checks = {warning.about for warning in self._warnings if warning.code is WarningCode.NODE_CHECK_FAILING}
        by_service = defaultdict[str, list[Finding]](list)
        for finding in findings:
            if finding.code.subject is Subject.SERVICE:
                by_service[finding.subject].append(finding)
        self._outages: dict[str, list[Finding]] = {}
        """By service that does not work as requested: the findings that describe that."""
        for sid in states:
            if outage := self._select_outage(sid, by_service[sid]):
                self._outages[sid] = outage

    def select_outages(self) -> set[Finding]:
        """Return the findings that keep a service from working."""
        return {finding for sid, outage in self._outages.items() if not self._is_passing(sid) for finding in outage}

    def list_shown(self) -> list[Finding]:
        """Return the warnings, and the reasons for the services that are down without one."""
        outages = (finding for outage in self._outages.values() for finding in outage)
        return [*self._warnings, *outages]

    def trace(self, finding: Finding) -> str:
        """Return the source of one of :meth:`list_shown`."""
        source = self._trace_nearest(finding)
        is_doubtful = source.startswith((name_machine_source(""), name_service_source("")))
        if finding.code in _LEADING_CODES or (is_doubtful and self._is_hidden_by_cluster(source)):
            return CLUSTER_SOURCE
        return source

    def _is_hidden_by_cluster(self, source: str) -> bool:
        if is_outdated(self._view):
            return True
        return WarningCode.STORE_IMPAIRED in self._codes and source.startswith(name_machine_source(""))

    def _trace_nearest(self, finding: Finding) -> str:
        code = finding.code
        if code.subject is Subject.SERVICE:
            return self._trace_service_finding(finding)
        if code in _MACHINE_CODES:
            return name_machine_source(self._get_machine(finding))
        if code is WarningCode.NODE_CHECK_FAILING:
            return f"check/{finding.about}"
        # A BMC loses its power with its machine.
        if code is WarningCode.FENCE_DEVICE_FAILED and self._is_absent(finding.subject):
            return name_machine_source(finding.subject)
        if code is WarningCode.ETCD_TOO_FEW_MEMBERS:
            for warning in self._warnings:
                if warning.code is WarningCode.NODE_WITHOUT_VOTE:
                    return name_machine_source(warning.subject)
        return _name_own_source(finding)

    def _get_machine(self, finding: Finding) -> str:
        """Return the node or the witness that a finding of a node or of an etcd member is about."""
        if finding.code.subject is Subject.ETCD_MEMBER:
            return self._view.find_machine_of(finding.subject)
        return finding.subject

    def _is_absent(self, node: str) -> bool:
        return node in self._machines and not self._view.is_online(node)

    # ----------------------------------------------------------------------------------------------------- services

    def _select_outage(self, sid: str, own: Sequence[Finding]) -> list[Finding]:
        """Return the findings that describe why a service does not work as requested; none if it does."""
        state = self._states[sid]
        is_wanted = self._view.services[sid].requested == "started"
        if not (state is ServiceState.FAILED or (is_wanted and state in _DOWN_STATES)):
            return [finding for finding in own if finding.code is WarningCode.NEED_UNMET]
        if found := [finding for finding in own if finding.code in _OUTAGE_CODES]:
            return found
        delays = [finding for finding in own if finding.code.severity is Severity.DELAY]
        # Without a master, each service has its last known state, which would read like a present one.
        if delays and not is_outdated(self._view):
            return drop_explained_transitions(delays)
        text = f"it is unknown whether {sid} runs" if state is ServiceState.UNKNOWN else f"{sid} is {state.label}"
        return [WarningCode.IN_TRANSITION(sid, text, about=state)]

    def _is_passing(self, sid: str) -> bool:
        """Whether the service only waits for a normal step: a restart of hacore, or the move of another service."""
        sid = self._follow_prerequisites(sid)
        service = self._view.services[sid]
        if service.state == "freeze":
            return self._states[sid] is ServiceState.UNKNOWN and self._view.is_online(service.node)
        return any(self._states.get(other) in _PASSING_STATES for other in self._list_awaited(sid))

    def _list_awaited(self, sid: str) -> list[str]:
        """Return the other services for which the service waits, if it waits for nothing else."""
        if any(finding.code is not WarningCode.WAITS_FOR_SERVICE for finding in self._outages[sid]):
            return []
        return sorted(self._view.rules.direct_prerequisites.get(sid, ()))

    def _follow_prerequisites(self, sid: str) -> str:
        """Return the service whose outage causes that of ``sid``; that may be ``sid`` itself."""
        # The rules have no cycles.
        awaited = [other for other in self._list_awaited(sid) if other in self._outages]
        return self._follow_prerequisites(awaited[0]) if awaited else sid

    def _trace_service_finding(self, finding: Finding) -> str:
        sid = finding.subject
        code = finding.code
        outage = self._outages.get(sid, ())
        if code is WarningCode.SERVICE_UNREADABLE:
            return self._trace_unreadable(finding)
        if finding in outage or (outage and code in _STANDBY_CODES and self._has_failed(sid)):
            return self._trace_outage(self._follow_prerequisites(sid))
        if code in _FAILURE_CODES:
            return name_service_source(sid)
        if code in _REPLICA_CODES:
            return self._trace_replica(sid)
        node = self._view.services[sid].node if code is WarningCode.BLOCKS_MAINTENANCE else finding.about
        return name_machine_source(node) if node in self._view.nodes else _name_own_source(finding)

    def _trace_replica(self, sid: str) -> str:
        nodes = [replica.node for replica in self._view.replicas if replica.service == sid]
        absent = [*filter(self._is_absent, nodes)]
        return name_machine_source(absent[0]) if absent else f"replica/{sid}"

    def _trace_unreadable(self, finding: Finding) -> str:
        for part in self._view.invalid:
            if finding.subject in part.path:
                return f"{WarningCode.INVALID_DOCUMENT}/{part.document}"
        return _name_own_source(finding)

    def _has_failed(self, sid: str) -> bool:
        return any(finding.code in _FAILURE_CODES for finding in self._outages[sid])

    def _trace_outage(self, sid: str) -> str:
        view = self._view
        node = view.services[sid].node
        first = self._outages[sid][0]
        if self._is_absent(node):
            return name_machine_source(node)
        if self._has_failed(sid):
            return name_service_source(sid)
        if first.about in view.nodes:
            return name_machine_source(first.about)
        if node in self._machines and find_node_state(view, node) in {NodeState.FAULTY, NodeState.STOPPING}:
            return name_machine_source(node)
        return self._find_common_source(sid, first) or name_service_source(sid)

    def _find_common_source(self, sid: str, first: Finding) -> str:
        """Return a source that may keep many services from working; "" if none explains this finding."""
        view = self._view
        checks = [name for name in view.rules.checks_of(sid) if name in self._checks]
        if checks and first.code in {WarningCode.NEED_UNMET, WarningCode.NO_SUITABLE_NODE}:
            return f"check/{checks[0]}"
        if first.code is WarningCode.WAITS_FOR_SERVICE and first.about:
            return f"{first.code}/{first.about}"
        for code in (WarningCode.SHUT_DOWN, WarningCode.DISARMED):
            if code in self._codes:
                return code
        return ""
