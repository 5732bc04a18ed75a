"""Explain to operators which services lack memory: see :mod:`hacore.manager.placement.room`."""

from __future__ import annotations

from collections import Counter

from hacore.manager.placement.room import find_occupied
from hacore.manager.round_state import NodeObservations, RoundState
from hacore.protocol.requests import Snapshot


def read_memory(snapshot: Snapshot) -> dict[str, tuple[int | None, int]]:
    """Return the limit of each node, and the memory of the started services on it. Raises DocumentError."""
    view = RoundState.from_snapshot("", snapshot, NodeObservations())
    budget, used = view.budget, Counter[str]()
    for sid in budget.wanted & view.status.services.keys():
        if (record := view.status.services[sid]).state != "request_stop":
            used.update(dict.fromkeys(find_occupied(record), budget.memory[sid]))
    return {node: (budget.limits.get(node), used[node]) for node in view.lrms}


def find_shortages(snapshot: Snapshot) -> dict[str, str]:
    """Return the services that cannot start or leave their node for lack of room, and why. Raises DocumentError."""
    view, shortages = RoundState.from_snapshot("", snapshot, NodeObservations()), {}
    for sid in sorted(view.budget.wanted & view.status.services.keys()):
        record, placement = view.status.services[sid], view.placement
        is_reachable = view.node_state(record.node) in {"online", "maintenance"}
        must_leave = record.state == "started" and is_reachable and not placement.can_stay(sid, record.node)
        if must_leave or record.state in {"recovery", "request_start"}:
            nodes = placement.available_nodes(sid) or ([record.node] if record.state == "request_start" else [])
            shortages[sid] = placement.room.explain_shortage(sid, nodes)
    return {sid: shortage for sid, shortage in shortages.items() if shortage}


def explain_shortage(snapshot: Snapshot, sid: str, node: str) -> str:
    """Return why the node has no room for the service; "" if it has. Raises DocumentError."""
    return RoundState.from_snapshot("", snapshot, NodeObservations()).placement.room.explain_shortage(sid, [node])
