"""Find the steps of a ground model that commute: neither changes a slot that the other reads or changes."""

from __future__ import annotations

from collections import defaultdict
from functools import cache

from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance


def list_commuting_steps(ground: GroundModel) -> list[int]:
    """Return for each instance those with a higher number with which it commutes, as the bits of a number."""
    used = [_list_used_slots(step) for step in ground.instances]
    users: dict[int, int] = defaultdict(int)
    writers: dict[int, int] = defaultdict(int)
    for step in ground.instances:
        for slot in used[step.number]:
            users[slot] |= 1 << step.number
        for slot in step.updates:
            writers[slot] |= 1 << step.number
    commuting = []
    for step in ground.instances:
        higher = (1 << len(ground.instances)) - (2 << step.number)
        for slot in used[step.number]:
            higher &= ~users[slot] if slot in step.updates else ~writers[slot]
        commuting.append(higher)
    return commuting


def _list_used_slots(step: Instance) -> frozenset[int]:
    return _list_read_slots(step.guard).union(step.updates, *map(_list_read_slots, step.updates.values()))


@cache
def _list_read_slots(expr: Expr) -> frozenset[int]:
    return frozenset(expr.args) if expr.op == "var" else frozenset[int]().union(*map(_list_read_slots, expr.parts))
