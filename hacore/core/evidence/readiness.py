"""Whether a standby is ready to take over a service: what drivers require, what nodes find, and the verdict.

Only ``hacore drill`` uses this verdict. Placement and safety do not depend on it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple, TypeAlias

from msgspec import Struct

RequirementKind: TypeAlias = Literal["file", "path", "program", "secret", "device", "user", "value", "provided"]


class Requirement(NamedTuple):
    """Something that a service uses on its node. The kind determines what is compared between nodes.

    ``file``: the content of a file, or of all files in a directory. ``path``: only that it exists. ``program``: that it
    is executable, and the content of a script. ``secret``: the content. ``device``: size and id. ``user``: the numbers
    of user and group. ``value``: the field ``value``. ``provided``: nothing at or below this path, because the service
    itself mounts or activates it.
    """

    kind: RequirementKind
    name: str
    is_certain: bool = False
    """Whether each start needs it. Otherwise a standby needs it only if the active node has it."""
    value: str = ""


Readiness: TypeAlias = Literal["excluded", "no_answer", "not_ready", "differs", "unverified", "ready"]
_WORST_FIRST: tuple[Readiness, ...] = ("excluded", "no_answer", "not_ready", "differs", "unverified", "ready")


class NodeRemark(Struct, frozen=True):
    """One result about a node, and the best verdict that the node can get with it."""

    verdict: Readiness
    text: str


class Fingerprint(Struct, frozen=True):
    """What a node has found of a requirement. ``value`` may be the digest of a secret, so never store or show it."""

    kind: RequirementKind
    value: str


class PartInventory(Struct):
    """The findings of one node about a service that is no group, or about one part of a group."""

    found: dict[str, Fingerprint] = {}
    """By name: the requirements that the node has."""
    reported: set[str] = set()
    """The requirements that have a remark instead."""
    absent: set[str] = set()
    """The requirements that the node lacks, and that are not certain."""
    is_complete: bool = False
    """Whether the driver has listed all requirements."""
    is_needed: bool = True
    """False for an optional or stopped member."""
    remarks: list[NodeRemark] = []
    risks: list[str] = []
    """Of the active node: the data that a failover would leave behind."""


Inventory: TypeAlias = dict[str, PartInventory]


def judge_readiness(remarks: Iterable[NodeRemark]) -> Readiness:
    """Return the worst verdict of the remarks."""
    verdicts = {remark.verdict for remark in remarks}
    return next((verdict for verdict in _WORST_FIRST if verdict in verdicts), "ready")


def compare_inventories(standby: Inventory, active: Inventory, active_node: str) -> Iterator[NodeRemark]:
    """Yield the standby's own remarks, and its differences. ``active`` is empty if that node has not answered."""
    for sid in {**active, **standby}:
        own, other = standby.get(sid), active.get(sid, PartInventory())
        if own is None:
            yield NodeRemark("unverified", f"{sid}: the node has not examined it")
            continue
        for remark in (*own.remarks, *_compare_parts(sid, own, other, active_node)):
            is_tolerated = remark.verdict == "not_ready" and not own.is_needed
            yield NodeRemark("differs", f"{remark.text}; the group would run without it") if is_tolerated else remark


def _compare_parts(sid: str, own: PartInventory, other: PartInventory, active_node: str) -> Iterator[NodeRemark]:
    if not own.is_complete:  # its remarks have the reason
        return
    if not other.is_complete:
        reason = other.remarks[0].text.removeprefix(f"{sid}: ") if other.remarks else "no answer"
        yield NodeRemark("unverified", f"{sid}: not compared with {active_node}: {reason}")
        return
    for name in sorted({*own.found, *other.found, *other.reported} - own.reported):
        here, there = own.found.get(name), other.found.get(name)
        if name in other.reported:
            yield NodeRemark("unverified", f"{sid}: {name} is not compared, because {active_node} cannot read it")
        elif there and not here and name not in own.absent:
            yield NodeRemark("differs", f"{sid}: {name} is missing or unused, but {active_node} has it")
        elif there and not here:
            verdict: Readiness = "not_ready" if there.kind in {"program", "user"} else "differs"
            yield NodeRemark(verdict, f"{sid}: {name} is missing, but {active_node} has it")
        elif here and not there and here.kind == "file":
            yield NodeRemark("differs", f"{sid}: {name} exists, but is missing or unused on {active_node}")
        elif here and there and here != there:
            yield NodeRemark("differs", f"{sid}: {name} differs from that on {active_node}")
