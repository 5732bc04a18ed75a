"""Writes the rules for the services of a CIB. A rule that hacore would not follow is refused."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from itertools import combinations

import msgspec
from msgspec import Struct
from msgspec.structs import astuple, replace

from hacore.admin.importing.cib_constraints import NEEDS, Bond, CibConstraints, CibRelation, NodeScore
from hacore.admin.importing.cib_document import INFINITY, Cib, CibElement, add_scores, choose_name, clean_name
from hacore.admin.importing.cib_resources import Primitive
from hacore.admin.importing.cib_services import CibServices, ImportedService, join_ids, list_ids
from hacore.core.documents.rules import Rule, compile_rules
from hacore.core.documents.schema import MEMBERS, RULES, Resource
from hacore.core.manager.dry_run import assign_first_nodes
from hacore.core.protocol.requests import JSON, Document, Snapshot
from hacore.services.registry import describe_service

RULE_TABLES: dict[Bond, dict[str, JSON]] = {
    Bond.WITH: {"type": "resource-affinity", "affinity": "positive"},
    Bond.APART: {"type": "resource-affinity", "affinity": "negative"},
    Bond.PREFERABLY_APART: {"type": "resource-affinity", "affinity": "negative", "strict": False},
    Bond.REQUIRES: {"type": "start-order", "strict": True, "restart": True},
    Bond.AFTER: {"type": "start-order", "strict": True},
    Bond.PREFERABLY_AFTER: {"type": "start-order"},
}
DIFFERENCES = {
    Bond.APART: (
        "apart",
        "the service that runs keeps its node, and the other takes a worse one or waits; Pacemaker stops or moves {0}",
    ),
    Bond.PREFERABLY_APART: (
        "apart-score",
        "staying apart outweighs preferred nodes and stickiness, but stops nothing; Pacemaker adds up the scores",
    ),
    Bond.PREFERABLY_AFTER: ("optional-order", "while {1} is down, each start of {0} is delayed by up to 5min"),
}
"""Codes and texts, in which {0} is the dependent service, and {1} the other."""


class _Proposal(Struct, frozen=True):
    table: dict[str, JSON]
    elements: list[CibElement]
    restricted: list[Primitive]
    """The primitives that must not run without the rule."""


class CibRules:
    """Translates relations and scores."""

    def __init__(self, cib: Cib, constraints: CibConstraints, services: CibServices) -> None:
        self._cib, self._result, self._constraints, self._services = cib, cib.result, constraints, services
        self._proposals: dict[str, _Proposal] = {}
        self._check_ids: dict[Primitive, str] = {}

    def write(self) -> None:
        """Write all rules, and make the services unmanaged that cannot run safely by them."""
        services = self._services
        for relation in self._constraints.relations:
            self._translate_relation(relation)
        for companions in dict.fromkeys(frozenset(services.companions[part]) for part in services.parts):
            self._translate_scores([part for part in services.parts if part in companions])
        for check in services.primitives:
            if check.kind == "check":
                self._result.differ(
                    check.element.origin, ("rules", self._check_ids.get(check, "")), *check.differences[0]
                )
        self._keep_feasible()
        self._hold_conflicts()
        services.unmanage_held()

    def hold_crowded(self) -> None:
        """Make the services unmanaged that would share a node with one from which they must stay apart."""
        while crowded := self._find_crowded():
            reason = f"no node is left on which {crowded.dependent.id} is apart from {crowded.primary.id}"
            self._constraints.hold([crowded.dependent], reason)
            self._services.unmanage_held()

    def _propose(self, name: str, proposal: _Proposal) -> tuple[str, str]:
        id_ = choose_name(clean_name(name), self._proposals)
        self._proposals[id_] = proposal
        return "rules", id_

    def _translate_relation(self, relation: CibRelation) -> None:
        element, dependent, bond, primary = astuple(relation)
        services = self._services
        if dependent.is_part and primary.kind == "check" and bond in NEEDS:
            for needed in sorted(services.needed_checks[primary], key=services.primitives.index):
                self._require_check(replace(relation, primary=needed))
        elif not (dependent.is_part and primary.is_part):
            self._refuse_without_service(relation)
        elif services.service_of[dependent] is services.service_of[primary]:
            self._check_within_group(relation)
        elif bond is Bond.PREFERABLY_WITH:
            reason = f"its score only lets {dependent.id} prefer the node of {primary.id}, which hacore cannot express"
            self._result.refuse(element.origin, "preference", reason, "let both prefer one node, or keep them together")
            self._hold_if_storage(dependent, primary)
        else:
            later, first = services.service_of[dependent].sid, services.service_of[primary].sid
            table = RULE_TABLES[bond] | {"resources": [later, first]}
            if table["type"] == "start-order":
                table |= {"resources": [later], "after": [first]}
                if primary in services.disks[primary] - services.companions[dependent]:
                    text = f"{later} may start on a node without {primary.id}; if it needs that disk, make one group"
                    self._result.differ(element.origin, ("services", later), "disk", text, [dependent.id])
            restricted = [dependent] if bond in {*NEEDS, Bond.APART} else []
            entry = self._propose(element.id, _Proposal(table, [element], restricted))
            if bond in DIFFERENCES:
                code, text = DIFFERENCES[bond]
                affected = list_ids(services.companions[dependent] | services.companions[primary])
                causes = list_ids(services.service_of[primary].members)
                self._result.differ(element.origin, entry, code, text.format(later, first), affected, causes=causes)

    def _refuse_without_service(self, relation: CibRelation) -> None:
        """Refuse a relation of which hacore does not run both sides."""
        element, dependent, bond, primary = astuple(relation)
        if element.tag != "group":
            missing = join_ids(each for each in (dependent, primary) if not each.is_part)
            self._result.refuse(element.origin, "content", f"hacore does not run {missing}", "see the remarks there")
        if bond is Bond.APART:
            self._constraints.hold([dependent], f"{element.origin.element} is refused")
        elif bond is Bond.PREFERABLY_WITH and "check" not in {dependent.kind, primary.kind}:
            self._hold_if_storage(dependent, primary)

    def _hold_if_storage(self, dependent: Primitive, primary: Primitive) -> None:
        """Hold both sides of a refused colocation, if a move of either could take a disk from the other."""
        disks = self._services.disks
        if found := disks.get(primary, set()) | (disks.get(dependent, set()) & {dependent}):
            reason = f"{dependent.id} and {primary.id} could run on two nodes, one without {join_ids(found)}"
            self._constraints.hold([dependent, primary], reason)

    def _check_within_group(self, relation: CibRelation) -> None:
        element, dependent, bond, primary = astuple(relation)
        service = self._services.service_of[dependent]
        is_later = service.members.index(dependent) > service.members.index(primary)
        if bond in {Bond.WITH, Bond.PREFERABLY_WITH} or (RULE_TABLES[bond]["type"] == "start-order" and is_later):
            self._result.accept(element.origin, service.entry)
            return
        self._result.refuse(element.origin, "conflict", f"it contradicts {service.sid}", "change the group's members")
        if bond is Bond.APART:
            self._constraints.hold([dependent], f"{element.origin.element} is refused")

    def _require_check(self, relation: CibRelation) -> None:
        element, dependent, _, check = astuple(relation)
        if check not in self._check_ids:
            table = {"type": "node-check", "resources": [], "check": check.config}
            self._check_ids[check] = self._propose(check.id, _Proposal(table, [], []))[1]
        id_, sid = self._check_ids[check], self._services.service_of[dependent].sid
        table = self._proposals[id_].table
        table["resources"] = sorted({*table["resources"], sid})
        text = (
            f"{sid} starts only where the check passes, but runs on if it fails everywhere, or if {check.id} restarts"
        )
        self._result.differ(element.origin, ("rules", id_), "node-check", text, [dependent.id], causes=[check.id])
        if check.is_disabled:
            self._constraints.hold([dependent], f"{check.id} is disabled")

    def _translate_scores(self, parts: list[Primitive]) -> None:
        """Write the rules about the nodes of primitives that stay together."""
        services, nodes = self._services, self._result.nodes
        found = [each for each in self._constraints.scores if each.primitive in parts]
        owners = list(dict.fromkeys(services.service_of[part] for part in parts))
        sids, name = [owner.sid for owner in owners], owners[0].sid.partition(":")[2]
        allowed = set(nodes).intersection(*filter(None, (services.allowed[part] for part in parts)))
        for each in found:
            self._judge_score(each, allowed)
        if not allowed:
            self._constraints.hold(parts, f"no node is allowed for all of {join_ids(parts)}")
            return
        for part in parts:
            if lost := sorted(services.allowed[part] - allowed):
                text = f"it does not run on {', '.join(lost)} either, because a resource that stays with it must not"
                entry = services.service_of[part].entry
                self._result.differ(part.element.origin, entry, "shared-ban", text, [part.id], causes=lost)
        if banned := [node for node in nodes if node not in allowed]:
            table: dict[str, JSON] = {"type": "node-avoidance", "resources": sids, "nodes": banned, "strict": True}
            self._propose(f"{name}-bans", _Proposal(table, [each.element for each in found if each.score < 0], parts))
        totals = {node: services.sum_scores(parts, node) for node in nodes if node in allowed}
        lowest = min(totals.values())
        if preferred := {node: total - min(0, lowest) for node, total in totals.items() if total > lowest}:
            table = {"type": "node-affinity", "resources": sids, "nodes": preferred}
            self._propose(f"{name}-nodes", _Proposal(table, [each.element for each in found if each.score > 0], []))
            self._set_failback(parts, owners, sorted(set(totals.values())))

    def _judge_score(self, found: NodeScore, allowed: set[str]) -> None:
        element, primitive, node, score = astuple(found)
        entry, affected = self._services.service_of[primitive].entry, list_ids(self._services.companions[primitive])
        differ = partial(self._result.differ, element.origin, entry, services=affected, causes=[node])
        self._result.accept(element.origin, entry)
        if element.id.startswith("drbd-fence-by-handler"):
            differ("drbd-ban", f"DRBD will not lift this ban; remove it yourself when the disk of {node} is UpToDate")
        elif -INFINITY < score < 0 and node in allowed:
            differ("outweighed", f"{node} stays allowed, because other scores or stickiness outweigh this one now")
        elif -INFINITY < score < 0:
            differ("negative-score", f"{node} is forbidden for good; in Pacemaker, other scores may outweigh this one")

    def _set_failback(self, parts: list[Primitive], owners: list[ImportedService], totals: list[int]) -> None:
        """Compare the differences between the nodes' scores with the stickiness, which adds up."""
        stickiness = add_scores(part.stickiness for part in parts if part not in self._services.stopped)
        returns = [add_scores([lower, stickiness]) < higher for lower, higher in combinations(totals, 2)]
        if all(returns):
            return
        for owner in owners:
            owner.table["failback"] = False
        if any(returns):
            text = f"it never returns to a preferred node; Pacemaker moves it if the score gains more than {stickiness}"
            self._result.differ(parts[0].element.origin, owners[0].entry, "failback", text, list_ids(parts))

    def _keep_feasible(self) -> None:
        """Write the proposed rules. Of those that contradict each other, preferences are refused first."""
        proposals = self._proposals
        rules = {id_: msgspec.convert(proposal.table, Rule) for id_, proposal in proposals.items()}
        while infeasible := compile_rules(rules, self._result.nodes).infeasible:
            id_ = min(
                (each for each in reversed(rules) if each in infeasible),
                key=lambda each: bool(proposals[each].restricted),
            )
            del rules[id_]
            self._constraints.hold(proposals[id_].restricted, f"the rule {id_} cannot be followed")
            for element in proposals[id_].elements:
                self._result.refuse(element.origin, "conflict", infeasible[id_][0], "choose between these rules")
        for id_ in rules:
            self._result.rules[id_] = proposals[id_].table
            for element in proposals[id_].elements:
                self._result.accept(element.origin, ("rules", id_))

    def _hold_conflicts(self) -> None:
        """Hold the services that manage the same thing, because it could run twice."""
        users = defaultdict(list)
        for service in self._services.services:
            description = describe_service(service.sid, service.table["config"])
            if len(set(description.instances)) < len(description.instances):
                self._constraints.hold(service.members, f"two members of {service.sid} manage the same thing")
            for use in dict.fromkeys(description.uses):
                users[use].append(service)
        for use, found in users.items():
            if len(found) > 1:
                sids = " and ".join(service.sid for service in found)
                reason = f"{sids} manage {use} (if all need it, run it on every node, with a node check)"
                self._constraints.hold([service.members[0] for service in found], reason)

    def _find_crowded(self) -> CibRelation | None:
        """Return two resources that must be apart, but that `hacore apply` would start on one node."""
        result, service_of = self._result, self._services.service_of
        started = {
            sid: Resource(table.get("node", "")) for sid, table in result.services.items() if "state" not in table
        }
        active = {part: service.sid for part, service in service_of.items() if service.sid in started}
        apart = [each for each in self._constraints.relations if each.bond is Bond.APART]
        apart = [each for each in apart if each.dependent in active and each.primary in active]
        if not apart:
            return None
        snapshot = Snapshot({MEMBERS: Document(result.nodes, 1), RULES: Document(result.rules, 1)}, 1)
        placed = assign_first_nodes(snapshot, started)
        crowded = (each for each in apart if placed[active[each.dependent]].node == placed[active[each.primary]].node)
        return next(crowded, None)
