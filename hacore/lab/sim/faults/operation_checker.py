"""Check that a simulated cluster serves its operators: the properties Truth, Availability and Calm.

Truth and Availability are checked when the faults that end by themselves are over, while the others last. They compare
the simulated machines with the :class:`ClusterView`, from which ``status``, ``why waiting`` and the metrics derive.
Calm is checked for each decision of a master, against the documents that this master has read.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from hacore.documents.node_reports import read_current
from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import (
    NOT_RUNNING_STATES,
    STATUS,
    ServiceRecord,
    commands_of,
    lrm_of,
    members_of,
    resources_of,
    settings_of,
    status_of,
)
from hacore.explain.cluster_view import ClusterView
from hacore.explain.conditions import Condition, Subject, WarningCode, find_conditions
from hacore.lab.sim.node_state import Node, SimProcess
from hacore.lab.sim.operators import Operator
from hacore.lab.sim.simulator import Simulator
from hacore.lab.sim.skip_idle import advance
from hacore.manager.dry_run import with_documents
from hacore.manager.node_checks import read_checks
from hacore.manager.start_order import start_orders_of
from hacore.protocol import properties
from hacore.protocol.requests import Committed, Request, Snapshot

NEEDS_OPERATOR = frozenset(
    {
        WarningCode.DISARMED,
        WarningCode.SHUT_DOWN,
        WarningCode.NODE_FENCING,
        WarningCode.NODE_HANGING,
        WarningCode.NODE_SHUTTING_DOWN,
        WarningCode.SERVICE_FROZEN,
        WarningCode.WAITS_FOR_NODE,
        WarningCode.MAY_RUN_ELSEWHERE,
        WarningCode.SERVICE_ERROR,
        WarningCode.STOP_FAILED,
        WarningCode.SERVICE_PROBLEM,
    }
)
"""The only conditions that may keep a service down which could run. Each must name the command that ends it."""
MAX_REMEDIES = 8
"""How often in a row an operator follows the warnings: an arm may uncover a frozen service, and that an error."""
MAX_LAG_S = 10
"""How long a statement may lag behind a cluster that never becomes idle, because it repeats a stop."""


class OperationChecker:
    """Raises ViolationError if Truth, Availability or Calm is violated. ``limit_s`` is the time that they allow."""

    def __init__(self, sim: Simulator, limit_s: float) -> None:
        self.sim, self.limit_s, self.operator = sim, limit_s, Operator(sim)

    def read_view(self) -> ClusterView:
        """Return what a command would show on a machine that reaches the store."""
        node = self.sim.nodes.get(self.operator.find_master())
        crm = node.daemons.get("crm") if node else None
        has_master = crm is not None and crm.machine.public_state == "master" and self.sim.can_reach_store(crm.node)
        return ClusterView(self.sim.store.read(("",)), self.sim.now, has_master=has_master)

    # ------------------------------------------------------------------------------------------------------- truth

    def check_truth(self) -> None:
        """Check that services and nodes are as shown, and that no service is down without a warning."""
        for _ in range(MAX_LAG_S):
            if not (untruth := next(self._find_untruths(self.read_view()), "")):
                return
            self.sim.run(1.0)
        self.sim.checker.fail(properties.TRUTH, untruth)

    def _find_untruths(self, view: ClusterView) -> Iterator[str]:
        if view.needs_master and not view.has_master:
            return  # all states are shown as the last known ones
        for name, node in self.sim.nodes.items():
            if view.is_online(name) and not (node.powered and self.sim.can_reach_store(node)):
                yield f"{name} is shown as {view.nodes[name].state}, but is off or cut off"
        for sid, service in view.services.items():
            nodes = self.operator.find_nodes(sid)
            if service.running and service.node not in nodes:
                yield f"{sid} is shown as running on {service.node}, but runs on {nodes}"
            if service.state in NOT_RUNNING_STATES and nodes:
                yield f"{sid} is shown as {service.state}, but runs on {nodes}"
            if service.requested == "started" and not nodes and not _list_warnings(view, sid):
                yield f"{sid} is down without a warning; it is shown as {service.state} on {service.node}"

    # ------------------------------------------------------------------------------------------------ availability

    def check_availability(self) -> None:
        """Check that each service runs if it could, at the latest after the commands that its warnings name."""
        for remedies_left in range(MAX_REMEDIES, -1, -1):
            advance(self.sim, self.limit_s)
            self.check_truth()
            view = self.read_view()
            if not (down := [sid for sid in view.services if self._is_needlessly_down(view, sid)]):
                return
            conditions = [it for it in _list_warnings(view, down[0]) if it.code in NEEDS_OPERATOR]
            if not remedies_left or not any(self._follow_warning(condition) for condition in conditions):
                break
        service, codes = view.services[down[0]], ", ".join(it.code for it in _list_warnings(view, down[0]))
        text = f"{down[0]} could run, but is {service.state} on {service.node}, with the warnings [{codes}]"
        self.sim.checker.fail(properties.AVAILABILITY, text)

    def _is_needlessly_down(self, view: ClusterView, sid: str) -> bool:
        if view.services[sid].requested != "started" or self.operator.find_nodes(sid):
            return False
        orders = [rule for rule in start_orders_of(view.snapshot) if rule.strict and sid in rule.resources]
        if not all(view.services[other].running for rule in orders for other in rule.after if other in view.services):
            return False
        return any(self._could_run(view, sid, node) for node in self.sim.nodes.values())

    def _could_run(self, view: ClusterView, sid: str, node: Node) -> bool:
        is_healthy = node.powered and node.can_work and self.sim.can_reach_store(node) and not node.shutdown_kind
        names = view.manager.replicas.get(sid, ())
        has_data = all(node.name in (read_current(view.snapshot, name) or ()) for name in names)
        is_allowed = view.rules.allows(sid, node.name) and node.name not in view.manager.maintenance
        return is_healthy and has_data and is_allowed

    def _follow_warning(self, condition: Condition) -> bool:
        """Do as the warning advises, and return whether it names a command that changes something."""
        commands = re.findall(r"`hacore ([^`]*)`", condition.describe())
        return any([self._run_command(*command.split()) for command in commands])  # noqa: C419 - run all of them

    def _run_command(self, *words: str) -> bool:
        sim, operator = self.sim, self.operator
        match words:
            case ("arm",):
                operator.give_command("arm-ha")
            case "shutdown", "--cancel":
                operator.give_command("resume-cluster")
            case "fencing", "off", node:
                operator.give_command(f"fence {node}")
            case "fencing", "confirm", node:
                sim.power_off(node, "an operator makes sure that it is off")
                advance(sim, self.limit_s)
                operator.confirm_off(node)
            case "set", sid, "--state", state:
                sim.services.stuck.discard(sid)  # the warning asks to fix the cause first
                operator.request(sid, state)
                advance(sim, self.limit_s)
                operator.request(sid, "started")
            case "remove", sid, "--leave-running":
                self._add_elsewhere(sid)
            case _:
                return False
        return True

    def _add_elsewhere(self, sid: str) -> None:
        """Switch the service's node off, remove the service, and add it on a node that could run it."""
        resource, view = self.operator.resources[sid], self.read_view()
        self.sim.power_off(resource.node, "an operator makes sure that it is off")
        self.operator.configure(sid, None)
        advance(self.sim, self.limit_s)
        resource.node = next(name for name, node in self.sim.nodes.items() if self._could_run(view, sid, node))
        self.operator.configure(sid, resource)

    # -------------------------------------------------------------------------------------------------------- calm

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        """Check each running service that a master's decision stops or moves."""
        if type(answer) is not Committed or STATUS not in (writes := getattr(request, "writes", {})):
            return
        seen: Snapshot = process.machine.snapshot
        old, new = (seen[STATUS].value or {}).get("services", {}), writes[STATUS].get("services", {})
        for sid, record in old.items():
            is_disturbed = sid in new and new[sid]["state"] in {"request_stop", "relocate", "migrate"}
            if record.get("running") and is_disturbed and not _has_reason(seen, with_documents(seen, writes), sid):
                text = f"{sid} ran on {record['node']}, and is in state {new[sid]['state']} without a reason"
                self.sim.checker.fail(properties.CALM, text)

    def on_daemon_started(self, process: SimProcess) -> None:
        """Ignore the event."""

    def on_node_off(self, node: Node, reason: str) -> None:
        """Ignore the event."""


def _list_warnings(view: ClusterView, sid: str) -> list[Condition]:
    """Return the warnings about the cluster, the service's node and the service."""
    node = view.services[sid].node
    return [
        it
        for it in find_conditions(view)
        if it.code.is_warning
        if it.code.subject is Subject.CLUSTER or it.is_about(Subject.NODE, node) or it.is_about(Subject.SERVICE, sid)
    ]


def _has_reason(before: Snapshot, after: Snapshot, sid: str) -> bool:
    """Whether a command, a fault or a rule justifies that the running service is stopped or moved."""
    old, status = status_of(before).services[sid], status_of(after)
    lrm, rules = lrm_of(before, old.node), compile_rules(rules_of(before), members_of(before))
    named = {word for command in commands_of(before).queue for word in command.text.split()}
    is_commanded = not named.isdisjoint(rules.companions(sid)) or resources_of(before)[sid].state != "started"
    is_drained = old.node in {*status_of(before).maintenance, *status.maintenance} or lrm.mode == "maintenance"
    has_failed = lrm.results.get(old.request_id) != "success" or read_checks(before).find_failed(sid, old.node)
    if is_commanded or status.shutdown or is_drained or has_failed or not rules.allows(sid, old.node):
        return True
    is_wanted = sid in rules.affected_services or settings_of(before).rebalance or bool(old.maintenance_node)
    return is_wanted and _can_resume(before, sid, status.services[sid])


def _can_resume(snapshot: Snapshot, sid: str, record: ServiceRecord) -> bool:
    """Whether the service will run and stay on the target of its move, as far as the documents show."""
    status, resources = status_of(snapshot), resources_of(snapshot)
    orders = [rule for rule in start_orders_of(snapshot) if rule.strict and sid in rule.resources]
    is_cleared = all(it in resources and resources[it].state == "started" for rule in orders for it in rule.after)
    return is_cleared and record.target not in status.maintenance
