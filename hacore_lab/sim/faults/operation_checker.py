"""Check that a simulated cluster serves its operators: the properties Truth, Availability, Calm and DependentsFollow.

Truth is checked all the time (:mod:`hacore_lab.sim.faults.truth_checker`).
Availability is checked when the faults that end by themselves are over, while the others last.
Calm is checked for each decision of a master, against the documents that this master has read, and for each
operation of a worker on a group, against its job.
DependentsFollow is checked with Availability, against the starts that workers have really made.

Rules and memory are interpreted here once more, because the code of placement must not judge itself.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from itertools import product
from typing import Any, TypeVar

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, WarningCode
from hacore.admin.explain.wording import describe_entry
from hacore.core.documents.node_reports import HANGS_REPORT, PREREQUISITES_REPORT, read_current
from hacore.core.documents.rules import (
    NodeAffinity,
    NodeAvoidance,
    NodeCheck,
    ResourceAffinity,
    Rule,
    StartOrder,
    rules_of,
)
from hacore.core.documents.schema import (
    NOT_RUNNING_STATES,
    STATUS,
    ServiceRecord,
    Status,
    admitted_of,
    commands_of,
    lrm_of,
    parse_memory,
    resources_of,
    settings_of,
    started_version,
    static_stats_of,
    status_of,
)
from hacore.core.documents.validation import DocumentFilter
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.node_checks import read_checks
from hacore.core.protocol import properties
from hacore.core.protocol.requests import (
    HANG_NOTICE,
    STATE_DISK,
    WHOLE,
    CollectOutcomes,
    Committed,
    Health,
    Job,
    Migrate,
    Probe,
    Read,
    Request,
    RestartMembers,
    RowDecision,
    RowFired,
    Snapshot,
    Start,
    Stop,
)
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore.node.history.observer import MasterTransaction
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.disturbance_counter import DisturbanceCounter
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.faults.truth_checker import TruthChecker, list_warnings
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, OPERATIONS
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.skip_idle import state_fingerprint

SETTLING_S = 45.0
"""For how long a fault that has ended, or a command, may still cause moves and resets."""
FIXED_BY_HAND = frozenset(
    {
        WarningCode.NODE_HANGING,
        WarningCode.NODE_DEFECTIVE,
        WarningCode.NODE_SHUTTING_DOWN,
        WarningCode.SERVICE_PROBLEM,
        WarningCode.REPORT_OUTDATED,
        WarningCode.MOVE_FAILED,
        WarningCode.LAST_FAILURE,
    }
)
"""The warnings that need not name a command. A fencing may cost the quorum, and no command repairs a monitor."""
AWAITING_OTHER_NODES = frozenset({WarningCode.MAY_RUN_ELSEWHERE, WarningCode.SERVICE_CONFLICT})
"""The warnings that last until each other node has searched for the service, for which it may need a repair."""
MAX_REMEDIES = 8
"""How often in a row an operator follows the warnings: an arm may uncover a frozen service, and that an error."""
MAX_REPEATS = 3
"""How often an operator follows the same warning, before turning to the next one."""
MAX_LAG_S = 10
"""How long a statement may lag behind a cluster that never becomes idle, because it repeats a stop."""
MAX_IDLE_WATCH_S = 80.0
DISTURBED_STATES = frozenset({"request_stop", "relocate", "migrate"})

R = TypeVar("R", bound=Rule)


class WrittenRules:
    """What the enabled rules mean for a service. All of them must be feasible."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._rules = {id_: rule for id_, rule in rules_of(snapshot).items() if not rule.disable}

    def select(self, kind: type[R], sids: set[str]) -> dict[str, R]:
        """Return the rules of this type about any of the services."""
        return {id_: it for id_, it in self._rules.items() if isinstance(it, kind) and sids.intersection(it.resources)}

    def _find_related(self, sids: set[str], affinity: str) -> set[str]:
        rules = [rule for rule in self.select(ResourceAffinity, sids).values() if rule.strict]
        return {sid for rule in rules if rule.affinity == affinity for sid in rule.resources} - sids

    def find_companions(self, sid: str) -> set[str]:
        """Return the service, and those that must be on its node."""
        companions = {sid}
        while further := self._find_related(companions, "positive"):
            companions |= further
        return companions

    def find_rivals(self, sid: str) -> set[str]:
        """Return the services that must not be on the node of this one."""
        return set().union(*map(self.find_companions, self._find_related(self.find_companions(sid), "negative")))

    def list_prerequisites(self, sid: str) -> list[str]:
        return [earlier for rule in self.select(StartOrder, {sid}).values() if rule.strict for earlier in rule.after]

    def list_dependencies(self) -> list[tuple[str, str]]:
        """Return each dependent with each service that it requires."""
        rules = [rule for rule in self._rules.values() if isinstance(rule, StartOrder) and rule.restart]
        return [pair for rule in rules for pair in product(rule.resources, rule.after)]

    def find_separating(self, sid: str, source: str, *placements: Status) -> Iterator[str]:
        """Yield the rules that keep the service apart if possible from one that is on the source in a placement."""
        companions = self.find_companions(sid)
        present = {it for status in placements for it, record in status.services.items() if record.node == source}
        for id_, rule in self.select(ResourceAffinity, companions).items():
            others = {*rule.resources} - companions
            if not rule.strict and any(present & self.find_companions(other) for other in others):
                yield id_

    def allows(self, sid: str, node: str) -> bool:
        return not any(self.find_broken(sid, node))

    def find_broken(self, sid: str, node: str, *placements: Status) -> Iterator[str]:
        """Yield the rules that forbid the node, always or in one of these placements of the other services."""
        companions = self.find_companions(sid)
        for id_, affinity in self.select(NodeAffinity, companions).items():
            if affinity.strict and node not in affinity.nodes:
                yield id_
        for id_, avoidance in self.select(NodeAvoidance, companions).items():
            if avoidance.strict and node in avoidance.nodes:
                yield id_
        places = {(other, it.target or it.node) for status in placements for other, it in status.services.items()}
        sources = {(other, it.node) for status in placements for other, it in status.services.items()}
        is_broken = {
            "positive": any(other in companions - {sid} and place != node for other, place in places),
            "negative": any((rival, node) in places | sources for rival in self.find_rivals(sid)),
        }
        rules = self.select(ResourceAffinity, companions)
        yield from (id_ for id_, rule in rules.items() if rule.strict and is_broken[rule.affinity])

    def find_preferring(self, sid: str, source: str, target: str) -> Iterator[str]:
        """Yield the rules by which the target is better than the source."""
        companions = self.find_companions(sid)
        for id_, affinity in self.select(NodeAffinity, companions).items():
            if affinity.nodes.get(target, -1) > affinity.nodes.get(source, -1):
                yield id_
        for id_, avoidance in self.select(NodeAvoidance, companions).items():
            if source in avoidance.nodes and target not in avoidance.nodes:
                yield id_


class DependencyWatch:
    """Follows the real starts and ends of services, to show when a dependent may stop, and when it must."""

    def __init__(self, sim: Simulator) -> None:
        self._sim, self._operator = sim, Operator(sim)
        self._started_s: dict[str, float] = {}
        self._interrupted_s: dict[str, float] = {}
        """By service: when it was last started, repaired, seen down, or about to be stopped."""
        self._stopped_s: dict[str, float] = {}
        """By dependent: when a master last stopped it."""
        self._bound_s: dict[tuple[str, str], float] = {}
        """By dependent and required service: since when both have been recorded as running under the rule."""

    def record_start(self, request: Start | RestartMembers) -> None:
        self._interrupted_s[request.sid] = self._sim.now
        if isinstance(request, Start):
            self._started_s[request.sid] = self._sim.now
            self._bound_s = {pair: at_s for pair, at_s in self._bound_s.items() if pair[0] != request.sid}

    def excuse_starts(self, node: Node) -> None:
        """Forget the starts on a node that has a new LRM, because the old one may not have published them."""
        restarted = {pair for pair in self._bound_s if pair[1] in node.running and self._has_restarted(pair)}
        self._bound_s = {pair: at_s for pair, at_s in self._bound_s.items() if pair not in restarted}

    def _has_restarted(self, pair: tuple[str, str]) -> bool:
        return pair in self._bound_s and self._started_s.get(pair[1], 0.0) > self._bound_s[pair]

    def record_decision(self, before: Snapshot) -> None:
        """Follow the documents on which a master has decided."""
        pairs, bound_s, self._bound_s = WrittenRules(before).list_dependencies(), self._bound_s, {}
        records, resources = (status_of(before).services, resources_of(before)) if pairs else ({}, {})
        for pair in filter((records.keys() & resources).issuperset, pairs):
            sid, required = pair
            record = records[required]
            is_restart_due = started_version(before, required, record.node) < resources[required].restart_version
            if (
                is_restart_due
                or record.state in {"request_stop", "relocate"}
                or not self._operator.find_nodes(required)
            ):
                self._interrupted_s[required] = self._sim.now
            if pair in bound_s or (record.running and records[sid].running and self._operator.is_running(*pair)):
                self._bound_s[pair] = bound_s.get(pair, self._sim.now)

    def explain_stop(self, before: Snapshot, sid: str) -> list[str]:
        """Return the reasons for the stop of a dependent, in the words of the history. Each justifies one stop."""
        since_s, self._stopped_s[sid] = self._stopped_s.get(sid, 0.0), self._sim.now
        return [
            f"it stops and restarts with {required}"
            for dependent, required in WrittenRules(before).list_dependencies()
            if dependent == sid and self._interrupted_s.get(required, 0.0) > since_s
        ]

    def find_survivors(self, view: ClusterView) -> Iterator[str]:
        """Yield the dependents that a working master leaves running, although it can see that they must stop."""
        for sid, required in filter({*view.services}.issuperset, WrittenRules(view.snapshot).list_dependencies()):
            if not (view.has_master and view.services[sid].running):
                continue
            if view.services[required].state in NOT_RUNNING_STATES:
                yield f"{sid} runs without {required}"
            elif view.services[required].running and self._has_restarted((sid, required)):
                yield f"{sid} has not restarted with {required}"


class OperationChecker:
    """Raises ViolationError if one of the properties is violated. ``limit_s`` is the time that they allow."""

    def __init__(self, sim: Simulator, limit_s: float) -> None:
        self.sim, self.limit_s, self.operator = sim, limit_s, Operator(sim)
        self._rows: dict[Node, Sequence[RowDecision]] = {}
        """The rows of the last decision of each node's CRM."""
        self._forbidden: dict[tuple[Node, str], dict[tuple[str, str, str, str], int]] = {}
        """By node and group: the driver's calls that must not follow the last probe, with their counts until then."""
        self._dependencies = DependencyWatch(sim)
        self.real, self._truth, self.disturbances = RealState(sim), TruthChecker(sim), DisturbanceCounter(sim)
        self._own_stops: set[str] = set()
        """The services whose last stop no operator has requested."""
        self._hung_nodes: set[str] = set()
        """The nodes on which something has ever hung."""
        self._fenced_by_hand: set[str] = set()
        self._followed: Counter[tuple[WarningCode, str]] = Counter()
        """By code and subject: how often the operator has followed a warning during this check."""

    def read_view(self) -> ClusterView:
        """Return what a command would show on a machine that reaches the store."""
        return self._truth.read_view()

    def check_truth(self) -> None:
        """Check that services and nodes are as shown, and that no service is down without a warning."""
        self._check_soon(properties.TRUTH, self._truth.find_untruths)

    def watch(self, duration_s: float) -> None:
        """Run for this time, or until nothing has changed for longer than a hang may last without a fencing."""
        sim, end_s = self.sim, self.sim.now + duration_s
        state, since_s = None, sim.now
        while sim.now < end_s and sim.now - since_s < MAX_IDLE_WATCH_S:
            sim.run(min(sim.timing.monitor_s, end_s - sim.now))
            if (new_state := state_fingerprint(sim)) != state:
                state, since_s = new_state, sim.now

    def _check_soon(
        self, checked: properties.PropertyDeclaration, find_violations: Callable[[ClusterView], Iterator[str]]
    ) -> None:
        for _ in range(MAX_LAG_S):
            if not (violation := next(find_violations(self.read_view()), "")):
                return
            self.sim.run(1.0)
        self.sim.checker.fail(checked, violation)

    # ------------------------------------------------------------------------------------------------ availability

    def check_availability(self) -> None:
        """Check that each service runs if it could, at the latest after the commands that its warnings name."""
        sim, remedies_left = self.sim, MAX_REMEDIES
        self._followed.clear()
        end_s = sim.now + self.limit_s
        while True:
            self._await_idle(end_s)
            self.check_truth()
            self._check_soon(properties.DEPENDENTS_FOLLOW, self._dependencies.find_survivors)
            view = self.read_view()
            if not (down := [sid for sid in view.services if self.is_needlessly_down(view, sid)]):
                return
            conditions = [it for it in list_warnings(view, down[0]) if self._is_excuse(view, down[0], it.code)]
            if not remedies_left:
                break
            if any(map(self._follow_warning, conditions)) or self._fix_cause(view, down[0], conditions):
                self.disturbances.begin(SETTLING_S)
                end_s, remedies_left = sim.now + self.limit_s, remedies_left - 1
            elif timeout_s := self._find_stop_delay_s(view, down[0]) or self._find_monitor_delay_s(view, down[0]):
                sim.run(timeout_s)
                end_s, remedies_left = sim.now + self.limit_s, remedies_left - 1
            elif sim.now >= end_s:
                break
        service, codes = view.services[down[0]], ", ".join(it.code for it in list_warnings(view, down[0]))
        text = f"{down[0]} could run, but is {service.state} on {service.node}, with the warnings [{codes}]"
        self.sim.checker.fail(properties.AVAILABILITY, text)

    def _find_stop_delay_s(self, view: ClusterView, sid: str) -> float:
        """Return how long the rules let the service's stop wait for a dependent that a fault keeps from stopping."""
        places = [(view.services[it].node, it) for it in view.manager.dependent_stops.keys() & view.services]
        is_held = any(not self.sim.nodes[node].can_work or self.real.cannot_end(node, it) for node, it in places)
        if not is_held or WarningCode.WAITS_FOR_DEPENDENTS not in {it.code for it in list_warnings(view, sid)}:
            return 0.0
        return max(rule.timeout_s for rule in rules_of(view.snapshot).values() if isinstance(rule, StartOrder))

    def _find_monitor_delay_s(self, view: ClusterView, sid: str) -> float:
        """Return how long the next crash takes where each monitor times out. Only its crashes move such a service."""
        is_slow = "times_out" in self.real.find_symptoms(view.services[sid].node, sid, "monitor")
        return 3 * AGENT_TIMEOUT_S if is_slow and sid in view.manager.crash_loops else 0.0

    def _is_excuse(self, view: ClusterView, sid: str, code: WarningCode) -> bool:
        """Whether the cause of a warning really exists, and leaves hacore no safe way to run the service."""
        real, name = self.real, view.services[sid].node
        node = self.sim.nodes[name]
        others = [other for other in self.sim.nodes.values() if other is not node]
        is_unsearched = any(not real.is_healthy(it) or real.cannot_end(it.name, sid) for it in others)
        is_spared = self._must_spare(view, sid)
        is_held = real.cannot_end(name, sid)
        hangs = "hangs" in real.find_symptoms(name, sid, *OPERATIONS)
        # A short failback delay returns the service for ever to a node whose failure is forgotten during the start.
        is_slow = "times_out" in real.find_symptoms(name, sid, "start")
        is_forgotten = is_slow and self.sim.timing.failure_memory_s < AGENT_TIMEOUT_S
        is_faulty = not real.is_healthy(node) or bool(HANGS_REPORT.read(view.snapshot, name))
        return {
            WarningCode.DISARMED: True,
            WarningCode.SHUT_DOWN: True,
            WarningCode.NODE_FENCING: not real.is_connected(node),
            WarningCode.NODE_HANGING: is_spared,
            WarningCode.NODE_DEFECTIVE: is_spared and not node.can_work,
            WarningCode.NODE_SHUTTING_DOWN: is_held or bool(node.hanging),
            # An LRM cannot release a service that it has failed to stop, so it cannot restart.
            WarningCode.SERVICE_FROZEN: is_faulty or name in view.restart_blockers,
            WarningCode.WAITS_FOR_NODE: is_faulty,
            WarningCode.MAY_RUN_ELSEWHERE: is_unsearched or any(sid in it.copies for it in others),
            WarningCode.SERVICE_CONFLICT: is_unsearched,
            WarningCode.SERVICE_ERROR: True,  # its cause is checked when a master decides it
            WarningCode.SERVICE_PROBLEM: (is_held and not hangs) or is_forgotten,
            WarningCode.REPORT_OUTDATED: is_held and not hangs,
            WarningCode.MOVE_FAILED: is_held and not hangs,
            WarningCode.LAST_FAILURE: is_held and not hangs and view.services[sid].state == "migrate",
            WarningCode.SIDE_EFFECT: bool(node.side_effects.present) or not node.powered,
        }.get(code, False)

    def _must_spare(self, view: ClusterView, sid: str) -> bool:
        """Whether a fencing of the service's node could cost the quorum, or may not help."""
        record, nodes = view.manager.services.get(sid), self.sim.nodes
        others = [node for name, node in nodes.items() if name != view.services[sid].node]
        leaving = {
            *view.manager.maintenance,
            *(name for name in nodes if lrm_of(view.snapshot, name).mode == "restart"),
        }
        voters = [it for it in others if self.real.is_healthy(it) and it.name not in leaving]
        costs_quorum = self.sim.needs_majority and 2 * len(voters) <= len(nodes)
        is_shared = any(it.name in self._hung_nodes or it.failing_requests for it in others)
        may_not_help = record is None or record.recovered or record.state in {"new", "migrate"}
        return costs_quorum or is_shared or may_not_help

    def _await_idle(self, end_s: float) -> None:
        """Run until nothing changes and the status is true, but at most until ``end_s``."""
        while self.sim.now < end_s:
            before = state_fingerprint(self.sim)
            self.sim.run(self.sim.timing.monitor_s)
            view = self.read_view()
            if state_fingerprint(self.sim) == before and not any(self._find_open_violations(view)):
                return

    def _find_open_violations(self, view: ClusterView) -> Iterator[str]:
        yield from self._truth.find_untruths(view)
        yield from self._dependencies.find_survivors(view)

    def is_needlessly_down(self, view: ClusterView, sid: str) -> bool:
        """Whether the service should run and could run somewhere, but a part of it does not."""
        if view.services[sid].requested != "started" or self.real.is_up(sid):
            return False
        for earlier in WrittenRules(view.snapshot).list_prerequisites(sid):
            if not self.operator.is_running(earlier):
                return False
            # A start order needs evidence that the earlier service runs, which only its monitor can give.
            if self.real.find_symptoms(view.services[earlier].node, earlier, "monitor"):
                return False
        return not _is_in_conflict(view, sid) and any(self._could_run(view, sid, it) for it in self.sim.nodes.values())

    def _could_run(self, view: ClusterView, sid: str, node: Node) -> bool:
        """Whether the service and its companions could run on the node, if no other service makes way."""
        rules, name = WrittenRules(view.snapshot), node.name
        companions = rules.find_companions(sid)
        replicas = (replica for it in companions for replica in view.manager.replicas.get(it, ()))
        has_data = self._can_bring_data(view, sid, name) and all(self._has_replica(view, name, it) for it in replicas)
        is_allowed = rules.allows(sid, name) and name not in view.manager.maintenance
        passes_checks = all(self.real.passes(name, check) for check in rules.select(NodeCheck, companions))
        occupants = node.running | {it for it, record in view.manager.services.items() if _holds_place(record, name)}
        wanted = {it for it in companions & view.resources.keys() if view.resources[it].state == "started"}
        claimants = occupants | _find_claimants(view, sid)
        has_place = occupants.isdisjoint(rules.find_rivals(sid)) and _has_room(view, name, claimants - wanted, wanted)
        can_run = all(self.real.can_run(name, it) for it in wanted)
        return self.real.is_healthy(node) and has_data and can_run and is_allowed and passes_checks and has_place

    def _can_bring_data(self, view: ClusterView, sid: str, node: str) -> bool:
        """Whether the service needs no local data that a fault keeps on another node, which is healthy."""
        services, home = self.sim.services, self.sim.nodes[view.services[sid].node]
        is_held = sid in services.with_local_data & services.stuck and self.real.is_healthy(home)
        return node == home.name or not is_held

    def _has_replica(self, view: ClusterView, node: str, name: str) -> bool:
        """Whether the node's replica is recorded as current, and has not been lost with its disk since."""
        is_recorded = node in (read_current(view.snapshot, name) or ())
        mirror = self.sim.replicas.mirrors.get(name)
        return is_recorded and (mirror is None or mirror.replicas[node].is_up_to_date)

    def _follow_warning(self, condition: Condition) -> bool:
        """Do as the warning advises, and return whether it names a command that changes something."""
        self._followed[condition.code, condition.subject] += 1
        if self._followed[condition.code, condition.subject] > MAX_REPEATS:
            return False
        commands = re.findall(r"`hacore ([^`]*)`", condition.text)
        return any([self._run_command(*command.split()) for command in commands])  # noqa: C419 - run all of them

    def _fix_cause(self, view: ClusterView, sid: str, conditions: Collection[Condition]) -> bool:
        """End the fault that a warning has named without a command, as when a fencing would cost the quorum."""
        codes, node = {it.code for it in conditions}, self.sim.nodes[view.services[sid].node]
        if codes.isdisjoint(FIXED_BY_HAND | AWAITING_OTHER_NODES):
            return False
        nodes = [node] if codes.isdisjoint(AWAITING_OTHER_NODES) else list(self.sim.nodes.values())
        return any([self._repair_service(sid), *map(self._repair_node, nodes)])

    def _repair_node(self, node: Node) -> bool:
        """End the faults of the node's disks and daemons, and return whether it had any."""
        has_fault = bool(node.hanging or node.failing_requests) or node.has_hanging_mount or not node.can_start_lrm
        node.has_hanging_mount, node.can_start_lrm = False, True
        node.hanging.clear()
        node.failing_requests.clear()
        self.sim.enable_daemon(node.name, "lrm")
        return has_fault

    def _run_command(self, *words: str) -> bool:
        sim, operator = self.sim, self.operator
        match words:
            case "cluster", "resume":
                operator.give_command("arm-ha")
            case "cluster", "shutdown", "--cancel":
                operator.give_command("resume-cluster")
            case "node", "fence", node:
                if node in self._fenced_by_hand:  # a reset does not repair a disk, so the operator replaces it
                    sim.nodes[node].hanging.discard(STATE_DISK)
                self._fenced_by_hand.add(node)
                operator.give_command(f"fence {node}")
            case "node", "fence", node, "--already-off":
                sim.power_off(node, "an operator makes sure that it is off")
                self._await_loss()
                operator.confirm_off(node)
            case "stop", sid:
                self._repair_service(sid)  # the warning asks to fix the cause first
                if operator.resources[sid].state == "disabled":  # only a change of the request leads to another stop
                    operator.request(sid, "stopped")
                    sim.run(sim.timing.failover_with_master_s)
                operator.request(sid, "disabled")
                sim.run(sim.timing.failover_with_master_s)
                operator.request(sid, "started")
            case "node", "dismiss", *names:
                for sid in [sid for sid, container in sim.services.leaking.items() if container in names]:
                    sim.end_leak(sid)  # only then is it true that the container belongs to no service
                operator.dismiss(*names)
            case "remove", sid, "--leave-running":
                self._add_elsewhere(sid)
            case _:
                return False
        return True

    def _await_loss(self) -> None:
        """Run until the master has reacted to a node that an operator has switched off."""
        self.disturbances.end()
        self.sim.run(2 * self.sim.timing.failover_with_master_s)

    def _repair_service(self, sid: str) -> bool:
        """End the faults of the service's operations, and return whether it had any."""
        services = self.sim.services
        keys = [key for key in services.faults.operations if key[1] == sid]
        has_fault = bool(keys) or sid in services.stuck or sid in services.leaking
        for key in keys:
            del services.faults.operations[key]
        services.stuck.discard(sid)
        self.sim.end_leak(sid)
        return has_fault

    def _add_elsewhere(self, sid: str) -> None:
        """Switch the service's node off, remove the service, and add it on a node that could run it."""
        resource, view = self.operator.resources[sid], self.read_view()
        self.sim.power_off(resource.node, "an operator makes sure that it is off")
        self.operator.configure(sid, None)
        self._await_loss()
        candidates = (name for name, node in self.sim.nodes.items() if self._could_run(view, sid, node))
        resource.node = next(candidates, resource.node)  # the node that was switched off may have been the only one
        self.operator.configure(sid, resource)

    # -------------------------------------------------------------------------------------------------------- calm

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        """Follow the decisions of masters, and the operations of workers."""
        if type(request) is Read:
            self._truth.sample_if_due()
        elif type(request) is Start:
            self._truth.record_arrival(process.node.name, request.sid)
        elif type(request) is Migrate:
            self._truth.record_arrival(request.target, request.sid)
        elif type(request) is CollectOutcomes and any(outcome.code == HANG_NOTICE for outcome in answer):
            self._hung_nodes.add(process.node.name)
        if isinstance(request, Probe | Start | Stop) and request.sid.startswith("group:"):
            self._follow_worker(process, request)
        if type(request) is Start or (type(request) is RestartMembers and process.machine.failed_member):
            self._dependencies.record_start(request)
        elif type(request) is RowFired and request.decisions:
            self._rows[process.node] = request.decisions
        elif type(answer) is Committed and STATUS in (writes := getattr(request, "writes", {})):
            rows = self._rows.pop(process.node, ())
            self._check_decision(MasterTransaction(process.machine.snapshot, rows, writes[STATUS]))

    def _follow_worker(self, worker: SimProcess, request: Probe | Start | Stop) -> None:
        """Check that a worker stops no member of a group that works."""
        key, calls = (worker.node, request.sid), self.sim.services.driver_calls
        if isinstance(request, Probe):
            self._forbidden[key] = {call: calls[call] for call in self._list_forbidden_calls(worker)}
        for call, count in self._forbidden.get(key, {}).items():
            if calls[call] != count:
                verb, node, sid, part = call
                self.sim.checker.fail(properties.CALM, f"{node} has no reason to {verb} {part} of {sid}")

    def _list_forbidden_calls(self, worker: SimProcess) -> Iterator[tuple[str, str, str, str]]:
        job: Job = worker.machine.job
        services, node, sid = self.sim.services, worker.node.name, job.sid
        is_silent = bool(self.real.find_symptoms(node, sid, "monitor") - {"fails"})  # that counts as a failure
        if job.state != "watch" or job.restart or sid in services.hidden or is_silent:
            return
        checks = worker.root.supervision.health.report(sid)
        passing = [part for part in (*GROUP_PARTS, WHOLE) if checks.get(part, Health("")).state != "unhealthy"]
        working = [part for part in services.running_parts(node, sid) if part in passing]
        if WHOLE in passing and len(working) == len(GROUP_PARTS):
            yield from (("stop", node, sid, part) for part in working)

    def _check_decision(self, decision: MasterTransaction) -> None:
        """Check that each running service that is stopped or moved has a reason, and that the history names it."""
        old, new = (decision.seen[STATUS].value or {}).get("services", {}), decision.status.get("services", {})
        self._dependencies.record_decision(decision.seen)
        for sid in new.keys() & old:
            if old[sid]["state"] != new[sid]["state"]:
                self._follow_stop(decision, sid, old[sid]["state"], new[sid]["state"])
        for sid, record in old.items():
            if not (record.get("running") and sid in new and new[sid]["state"] in DISTURBED_STATES):
                continue
            change = f"{sid} ran on {record['node']}, and is in state {new[sid]['state']}"
            status = status_of(with_documents(decision.seen, {STATUS: decision.status}))
            reasons = list(_find_reasons(decision.seen, status, sid))
            if new[sid]["state"] == "request_stop":
                reasons += self._dependencies.explain_stop(decision.seen, sid)
            if not reasons:
                self.sim.checker.fail(properties.CALM, f"{change} without a reason")
            if new[sid]["state"] != "request_stop" and "an operator" not in reasons:
                is_drain = new[sid]["state"] == "relocate" and record["node"] in status.maintenance
                fails = self.real.find_symptoms(record["node"], sid, "stop")
                self.disturbances.record_move(sid, is_failing_drain=is_drain and bool(fails))
            entries = decision.describe(Entry(0, status.master, ""), {}, DocumentFilter())
            history = "; ".join(describe_entry(ClusterHistory(), entry) for entry in entries if sid in entry.services)
            if not any(reason in history for reason in reasons):
                self.sim.checker.fail(
                    properties.CALM, f"{change} for one of {reasons}, but the history has '{history}'"
                )

    def _follow_stop(self, decision: MasterTransaction, sid: str, old_state: str, new_state: str) -> None:
        """Check that hacore gives up on no stop that it has chosen itself, without any operator's request."""
        resource, commands = resources_of(decision.seen).get(sid), commands_of(decision.seen).queue
        is_commanded = any(command.text.startswith(f"stop {sid} ") for command in commands)
        is_requested = resource is None or resource.state != "started" or decision.status.get("shutdown")
        if is_commanded or is_requested or "request_stop" not in {old_state, new_state}:
            self._own_stops.discard(sid)
        elif new_state == "request_stop":
            self._own_stops.add(sid)
        elif new_state == "error" and sid in self._own_stops:
            self.sim.checker.fail(properties.AVAILABILITY, f"{sid} is in error after a stop that hacore has chosen")

    def on_daemon_started(self, process: SimProcess) -> None:
        if process.kind == "lrm":
            self._dependencies.excuse_starts(process.node)

    def on_node_off(self, node: Node, reason: str) -> None:
        self._truth.record_power_loss(node)
        if reason in {"watchdog", "fencing device"}:
            self.disturbances.record_reset(node, is_by_device=reason != "watchdog")


def _holds_place(record: ServiceRecord, node: str) -> bool:
    """Whether the service may run on the node, or start there without another decision of the master."""
    return record.state not in NOT_RUNNING_STATES and node in {record.node, record.target}


def _find_claimants(view: ClusterView, sid: str) -> set[str]:
    """Return the services of a higher priority for which room is kept, because they wait for a fencing."""
    waiting = {it for it, record in view.manager.services.items() if record.state == "fence"} & view.resources.keys()
    return {it for it in waiting if view.resources[it].priority > view.resources[sid].priority}


def _has_room(view: ClusterView, node: str, present: Collection[str], added: Collection[str]) -> bool:
    memory = Counter({sid: parse_memory(resource.memory or "0") for sid, resource in view.resources.items()})
    size, needed = static_stats_of(view.snapshot).nodes.get(node), sum(memory[sid] for sid in added)
    if size is None or not needed:
        return True
    return needed + sum(memory[sid] for sid in present) <= size.maxmem * settings_of(view.snapshot).memory_ratio


def _is_in_conflict(view: ClusterView, sid: str) -> bool:
    """Whether another service is configured to use the service's device, or may have been started with it."""
    configs = [resource.config for other, resource in view.resources.items() if other != sid]
    for other, admitted in admitted_of(view.snapshot).items():
        if other != sid:
            configs += [admitted.config, *admitted.earlier_configs]
    return "device" in view.resources[sid].config and view.resources[sid].config in configs


def _find_reasons(before: Snapshot, status: Status, sid: str) -> Iterator[str]:
    """Yield each command, fault or rule that justifies the stop or move in ``status``, in the words of the history."""
    old, new, rules = status_of(before).services[sid], status.services[sid], WrittenRules(before)
    lrm, resources = lrm_of(before, old.node), resources_of(before)
    commands = {tuple(command.text.split()[:2]) for command in commands_of(before).queue}
    if new.state == "request_stop":
        if ("stop", sid) in commands or resources[sid].state != "started":
            yield "an operator"
        if status.shutdown:
            yield "the cluster was shut down"
        return
    if new.target in status.maintenance:
        return  # it would have to leave again
    if not commands.isdisjoint(product(("migrate", "relocate"), rules.find_companions(sid))):
        yield "an operator"
    if old.node in {*status_of(before).maintenance, *status.maintenance} or lrm.mode in {"maintenance", "shutdown"}:
        yield f"{old.node} was drained"
    if lrm.results.get(old.request_id) in {"failed", "wrong_node"}:
        yield f"failed on {old.node}"
    yield from (f"the check {name}" for name in read_checks(before).find_failed(sid, old.node))
    yield from (f"(rule {id_})" for id_ in rules.find_broken(sid, old.node, status_of(before), status))
    can_resume = all(it in resources and resources[it].state == "started" for it in rules.list_prerequisites(sid))
    if can_resume and sid not in PREREQUISITES_REPORT.read(before, new.target):
        yield from _find_optional_reasons(before, sid, new.target)
        if resources[sid].failback:
            yield from (f"(rule {id_})" for id_ in rules.find_separating(sid, old.node, status_of(before), status))


def _find_optional_reasons(before: Snapshot, sid: str, target: str) -> Iterator[str]:
    """Yield why the service is better placed on the target, although it could stay."""
    rules, records, resource = WrittenRules(before), status_of(before).services, resources_of(before)[sid]
    if settings_of(before).rebalance and resource.rebalance:
        yield "evened out the load"
    if any(records[it].maintenance_node == target for it in rules.find_companions(sid) & records.keys()):
        yield f"{target} was resumed after a drain"
    if resource.failback:
        yield from (f"(rule {id_})" for id_ in rules.find_preferring(sid, records[sid].node, target))
