"""Check that a simulated cluster serves its operators: the properties Truth, Availability, Calm and DependentsFollow.

Truth is checked all the time (:mod:`hacore_lab.sim.faults.truth_checker`).
Availability is checked when the faults that end by themselves are over, while the others last.
Calm is checked for each decision of a master, against the documents that this master has read, and for each
operation of a worker on a group, against its job.
DependentsFollow is checked with Availability, against the starts that workers have really made.

Rules and memory are interpreted here once more, because the code of placement must not judge itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from itertools import chain, product
from math import inf
from typing import Any, TypeVar

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.wording import describe_entry
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.instructions import (
    MigrateService,
    RelocateService,
    ServiceInstruction,
    StopService,
    list_instructions,
)
from hacore.core.documents.load_figures import static_stats_of
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, ServiceRecord, Status, status_of
from hacore.core.documents.memory_sizes import parse_memory
from hacore.core.documents.node_reports import HANGS_REPORT, PREREQUISITES_REPORT, Lack
from hacore.core.documents.operator_documents import commands_of
from hacore.core.documents.replica_records import read_current
from hacore.core.documents.resources import admitted_of, resources_of
from hacore.core.documents.rules import (
    NodeAffinity,
    NodeAvoidance,
    NodeCheck,
    ResourceAffinity,
    Rule,
    StartOrder,
    rules_of,
)
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.node_checks import read_checks
from hacore.core.protocol.job_requests import CollectOutcomes, Facility, HangNotice
from hacore.core.protocol.properties import AVAILABILITY, CALM, DEPENDENTS_FOLLOW, TRUTH, PropertyDeclaration
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.round_requests import RowDecision, RowFired
from hacore.core.protocol.store_requests import Committed, Read, Snapshot
from hacore.core.protocol.worker_requests import Migrate, Probe, RestartMembers, Start, Stop, StopMembers
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore.node.history.observer import MasterTransaction
from hacore_lab.sim.cluster_state import list_parts
from hacore_lab.sim.faults.disturbance_counter import DisturbanceCounter
from hacore_lab.sim.faults.fault_actions import misspell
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

    def find_broken(self, sid: str, node: str, *placements: Status) -> Iterator[str]:
        """Yield the rules that forbid the node, always or in one of these placements of the other services."""
        companions = self.find_companions(sid)
        for id_, affinity in self.select(NodeAffinity, companions).items():
            if affinity.strict and node not in affinity.nodes:
                yield id_
        for id_, avoidance in self.select(NodeAvoidance, companions).items():
            if avoidance.strict and node in avoidance.nodes:
                yield id_
        for id_, entry in self.select(NodeCheck, companions).items():
            if entry.nodes and node not in entry.nodes:
                yield id_
        records = [pair for status in placements for pair in status.services.items()]
        rivals = self.find_rivals(sid)
        is_broken = {
            "positive": any(other in companions - {sid} and (it.target or it.node) != node for other, it in records),
            "negative": any(other in rivals and node in {it.node, it.target} for other, it in records),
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


class DependencyWatch(Struct):
    """Follows the real starts and ends of services, to show when a dependent may stop, and when it must."""

    sim: Simulator
    operator: Operator
    _started_s: dict[str, float] = {}
    _interrupted_s: dict[str, float] = {}
    """By service: when it was last started, repaired, seen down, or about to be stopped."""
    _stopped_s: dict[str, float] = {}
    """By dependent: when a master last stopped it."""
    _bound_s: dict[tuple[str, str], float] = {}
    """By dependent and required service: since when both have been recorded as running under the rule."""

    def record_start(self, request: Start | RestartMembers) -> None:
        self._interrupted_s[request.sid] = self.sim.now
        if isinstance(request, Start):
            self._started_s[request.sid] = self.sim.now
            self._bound_s = {pair: at_s for pair, at_s in self._bound_s.items() if pair[0] != request.sid}

    def excuse_starts(self, node: Node) -> None:
        """Forget the starts on a node that has a new LRM, because the old one may not have published them."""
        # Exemption "New LRM"
        for pair in [*self._bound_s]:
            if pair[1] in node.running and self._has_restarted(pair):
                del self._bound_s[pair]

    def _has_restarted(self, pair: tuple[str, str]) -> bool:
        return self._started_s.get(pair[1], 0.0) > self._bound_s.get(pair, inf)

    def record_decision(self, before: Snapshot) -> None:
        """Follow the documents on which a master has decided."""
        pairs = WrittenRules(before).list_dependencies()
        bound_s = self._bound_s
        self._bound_s = {}
        records, resources = (status_of(before).services, resources_of(before)) if pairs else ({}, {})
        for pair in filter((records.keys() & resources).issuperset, pairs):
            sid, required = pair
            record = records[required]
            report = lrm_of(before, record.node).get_report(required)
            is_restart_due = report.version < resources[required].restart_version
            if is_restart_due or record.state in {"request_stop", "relocate"} or not self.operator.find_nodes(required):
                self._interrupted_s[required] = self.sim.now
            if pair in bound_s or (record.running and records[sid].running and self.operator.is_running(*pair)):
                self._bound_s[pair] = bound_s.get(pair, self.sim.now)

    def explain_stop(self, before: Snapshot, sid: str) -> list[tuple[Cause, str]]:
        """Return the reasons for the stop of a dependent, as codes with subjects. Each justifies one stop."""
        since_s = self._stopped_s.get(sid, 0.0)
        self._stopped_s[sid] = self.sim.now
        return [
            (Cause.REQUIRED_ENDS, required)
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


class OperationChecker(TruthChecker):
    """Raises ViolationError if one of the properties is violated. ``limit_s`` is the time that they allow."""

    def __init__(self, sim: Simulator, limit_s: float) -> None:
        super().__init__(sim)
        self.limit_s = limit_s
        self._dependencies = DependencyWatch(sim, self)
        self.disturbances = DisturbanceCounter(sim)
        self._rows: dict[Node, Sequence[RowDecision]] = {}
        """The rows of the last decision of each node's CRM."""
        self._forbidden_stops: dict[tuple[str, str], dict[str, int]] = {}
        """By node and group: the parts that must not be stopped after the last probe, with their stops until then."""
        self._own_stops: set[str] = set()
        """The services whose last stop no operator has requested."""
        self._hung_nodes: set[str] = set()
        """The nodes on which something has ever hung."""
        self._fenced_by_hand: set[str] = set()

    def check_truth(self) -> None:
        """Check that services and nodes are as shown, and that no service is down without a warning."""
        self._check_soon(TRUTH, self.find_untruths)

    def watch(self, duration_s: float) -> None:
        """Run for this time, or until nothing has changed for longer than a hang may last without a fencing."""
        sim = self.sim
        end_s = sim.now + duration_s
        state = None
        since_s = sim.now
        while sim.now < end_s and sim.now - since_s < MAX_IDLE_WATCH_S:
            sim.run(min(sim.timing.monitor_s, end_s - sim.now))
            if (new_state := state_fingerprint(sim)) != state:
                state = new_state
                since_s = sim.now

    def _check_soon(
        self, checked: PropertyDeclaration, find_violations: Callable[[ClusterView], Iterator[str]]
    ) -> None:
        # Exemption "Repeated step"
        for _ in range(MAX_LAG_S):
            if not (violation := next(find_violations(self.read_view()), "")):
                return
            self.sim.run(1.0)
        self.fail(checked, violation)

    # ------------------------------------------------------------------------------------------------ availability

    def check_availability(self) -> None:
        """Check that each service runs if it could, at the latest after the commands that its warnings name."""
        sim = self.sim
        # Exemption "Remedies"
        remedies_left = MAX_REMEDIES
        end_s = sim.now + self.limit_s
        followed = Counter[object]()
        while True:
            self._await_idle(end_s)
            self.check_truth()
            self._check_soon(DEPENDENTS_FOLLOW, self._dependencies.find_survivors)
            view = self.read_view()
            # Exemption "One good moment"
            if not (sid := next(filter(partial(self.is_needlessly_down, view), view.services), "")):
                return
            warnings = list_warnings(view, sid)
            excuses = [it for it in warnings if self._is_excuse(view, sid, it.code)]
            if not remedies_left:
                break
            if any(self._follow_warning(it, followed) for it in excuses) or self._fix_cause(view, sid, excuses):
                self.disturbances.begin(SETTLING_S)
            elif delay_s := self._find_delay_s(view, sid, warnings):
                sim.run(delay_s)
            elif sim.now < end_s:
                continue
            else:
                break
            end_s = sim.now + self.limit_s
            remedies_left -= 1
        service = view.services[sid]
        codes = ", ".join(it.code for it in warnings)
        self.fail(
            AVAILABILITY, f"{sid} could run, but is {service.state} on {service.node}, with the warnings [{codes}]"
        )

    def _find_delay_s(self, view: ClusterView, sid: str, warnings: Collection[Finding]) -> float:
        """Return for how long a fault may delay the service; 0 if none does."""
        places = [(view.services[it].node, it) for it in view.manager.dependent_stops.keys() & view.services]
        is_held = any(not self.nodes[node].can_work or self.cannot_end(node, it) for node, it in places)
        # Exemption "Stuck dependent"
        if is_held and any(it.code is WarningCode.WAITS_FOR_DEPENDENTS for it in warnings):
            # The rules let its stop wait for a dependent that cannot stop.
            return max(rule.timeout_s for rule in rules_of(view.snapshot).values() if isinstance(rule, StartOrder))
        # Where each monitor times out, only its crashes move a service, and each takes that long.
        # Exemption "Slow monitor"
        is_slow = "times_out" in self.find_symptoms(view.services[sid].node, sid, "monitor")
        return 3 * AGENT_TIMEOUT_S if is_slow and sid in view.manager.crash_loops else 0.0

    def _is_excuse(self, view: ClusterView, sid: str, code: WarningCode) -> bool:
        """Whether the cause of a warning really exists, and leaves hacore no safe way to run the service."""
        name = view.services[sid].node
        node = self.nodes[name]
        others = self.list_others(name)
        # Exemption "Excusing warning"
        is_unsearched = any(not self.is_healthy(it) or self.cannot_end(it.name, sid) for it in others)
        is_spared = self._must_spare(view, sid, others)
        is_held = self.cannot_end(name, sid)
        fails_to_end = is_held and "hangs" not in self.find_symptoms(name, sid, *OPERATIONS)
        is_faulty = not self.is_healthy(node) or bool(HANGS_REPORT.read(view.snapshot, name))
        has_copy = any(sid in other.copies for other in others) or bool(self.list_container_copies(sid))
        return {
            WarningCode.DISARMED: True,
            WarningCode.SHUT_DOWN: True,
            WarningCode.NODE_FENCING: not self.is_connected(node),
            WarningCode.NODE_HANGING: is_spared,
            WarningCode.NODE_DEFECTIVE: is_spared and not node.can_work,
            WarningCode.NODE_SHUTTING_DOWN: is_held or bool(node.hanging),
            # An LRM cannot release a service that it has failed to stop, so it cannot restart.
            WarningCode.SERVICE_FROZEN: is_faulty or name in view.restart_blockers,
            WarningCode.WAITS_FOR_NODE: is_faulty,
            WarningCode.MAY_RUN_ELSEWHERE: is_unsearched or has_copy,
            WarningCode.SERVICE_CONFLICT: is_unsearched,
            WarningCode.SERVICE_ERROR: True,  # its cause is checked when a master decides it
            WarningCode.SERVICE_PROBLEM: fails_to_end,
            WarningCode.REPORT_OUTDATED: fails_to_end,
            WarningCode.MOVE_FAILED: fails_to_end,
            WarningCode.LAST_FAILURE: fails_to_end and view.services[sid].state == "migrate",
            WarningCode.SIDE_EFFECT: bool(node.side_effects.present) or not node.powered,
            WarningCode.HOLD_MISSING: not node.powered,
        }.get(code, False)

    def _must_spare(self, view: ClusterView, sid: str, others: Collection[Node]) -> bool:
        """Whether a fencing of the service's node could cost the quorum, or may not help."""
        record = view.manager.services.get(sid)
        staying = [it for it in others if it.name not in view.manager.maintenance and self.is_healthy(it)]
        voters = [it for it in staying if lrm_of(view.snapshot, it.name).mode != "restart"]
        costs_quorum = self.sim.needs_majority and 2 * len(voters) <= len(self.nodes)
        # Exemption "Earlier hang"
        is_shared = any(it.name in self._hung_nodes or it.failing_requests for it in others)
        may_not_help = record is None or record.recovered or record.state in {"new", "migrate"}
        return costs_quorum or is_shared or may_not_help

    def _await_idle(self, end_s: float) -> None:
        """Run until nothing changes and the status is true, but at most until ``end_s``."""
        while self.sim.now < end_s:
            before = state_fingerprint(self.sim)
            self.sim.run(self.sim.timing.monitor_s)
            view = self.read_view()
            violations = chain(self.find_untruths(view), self._dependencies.find_survivors(view))
            if state_fingerprint(self.sim) == before and not any(violations):
                return

    def is_needlessly_down(self, view: ClusterView, sid: str) -> bool:
        """Whether the service should run and could run somewhere, but a part of it does not."""
        if view.services[sid].requested != "started" or self.is_up(sid):
            return False
        # Exemption "Prerequisite"
        for earlier in WrittenRules(view.snapshot).list_prerequisites(sid):
            # A start order needs evidence that the earlier service runs, which only its monitor can give.
            if not self.is_running(earlier) or self.find_symptoms(view.services[earlier].node, earlier, "monitor"):
                return False
        # Exemption "Conflict"
        return not _is_in_conflict(view, sid) and any(self._could_run(view, sid, it) for it in self.nodes.values())

    def _could_run(self, view: ClusterView, sid: str, node: Node) -> bool:
        """Whether the service and its companions could run on the node, if no other service makes way."""
        rules = WrittenRules(view.snapshot)
        name = node.name
        companions = rules.find_companions(sid)
        replicas = (replica for it in companions for replica in view.manager.replicas.get(it, ()))
        # Exemption "No place"
        has_data = self._can_bring_data(view, sid, name) and all(self._has_replica(view, name, it) for it in replicas)
        is_allowed = not any(rules.find_broken(sid, name)) and name not in view.manager.maintenance
        passes_checks = all(self.passes(name, check) for check in rules.select(NodeCheck, companions))
        occupants = node.running | {it for it, record in view.manager.services.items() if _holds_place(record, name)}
        wanted = {it for it in companions & view.resources.keys() if view.resources[it].state == "started"}
        claimants = occupants | _find_claimants(view, sid)
        has_place = occupants.isdisjoint(rules.find_rivals(sid)) and _has_room(view, name, claimants - wanted, wanted)
        # A hold that was never seen keeps a companion on its node, and its own warning says so.
        bound = {view.services[it].node for it in wanted - {sid} if misspell(it) in view.resources[it].holds}
        can_run = bound <= {name} and all(self.can_run(name, it) for it in wanted)
        return self.is_healthy(node) and has_data and can_run and is_allowed and passes_checks and has_place

    def _can_bring_data(self, view: ClusterView, sid: str, node: str) -> bool:
        """Whether the service needs no local data that a fault keeps on another node, which is healthy."""
        home = self.nodes[view.services[sid].node]
        is_held = sid in self.services.with_local_data & self.services.stuck and self.is_healthy(home)
        return node == home.name or not is_held

    def _has_replica(self, view: ClusterView, node: str, name: str) -> bool:
        """Whether the node's replica is recorded as current, and has not been lost with its disk since."""
        is_recorded = node in (read_current(view.snapshot, name) or ())
        mirror = self.sim.mirrors.get(name)
        return is_recorded and (mirror is None or mirror.replicas[node].is_up_to_date)

    def _follow_warning(self, condition: Finding, followed: Counter[object]) -> bool:
        """Do as the warning advises, and return whether it names a command that changes something."""
        key = condition.code, condition.subject
        followed[key] += 1
        if followed[key] > MAX_REPEATS:
            return False
        results = [self._type_command(*command.split()) for command in condition.commands]
        return any(results)

    def _fix_cause(self, view: ClusterView, sid: str, conditions: Collection[Finding]) -> bool:
        """End the fault that a warning has named without a command, as when a fencing would cost the quorum."""
        codes = {it.code for it in conditions}
        if not codes & (FIXED_BY_HAND | AWAITING_OTHER_NODES):
            return False
        names = self.nodes if codes & AWAITING_OTHER_NODES else [view.services[sid].node]
        return any([self._repair_service(sid), *map(self._repair_node, names)])

    def _repair_node(self, name: str) -> bool:
        """End the faults of the node's disks and daemons, and return whether it had any."""
        node = self.nodes[name]
        has_fault = bool(node.hanging or node.failing_requests) or node.has_hanging_mount or not node.can_start_lrm
        node.repair()
        self.sim.enable_daemon(name, "lrm")
        return has_fault

    def _type_command(self, *words: str) -> bool:
        sim = self.sim
        match words:
            case "cluster", "resume":
                self.give_command("arm-ha")
            case "cluster", "shutdown", "--cancel":
                self.give_command("resume-cluster")
            case "node", "fence", node:
                if node in self._fenced_by_hand:  # a reset does not repair a disk, so the operator replaces it
                    sim.nodes[node].hanging.discard(Facility.STATE_DISK)
                self._fenced_by_hand.add(node)
                self.give_command(f"fence {node}")
            case "node", "fence", node, "--already-off":
                sim.power_off(node, "an operator makes sure that it is off")
                self._await_loss()
                self.confirm_off(node)
            case "stop", sid:
                self._repair_service(sid)  # the warning asks to fix the cause first
                if self.resources[sid].state == "disabled":  # only a change of the request leads to another stop
                    self.request(sid, "stopped")
                    sim.run(sim.timing.failover_with_master_s)
                self.request(sid, "disabled")
                sim.run(sim.timing.failover_with_master_s)
                self.request(sid, "started")
            case "node", "dismiss", *names:
                for sid in [sid for sid, container in sim.services.leaking.items() if container in names]:
                    sim.end_leak(sid)  # only then is it true that the container belongs to no service
                self.dismiss(*names)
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
        services = self.services
        keys = [key for key in services.faults.operations if key[1] == sid]
        has_fault = bool(keys) or sid in services.stuck or sid in services.leaking
        for key in keys:
            del services.faults.operations[key]
        services.stuck.discard(sid)
        self.sim.end_leak(sid)
        return self.end_container_copies(sid) or has_fault

    def _add_elsewhere(self, sid: str) -> None:
        """Switch the service's node off, remove the service, and add it on a node that could run it."""
        resource = self.resources[sid]
        view = self.read_view()
        self.sim.power_off(resource.node, "an operator makes sure that it is off")
        self.configure(sid, None)
        self._await_loss()
        candidates = (name for name, node in self.nodes.items() if self._could_run(view, sid, node))
        resource.node = next(candidates, resource.node)  # the node that was switched off may have been the only one
        self.configure(sid, resource)

    # -------------------------------------------------------------------------------------------------------- calm

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        """Follow the decisions of masters, and the operations of workers."""
        self.record_history(process, request, answer)
        lost = self._lost_at_boot[process.node.name]
        lost -= process.node.running  # an operator can bring a service back, too
        if type(request) is Read:
            self.sample_if_due()
        elif type(request) is Start:
            lost.discard(request.sid)
        elif type(request) is Migrate:
            self._lost_at_boot[request.target].discard(request.sid)
        elif type(request) is CollectOutcomes and any(isinstance(news, HangNotice) for news in answer):
            self._hung_nodes.add(process.node.name)
        if isinstance(request, Probe | Start | Stop | StopMembers) and request.sid.startswith("group:"):
            self._follow_worker(process, request)
        if type(request) is Start or (
            type(request) is RestartMembers and (process.machine.failed_member or process.machine.job.is_known_down)
        ):
            self._dependencies.record_start(request)
        elif type(request) is RowFired and request.decisions:
            self._rows[process.node] = request.decisions
        elif type(answer) is Committed and STATUS in (writes := getattr(request, "writes", {})):
            rows = self._rows.pop(process.node, ())
            self._check_decision(MasterTransaction(process.machine.snapshot, rows, writes[STATUS]))

    def _follow_worker(self, worker: SimProcess, request: Probe | Start | Stop | StopMembers) -> None:
        """Check that a worker stops no member of a group that works."""
        node = worker.node.name
        sid = request.sid
        calls = self.services.driver_calls
        stops = {part: calls["stop", node, sid, part] for part in list_parts(sid)}
        if isinstance(request, Probe):
            self._forbidden_stops[node, sid] = stops if self._is_group_working(worker) else {}
        for part, count in self._forbidden_stops.get((node, sid), {}).items():
            if stops[part] != count:
                self.fail(CALM, f"{node} has no reason to stop {part} of {sid}")

    def _is_group_working(self, worker: SimProcess) -> bool:
        job = worker.machine.job
        node = worker.node.name
        is_silent = self.find_symptoms(node, job.sid, "monitor") - {"fails"}  # that counts as a failure
        # Exemption "Doubtful group"
        if job.state != "watch" or job.restart or job.sid in self.services.hidden or is_silent:
            return False
        if self.has_lost_container(node, job.sid):
            return False
        checks = worker.root.supervision.health.report(job.sid).values()
        return not self.list_missing_parts(node, job.sid) and all(check.state != "unhealthy" for check in checks)

    def _check_decision(self, decision: MasterTransaction) -> None:
        """Check that each running service that is stopped or moved has a reason, and that the history names it."""
        old = (decision.seen[STATUS].value or {}).get("services", {})
        new = decision.status.get("services", {})
        self._dependencies.record_decision(decision.seen)
        for sid in new.keys() & old:
            if old[sid]["state"] != new[sid]["state"]:
                self._follow_stop(decision, sid, old[sid]["state"], new[sid]["state"])
                if new[sid]["state"] == "fence":
                    self._check_fencing(decision, sid, old[sid])
        for sid, record in old.items():
            # Exemption "Unconfirmed start"
            if record.get("running") and sid in new and new[sid]["state"] in DISTURBED_STATES:
                self._check_disturbance(decision, sid, record["node"], new[sid]["state"])

    def _check_fencing(self, decision: MasterTransaction, sid: str, record: JSON) -> None:
        """Check that the fencing which ends an evacuation ends no healthy service."""
        node = record["node"]
        stuck = decision.status.get("stuck", {}).get(node)
        # Exemption "Other fencing"
        if stuck is None or "obstacle" in stuck or any("FENCE_IF_STUCK" in row.facts for row in decision.rows):
            return
        answer = lrm_of(decision.seen, node).get_answer(record["request_id"]).result
        is_reported = (record["state"], answer) == ("started", "success")
        is_stable = sid not in decision.status.get("crash_loops", ())
        if is_reported and is_stable and self.is_up(sid) and not self.cannot_end(node, sid):
            self.fail(CALM, f"{node} is fenced for a failed stop, although {sid} is healthy there")

    def _check_disturbance(self, decision: MasterTransaction, sid: str, node: str, state: str) -> None:
        change = f"{sid} ran on {node}, and is in state {state}"
        status = status_of(with_documents(decision.seen, {STATUS: decision.status}))
        reasons = list(_find_reasons(decision.seen, status, sid))
        if state == "request_stop":
            reasons += self._dependencies.explain_stop(decision.seen, sid)
        if not reasons:
            self.fail(CALM, f"{change} without a reason")
        # Exemption "Uncounted moves"
        if state != "request_stop" and (Cause.REQUESTED, "") not in reasons:
            is_drain = state == "relocate" and node in status.maintenance
            self.disturbances.record_move(
                sid, is_failing_drain=is_drain and bool(self.find_symptoms(node, sid, "stop"))
            )
        entries = decision.describe(Entry(0, status.master, ""), {}, DocumentFilter())
        recorded = [entry for entry in entries if sid in entry.services and entry.cause]
        history = "; ".join(describe_entry(ClusterHistory(), entry) for entry in recorded)
        given = {(reason.code, reason.subject) for reason in decision.explain(sid)}
        if not recorded or given.isdisjoint(reasons):
            self.fail(CALM, f"{change} for one of {reasons}, but the history has '{history}'")

    def _follow_stop(self, decision: MasterTransaction, sid: str, old_state: str, new_state: str) -> None:
        """Check that hacore gives up on no stop that it has chosen itself, without any operator's request."""
        resource = resources_of(decision.seen).get(sid)
        is_commanded = sid in _find_commanded(decision.seen, StopService)
        is_requested = resource is None or resource.state != "started" or decision.status.get("shutdown")
        # Exemption "Requested stop"
        if is_commanded or is_requested or "request_stop" not in {old_state, new_state}:
            self._own_stops.discard(sid)
        elif new_state == "request_stop":
            self._own_stops.add(sid)
        elif new_state == "error" and sid in self._own_stops:
            self.fail(AVAILABILITY, f"{sid} is in error after a stop that hacore has chosen")

    def on_daemon_started(self, process: SimProcess) -> None:
        if process.kind == "lrm":
            self._dependencies.excuse_starts(process.node)

    def on_node_off(self, node: Node, reason: str) -> None:
        self._lost_at_boot[node.name] |= node.running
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
    size = static_stats_of(view.snapshot).nodes.get(node)
    needed = sum(memory[sid] for sid in added)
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


def _find_reasons(before: Snapshot, status: Status, sid: str) -> Iterator[tuple[Cause, str]]:
    """Yield each command, fault or rule that justifies the stop or move in ``status``, as a code with a subject."""
    previous = status_of(before)
    resources = resources_of(before)
    rules = WrittenRules(before)
    old = previous.services[sid]
    new = status.services[sid]
    source = old.node
    target = new.target
    lrm = lrm_of(before, old.node)
    companions = rules.find_companions(sid)
    if new.state == "request_stop":
        if sid in _find_commanded(before, StopService) or resources[sid].state != "started":
            yield Cause.REQUESTED, ""
        if status.shutdown:
            yield Cause.CLUSTER_SHUTDOWN, ""
        return
    if target in status.maintenance:
        return  # it would have to leave again
    if not _find_commanded(before, MigrateService, RelocateService).isdisjoint(companions):
        yield Cause.REQUESTED, ""
    if source in {*previous.maintenance, *status.maintenance} or lrm.mode in {"maintenance", "shutdown"}:
        yield Cause.NODE_DRAINED, source
    if settings_of(before).recover_stuck and _has_sick_service(before, source):
        yield Cause.NODE_EVACUATED, source
    yield from _find_failures(before, sid, old)
    rule_ids = list(rules.find_broken(sid, source, previous, status))
    can_resume = all(it in resources and resources[it].state == "started" for it in rules.list_prerequisites(sid))
    if can_resume and sid not in PREREQUISITES_REPORT.read(before, target):  # only then may it seek a better place
        # Exemption "Rebalancing"
        if settings_of(before).rebalance and resources[sid].rebalance:
            yield Cause.REBALANCED, ""
        if any(it in companions and record.maintenance_node == target for it, record in previous.services.items()):
            yield Cause.NODE_RESUMED, target
        if resources[sid].failback:
            rule_ids += rules.find_preferring(sid, source, target)
            rule_ids += rules.find_separating(sid, source, previous, status)
    yield from ((Cause.RULE, id_) for id_ in rule_ids)


def _find_failures(before: Snapshot, sid: str, record: ServiceRecord) -> Iterator[tuple[Cause, str]]:
    """Yield each report by which the service cannot work on its node."""
    node = record.node
    lrm = lrm_of(before, node)
    if lrm.get_answer(record.request_id).result in {"failed", "wrong_node"}:
        yield Cause.START_FAILED, node
    lack = PREREQUISITES_REPORT.read(before, node).get(sid)
    if isinstance(lack, Lack) and (lack.is_network or lrm.get_answer(record.request_id).wait):
        yield Cause.NODE_NOT_READY, node
    yield from ((Cause.NODE_CHECK_FAILED, name) for name in read_checks(before).find_failed(sid, node))


def _has_sick_service(snapshot: Snapshot, node: str) -> bool:
    """Whether the node reports a problem of one of its services that should run."""
    problems = lrm_of(snapshot, node).problems
    wanted = {sid for sid, resource in resources_of(snapshot).items() if resource.state == "started"}
    local = {sid for sid, record in status_of(snapshot).services.items() if record.node == node}
    return bool(wanted & local & problems.keys())


def _find_commanded(snapshot: Snapshot, *kinds: type[ServiceInstruction]) -> set[str]:
    """Return the services for which a command of one of these kinds is queued."""
    queued = list_instructions(commands_of(snapshot).queue)
    return {instruction.sid for instruction in queued if isinstance(instruction, kinds)}
