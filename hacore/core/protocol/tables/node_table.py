"""The node table: the state that the master keeps for each node.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, State, Table
from hacore.core.protocol.tables import FENCED, MAINTENANCE_REQUESTED

THEORY = """
The master keeps one state per node. A node is *online* while its heartbeat document keeps changing, measured on the
master's own clock. Losing a node does not trigger fencing by itself. Only when one of its services has waited longer
than the offline delay, or its devices report it off, does the service table request a fence, and the node is marked.
A lost node is also marked if a service has left it without fencing, but the owner record has stayed.

An operator's request for maintenance lasts until it is withdrawn, whether or not the node is online.

A mark is removed in one way only: the node's lock is held for fencing. The node is then ``unknown`` until it is online
again, and its lock is freed in the same transaction, so that its LRM may take it when it returns.
"""

ONLINE = read_fact(
    "ONLINE",
    "The node's heartbeat has changed recently, on the master's clock, and announces no departure. Its devices have "
    "not reported it off since.",
)
MEMBER = read_fact("MEMBER", "The node belongs to the cluster.")
ABSENCE_TIMEOUT = read_fact(
    "ABSENCE_TIMEOUT", "The node's heartbeat has not changed for an hour, on the master's clock."
)
LRM_MAINTENANCE = read_fact("LRM_MAINTENANCE", "The node's LRM has published mode maintenance.")
LRM_LEAVING = read_fact("LRM_LEAVING", "The node's LRM has published mode shutdown or restart.")
SERVICES_IN_FENCE = read_fact("SERVICES_IN_FENCE", "A service of the node is in state fence.")
BLOCKS_START = read_fact(
    "BLOCKS_START", "The node is lost, and has the guarded owner record of a service that should run on another node."
)

DRAINED = MAINTENANCE_REQUESTED | LRM_MAINTENANCE
"""The node must get no services: on an operator's request, or because its LRM moves them away before a shutdown."""

FREE_LOCK = local_action("FREE_LOCK", "Free the node's lock, and keep its token.")

NODE = Table(
    "node",
    THEORY,
    (
        *make_states(
            {
                "unknown": "Not seen online.",
                "online": "Seen online: services may be placed on it.",
                "maintenance": "Seen online, but its services move away, and return afterwards.",
                "fence": "Marked for fencing: its LRM must not renew its lock, and the master waits for that lock.",
                "gone": "No longer a member of the cluster.",
            }
        ),
        State("removed", "Deleted from the manager status.", final=True),
    ),
    (
        state_row(
            "node.unknown.fence",
            SERVICES_IN_FENCE & ~FENCED,
            "fence",
            why="the node is marked before its lock is taken",
        ),
        state_row("node.unknown.maintenance", ONLINE & DRAINED, "maintenance", why="a reboot ends no maintenance"),
        state_row("node.unknown.online", ONLINE, "online"),
        state_row("node.unknown.free_record", BLOCKS_START & ~FENCED, "fence", why="only its fencing frees the record"),
        state_row("node.unknown.gone", ~MEMBER, "gone"),
        state_row("node.unknown.wait", ALWAYS, "unknown"),
        state_row("node.online.fence", SERVICES_IN_FENCE & ~FENCED, "fence"),
        state_row("node.online.maintenance", ONLINE & DRAINED, "maintenance"),
        state_row("node.online.lost", ~ONLINE, "unknown"),
        state_row("node.online.stay", ALWAYS, "online"),
        state_row("node.maintenance.fence", SERVICES_IN_FENCE & ~FENCED, "fence"),
        state_row(
            "node.maintenance.back",
            ONLINE & ~DRAINED & ~LRM_LEAVING,
            "online",
            why="after a drain that has failed, services must not return to a node that is still shutting down",
        ),
        state_row("node.maintenance.lost", ~ONLINE, "unknown", why="a dead LRM keeps its last mode"),
        state_row("node.maintenance.stay", ALWAYS, "maintenance"),
        state_row("node.fence.done", FENCED, "unknown", FREE_LOCK, why="the evidence of fencing is used once"),
        state_row("node.fence.wait", ALWAYS, "fence"),
        state_row("node.gone.fence", SERVICES_IN_FENCE & ~FENCED, "fence"),
        state_row("node.gone.online", ONLINE & MEMBER, "online"),
        state_row("node.gone.forget", ABSENCE_TIMEOUT & ~MEMBER, "removed"),
        state_row("node.gone.stay", ALWAYS, "gone"),
    ),
)
