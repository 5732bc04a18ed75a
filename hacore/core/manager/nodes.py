"""The node table's facts and actions, and the order in which nodes are marked and fenced."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator

from msgspec import Struct

from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import FENCED, MAINTENANCE_REQUESTED
from hacore.core.protocol.tables import node_table as table
from hacore.interlock.locks import agent_lock_key


class NodeStep(Struct, frozen=True):
    """One node in one round, and the nodes for whose fencing services are waiting."""

    round_state: RoundState
    node: str
    nodes_to_fence: Collection[str]


FACTS: dict[Fact, Callable[[NodeStep], bool]] = {
    table.ONLINE: lambda case: case.node in case.round_state.observations.online,
    table.MEMBER: lambda case: case.node in case.round_state.node_names,
    table.ABSENCE_TIMEOUT: lambda case: case.node in case.round_state.observations.gone_long,
    table.LRM_MAINTENANCE: lambda case: case.round_state.lrm(case.node).mode == "maintenance",
    table.LRM_LEAVING: lambda case: case.round_state.lrm(case.node).mode in {"shutdown", "restart"},
    MAINTENANCE_REQUESTED: lambda case: case.node in case.round_state.status.maintenance,
    table.SERVICES_IN_FENCE: lambda case: case.node in case.nodes_to_fence,
    table.BLOCKS_START: lambda case: case.node in _find_blocking_nodes(case.round_state),
    FENCED: lambda case: case.node in case.round_state.fenced,
}

ACTIONS: dict[Action, Callable[[NodeStep], None]] = {
    table.FREE_LOCK: lambda case: case.round_state.released_nodes.append(case.node),
}


def _nodes_to_fence(round_state: RoundState) -> list[str]:
    """The nodes for whose fencing services are waiting, in the order of the services.

    Records of services that are no longer configured do not count. They take no steps, so they would stay in ``fence``,
    and their node would be fenced again and again.
    """
    waiting = sorted(
        (sid, record.node)
        for sid, record in round_state.records.items()
        if record.state == "fence" and sid in round_state.resources
    )
    return list(dict.fromkeys(node for _, node in waiting))


def _find_blocking_nodes(round_state: RoundState) -> set[str]:
    """The lost nodes whose owner records keep services from starting elsewhere."""
    return {
        node
        for sid, node in round_state.observations.lost_owners.items()
        if (record := round_state.records.get(sid)) and record.state == "started" and record.node != node
    }


def step_all(round_state: RoundState) -> None:
    """Take one step with every node, online nodes first. Nodes that must be marked are left to :func:`mark_nodes`."""
    nodes_to_fence = _nodes_to_fence(round_state)
    for node in sorted(
        round_state.node_names | set(round_state.status.nodes),
        key=lambda node: (node not in round_state.observations.online, node),
    ):
        if node not in nodes_to_fence or round_state.node_state(node) == "fence":
            _step(NodeStep(round_state, node, nodes_to_fence))


def mark_nodes(round_state: RoundState) -> bool:
    """Mark the nodes for whose fencing services are waiting, in the order of the services.

    Stops at the first node whose lock can be taken, and returns True if there is one: fencing it takes precedence over
    all other steps.
    """
    nodes_to_fence = _nodes_to_fence(round_state)
    fenceable = round_state.observations.expired | round_state.observations.powered_off | round_state.fenced
    for node in nodes_to_fence:
        if round_state.node_state(node) != "fence":
            _step(NodeStep(round_state, node, nodes_to_fence))
        if round_state.node_state(node) == "fence" and node in fenceable:
            return True
    return next_to_fence(round_state) != ""


def next_to_fence(round_state: RoundState) -> str:
    """A marked node whose lock may be taken, preferably one for which a service is waiting; "" if there is none."""
    fenceable = round_state.observations.expired | round_state.observations.powered_off
    return next((node for node in _unfenced_nodes(round_state) if node in fenceable), "")


def next_to_power_off(round_state: RoundState) -> str:
    """A node that must be powered off, preferably one for which a service is waiting; "" if there is none."""
    observations = round_state.observations
    candidates = round_state.settings.fencing.keys() - observations.power_off_requested - {round_state.own_node}
    marked = (node for node in _unfenced_nodes(round_state) if node not in observations.expired)
    due = (node for node in (*marked, *_overdue_nodes(round_state)) if node in candidates)
    return next((node for node in due if _is_power_off_needed(round_state, node)), "")


def _is_power_off_needed(round_state: RoundState, node: str) -> bool:
    """Whether the node has a fault, or an operator or a service that should run waits for its fencing."""
    # A silent node may be booting, with hacore behind a slow unit. Once hacore runs there, the old lock can expire.
    has_booted = not is_from_this_boot(round_state.snapshot, agent_lock_key(node), node)
    may_be_booting = has_booted or node in round_state.observations.lost
    if not may_be_booting or round_state.status.get_power_state(node) == "commanded":
        return True
    records = round_state.records.values()
    if not has_booted and any(record.node == node and record.needs_power_off for record in records):
        return True  # its unguarded services may still run, also those that should stop
    return any(
        round_state.resources[sid].state == "started"
        for sid, record in round_state.records.items()
        # A new service starts only when the locks of all lost nodes have ended.
        if sid in round_state.resources and (node in {record.node, record.target} or record.state == "new")
    )


def _overdue_nodes(round_state: RoundState) -> list[str]:
    """The nodes that do not return, and whose unguarded services may still run."""
    if round_state.status.is_disarming():
        return []
    unguarded = {record.node for record in round_state.records.values() if record.needs_power_off}
    return sorted(unguarded & round_state.observations.overdue)


def _unfenced_nodes(round_state: RoundState) -> Iterator[str]:
    """The marked nodes that are not yet fenced, first those for which services are waiting."""
    for node in (*_nodes_to_fence(round_state), *sorted(round_state.status.nodes)):
        if round_state.node_state(node) == "fence" and node not in round_state.fenced:
            yield node


def _step(case: NodeStep) -> None:
    round_state = case.round_state
    node = case.node
    old = round_state.node_state(node)
    compiled = round_state.tables["node"]
    match = compiled.find(old, case)
    row = match.row
    if row.target != old or row.do:
        round_state.add_decision(match, node)
    for action in row.do:
        compiled.actions[action](case)
    if row.target != round_state.status.nodes.get(node):
        round_state.invalidate_nodes()
    round_state.status.nodes[node] = row.target
    if row.target != old:
        _count_failure(round_state, node, old, row.target)
        _report_change(round_state, node, old, row.target)


def _count_failure(round_state: RoundState, node: str, old: str, new: str) -> None:
    """Count each outage once. Fencing alone would miss some, because a node without services is not fenced."""
    if node in round_state.observations.departed:
        return
    is_counted = "" in round_state.status.failures.get(node, {})
    if (old == "online" and new in {"unknown", "fence"}) or (old == "fence" and not is_counted):
        round_state.add_failure(node)


def _report_change(round_state: RoundState, node: str, old: str, new: str) -> None:
    round_state.add_event("node_state", node=node, **{"from": old, "to": new})
    if new == "fence":
        round_state.add_event("fence_started", node=node)
    elif old == "fence":
        round_state.add_event("fence_done", node=node)
    elif new == "removed":
        del round_state.status.nodes[node]
        round_state.add_event("node_removed", node=node)
