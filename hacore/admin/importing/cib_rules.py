"""Writes the rules for the services of a CIB. A rule that hacore would not follow is refused."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from itertools import combinations

from msgspec import Struct, convert
from msgspec.structs import astuple

from hacore.admin.importing.cib_document import INFINITY, CibElement, add_scores, choose_name, clean_name
from hacore.admin.importing.cib_model import (
    NEEDS,
    ORDERS,
    Bond,
    Cib,
    ImportedService,
    NodeScore,
    Primitive,
    follow,
    hold,
    join_ids,
    list_ids,
    sum_scores,
)
from hacore.admin.importing.cib_services import unmanage_held
from hacore.admin.importing.translation import Translation
from hacore.core.documents.document_keys import MEMBERS, RULES
from hacore.core.documents.resources import Resource
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import Rule
from hacore.core.manager.dry_run import assign_first_nodes
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot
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


class _Proposal(Struct):
    table: dict[str, JSON]
    elements: list[CibElement] = []
    restricted: list[Primitive] = []
    """The primitives that must not run without the rule."""


class CibRules(Struct):
    """Translates relations and scores."""

    cib: Cib
    proposals: dict[str, _Proposal] = {}
    check_ids: dict[Primitive, str] = {}

    def write(self) -> None:
        """Write all rules, and make the services unmanaged that cannot run safely by them."""
        cib = self.cib
        needed_checks = follow(edge for edge in cib.list_edges(*NEEDS) if edge[1].kind == "check")
        for element, dependent, bond, primary in map(astuple, cib.relations):
            if dependent.is_part and primary.kind == "check" and bond in NEEDS:
                for check in sorted(needed_checks(primary), key=cib.primitives.index):
                    self._require_check(element, dependent, check)
            elif (
                dependent.is_part
                and primary.is_part
                and dependent.service is not primary.service
                and bond in RULE_TABLES
            ):
                self._relate_services(element, dependent, bond, primary)
            else:
                _judge_without_rule(element, dependent, bond, primary)
        parts = cib.parts
        for companions in dict.fromkeys(frozenset(part.companions) for part in parts):
            self._translate_scores([part for part in parts if part in companions])
        for check in cib.primitives:
            if check.kind == "check":
                if not (check.attribute or check.is_disabled):  # the status shows it even if no service needs it
                    self._propose_check(check)
                check.element.differ(*check.differences[0], ("rules", self.check_ids.get(check, "")))
        self._keep_feasible(cib.result)
        _hold_conflicts(cib.services)
        unmanage_held(cib)

    def _propose(self, name: str, proposal: _Proposal) -> str:
        id_ = choose_name(clean_name(name), self.proposals)
        self.proposals[id_] = proposal
        return id_

    def _relate_services(self, element: CibElement, dependent: Primitive, bond: Bond, primary: Primitive) -> None:
        later, first = dependent.service.sid, primary.service.sid
        table = RULE_TABLES[bond] | {"resources": [later, first]}
        if table["type"] == "start-order":
            table |= {"resources": [later], "after": [first]}
            if primary in primary.disks - dependent.companions:
                text = f"{later} may start on a node without {primary.id}; if it needs that disk, make one group"
                element.differ("disk", text, dependent.service.entry, [dependent.id])
        restricted = [dependent] if bond in {*NEEDS, Bond.APART} else []
        id_ = self._propose(element.id, _Proposal(table, [element], restricted))
        if bond in DIFFERENCES:
            code, text = DIFFERENCES[bond]
            affected = list_ids(dependent.companions | primary.companions)
            element.differ(code, text.format(later, first), ("rules", id_), affected, list_ids(primary.service.members))

    def _propose_check(self, check: Primitive) -> str:
        if check not in self.check_ids:
            table = {"type": "node-check", "resources": [], "check": check.config}
            self.check_ids[check] = self._propose(check.id, _Proposal(table))
        return self.check_ids[check]

    def _require_check(self, element: CibElement, dependent: Primitive, check: Primitive) -> None:
        id_, sid = self._propose_check(check), dependent.service.sid
        table = self.proposals[id_].table
        table["resources"] = sorted({*table["resources"], sid})
        text = (
            f"{sid} starts only where the check passes, but runs on if it fails everywhere, or if {check.id} restarts"
        )
        element.differ("node-check", text, ("rules", id_), [dependent.id], [check.id])
        if check.is_disabled:
            dependent.hold(f"{check.id} is disabled")

    def _translate_scores(self, parts: list[Primitive]) -> None:
        """Write the rules about the nodes of primitives that stay together."""
        nodes, found = self.cib.result.nodes, [each for each in self.cib.scores if each.primitive in parts]
        sids = list(dict.fromkeys(part.service.sid for part in parts))
        name = sids[0].partition(":")[2]
        allowed = set(nodes).intersection(*(part.allowed for part in parts if part.allowed))
        for each in found:
            _judge_score(each, allowed)
        if not allowed:
            hold(parts, f"no node is allowed for all of {join_ids(parts)}")
            return
        for part in parts:
            if lost := sorted(part.allowed - allowed):
                text = f"it does not run on {', '.join(lost)} either, because a resource that stays with it must not"
                part.element.differ("shared-ban", text, part.service.entry, [part.id], lost)
        if banned := [node for node in nodes if node not in allowed]:
            table: dict[str, JSON] = {"type": "node-avoidance", "resources": sids, "nodes": banned, "strict": True}
            self._propose(f"{name}-bans", _Proposal(table, [each.element for each in found if each.score < 0], parts))
        totals = {node: sum_scores(parts, node) for node in nodes if node in allowed}
        lowest = min(totals.values())
        if preferred := {node: total - min(0, lowest) for node, total in totals.items() if total > lowest}:
            table = {"type": "node-affinity", "resources": sids, "nodes": preferred}
            self._propose(f"{name}-nodes", _Proposal(table, [each.element for each in found if each.score > 0]))
            _set_failback(parts, sorted(set(totals.values())))

    def _keep_feasible(self, result: Translation) -> None:
        """Write the proposed rules. Of those that contradict each other, preferences are refused first."""
        proposals = self.proposals
        rules = {id_: convert(proposal.table, Rule) for id_, proposal in proposals.items()}
        while infeasible := compile_rules(rules, result.nodes).infeasible:
            latest_first = [each for each in reversed(rules) if each in infeasible]
            id_ = min(latest_first, key=lambda each: bool(proposals[each].restricted))
            del rules[id_]
            refused = proposals.pop(id_)
            hold(refused.restricted, f"the rule {id_} cannot be followed")
            for element in refused.elements:
                element.refuse("conflict", infeasible[id_][0], "choose between these rules")
        for id_, proposal in proposals.items():
            result.rules[id_] = proposal.table
            for element in proposal.elements:
                element.accept(("rules", id_))


def _judge_without_rule(element: CibElement, dependent: Primitive, bond: Bond, primary: Primitive) -> None:
    """Accept a relation that a group already has. Refuse any other, and hold what could do harm without it."""
    service = dependent.service
    if missing := join_ids(each for each in (dependent, primary) if not each.is_part):
        if element.tag != "group":
            element.refuse(
                "content",
                f"hacore does not run {missing}",
                "resolve the remarks there, and import again",
            )
    elif service is not primary.service:
        reason = f"its score only lets {dependent.id} prefer the node of {primary.id}, which hacore cannot express"
        element.refuse("preference", reason, "let both prefer one node, or keep them together")
    elif bond in {Bond.WITH, Bond.PREFERABLY_WITH} or (
        bond in {*ORDERS, Bond.PREFERABLY_AFTER} and service.members.index(dependent) > service.members.index(primary)
    ):
        element.accept(service.entry)
        return
    else:
        element.refuse("conflict", f"it contradicts {service.sid}", "change the group's members")
    if bond is Bond.APART:
        dependent.hold(f"{element.origin.element} is refused")
    # A move of either side could take a disk from the other.
    disks = join_ids(primary.disks | (dependent.disks & {dependent}))
    if bond is Bond.PREFERABLY_WITH and disks and "check" not in {dependent.kind, primary.kind}:
        hold([dependent, primary], f"{dependent.id} and {primary.id} could run on two nodes, one without {disks}")


def _judge_score(found: NodeScore, allowed: set[str]) -> None:
    element, primitive, node, score = astuple(found)
    entry = primitive.service.entry
    differ = partial(element.differ, entry=entry, services=list_ids(primitive.companions), causes=[node])
    element.accept(entry)
    if element.id.startswith(("cli-prefer-", "cli-ban-")):
        effect = f"a lasting preference for {node}" if score > 0 else f"a lasting ban of {node}"
        advice = f"unless you want that, take {node} out of the service's rule in this file"
        text = f"a move or a ban in Pacemaker has left it, and it becomes {effect}; {advice}"
        element.differ("leftover", text, entry)
    if element.id.startswith("drbd-fence-by-handler"):
        differ("drbd-ban", f"DRBD will not lift this ban; remove it yourself when the disk of {node} is UpToDate")
    elif -INFINITY < score < 0 and node in allowed:
        differ("outweighed", f"{node} stays allowed, because other scores or stickiness outweigh this one now")
    elif -INFINITY < score < 0:
        differ("negative-score", f"{node} is forbidden for good; in Pacemaker, other scores may outweigh this one")


def _set_failback(parts: list[Primitive], totals: list[int]) -> None:
    """Compare the differences between the nodes' scores with the stickiness, which adds up."""
    stickiness = add_scores([part.stickiness for part in parts if not part.blockers])
    returns = [add_scores([lower, stickiness]) < higher for lower, higher in combinations(totals, 2)]
    if all(returns):
        return
    for part in parts:
        part.service.table["failback"] = False
    if any(returns):
        text = f"it never returns to a preferred node; Pacemaker moves it if the score gains more than {stickiness}"
        parts[0].differ("failback", text, parts)


def _hold_conflicts(services: list[ImportedService]) -> None:
    """Hold the services that manage the same thing, because it could run twice."""
    users = defaultdict(list)
    for service in services:
        description = describe_service(service.sid, service.table["config"])
        if len(set(description.instances)) < len(description.instances):
            hold(service.members, f"two members of {service.sid} manage the same thing")
        for use in dict.fromkeys(description.uses):
            users[use].append(service.members[0])
    for use, found in users.items():
        if len(found) > 1:
            sids = " and ".join(first.service.sid for first in found)
            hold(found, f"{sids} manage {use} (if all need it, let systemd run it, and name it in every_node)")


def hold_crowded(cib: Cib) -> None:
    """Make the services unmanaged that `hacore apply` would start beside one from which they must stay apart."""
    result = cib.result
    started = {sid: Resource(table.get("node", "")) for sid, table in result.services.items() if "state" not in table}
    snapshot = Snapshot({MEMBERS: Document(result.nodes, 1), RULES: Document(result.rules, 1)}, 1)
    placed = assign_first_nodes(snapshot, started)
    for dependent, primary in cib.list_edges(Bond.APART):
        one, other = placed.get(dependent.service.sid), placed.get(primary.service.sid)
        if one and other and one.node == other.node:
            dependent.hold(f"no node is left on which {dependent.id} is apart from {primary.id}")
            unmanage_held(cib)
            hold_crowded(cib)  # the others may now be placed differently
            return
