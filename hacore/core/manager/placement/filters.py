"""Which nodes may get a service: the filters, and the :class:`Placement` of all services, which they examine.

:data:`FILTERS` is the only list of the reasons against a node. The choice of a node, commands, plans, and the texts
about a service without a node all use it. hacore/README.md#a-new-setting shows how to add a filter.

:data:`MOVE_FILTERS` only keep a service from being moved into an outage. They never delay a recovery.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import reduce
from typing import Literal, Self, TypeAlias

from msgspec import Struct

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.late_mounts import LateMount, advise_on_late_mount, describe_late_mount
from hacore.core.documents.load_figures import DynamicStats, StaticStats
from hacore.core.documents.manager_status import UNREADABLE, NodeFailure, ServiceRecord
from hacore.core.documents.replica_records import describe_outdated_replica
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.unowned import FENCED_STATES, Unowned
from hacore.core.manager.node_checks import NO_CHECKS, CheckReports, failure_of_check
from hacore.core.manager.placement.capacity import NO_BUDGET, Budget, Load, Room
from hacore.core.manager.remedies import FAILED_STOP
from hacore.core.manager.standbys import NO_STANDBYS, READY, Prospect, Standby, Standbys
from hacore.core.protocol.service_results import Busy


class NodeFilter(ABC):
    """One reason against a node. A subclass needs only :meth:`explain`."""

    advice = "see `hacore status`"
    """What an operator can do if the filter refuses a command."""

    @abstractmethod
    def explain(self, placement: Placement, sid: str, node: str) -> str:
        """Return why the service must not go to the node, in a clause that names the node; "" if it may."""

    def applies_to(self, placement: Placement, sid: str) -> object:
        """Return something false if the filter cannot reject any node for this service. That saves time."""
        return True

    def keep(self, placement: Placement, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Return those of the nodes that pass."""
        if not self.applies_to(placement, sid):
            return nodes
        return frozenset(node for node in nodes if not self.explain(placement, sid, node))

    def explain_all(self, placement: Placement, sid: str, nodes: frozenset[str]) -> str:
        """Return the reasons against these rejected nodes, as one text."""
        return "; ".join(dict.fromkeys(self.explain(placement, sid, node) for node in sorted(nodes)))


class _DefectFilter(NodeFilter):
    """Rejects the nodes that report that they cannot run services."""

    advice = "run `hacore doctor` there"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        defect = placement.checks.defects.get(node)
        return f"{node} cannot run services, because {defect}" if defect else ""

    def applies_to(self, placement: Placement, sid: str) -> object:
        return placement.checks.defects


class _MaintenanceFilter(NodeFilter):
    """Rejects the nodes that are being drained. Their state follows only in a later decision."""

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        return f"{node} is being drained" if node in placement.draining else ""

    def applies_to(self, placement: Placement, sid: str) -> object:
        return placement.draining


class _UnownedFilter(NodeFilter):
    """Keeps a service and its companions on a node with a side effect that no service owns, unless it is fenced."""

    advice = "or declare it, as `hacore status` shows"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        record = placement.records.get(sid)
        for companion in placement.rules.companions(sid):
            found = placement.unowned.get(companion)
            if found and record and record.node == found.node != node and record.state not in FENCED_STATES:
                return f"{found.describe(companion)}; {found.advise(companion)}"
        return ""

    def applies_to(self, placement: Placement, sid: str) -> object:
        return placement.unowned


class _StrictRuleFilter(NodeFilter):
    """Rejects the nodes that a strict rule forbids."""

    advice = "change that rule with `hacore edit`"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        return "" if placement.rules.allows(sid, node) else self.explain_all(placement, sid, frozenset({node}))

    def explain_all(self, placement: Placement, sid: str, nodes: frozenset[str]) -> str:
        rules = " or ".join(placement.rules.find_forbidding(sid, nodes))
        return f"the rule {rules} does not allow {sid} on {', '.join(sorted(nodes))}"

    def keep(self, placement: Placement, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        return placement.rules.keep_allowed(sid, nodes)  # a text would search all rules


class _ReplicaFilter(NodeFilter):
    """Rejects the nodes without a current replica of the data of the service or a companion."""

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        replicas = placement.checks.replicas.get(sid, {})
        reasons = (describe_outdated_replica(name, current, node) for name, current in replicas.items())
        return "; ".join(filter(None, reasons))

    def applies_to(self, placement: Placement, sid: str) -> object:
        return sid in placement.checks.replicas


class _NodeCheckFilter(NodeFilter):
    """Rejects the nodes on which a check that the service needs does not pass."""

    advice = "fix what the check tests; `hacore export` shows it"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        reports = placement.checks.of_service(sid, node)
        return "; ".join(report.describe(name, node) for name, report in reports.items() if report.state != "passing")

    def applies_to(self, placement: Placement, sid: str) -> object:
        return placement.rules.checks_of(sid)


class _ApartFilter(NodeFilter):
    """Rejects the nodes of services that this one must be kept apart from."""

    advice = "change that rule with `hacore edit`"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        blockers = placement.blockers(sid, node)
        return f"{sid} is kept apart from {', '.join(blockers)} on {node}" if blockers else ""

    def keep(self, placement: Placement, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        return nodes - {node for node in placement.rival_nodes(sid) if placement.blockers(sid, node)}


class _RoomFilter(NodeFilter):
    """Rejects the nodes that lack memory for the service and its companions: see :class:`Room`."""

    advice = "stop or move another service first"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        return placement.room.explain_shortage(sid, frozenset({node}))

    def keep(self, placement: Placement, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        return placement.room.keep_fitting(sid, nodes)

    def explain_all(self, placement: Placement, sid: str, nodes: frozenset[str]) -> str:
        return placement.room.explain_shortage(sid, nodes)


class _LackFilter(NodeFilter):
    """Rejects the nodes that report to lack something for the start of the service or a companion."""

    advice = "fix that there, and repeat the command once that node has checked again, usually after 15 s"

    def __init__(self, least: Prospect) -> None:
        self._least = least

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        standby = placement.judge_standby(sid, node)
        return standby.describe(node) if standby.prospect >= self._least else ""


class _StartOrderFilter(NodeFilter):
    """Rejects all nodes while a strict start order would keep a service down that the move would stop."""

    advice = "start that first, or see `hacore export`"

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        running = filter(placement.is_running, placement.add_dependents(placement.rules.companions(sid)))
        return next(filter(None, map(placement.explain_blocked_start, running)), "")


class _UpgradeFilter(NodeFilter):
    """Keeps companions on their node while one of them could not follow, because its package is being upgraded."""

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        companions = placement.rules.companions(sid)
        for held in sorted(placement.busy.keys() & companions):
            if len(companions) > 1 and placement.busy[held].is_upgrade and node not in placement.nodes_of(held):
                return f"{held} and its companions wait for the end of its package upgrade"
        return ""

    def applies_to(self, placement: Placement, sid: str) -> object:
        return placement.busy


class _LateMountFilter(NodeFilter):
    """Rejects the nodes that may see the disk of a late mount: see :mod:`hacore.core.documents.late_mounts`."""

    def __init__(self, *, is_commanded: bool) -> None:
        self._is_commanded = is_commanded

    def explain(self, placement: Placement, sid: str, node: str) -> str:
        for companion in placement.rules.companions(sid):
            for mount in placement.late_mounts.get(companion, ()):
                if mount.closes(node) and (self._is_commanded or placement.can_move_wait(companion)):
                    risk = "sees its disk, too" if node in mount.answers else "has not checked whether it sees its disk"
                    advice = advise_on_late_mount(mount.name, mount.sids)
                    return f"{describe_late_mount(mount.name, mount.sids, mount.node)}; {node} {risk}; {advice}"
        return ""

    def applies_to(self, placement: Placement, sid: str) -> object:
        return placement.late_mounts


STRICT_RULE = _StrictRuleFilter()
MAINTENANCE = _MaintenanceFilter()
REPLICA = _ReplicaFilter()
NODE_CHECK = _NodeCheckFilter()
APART = _ApartFilter()
ROOM = _RoomFilter()

FILTERS = (
    STRICT_RULE,
    _DefectFilter(),
    MAINTENANCE,
    _UnownedFilter(),
    REPLICA,
    NODE_CHECK,
    APART,
    ROOM,  # last, because its verdict depends on the nodes that the others leave
)
"""All filters. The first one that rejects a node gives the reason."""

START_ORDER = _StartOrderFilter()
CERTAIN_LACK = _LackFilter(Prospect.CERTAIN_LACK)
LIKELY_LACK = _LackFilter(Prospect.OLD_LACK)
UPGRADE = _UpgradeFilter()
LATE_MOUNT = _LateMountFilter(is_commanded=False)
LATE_MOUNT_OF_COMMAND = _LateMountFilter(is_commanded=True)
MOVE_FILTERS = (LATE_MOUNT, LIKELY_LACK, UPGRADE, START_ORDER)
"""The further reasons against a move that the master would make by itself. Start order does not concern a live one."""


class Rejection(Struct, frozen=True):
    """The nodes that one filter rejects for a service, and why."""

    filter: NodeFilter
    nodes: frozenset[str]
    reason: str


def describe_rejections(rejections: Iterable[Rejection]) -> str:
    """Return why a service has no node to go to, as one text."""
    return "; ".join(rejection.reason for rejection in rejections) or "no other node is online"


def get_reason(rejections: Iterable[Rejection], node_filter: NodeFilter) -> str:
    """Return the reason of one filter; "" if it has rejected no node."""
    return next((rejection.reason for rejection in rejections if rejection.filter is node_filter), "")


Strategy: TypeAlias = Literal["stay", "next", "best"]

_UNCONFIGURED = Resource("")
_STATES_USING_NODE = frozenset(
    {"started", "request_stop", "fence", "freeze", "error", "recovery", "migrate", "relocate", UNREADABLE}
)
_STATES_BEFORE_RUNNING = frozenset({"new", "started", "migrate", "relocate", "request_start_balance"})
_STATES_USING_TARGET = frozenset({"migrate", "relocate", "request_start_balance"})


class Occupancy(Struct, frozen=True):
    """The nodes that a service occupies."""

    nodes: tuple[str, ...] = ()
    """First its node, then the target of its move, as far as they are online."""
    runs_on: str = ""
    """The one of them on which it already runs."""
    state: str = ""
    """The state of its record, if a rule names the service: other services then depend on it."""
    is_trying: bool = False
    """Whether it tries to start or to move after a failure, or is in a crash loop."""


_NOWHERE = Occupancy()


def _keep_lowest(nodes: frozenset[str], rate: Callable[[str], int]) -> frozenset[str]:
    ratings = {node: rate(node) for node in nodes}
    lowest = min(ratings.values(), default=0)
    return frozenset(node for node in nodes if ratings[node] == lowest)


class Placement(Struct, dict=True):
    """The nodes that all services occupy, as a working copy: :meth:`set_record` follows every change of a record.

    The fields are everything else on which placement depends. While they are equal, the master keeps its copy.
    """

    rules: CompiledRules
    online: frozenset[str]
    settings: Settings
    sizes: StaticStats
    usage: DynamicStats
    recent_failures: frozenset[NodeFailure] = frozenset()
    resources: Mapping[str, Resource] = {}
    """The settings of all services: see :meth:`resource`."""
    budget: Budget = NO_BUDGET
    checks: CheckReports = NO_CHECKS
    draining: frozenset[str] = frozenset()
    """The online nodes whose maintenance is requested, or that shut down."""
    busy: Mapping[str, Busy] = {}
    """By service: the operation outside hacore that holds it on its node."""
    unowned: Mapping[str, Unowned] = {}
    """By service: the side effects that keep it on its node."""
    failures: Mapping[str, Mapping[str, int]] = {}
    """See ``Status.failures``. They include those after which services may return."""
    crashing: frozenset[str] = frozenset()
    """The services in a crash loop. A start that succeeds does not show that such a service works."""
    standbys: Standbys = NO_STANDBYS
    lasting_nodes: frozenset[str] = frozenset()
    """The nodes that can keep their services: they work, do not shut down, and are not about to be fenced."""
    late_mounts: Mapping[str, Sequence[LateMount]] = {}
    """By service."""
    local_data: Mapping[str, Mapping[str, Sequence[str]]] = {}
    """By service and node: the places with data that a move leaves behind, unless an operator has accepted that."""

    def __post_init__(self) -> None:
        self.load = Load(self.settings.scheduler, self.online, self.sizes, self.usage)
        self.room = Room(self.budget, self.rules, self.online, self.available_nodes)
        self.records: dict[str, ServiceRecord] = {}
        self._occupied: dict[str, Occupancy] = {}
        self._version = self._first_version = object()

    def update(self, records: Mapping[str, ServiceRecord]) -> Self:
        """Replace all records. The records must not be changed in place."""
        for sid in self.records.keys() - records.keys():
            self.set_record(sid, None)
        for sid, record in records.items():
            if self.records.get(sid) is not record:
                self.set_record(sid, record)
        return self

    def set_record(self, sid: str, record: ServiceRecord | None) -> None:
        """Replace the record of a service, or remove it (None)."""
        self.records.pop(sid, None)
        old = self._occupied.pop(sid, _NOWHERE)
        new = _NOWHERE
        if record:
            self.records[sid] = record
            self._occupied[sid] = new = self._find_occupancy(sid, record)
        if self.room.set_record(sid, record) or new != old:
            self._version = object()
            for occupancy, times in (old, -1), (new, 1):
                for node in occupancy.nodes:
                    self.load.add(sid, node, running=node == occupancy.runs_on, times=times)

    def _find_occupancy(self, sid: str, record: ServiceRecord) -> Occupancy:
        state = record.state.partition(".")[0]  # a phase counts as its parent state
        if state == "new" and record.arrived:  # otherwise all guests of a fenced node would be recovered to one node
            state = "started"
        node = record.node if state in _STATES_USING_NODE and record.node in self.online else ""
        target = record.target if state in _STATES_USING_TARGET and record.target in self.online else ""
        if not (nodes := tuple(filter(None, (node, target)))):
            return _NOWHERE
        runs_on = node if record.running or state != "started" else ""
        has_failed = record.has_failed_starts or (record.failed_target and record.target)
        # A service that crashed 2 s after each start once had the healthy services that avoid it moved 9 times in about
        # four minutes.
        is_trying = bool(has_failed) or sid in self.crashing
        return Occupancy(nodes, runs_on, state if sid in self.rules.affected_services else "", is_trying)

    def overall_version(self, sid: str) -> object:
        """A version that changes whenever any service occupies other nodes than before."""
        return self._version

    def related_version(self, sid: str) -> object:
        """A version that changes with the nodes of all services that must be together with, or apart from, this one."""
        related = (*self.rules.companions(sid), *self.rules.rivals.get(sid, ()))
        return self._first_version, [*map(self._occupied.get, related)]

    def get_occupancy(self, sid: str) -> Occupancy:
        return self._occupied.get(sid, _NOWHERE)

    def nodes_of(self, sid: str) -> tuple[str, ...]:
        """The online nodes that the service occupies: first its node, then the target of its move."""
        return self.get_occupancy(sid).nodes

    def resource(self, sid: str) -> Resource:
        """The settings of the service, without its ``node``: use :meth:`nodes_of`."""
        return self.resources.get(sid, _UNCONFIGURED)

    def is_wanted(self, sid: str) -> bool:
        return self.resource(sid).state == "started"

    def keep_passing(self, sid: str, nodes: frozenset[str], *, without: Collection[NodeFilter] = ()) -> frozenset[str]:
        """Return those of the nodes that no filter rejects for the service."""
        for node_filter in FILTERS:
            if node_filter not in without:
                nodes = node_filter.keep(self, sid, nodes)
        return nodes

    def find_rejections(
        self, sid: str, nodes: Iterable[str], *, without: Collection[NodeFilter] = (), also: Iterable[NodeFilter] = ()
    ) -> list[Rejection]:
        """Return which filters reject which of the nodes, and why. Only the first filter is named for each node."""
        remaining = frozenset(nodes)
        rejections = []
        for node_filter in (*FILTERS, *also):
            passing = remaining if node_filter in without else node_filter.keep(self, sid, remaining)
            if rejected := remaining - passing:
                rejections.append(Rejection(node_filter, rejected, node_filter.explain_all(self, sid, rejected)))
            remaining = passing
        return rejections

    def find_certain_outage(self, sid: str, node: str, *, is_live: bool) -> Rejection | None:
        """Return why a commanded move to the node would keep the service down, or risk a disk; None if it may work."""
        filters = (CERTAIN_LACK,) if is_live else (LATE_MOUNT_OF_COMMAND, CERTAIN_LACK, START_ORDER)
        return next(iter(self.find_rejections(sid, [node], without=FILTERS, also=filters)), None)

    def candidates(self, sid: str) -> frozenset[str]:
        """The online nodes that pass all filters."""
        return self.keep_passing(sid, self.online)

    def available_nodes(self, sid: str) -> frozenset[str]:
        """The nodes that would be candidates if they had room."""
        return self.keep_passing(sid, self.online, without=(ROOM,))

    def allowed_nodes(self, sid: str) -> frozenset[str]:
        """The nodes that would be candidates if other services made way."""
        return self.keep_passing(sid, self.online, without=(APART, ROOM))

    def depends_on_all_services(self, sid: str) -> bool:
        """Whether the move of a service that shares no rule with this one may open a node for it."""
        if self.rules.leader_of(sid) in self.rules.unwanted_neighbors:  # it depends on where these can go
            return True
        return self.keep_passing(sid, self.online, without=(STRICT_RULE, MAINTENANCE, APART)) != self.online

    def keep_preferred(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that have the highest priority. Nodes that a rule does not name have the lowest."""
        nodes = nodes.difference(self.rules.unwanted_nodes.get(self.rules.leader_of(sid), ())) or nodes
        rule = self.rules.node_rules.get(self.rules.leader_of(sid))
        return _keep_lowest(nodes, lambda node: -rule.nodes.get(node, -1)) if rule else nodes

    def find_unwanted_neighbors(self, sid: str, node: str) -> list[str]:
        """Return the leaders of the services on the node from which this one is kept apart if possible."""
        leaders = self.rules.unwanted_neighbors.get(self.rules.leader_of(sid), ())
        return sorted(leader for leader in leaders if self._find_destination(leader) == node)

    def _find_destination(self, leader: str) -> str:
        """Return the node on which companions are, or to which one is moving. A failing one drives no service away."""
        if not self.crashing.isdisjoint(self.rules.companions(leader)):  # the others follow it from node to node
            return ""
        occupants = map(self.get_occupancy, self.rules.companions(leader))
        routes = [
            occupant.nodes
            for occupant in occupants
            if occupant.nodes and not occupant.is_trying and occupant.state not in FENCED_STATES
        ]
        return max(routes, key=len)[-1] if routes else ""

    def keep_least_shared(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that have the fewest unwanted neighbors."""
        if not (leaders := self.rules.unwanted_neighbors.get(self.rules.leader_of(sid))):
            return nodes
        counts = Counter(map(self._find_destination, leaders))
        return _keep_lowest(nodes, lambda node: counts[node])

    def is_in_transit(self, sid: str) -> bool:
        """Whether the service or a companion is being moved or stopped."""
        states = {*_STATES_USING_TARGET, "request_stop"}
        return any(self.get_occupancy(companion).state in states for companion in self.rules.companions(sid))

    def avoided_nodes(self, sid: str) -> frozenset[str]:
        """The nodes that have failed recently, or on which the service or a companion could not be started."""
        sids = ("", FAILED_STOP, *self.rules.companions(sid), *map(failure_of_check, self.rules.checks_of(sid)))
        return frozenset(failure.node for failure in self.recent_failures if failure.sid in sids)

    def find_unproven_nodes(self, sid: str) -> set[str]:
        """Return the nodes on which a companion has failed, and must run before the service follows it there.

        A companion that starts after the service cannot go ahead.
        """
        pioneers = {*self.rules.companions(sid)}.difference([sid], self.rules.needed_by.get(sid, ()))
        return {
            node
            for node, counts in self.failures.items()
            for other in pioneers.intersection(counts)
            if sid not in counts
            if self.is_wanted(other) and not (self.is_running(other) and node in self.nodes_of(other))
        }

    def keep_least_failed(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes on which the service has failed least often."""
        return _keep_lowest(nodes, lambda node: self.failures.get(node, {}).get(sid, 0))

    def judge_standby(self, sid: str, node: str) -> Standby:
        """Return the worst verdict about the node, for those of the service and its companions that would move."""
        worst = READY
        for companion in self.rules.companions(sid):
            if self.is_wanted(companion) and node not in self.nodes_of(companion):
                standby = self.standbys.judge(companion, node)
                if standby.prospect > worst.prospect:
                    worst = standby
        return worst

    def keep_readiest(self, sid: str, nodes: frozenset[str], good_enough: Prospect) -> frozenset[str]:
        """Keep those of the nodes on which a start has the best prospect, or one that is good enough."""
        return _keep_lowest(nodes, lambda node: max(self.judge_standby(sid, node).prospect, good_enough))

    def keep_ready(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that are known to be ready for the service itself."""
        return frozenset(node for node in nodes if self.standbys.judge(sid, node).prospect is Prospect.CHECKED)

    def find_failed_nodes(self, sid: str, record: ServiceRecord) -> set[str]:
        """Return the nodes on which the service itself has failed recently, or in its present cycle of starts."""
        return {failure.node for failure in self.recent_failures if failure.sid == sid}.union(record.failed_nodes)

    def rival_nodes(self, sid: str) -> set[str]:
        """The nodes occupied by services that this one must be kept apart from."""
        return {node for other in self.rules.rivals.get(sid, ()) for node in self.nodes_of(other)}

    def blockers(self, sid: str, node: str) -> list[str]:
        """The services on this node that this one must be kept apart from, and which therefore block a move there."""
        present = (other for other in self.rules.rivals.get(sid, ()) if node in self.nodes_of(other))
        # Two services that have ended on the same node would otherwise keep each other from being recovered there.
        return sorted(other for other in present if self._occupied[other].state != "recovery")

    def can_stay(self, sid: str, node: str) -> bool:
        """Whether the node is online, and no rule makes the service leave it. Other filters only keep services away."""
        is_allowed = node in self.online and self.rules.allows(sid, node)
        return is_allowed and not self.checks.find_failed(sid, node) and not self._must_leave(sid, node)

    def can_move_wait(self, sid: str) -> bool:
        """Whether the service could go on working on its node, so that only a drain or a preference moves it."""
        node = self.records[sid].node
        if node not in self.lasting_nodes or not self.rules.allows(sid, node):
            return False
        if self.checks.find_failed(sid, node) or self._must_leave(sid, node):
            return False
        failed = self.failures.get(node, {}).keys() & self.rules.companions(sid)
        return all(self.records[companion].node == node for companion in failed & self.records.keys())

    def has_local_data(self, sid: str) -> bool:
        """Whether a move would leave data of the service or a companion behind."""
        return bool(self.local_data) and not self.local_data.keys().isdisjoint(self.rules.companions(sid))

    def wants_failback(self, sid: str) -> bool:
        """Whether the service moves to a better node, although it could stay."""
        return self.resource(sid).failback and not self.has_local_data(sid)

    def can_start_again(self, sid: str) -> bool:
        """Whether all services run without which those that a move of this one stops would not start again."""
        stopped = self.add_dependents(self.rules.companions(sid))
        needed = {earlier for later in stopped for earlier in self.rules.prerequisites.get(later, ())}
        return all(map(self.is_running, needed))

    def add_dependents(self, sids: Iterable[str]) -> list[str]:
        """Return the services, and the running ones that stop with them, also indirectly."""
        stopped = [*sids]
        for sid in stopped:
            for dependent in self.rules.required_by.get(sid, ()):
                if self.is_running(dependent) and dependent not in stopped:
                    stopped.append(dependent)
        return stopped

    def is_running(self, sid: str) -> bool:
        """Whether the service is recorded as running, is not paused, and should go on running."""
        return sid in self.records and self.records[sid].running and self.is_wanted(sid) and not self._is_paused(sid)

    def _is_paused(self, sid: str) -> bool:
        return sid in self.busy and self.busy[sid].is_paused

    def explain_blocked_start(self, sid: str) -> str:
        """Return which service a start would wait for, if that one is not merely starting or moving; else ""."""
        waiting = [sid]
        for later in waiting:
            for earlier in sorted(self.rules.direct_prerequisites.get(later, ())):
                if self.is_running(earlier) or earlier in waiting:
                    continue
                record = self.records.get(earlier)
                is_coming = record and record.state in _STATES_BEFORE_RUNNING and not record.failed_cycles
                if not is_coming or self._is_paused(earlier) or not self.is_wanted(earlier):
                    return f"{sid} starts only after {earlier}, which does not run"
                waiting.append(earlier)
        return ""

    def _must_leave(self, sid: str, node: str) -> bool:
        """Whether the service must leave its node, because another one stays from which it must be kept apart.

        Of two such services only one leaves, and neither leaves because of a service that is being moved or stopped.
        """
        rivals = self._staying_rivals(sid, node)
        return bool(rivals) and self._leaving_rank(sid, node) > min(self._leaving_rank(rival, node) for rival in rivals)

    def _staying_rivals(self, sid: str, node: str) -> list[str]:
        """The services that this one must be kept apart from, and which neither leave the node nor are stopped."""
        return [
            other
            for other in self.blockers(sid, node)
            if self.nodes_of(other)[-1] == node and self._occupied[other].state != "request_stop"
        ]

    def _leaving_rank(self, sid: str, node: str) -> tuple[bool, bool, int, bool, int, bool, str]:
        """Return the rank, which companions share. Of services that must not share a node, the highest leaves.

        The criteria: it can move; it prefers another node anyway; more services must be kept apart from it; it does not
        run yet; it has fewer companions there; it does not prefer this node. Otherwise the last by name leaves.
        """
        companions = self.rules.companions(sid)
        here = [self._occupied[companion] for companion in companions if self.nodes_of(companion)[-1:] == (node,)]
        elsewhere = reduce(frozenset.intersection, map(self.available_nodes, companions)) - {node}
        preferred = self.keep_preferred(sid, elsewhere | {node})
        return (
            bool(elsewhere) and all(occupant.state == "started" for occupant in here),
            node not in preferred,
            len({rival for companion in companions for rival in self._staying_rivals(companion, node)}),
            not any(occupant.runs_on for occupant in here),
            -len(here),
            preferred != {node},
            companions[0],
        )

    def get_home(self, sid: str) -> str:
        """Return the node that the service has left because of maintenance; "" if there is none."""
        return self.records[sid].maintenance_node if sid in self.records else ""

    def home_counts(self, sid: str, record: ServiceRecord) -> Counter[str]:
        """By node: how many of the service and its companions left it because of maintenance."""
        others = (self.get_home(companion) for companion in self.rules.companions(sid) if companion != sid)
        return Counter(filter(None, (record.maintenance_node, *others)))

    def companion_counts(self, sid: str) -> Counter[str]:
        """By node: how many companions of the service are there, or are moving there.

        One that is trying other nodes counts only if it starts after the service.
        """
        later = self.rules.needed_by.get(sid, ())
        counted = (
            companion
            for companion in self.rules.companions(sid)
            if companion in later or not self.get_occupancy(companion).is_trying
        )
        return Counter(node for companion in counted if companion != sid for node in self.nodes_of(companion)[-1:])

    def find_awaiting_nodes(self, sid: str) -> set[str]:
        """Return the nodes that failing companions try, if these start after the service, so that it must follow."""
        later = self.records.keys() & self.rules.needed_by.get(sid, ()) & {*self.rules.companions(sid)}
        failing = (other for other in later if self.records[other].has_failed_starts or other in self.crashing)
        return {node for other in failing for node in self.nodes_of(other)[-1:]}

    def would_move_companions(self, sid: str) -> bool:
        """Whether a healthy companion follows the service to each node that it tries, because that starts first."""
        earlier = (other for other in self.rules.companions(sid) if sid in self.rules.needed_by.get(other, ()))
        return any(map(self.is_running, earlier))

    def choose_best(self, strategy: Strategy, sid: str, current: str, nodes: Collection[str]) -> str:
        """Return the best node to start the service; with ``next`` the one after its current node, if there is one."""
        if len(nodes) <= 1:
            return min(nodes, default="")
        score = self.load.scores(sid)
        best_first = sorted(nodes, key=lambda node: (score[node], node))
        if strategy == "next" and current in best_first[:-1]:
            return best_first[best_first.index(current) + 1]
        return best_first[0]
