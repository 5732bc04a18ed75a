"""Explain what a master has decided whose trace is missing, from the manager status that other nodes have read.

On separate machines, that is the usual case: each has only its own traces.
"""

from __future__ import annotations

from collections.abc import Iterator

from hacore.trace.explain.wording import Evidence, evidence
from hacore.trace.history import History, Sighting

CAUSE_BY_STATE = {
    "fence": "{node} was fenced",
    "recovery": "{node} was fenced",
    "migrate": "it was migrated",
    "relocate": "it was relocated",
    "request_start_balance": "it was started on a better node",
}
"""By the state of a service just before it gets another node."""


def find_seen_moves(history: History, sid: str) -> Iterator[Evidence]:
    """Yield the moves of a service that the traces show only as a changed record."""
    for sighting in history.sightings:
        old, new = (status.get("services", {}).get(sid) for status in (sighting.before, sighting.after))
        if old and new and old["node"] != new["node"]:
            cause = CAUSE_BY_STATE.get(old["state"].partition(".")[0], "").format(node=old["node"])
            text = f"{sid} moved from {old['node']} to {new['node']}" + (f": {cause}" if cause else "")
            yield evidence(sighting.moment, f"{text}. {_name_missing_trace(sighting)}")


def find_seen_fencings(history: History, node: str) -> Iterator[Evidence]:
    """Yield the fencings of a node that the traces show only as its changed state."""
    for sighting in history.sightings:
        old, new = (status.get("nodes", {}).get(node) for status in (sighting.before, sighting.after))
        if new == "fence" != old:
            own = "" if node in history.nodes else f" What failed on {node} is in its own trace, which is missing, too."
            yield evidence(sighting.moment, f"{node} was fenced. {_name_missing_trace(sighting)}{own}")


def _name_missing_trace(sighting: Sighting) -> str:
    master = sighting.after.get("master", "another node")
    return (
        f"The reasons are in the trace of the master on {master}, which is missing: run this command there, or add "
        f"that trace with --trace."
    )
