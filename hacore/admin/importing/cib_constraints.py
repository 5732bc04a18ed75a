"""Reduces the constraints of a CIB to scores for nodes, and to relations between two primitives."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from itertools import combinations, pairwise, product
from typing import Generic, TypeVar

from msgspec import Struct

from hacore.admin.importing.cib_document import INFINITY, CibElement, NamedValues, UntranslatableError, match_pattern
from hacore.admin.importing.cib_model import Bond, Cib, CibRelation, NodeScore, Primitive, hold
from hacore.linux.clock import time_of_day_s

PROMOTED = {"master", "promoted"}
RULE_HELP = "write a rule with the same purpose into this file; `hacore cluster rule --help` lists the kinds"
_PRIMARY_KEYS = {"first", "node", "value"}
"""The attributes of a constraint that name no resource which it restricts.

A colocation restricts both sides: while the dependent runs unmanaged, its disk must not move, nor its rival come.
"""

T = TypeVar("T")


class _Chain(Struct, Generic[T]):
    """The members of a group or a set. Unless they are sequential, a constraint must reach each by itself."""

    members: list[T]
    is_sequential: bool

    @property
    def heads(self) -> list[T]:
        return self.members[:1] if self.is_sequential else self.members

    @property
    def tails(self) -> list[T]:
        return self.members[-1:] if self.is_sequential else self.members


class _Operand(_Chain[Primitive]):
    """A resource in a constraint, with its role or action."""

    is_colocated: bool
    first: Primitive
    mode: str

    def lacks_role(self, role: str) -> bool:
        """Whether the role is Promoted, but the resource is not promotable. Pacemaker ignores such a constraint."""
        return role in PROMOTED and not self.first.is_promotable


class _ResourceSet(_Chain[_Operand]):
    element: CibElement


class Constraint(Struct):
    """Reads one constraint."""

    cib: Cib
    element: CibElement
    relations: list[CibRelation] = []
    scores: list[NodeScore] = []

    def read(self) -> None:
        """Add its meaning to the CIB. Unless all of it is understood, the resources that it may restrict are held."""
        element = self.element
        element.is_read = True
        try:
            self._interpret()
        except UntranslatableError as refusal:
            element.leave_out(*refusal.args)
            self._hold_restricted(f"{element.origin.element} is refused")
            return
        self.cib.relations += self.relations
        self.cib.scores += self.scores
        for each in self.scores:
            each.primitive.scores.append(each)
        if not (self.relations or self.scores or element.is_judged):
            element.accept(text="it has no effect in Pacemaker either")

    def _interpret(self) -> None:
        match self.element.tag:
            case "rsc_location":
                self._read_location(self.element)
            case "rsc_colocation":
                self._read_colocation(self.element)
            case "rsc_order":
                self._read_order(self.element)
            case "rsc_ticket":
                raise UntranslatableError("sites", "several sites are out of scope", "switch between sites by hand")
            case _:
                raise UntranslatableError("unknown", "hacore has no such constraint", RULE_HELP)
        for unread, name in self.element.list_unread():
            if name != "description":
                part = name or unread.tag
                raise UntranslatableError("unknown", f"{part} is not understood", RULE_HELP)

    def _hold_restricted(self, reason: str) -> None:
        cib, element = self.cib, self.element
        names = [value for each in element.walk() for key, value in each.attributes.items() if key not in _PRIMARY_KEYS]
        if "rsc-pattern" in element.attributes:
            try:
                names = match_pattern(element.get("rsc-pattern"), cib.top_ids)
            except UntranslatableError:
                names = cib.top_ids
        for id_ in self._expand(names):
            hold(cib.by_id.get(id_, ()), reason)

    def _expand(self, names: Iterable[str]) -> list[str]:
        """Replace the ids of tags and templates by those of their resources."""
        return [id_ for name in names for id_ in self.cib.aliases.get(name, [name])]

    def _resolve(self, names: Iterable[str], mode: str) -> list[_Operand]:
        """Return the named resources. Fence devices are left out: they run nowhere."""
        operands = []
        for id_ in self._expand(names):
            if id_ not in self.cib.by_id:
                raise UntranslatableError("invalid", "it names no known resource", "remove it from the CIB")
            if members := [each for each in self.cib.by_id[id_] if each.kind != "stonith"]:
                options = NamedValues([it for it in members[0].parents if it.tag == "group"], "meta_attributes")
                is_ordered, is_colocated = options.read_flag("ordered", True), options.read_flag("collocated", True)
                operands.append(_Operand(members, is_ordered, is_colocated, members[0], mode.lower()))
        return operands

    def _read_sets(self, mode_key: str, default: str) -> list[_ResourceSet]:
        sets = []
        for each in self.element.find("resource_set"):
            each.read_attributes |= {"role", "action"}  # Pacemaker uses only the one that suits the constraint
            if not each.read_flag("require-all", True) and self.element.tag == "rsc_order":
                raise UntranslatableError("order", "a service cannot wait for any one of several", "use every_node")
            operands = self._resolve([ref.id for ref in each.find("resource_ref")], each.get(mode_key, default))
            sets.append(_ResourceSet(operands, each.read_flag("sequential", True), each))
        return sets

    def _read_side(self, key: str, mode: str) -> _ResourceSet:
        return _ResourceSet(self._resolve([self.element.get(key)], mode), False, self.element)

    def _relate(self, dependents: list[Primitive], bond: Bond, primaries: list[Primitive]) -> None:
        for dependent, primary in product(dependents, primaries):
            self.relations.append(CibRelation(self.element, dependent, bond, primary))

    # ------------------------------------------------------------------------------------------------------ location

    def _read_location(self, element: CibElement) -> None:
        role = element.get("role", "started")
        if pattern := element.get("rsc-pattern"):
            operands = self._resolve(match_pattern(pattern, self.cib.top_ids), role)
        else:
            sets = self._read_sets("role", role) or [self._read_side("rsc", role)]
            operands = [operand for each in sets for operand in each.members]
        if not operands:
            element.dismiss("it names no service; any node may use a fence device")
            return
        rules = element.find("rule")
        if rules and all(map(_has_expired, rules)):
            element.is_judged = True
            element.differ("expired", "it is dropped, because it has expired")
            return
        if not any(primitive.is_part for operand in operands for primitive in operand.members):
            reason = "hacore does not run its resources, so it does not limit the services that need them"
            raise UntranslatableError("content", reason, "give these services a rule with the same nodes")
        discovery = element.get("resource-discovery", "always")
        if discovery != "always":
            element.differ("option", "resource-discovery is left out: every node searches for the service")
        if discovery == "exclusive":
            self._hold_restricted("resource-discovery limits its nodes; add a strict rule")
        for operand in operands:
            self._locate(rules, operand)

    def _locate(self, rules: list[CibElement], operand: _Operand) -> None:
        """Apply a location constraint to one resource. If it has rules, only their roles can limit it."""
        roles = {operand.mode, *(rule.get("role").lower() for rule in rules)}
        if operand.first.is_promotable and not roles <= {"", "started", *PROMOTED}:
            raise UntranslatableError("promotion", "hacore places no secondary", "name the nodes of the primary")
        for rule in rules:
            if _has_expired(rule) or operand.lacks_role(rule.get("role").lower()):
                rule.is_judged = True
            else:
                self._read_rule(rule, operand)
        if not rules:
            node, score = self.element.get("node"), self.element.read_score("score")
            if not operand.lacks_role(operand.mode):
                self._score(operand, node, score)

    def _score(self, operand: _Operand, node: str, score: int) -> None:
        """Add the scores for one node. That of a colocated group counts once, but opens the node for all members."""
        known = {name.lower(): new for name, new in self.cib.nodes.items()}
        if name := known.get(node.lower()):
            for member in operand.members:
                counts = member is operand.first or score == -INFINITY or not operand.is_colocated
                self.scores.append(NodeScore(self.element, member, name, score if counts else 0))
        elif score >= 0:
            raise UntranslatableError(
                "remote", f"'{node}' is no cluster node", "remove the constraint, or add the node"
            )

    def _read_rule(self, rule: CibElement, operand: _Operand) -> None:
        """Read a rule that only lists nodes, or only tests the result of ping."""
        cib, score, combine = self.cib, rule.read_score("score"), any if rule.get("boolean-op") == "or" else all
        tests = [(each.get("operation"), each.get("value")) for each in rule.find("expression")]
        for expression in rule.children:
            expression.get("type")
        # Dates and nested rules test no attribute.
        attributes = {each.get("attribute") if each.tag == "expression" else "" for each in rule.children}
        checks = [each for each in cib.primitives if each.attribute and {each.attribute} == attributes]
        if attributes == {"#uname"} and dict(tests).keys() <= {"eq", "ne"} and "score" in rule.attributes:
            for node in cib.nodes:
                if combine((node.lower() == value.lower()) == (operation == "eq") for operation, value in tests):
                    self._score(operand, node, score)
        elif checks and all(_is_for_connected(score, *test) for test in tests):
            rule.get("score-attribute")
            self._relate([operand.first], Bond.WITH, checks[:1])
            if score >= 0:
                text = "the preference becomes a condition: no start on a node that fails the check"
                self.element.differ("node-check", text)
                for node in cib.nodes:
                    self._score(operand, node, 0)
        else:
            refusal = ("rule", "rule expressions are out of scope", "name the nodes in a rule, or use every_node")
            if score <= 0 or cib.is_opt_in:
                raise UntranslatableError(*refusal)
            rule.is_judged = True  # a mere preference, without which the resource may run
            self.element.refuse(*refusal)

    # ------------------------------------------------------------------------------------------ colocation and order

    def _read_colocation(self, element: CibElement) -> None:
        score = element.read_score("score")
        if element.get("node-attribute", "#uname") != "#uname":
            raise UntranslatableError("rule", "hacore has no node attributes", "name the nodes in a rule")
        if not element.read_flag("influence", True):
            element.differ(
                "option", "influence is left out: a resource that fails on one node moves the other one, too"
            )
        sets = self._read_sets("role", "started") or [
            self._read_side(key, element.get(f"{key}-role", "started")) for key in ("rsc", "with-rsc")
        ]
        # Within a set, a resource depends on the one before it. But a set depends on the one after it.
        for each in sets:
            inner = each.element.read_score("score", score)
            if each.is_sequential:
                pairs = pairwise(each.members) if inner > 0 else combinations(each.members, 2)
                for primary, dependent in pairs:
                    self._colocate(dependent, primary, inner)
        for left, right in pairwise(sets):
            for dependent, primary in product(left.heads, right.tails):
                self._colocate(dependent, primary, score)

    def _colocate(self, dependent: _Operand, primary: _Operand, score: int) -> None:
        """Add the relation. A resource needs all of a group to run with it, but keeps apart from its first member."""
        is_impossible = score == INFINITY and not primary.is_colocated and len(primary.members) > 1
        if not score or is_impossible or any(each.lacks_role(each.mode) for each in (dependent, primary)):
            return  # Pacemaker ignores all of these
        for operand in (dependent, primary):
            if operand.first.kind == "drbd" and operand.mode not in PROMOTED:
                raise UntranslatableError("promotion", "hacore places no secondary", "name the role Promoted")
            if operand.mode == "stopped":
                raise UntranslatableError("invalid", "a stopped resource has no node", "use a negative score")
        if score > 0:
            bond, decisive = Bond.WITH if score == INFINITY else Bond.PREFERABLY_WITH, primary.members[-1]
        else:
            bond, decisive = Bond.APART if score == -INFINITY else Bond.PREFERABLY_APART, primary.first
        self._relate([dependent.first], bond, [decisive] if primary.is_colocated else primary.members)

    def _read_order(self, element: CibElement) -> None:
        kind = element.get("kind", "mandatory" if element.read_score("score", INFINITY) else "optional")
        action, is_symmetrical = element.get("first-action", "start"), element.read_flag("symmetrical", True)
        sets = self._read_sets("action", "start") or [
            self._read_side("first", action),
            self._read_side("then", element.get("then-action", action)),
        ]
        element.get("require-all")  # concerns only clones, and a node check is always about the service's own node
        links = [(element, pair) for left, right in pairwise(sets) for pair in product(left.tails, right.heads)]
        links += [(each.element, pair) for each in sets if each.is_sequential for pair in pairwise(each.members)]
        for owner, pair in links:
            self._order(*pair, owner.get("kind", kind).lower(), owner.read_flag("symmetrical", is_symmetrical))

    def _order(self, first: _Operand, then: _Operand, kind: str, is_symmetrical: bool) -> None:
        actions = {first.mode, then.mode}
        bonds = {"mandatory": Bond.REQUIRES if is_symmetrical else Bond.AFTER, "optional": Bond.PREFERABLY_AFTER}
        if kind == "serialize":
            self.element.refuse("order", "hacore does not serialize services", "set max_workers=1")
        elif kind in bonds and actions <= {"start", "promote"}:
            self._relate(then.heads, bonds[kind], first.tails)
            if first.mode == "start" and first.members[-1].kind == "drbd":
                self.element.differ("drbd", "the start waits for the promotion of DRBD")
        elif kind in bonds and actions <= {"stop", "demote"} and is_symmetrical:
            self._relate(first.heads, bonds[kind], then.tails)
        else:
            refusal = ("order", "hacore orders only starts, and stops in reverse", "use a start order, or a group")
            if kind != "optional" and (is_symmetrical or then.mode not in {"stop", "demote"}):
                raise UntranslatableError(*refusal)
            self.element.refuse(*refusal)


def _has_expired(rule: CibElement) -> bool:
    """Whether a rule can never apply again, like that of `crm_resource --ban --lifetime` after its end."""
    ended = list(map(_has_ended, rule.children))
    return any(ended) and (rule.get("boolean-op") != "or" or all(ended))


def _has_ended(test: CibElement) -> bool:
    if test.tag != "date_expression" or test.attributes.get("operation", "in_range") not in {"lt", "in_range"}:
        return False
    try:
        return datetime.fromisoformat(re.sub(" (?=[Z+-])", "", test.attributes["end"])).timestamp() < time_of_day_s()
    except (KeyError, ValueError, OverflowError):
        return False


def _is_for_connected(score: int, operation: str, value: str) -> bool:
    """Whether an expression about the result of ping favours the nodes that get answers."""
    if score < 0:
        return operation in {"not_defined", "lt", "lte"} or (operation, value) in {("eq", "0"), ("ne", "1")}
    return operation in {"defined", "gt", "gte"} or (operation, value) in {("ne", "0"), ("eq", "1")}
