"""The main path of each table, and the choice and order of what its overview shows.

Which steps matter most cannot be derived from a table, so they are listed here. The lists only choose among the arrows
that a table has: whatever a variant adds or removes, its overview has no false dead end.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Container
from itertools import pairwise
from typing import NamedTuple, TypeAlias

from hacore.core.protocol.table import Table
from model_check.report.changed_rows import find_new_names

Arrow: TypeAlias = tuple[str, str]
"""A source and a target."""


class Outline(NamedTuple):
    """What happens on a table's main path, and the order of the states in its overview."""

    title: str
    states: str
    """From left to right. Those in brackets are off the main path; the others are on it, and may occur twice."""


OUTLINES = {
    "crm": Outline(
        "a standby becomes master, until it is cut off",
        "wait_for_quorum standby master lost_manager_lock (exited)",
    ),
    "lrm": Outline(
        "a node loses its lock, and ends its services",
        "wait_for_agent_lock active (maintenance) lost_agent_lock (exited) wait_for_agent_lock",
    ),
    "gate": Outline("a service gets a job", "settled due (blocked delayed held) ready working due"),
    "service": Outline(
        "a failover, from the loss of a node to the start on another one",
        "started (migrate new relocate freeze request_stop error stopped) fence recovery "
        "(request_start_balance request_start) started",
    ),
    "node": Outline(
        "a node fails, is fenced, and returns", "online unknown (maintenance gone removed) fence unknown online"
    ),
    "disarm": Outline("the cluster is disarmed, and armed again", "armed deferred disarming disarmed armed"),
    "power": Outline("a lost node is switched off, and on again", "on off (commanded kept_off) switched_on on"),
    "worker": Outline(
        "a service is started",
        "begin (wrong_node ignored repairing cleaning stopping moving sending held down stuck) starting "
        "(undoing busy unknown retry failed) success",
    ),
    "part": Outline(
        "a part is started and stopped", "(unknown) stopped launching starting running stopping (failed stuck) stopped"
    ),
    "copy": Outline("a second copy is found and stopped", "searching found stopping searching"),
    "replica": Outline(
        "a check updates the record", "begin inspecting recording (claiming refused) answered done (again)"
    ),
    "takeover": Outline(
        "the peer fails, and this machine continues alone",
        "watching (alone stopped recovering leaving forgotten copied) suspecting (departed removed following) "
        "held switched (closing confirmed) watching forced",
    ),
    "watchdog": Outline("a deadline passes, so the node is reset", "closed opening armed (closing) expired"),
    "lease": Outline("a node that is cut off kills its services", "(unknown resumed) clear guarding killing clear"),
    "lock": Outline("the master takes the lock of a lost node", "free held fencing free"),
    "owner": Outline("a failover gives the service to another node", "(absent frozen) guarded free guarded"),
    "hold": Outline("a service uses an address or a disk", "free taken free"),
}
"""By table. The main path is the table's part in a failover, or else its ordinary life cycle."""

DETOURS = {
    "service": [
        "new started request_stop stopped request_start started",
        "started relocate started",
        "started migrate new",
        "started freeze started",
        "request_start request_start_balance started",
        "request_stop error request_stop",
    ],
    "worker": [
        "begin stopping success",
        "begin moving success",
        "begin success",
        "begin repairing success",
        "begin cleaning starting",
    ],
    "part": ["unknown stopped", "launching failed", "running failed stopping stuck stopping", "running unknown"],
    "takeover": ["forced confirmed closing watching", "watching stopped recovering watching", "watching recovering"],
}
"""The usual ways to the other states and back, for the tables whose overviews leave out arrows."""

MAX_ARROWS = 16
"""More arrows than this make a tangle."""


def list_main_states(table: Table) -> list[str]:
    """Return the states of the main path as it is listed. A table that hacore lacks has none."""
    return re.sub(r"\(.*?\)", "", _get_outlined_states(table)).split()


def list_outlined_states(table: Table) -> list[str]:
    """Return all states as they are listed, from left to right."""
    return re.findall(r"\w+", _get_outlined_states(table))


def list_usual_arrows(table: Table) -> list[Arrow]:
    """Return the arrows along the main path and the detours, as they are listed."""
    paths = [list_main_states(table), *map(str.split, DETOURS.get(table.name, ()))]
    return [arrow for path in paths for arrow in pairwise(path)]


def trace_main_path(table: Table, arrows: Collection[Arrow]) -> list[str]:
    """Return the states of the main path, with those that a variant has put between two of them.

    The path ends early if a variant has no such way to its next state.
    """
    listed = list_main_states(table)
    new_states = [state.name for state in table.states if state in find_new_names(table)]
    path = [state for state in listed[:1] if state in table.states_by_name]
    for source, target in pairwise(listed):
        ways = [[source]]
        for way in ways:  # the list grows meanwhile, so shorter ways come first
            if (way[-1], target) in arrows:
                path += [*way[1:], target]
                break
            ways += [[*way, state] for state in new_states if (way[-1], state) in arrows and state not in way]
        else:
            break
    return path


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


def _get_outlined_states(table: Table) -> str:
    return OUTLINES[table.name].states if table.name in OUTLINES else ""


def _can_reach(arrows: Collection[Arrow], source: str, target: str) -> bool:
    reached = {source}
    while new := {end for start, end in arrows if start in reached} - reached:
        reached |= new
    return target in reached
