"""Reduces the groups and constraints of a CIB to scores for nodes, and to relations between two primitives."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from datetime import datetime
from enum import Enum, auto
from itertools import combinations, pairwise, product

from msgspec import Struct

from hacore.admin.importing.cib_document import (
    INFINITY,
    Cib,
    CibElement,
    NamedValues,
    UntranslatableError,
    match_pattern,
    parse_flag,
    parse_score,
)
from hacore.admin.importing.cib_resources import CibResources, Primitive
from hacore.linux.clock import time_of_day_s


class Bond(Enum):
    """How one primitive depends on another."""

    WITH = auto()
    """It runs only on the other's node."""
    PREFERABLY_WITH = auto()
    APART = auto()
    PREFERABLY_APART = auto()
    REQUIRES = auto()
    """It starts after the other, and stops and restarts with it."""
    AFTER = auto()
    """It never starts without the other."""
    PREFERABLY_AFTER = auto()


ORDERS = (Bond.REQUIRES, Bond.AFTER)
NEEDS = (Bond.WITH, *ORDERS)
PROMOTED = {"master", "promoted"}


class CibRelation(Struct, frozen=True):
    element: CibElement
    dependent: Primitive
    bond: Bond
    primary: Primitive


class NodeScore(Struct, frozen=True):
    element: CibElement
    primitive: Primitive
    node: str
    score: int


class _Operand(Struct, frozen=True):
    """A resource in a constraint, with its role or action."""

    primitives: list[Primitive]
    mode: str
    is_ordered: bool = True
    is_colocated: bool = True
    """Both are options of a group. Without them, a constraint on the group must reach each member by itself."""

    @property
    def first_to_start(self) -> list[Primitive]:
        return self.primitives[:1] if self.is_ordered else self.primitives

    @property
    def last_to_start(self) -> list[Primitive]:
        return self.primitives[-1:] if self.is_ordered else self.primitives

    def lacks_role(self, role: str) -> bool:
        """Whether the role is Promoted, but the resource is not promotable. Pacemaker ignores such a constraint."""
        return role in PROMOTED and not self.primitives[0].is_promotable


class _ResourceSet(Struct, frozen=True):
    operands: list[_Operand]
    is_sequential: bool
    element: CibElement

    @property
    def heads(self) -> list[_Operand]:
        return self.operands[:1] if self.is_sequential else self.operands

    @property
    def tails(self) -> list[_Operand]:
        return self.operands[-1:] if self.is_sequential else self.operands


class CibConstraints:
    """The meaning of all groups and constraints."""

    def __init__(self, cib: Cib, resources: CibResources) -> None:
        self._cib, self._resources = cib, resources
        self.is_opt_in = not cib.properties.parse("symmetric-cluster", parse_flag, True)
        self.relations: list[CibRelation] = []
        self.scores: list[NodeScore] = []
        self.held: dict[Primitive, str] = {}
        """The primitives that hacore must neither start nor stop, each with the reason."""
        for group in resources.groups:
            options = NamedValues([group], "meta_attributes")
            members = [each for each in resources.by_id[group.id] if each.kind != "stonith"]
            for name, bond in (("collocated", Bond.WITH), ("ordered", Bond.REQUIRES)):
                if options.parse(name, parse_flag, True):
                    self.relations += (CibRelation(group, later, bond, earlier) for earlier, later in pairwise(members))
        for section in cib.configuration.find("constraints"):
            for element in section.children:
                self._read(element)

    def hold(self, primitives: Iterable[Primitive], reason: str) -> None:
        for primitive in primitives:
            self.held.setdefault(primitive, reason)

    def _read(self, element: CibElement) -> None:
        """Read one constraint. Unless all of it is understood, the resources that it may restrict are held."""
        element.is_read, remark_count = True, len(self._cib.result.remarks)
        try:
            found = list(self._interpret(element))
            for unread, name in element.list_unread():
                if name != "description":
                    part = name or unread.tag
                    raise UntranslatableError(
                        "unknown", f"{part} is not understood", "see `hacore cluster rule --help`"
                    )
        except UntranslatableError as refusal:
            self._cib.refuse(element, *refusal.args)
            self.hold(self._list_restricted(element), f"{element.origin.element} is refused")
            return
        self.relations += (each for each in found if isinstance(each, CibRelation))
        self.scores += (each for each in found if isinstance(each, NodeScore))
        if not found and len(self._cib.result.remarks) == remark_count:
            self._cib.result.accept(element.origin, text="it has no effect in Pacemaker either")

    def _interpret(self, element: CibElement) -> Iterator[CibRelation | NodeScore]:
        match element.tag:
            case "rsc_location":
                return self._read_location(element)
            case "rsc_colocation":
                return self._read_colocation(element)
            case "rsc_order":
                return self._read_order(element)
            case "rsc_ticket":
                raise UntranslatableError("sites", "several sites are out of scope", "switch between sites by hand")
        raise UntranslatableError("unknown", "hacore has no such constraint", "see `hacore cluster rule --help`")

    def _list_restricted(self, element: CibElement) -> list[Primitive]:
        resources = self._resources
        names = [value for each in element.walk() for key, value in each.attributes.items() if key not in _PRIMARY_KEYS]
        if "rsc-pattern" in element.attributes:
            try:
                names = match_pattern(element.get("rsc-pattern"), resources.top_ids)
            except UntranslatableError:
                names = resources.top_ids
        ids = [id_ for name in names for id_ in resources.aliases.get(name, [name])]
        return [primitive for id_ in ids for primitive in resources.by_id.get(id_, ())]

    def _resolve(self, names: Iterable[str], mode: str) -> list[_Operand]:
        """Return the resources with these ids, tags or templates. Fence devices are left out: they run nowhere."""
        operands = []
        for name in names:
            for id_ in self._resources.aliases.get(name, [name]):
                if id_ not in self._resources.by_id:
                    raise UntranslatableError("invalid", "it names no known resource", "remove it from the CIB")
                if primitives := [each for each in self._resources.by_id[id_] if each.kind != "stonith"]:
                    groups = [it for it in primitives[0].parents if it.tag == "group"]
                    options = NamedValues(groups, "meta_attributes")
                    flags = (options.parse(key, parse_flag, True) for key in ("ordered", "collocated"))
                    operands.append(_Operand(primitives, mode.lower(), *flags))
        return operands

    def _read_sets(self, element: CibElement, mode_key: str, default: str) -> list[_ResourceSet]:
        sets = []
        for each in element.find("resource_set"):
            each.read_attributes |= {"role", "action"}  # Pacemaker uses only the one that suits the constraint
            if not each.parse("require-all", parse_flag, True) and element.tag == "rsc_order":
                raise UntranslatableError("order", "a service cannot wait for any one of several", "use a node check")
            operands = self._resolve([ref.id for ref in each.find("resource_ref")], each.get(mode_key, default))
            sets.append(_ResourceSet(operands, each.parse("sequential", parse_flag, True), each))
        return sets

    def _read_side(self, element: CibElement, key: str, mode: str) -> _ResourceSet:
        return _ResourceSet(self._resolve([element.get(key)], mode), False, element)

    # ------------------------------------------------------------------------------------------------------ location

    def _read_location(self, element: CibElement) -> Iterator[CibRelation | NodeScore]:
        role = element.get("role", "started")
        if pattern := element.get("rsc-pattern"):
            operands = self._resolve(match_pattern(pattern, self._resources.top_ids), role)
        else:
            sets = self._read_sets(element, "role", role) or [self._read_side(element, "rsc", role)]
            operands = [operand for each in sets for operand in each.operands]
        if not operands:
            self._cib.accept(element, "it names no service; any node may use a fence device")
            return
        rules = element.find("rule")
        if rules and all(map(_has_expired, rules)):
            element.is_judged = True
            self._cib.result.differ(element.origin, (), "expired", "it is dropped, because it has expired")
            return
        if not any(primitive.is_part for operand in operands for primitive in operand.primitives):
            reason = "hacore does not run its resources, so it does not limit the services that need them"
            raise UntranslatableError("content", reason, "give these services a rule with the same nodes")
        discovery = element.get("resource-discovery", "always")
        if discovery != "always":
            text = "resource-discovery is left out: every node searches for the service"
            self._cib.result.differ(element.origin, (), "option", text)
        if discovery == "exclusive":
            self.hold(self._list_restricted(element), "resource-discovery limits its nodes; add a strict rule")
        for operand in operands:
            yield from self._locate(element, rules, operand)

    def _locate(
        self, element: CibElement, rules: list[CibElement], operand: _Operand
    ) -> Iterator[CibRelation | NodeScore]:
        """Apply a location constraint to one resource. If it has rules, only their roles can limit it."""
        roles = {operand.mode, *(rule.get("role").lower() for rule in rules)}
        if operand.primitives[0].is_promotable and not roles <= {"", "started", *PROMOTED}:
            raise UntranslatableError("promotion", "hacore places no secondary", "name the nodes of the primary")
        for rule in rules:
            if _has_expired(rule) or operand.lacks_role(rule.get("role").lower()):
                rule.is_judged = True
            else:
                yield from self._read_rule(element, rule, operand)
        if not rules:
            node, score = element.get("node"), element.parse("score", parse_score, 0)
            if not operand.lacks_role(operand.mode):
                yield from self._score(element, operand, node, score)

    def _score(self, element: CibElement, operand: _Operand, node: str, score: int) -> Iterator[NodeScore]:
        """Yield the scores for one node. That of a colocated group counts once, but opens the node for all members."""
        known = {name.lower(): new for name, new in self._cib.nodes.items()}
        if node.lower() in known:
            first, *others = operand.primitives
            yield NodeScore(element, first, known[node.lower()], score)
            inherited = score if score == -INFINITY or not operand.is_colocated else 0
            yield from (NodeScore(element, other, known[node.lower()], inherited) for other in others)
        elif score >= 0:
            raise UntranslatableError(
                "remote", f"'{node}' is no cluster node", "remove the constraint, or add the node"
            )

    def _read_rule(self, element: CibElement, rule: CibElement, operand: _Operand) -> Iterator[CibRelation | NodeScore]:
        """Read a rule that only lists nodes, or only tests the result of ping."""
        score, combine = rule.parse("score", parse_score, 0), {"or": any}.get(rule.get("boolean-op"), all)
        tests = [(each.get("attribute"), each.get("operation"), each.get("value")) for each in rule.find("expression")]
        for expression in rule.children:
            expression.get("type")
        attributes, operations = {test[0] for test in tests}, {test[1] for test in tests}
        checks = [each for each in self._resources.primitives if each.attribute and {each.attribute} == attributes]
        is_flat = len(tests) == len(rule.children)
        if is_flat and attributes == {"#uname"} and operations <= {"eq", "ne"} and "score" in rule.attributes:
            for node in self._cib.nodes:
                if combine((node.lower() == value.lower()) == (operation == "eq") for _, operation, value in tests):
                    yield from self._score(element, operand, node, score)
        elif is_flat and checks and all(_is_for_connected(score, *test[1:]) for test in tests):
            rule.get("score-attribute")
            yield CibRelation(element, operand.primitives[0], Bond.WITH, checks[0])
            if score >= 0:
                text = "the preference becomes a condition: no start on a node that fails the check"
                self._cib.result.differ(element.origin, (), "node-check", text)
                yield from (found for node in self._cib.nodes for found in self._score(element, operand, node, 0))
        else:
            refusal = ("rule", "rule expressions are out of scope", "name the nodes in a rule, or use a node check")
            if score <= 0 or self.is_opt_in:
                raise UntranslatableError(*refusal)
            rule.is_judged = True  # a mere preference, without which the resource may run
            self._cib.result.refuse(element.origin, *refusal)

    # ------------------------------------------------------------------------------------------ colocation and order

    def _read_colocation(self, element: CibElement) -> Iterator[CibRelation]:
        score = element.parse("score", parse_score, 0)
        if element.get("node-attribute", "#uname") != "#uname":
            raise UntranslatableError("rule", "hacore has no node attributes", "name the nodes in a rule")
        if not element.parse("influence", parse_flag, True):
            text = "influence is left out: a resource that fails on one node moves the other one, too"
            self._cib.result.differ(element.origin, (), "option", text)
        sets = self._read_sets(element, "role", "started") or [
            self._read_side(element, key, element.get(f"{key}-role", "started")) for key in ("rsc", "with-rsc")
        ]
        # Within a set, a resource depends on the one before it. But a set depends on the one after it.
        for each in sets:
            inner = each.element.parse("score", parse_score, score)
            pairs = pairwise(each.operands) if inner > 0 else combinations(each.operands, 2)
            if each.is_sequential:
                yield from (found for first, second in pairs for found in _colocate(element, second, first, inner))
        for left, right in pairwise(sets):
            for dependent, primary in product(left.heads, right.tails):
                yield from _colocate(element, dependent, primary, score)

    def _read_order(self, element: CibElement) -> Iterator[CibRelation]:
        kind = "mandatory" if element.parse("score", parse_score, INFINITY) else "optional"
        action = element.get("first-action", "start")
        sets = self._read_sets(element, "action", "start") or [
            self._read_side(element, "first", action),
            self._read_side(element, "then", element.get("then-action", action)),
        ]
        element.get("require-all")  # concerns only clones, and a node check is always about the service's own node
        kind, is_symmetrical = element.get("kind", kind), element.parse("symmetrical", parse_flag, True)
        links = [(element, *pair) for left, right in pairwise(sets) for pair in product(left.tails, right.heads)]
        links += [(each.element, *pair) for each in sets if each.is_sequential for pair in pairwise(each.operands)]
        for owner, first, then in links:
            is_reversible = owner.parse("symmetrical", parse_flag, is_symmetrical)
            yield from self._order(element, first, then, owner.get("kind", kind).lower(), is_reversible)

    def _order(
        self, element: CibElement, first: _Operand, then: _Operand, kind: str, is_symmetrical: bool
    ) -> Iterator[CibRelation]:
        actions, result = {first.mode, then.mode}, self._cib.result
        bonds = {"mandatory": Bond.REQUIRES if is_symmetrical else Bond.AFTER, "optional": Bond.PREFERABLY_AFTER}
        if kind == "serialize":
            result.refuse(element.origin, "order", "hacore does not serialize services", "set max_workers=1")
        elif kind in bonds and actions <= {"start", "promote"}:
            for later, earlier in product(then.first_to_start, first.last_to_start):
                yield CibRelation(element, later, bonds[kind], earlier)
            if first.mode == "start" and first.primitives[-1].kind == "drbd":
                result.differ(element.origin, (), "drbd", "the start waits for the promotion of DRBD")
        elif kind in bonds and actions <= {"stop", "demote"} and is_symmetrical:
            for later, earlier in product(first.first_to_start, then.last_to_start):
                yield CibRelation(element, later, bonds[kind], earlier)
        else:
            refusal = ("order", "hacore orders only starts, and stops in reverse", "use a start order, or a group")
            if kind != "optional" and (is_symmetrical or then.mode not in {"stop", "demote"}):
                raise UntranslatableError(*refusal)
            result.refuse(element.origin, *refusal)


_PRIMARY_KEYS = {"first", "node", "value"}
"""The attributes of a constraint that name no resource which it restricts.

A colocation restricts both sides: while the dependent runs unmanaged, its disk must not move, nor its rival come.
"""


def _has_expired(rule: CibElement) -> bool:
    """Whether a rule can never apply again, like that of `crm_resource --ban --lifetime` after its end."""

    def has_ended(test: CibElement) -> bool:
        if test.tag != "date_expression" or test.attributes.get("operation", "in_range") not in {"lt", "in_range"}:
            return False
        try:
            end = datetime.fromisoformat(re.sub(" (?=[Z+-])", "", test.attributes.get("end", "")))
            return end.timestamp() < time_of_day_s()
        except (ValueError, OverflowError):
            return False

    ended = [has_ended(test) for test in rule.children]
    return any(ended) and (rule.get("boolean-op") != "or" or all(ended))


def _is_for_connected(score: int, operation: str, value: str) -> bool:
    """Whether an expression about the result of ping favours the nodes that get answers."""
    if score < 0:
        return operation in {"not_defined", "lt", "lte"} or (operation, value) in {("eq", "0"), ("ne", "1")}
    return operation in {"defined", "gt", "gte"} or (operation, value) in {("ne", "0"), ("eq", "1")}


def _colocate(element: CibElement, dependent: _Operand, primary: _Operand, score: int) -> Iterator[CibRelation]:
    """Yield the relation. A resource needs all of a group to run with it, but keeps apart from its first member."""
    is_impossible = score == INFINITY and not primary.is_colocated and len(primary.primitives) > 1
    if not score or is_impossible or any(each.lacks_role(each.mode) for each in (dependent, primary)):
        return  # Pacemaker ignores all of these
    for operand in (dependent, primary):
        if operand.primitives[0].kind == "drbd" and operand.mode not in PROMOTED:
            raise UntranslatableError("promotion", "hacore places no secondary", "name the role Promoted")
        if operand.mode == "stopped":
            raise UntranslatableError("invalid", "a stopped resource has no node", "use a negative score")
    if score > 0:
        bond = Bond.WITH if score == INFINITY else Bond.PREFERABLY_WITH
        decisive = primary.primitives[-1:]
    else:
        bond = Bond.APART if score == -INFINITY else Bond.PREFERABLY_APART
        decisive = primary.primitives[:1]
    if not primary.is_colocated:
        decisive = primary.primitives
    for other in decisive:
        yield CibRelation(element, dependent.primitives[0], bond, other)
