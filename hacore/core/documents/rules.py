"""The rules that operators write: on which nodes services may run, together or apart, and in which order."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping
from math import inf
from typing import Literal, TypeAlias

from msgspec import Struct

from hacore.core.documents.checks import Check
from hacore.core.documents.document_codec import DocumentError, convert, make_reader
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.names import check_node, check_sid
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON

UNIT_TYPES = ("service", "socket", "mount", "automount", "swap", "target", "path", "timer", "device", "slice", "scope")
_UNIT_PATTERN = re.compile(rf"[\w:.\\-]+(@[\w:.@\\-]+)?\.({'|'.join(UNIT_TYPES)})", re.ASCII)


class BaseRule(Struct, kw_only=True, tag_field="type", omit_defaults=True):
    disable: bool = False
    comment: str = ""


class NodeAffinity(BaseRule, tag="node-affinity"):
    """Services belong on the nodes of the highest priority that can take them."""

    resources: list[str]
    nodes: dict[str, int]
    """Priority by node; the highest is preferred."""
    strict: bool = False
    """Whether the services may run on no other node, even if none of these can take them."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if not self.nodes:
            raise InvalidInputError("a node-affinity rule needs nodes")
        for node, priority in self.nodes.items():
            check_node(node)
            if priority < 0:
                raise InvalidInputError(f"the priority of {node} must be at least 0")


class NodeAvoidance(BaseRule, tag="node-avoidance"):
    """Services run on these nodes only if no other one can take them."""

    resources: list[str]
    nodes: list[str]
    strict: bool = False
    """Whether the services never run there."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if not self.nodes:
            raise InvalidInputError("a node-avoidance rule needs nodes")
        for node in self.nodes:
            check_node(node)


class ResourceAffinity(BaseRule, tag="resource-affinity"):
    """Services belong together on one node (``positive``), or each on a different node (``negative``)."""

    resources: list[str]
    affinity: Literal["positive", "negative"]
    strict: bool = True
    """False lets the services of a negative rule share a node if no other one can take them."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if self.affinity == "positive" and not self.strict:
            raise InvalidInputError("a positive rule is always strict; remove `strict`")


class StartOrder(BaseRule, tag="start-order"):
    """Services start when those in ``after`` run, on whichever nodes."""

    resources: list[str]
    after: list[str]
    timeout_s: float = 300.0
    """After this wait the services start anyway. With ``restart``: how long a planned stop waits for theirs."""
    strict: bool = False
    """Whether they wait without a time limit."""
    restart: bool = False
    """Whether they also stop and restart with those in ``after``. Implies ``strict``."""

    def __post_init__(self) -> None:
        self.strict = self.strict or self.restart
        _check_resources(self.resources)
        _check_resources(self.after)
        if not 0 <= self.timeout_s < inf:
            raise InvalidInputError("the timeout must be a number of seconds, 0 or more")


class CheckOfNode(Check, frozen=True):
    """A test of something that every node has: its systemd unit, one of the tests of a :class:`Check`, or both."""

    start_period_s: float = 0.0
    """There is none by default: a service need not wait for a node that is not ready."""
    unit: str = ""
    """It passes only while this unit is active."""

    @property
    def has_test(self) -> bool:
        """Whether more is tested than the state of the unit."""
        return bool(self.command or self.http or self.tcp)

    def _check_kinds(self) -> None:
        if self.unit and not _UNIT_PATTERN.fullmatch(self.unit):
            raise InvalidInputError("unit must be a name such as haproxy.service or srv-data.mount")
        if not (self.unit or self.has_test):
            raise InvalidInputError("give it a unit, or one of health.command, health.http and health.tcp")
        if self.has_test:
            super()._check_kinds()


class NodeCheck(BaseRule, tag="node-check"):
    """An entry of ``every_node``, whose name is the rule's id. Services run only on nodes on which its check passes."""

    resources: list[str]
    """The services that need it. There may be none."""
    check: CheckOfNode
    nodes: list[str] = []
    """If there are any, only these nodes have it, and the services never run on others."""

    def __post_init__(self) -> None:
        if self.resources:
            _check_resources(self.resources)
        for node in self.nodes:
            check_node(node)

    def is_expected_on(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


Rule: TypeAlias = NodeAffinity | NodeAvoidance | ResourceAffinity | StartOrder | NodeCheck
Rules: TypeAlias = Mapping[str, Rule]
"""Rules by their ids."""


rules_of = make_reader(RULES, dict[str, Rule])
"""Returns the rules that operators have written, by id."""


def parse_rules(items: Iterable[dict[str, JSON]]) -> dict[str, Rule]:
    """Parse the rules of a scenario, in which each has an ``id``, and flags may be 0 or 1. Raises DocumentError."""
    rules: dict[str, Rule] = {}
    for item in items:
        id_ = item.get("id")
        if not isinstance(id_, str) or id_ in rules:
            raise DocumentError(f"document '{RULES}': each rule needs a unique id, not {id_!r}")
        flags = {name: bool(item[name]) for name in ("strict", "disable") if item.get(name) in (0, 1)}
        rules |= convert({id_: item | flags}, dict[str, Rule], RULES)
        if unknown := item.keys() - {"id", "type", *rules[id_].__struct_fields__}:
            raise DocumentError(f"document '{RULES}': rule {id_} has an unknown field `{min(unknown)}`")
    return rules


def _check_resources(sids: list[str]) -> None:
    if not sids:
        raise InvalidInputError("a rule needs services")
    for sid, count in Counter(sids).items():
        check_sid(sid)
        if count > 1:
            raise InvalidInputError(f"{sid} is named twice")
