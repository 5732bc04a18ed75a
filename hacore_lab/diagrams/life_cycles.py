"""The normal life cycle of each table, and the choice of the arrows for an overview.

Which steps are normal cannot be derived from a table, so they are listed here. The lists only choose among the arrows
that a table has: whatever a variant adds or removes, its overview has no false dead end.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Mapping
from itertools import pairwise
from typing import TypeAlias

from hacore.core.protocol.table import Table

Arrow: TypeAlias = tuple[str, str]
"""A source and a target."""

LIFE_CYCLES = {
    "crm": ["wait_for_quorum standby master exited"],
    "lrm": ["wait_for_agent_lock active exited", "active wait_for_agent_lock"],
    "gate": ["settled due ready working due settled"],
    "service": ["new started request_stop stopped request_start started"],
    "node": ["unknown online unknown gone removed"],
    "disarm": ["armed deferred disarming disarmed armed"],
    "power": ["on off switched_on on"],
    "worker": ["begin starting success", "begin stopping success", "begin moving success"],
    "part": ["unknown stopped launching starting running stopping stopped"],
    "copy": ["searching found stopping searching"],
    "replica": ["begin done", "begin inspecting recording answered done", "begin claiming answered"],
    "takeover": ["watching suspecting held switched watching forced confirmed closing watching"],
    "watchdog": ["closed opening armed closing closed"],
    "lease": ["unknown clear guarding clear"],
    "lock": ["free held free"],
    "owner": ["absent frozen guarded free guarded"],
    "hold": ["free taken free"],
}
"""By table: sequences of states."""

DETOURS = {
    "service": [
        "started fence recovery started",
        "started relocate started",
        "started migrate new",
        "started freeze started",
        "request_start request_start_balance started",
        "request_stop error request_stop",
    ],
    "worker": ["begin success", "begin repairing success", "begin cleaning starting"],
    "part": ["launching failed", "running failed stopping stuck stopping", "running unknown"],
    "takeover": ["watching stopped recovering watching", "watching recovering"],
}
"""The usual ways to the other states and back, for the tables whose overviews leave out arrows."""

MAX_ARROWS = 16
"""More arrows than this make a tangle."""


def list_arrows(table: Table, paths: Mapping[str, list[str]], boxes: Mapping[str, str]) -> list[Arrow]:
    """Return the arrows along a table's paths. ``boxes`` names the box of each phase that has none of its own."""
    steps = (step for path in paths.get(table.name, ()) for step in pairwise(path.split()))
    return [(boxes.get(source, source), boxes.get(target, target)) for source, target in steps]


def thin_out(arrows: Collection[Arrow], needed: Container[Arrow]) -> list[Arrow]:
    """Of too many arrows, drop each that is not needed, provided that other arrows still lead to its target.

    So one state can be reached from another in the picture exactly if it can in the table.
    """
    kept = list(arrows)
    if len(arrows) > MAX_ARROWS:
        for arrow in arrows:
            others = [other for other in kept if other != arrow]
            if arrow not in needed and _can_reach(others, *arrow):
                kept = others
    return kept


def _can_reach(arrows: Collection[Arrow], source: str, target: str) -> bool:
    reached = {source}
    while new := {end for start, end in arrows if start in reached} - reached:
        reached |= new
    return target in reached
