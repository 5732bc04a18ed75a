"""Short forms of the rules for placement."""

from string import ascii_lowercase
from typing import Any

from hacore.core.documents.rules import NodeAffinity, ResourceAffinity, Rule


def sids_of(letters: str) -> list[str]:
    return [f"vm:{letter}" for letter in letters]


def keep_together(letters: str, **more: Any) -> ResourceAffinity:
    return ResourceAffinity(sids_of(letters), "positive", **more)


def keep_apart(letters: str, **more: Any) -> ResourceAffinity:
    return ResourceAffinity(sids_of(letters), "negative", **more)


def keep_on(letters: str, nodes: str, **more: Any) -> NodeAffinity:
    """Services on nodes, all of priority 0, or ``n1=2 n2=1``."""
    priorities = (each.partition("=") for each in nodes.split())
    return NodeAffinity(sids_of(letters), {node: int(number or 0) for node, _, number in priorities}, **more)


def name_rules(*rules: Rule) -> dict[str, Rule]:
    """Call the rules a, b, c and so on."""
    return dict(zip(ascii_lowercase, rules, strict=False))
