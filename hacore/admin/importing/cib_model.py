"""What the import has found out about a CIB: its primitives, how they depend on each other, and their services.

Each step of :func:`hacore.admin.importing.pacemaker.translate_cib` fills in its part, and uses those of earlier steps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from enum import Enum, auto
from functools import cache
from typing import Literal, TypeAlias

from msgspec import Struct, field

from hacore.admin.importing.cib_document import INFINITY, CibElement, NamedValues, add_scores
from hacore.admin.importing.translation import Translation
from hacore.core.protocol.requests import JSON

CLONE_TAGS = {"clone", "master", "master_slave"}


class ImportedService(Struct, eq=False):
    """A service, its primitives in start order, and its table in the cluster file."""

    sid: str = ""
    members: list[Primitive] = []
    table: dict[str, JSON] = {}

    @property
    def entry(self) -> tuple[str, str]:
        return "services", self.sid


class Primitive(Struct, eq=False):
    """A primitive with what it inherits, or a bundle."""

    id: str
    element: CibElement
    parents: list[CibElement]
    """Its group and its clone, from the inside."""
    meta: NamedValues
    parameters: NamedValues
    name: str
    """The part of its id in hacore after the colon."""
    agent: str = ""
    kind: Literal["ocf", "unit", "drbd", "check", "stonith", "refused"] = "refused"
    config: dict[str, JSON] = {}
    """The settings of its type, or of its node check."""
    attribute: str = ""
    """The node attribute in which a check publishes its result."""
    is_disabled: bool = False
    is_managed: bool = True
    is_critical: bool = True
    fences_if_stuck: bool = False
    stickiness: int = 0
    threshold: int = 0
    """Its migration-threshold; 0 if none is set."""
    priority: int = 0
    memory_mib: int = 0
    cpus: int = 0
    differences: list[tuple[str, str]] = []
    """Codes and texts that wait for its service."""

    # From the status. Nodes have Pacemaker's names here.
    running_on: set[str] = set()
    """The nodes on which it may be active, or for DRBD promoted."""
    is_probed: bool = False
    """Whether it has a history. Otherwise Pacemaker has not looked for it yet, so it may run."""
    doubt: str = ""
    """Why it is perhaps not active after all, so that hacore might start or restart it."""
    failure: str = ""
    """A failed operation in its history, such as ``start on n1``."""

    # From the constraints. Only parts have more than scores.
    scores: list[NodeScore] = []
    allowed: set[str] = set()
    """The nodes on which Pacemaker may run it."""
    companions: set[Primitive] = set()
    """Itself, and all that must share its node."""
    disks: set[Primitive] = set()
    """The storage with which it is colocated, also through other resources. Storage includes itself."""
    needed: set[Primitive] = set()
    """Itself, and all without which Pacemaker stops it."""
    awaited: set[Primitive] = set()
    """Itself, and all without which Pacemaker does not start it."""
    blockers: set[Primitive] = set()
    """Those of ``awaited`` that are disabled or have no node. If there are any, it is stopped."""
    service: ImportedService = field(default_factory=ImportedService)
    held_because: str = ""
    """Why hacore must neither start nor stop it."""

    @property
    def is_part(self) -> bool:
        """Whether it becomes a service, or a member of a group."""
        return self.kind in {"ocf", "unit", "drbd"}

    @property
    def is_promotable(self) -> bool:
        tags = {parent.tag for parent in self.parents} & CLONE_TAGS
        return bool(tags) and (self.meta.read_flag("promotable") or tags != {"clone"})

    def hold(self, reason: str) -> None:
        """Record that hacore must neither start nor stop it. The first reason counts."""
        self.held_because = self.held_because or reason

    def note(self, code: str, text: str) -> None:
        """Keep a difference, which is recorded only if the primitive gets a service."""
        self.differences.append((code, text))

    def differ(
        self, code: str, text: str, affected: Iterable[Primitive] = (), causes: Iterable[Primitive] = ()
    ) -> None:
        """Record a difference of its service. By default, it affects only this primitive."""
        self.element.differ(code, text, self.service.entry, list_ids(affected or [self]), list_ids(causes))


Edge: TypeAlias = tuple[Primitive, Primitive]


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


class CibRelation(Struct):
    element: CibElement
    dependent: Primitive
    bond: Bond
    primary: Primitive


class NodeScore(Struct):
    element: CibElement
    primitive: Primitive
    node: str
    score: int


class Cib(Struct):
    """A CIB during its translation."""

    configuration: CibElement
    result: Translation
    properties: NamedValues
    has_fencing: bool
    is_opt_in: bool
    """Whether a resource runs only on the nodes for which it has a score."""
    nodes: dict[str, str] = {}
    """The name of each cluster node in hacore, by its name in Pacemaker."""
    primitives: list[Primitive] = []
    by_id: dict[str, list[Primitive]] = {}
    """The primitives in each resource."""
    aliases: dict[str, list[str]] = {}
    """The ids of the resources for which each template or tag stands in a constraint."""
    top_ids: list[str] = []
    relations: list[CibRelation] = []
    scores: list[NodeScore] = []
    services: list[ImportedService] = []

    @property
    def parts(self) -> list[Primitive]:
        return [each for each in self.primitives if each.is_part]

    def list_edges(self, *bonds: Bond) -> list[Edge]:
        """Return the dependent and the primary of each relation with one of these bonds."""
        return [(each.dependent, each.primary) for each in self.relations if each.bond in bonds]


def list_ids(primitives: Iterable[Primitive]) -> list[str]:
    return sorted(primitive.id for primitive in primitives)


def join_ids(primitives: Iterable[Primitive]) -> str:
    return ", ".join(list_ids(primitives))


def hold(primitives: Iterable[Primitive], reason: str) -> None:
    for primitive in primitives:
        primitive.hold(reason)


def sum_scores(primitives: Iterable[Primitive], node: str) -> int:
    """Return the score of a node for primitives that stay together, without bans."""
    return add_scores(
        [it.score for each in primitives for it in each.scores if it.node == node and it.score > -INFINITY]
    )


def follow(edges: Iterable[Edge]) -> Callable[[Primitive], set[Primitive]]:
    """Return a function that finds a primitive itself, and all to which edges lead from it. There may be cycles."""
    following = defaultdict(set)
    for source, target in edges:
        following[source].add(target)

    @cache
    def reach(start: Primitive) -> set[Primitive]:
        found = [start]
        for current in found:
            found += following[current].difference(found)
        return set(found)

    return reach
