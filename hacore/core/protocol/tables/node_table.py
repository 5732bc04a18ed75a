"""The node table: the state that the master keeps for each node.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from hacore.core.protocol.tables import FENCED, MAINTENANCE_REQUESTED

THEORY = """
The master keeps one state per node. A node is *online* while its heartbeat document keeps changing, measured on the
master's own clock. Losing a node does not trigger fencing by itself. Only when one of its services has waited longer
than the offline delay does the service table request a fence, and the node is marked.

An operator's request for maintenance lasts until it is withdrawn, whether or not the node is online.

A mark is removed in one way only: the node's lock is held for fencing. The node is then ``unknown`` until it is online
again, and its lock is freed in the same transaction, so that its LRM may take it when it returns.
"""

ONLINE = Fact(
    "ONLINE",
    FactSource.READ,
    "The node's heartbeat has changed recently, on the master's clock, and announces no departure.",
)
MEMBER = Fact("MEMBER", FactSource.READ, "The node belongs to the cluster.")
ABSENCE_TIMEOUT = Fact(
    "ABSENCE_TIMEOUT", FactSource.READ, "The node's heartbeat has not changed for an hour, on the master's clock."
)
LRM_MAINTENANCE = Fact("LRM_MAINTENANCE", FactSource.READ, "The node's LRM has published mode maintenance.")
LRM_LEAVING = Fact("LRM_LEAVING", FactSource.READ, "The node's LRM has published mode shutdown or restart.")
SERVICES_IN_FENCE = Fact("SERVICES_IN_FENCE", FactSource.READ, "A service of the node is in state fence.")

DRAINED = MAINTENANCE_REQUESTED | LRM_MAINTENANCE
"""The node must get no services: on an operator's request, or because its LRM moves them away before a shutdown."""

FREE_LOCK = Action("FREE_LOCK", Scope.LOCAL, "Free the node's lock, and keep its token.")

NODE = Table(
    "node",
    THEORY,
    (
        State("unknown", "Not seen online."),
        State("online", "Seen online: services may be placed on it."),
        State("maintenance", "Seen online, but its services move away, and return afterwards."),
        State("fence", "Marked for fencing: its LRM must not renew its lock, and the master waits for that lock."),
        State("gone", "No longer a member of the cluster."),
        State("removed", "Deleted from the manager status.", final=True),
    ),
    (
        Row(
            "node.unknown.fence",
            "unknown",
            SERVICES_IN_FENCE & ~FENCED,
            "fence",
            why="the node is marked before its lock is taken",
        ),
        Row("node.unknown.maintenance", "unknown", ONLINE & DRAINED, "maintenance", why="a reboot ends no maintenance"),
        Row("node.unknown.online", "unknown", ONLINE, "online"),
        Row("node.unknown.gone", "unknown", ~MEMBER, "gone"),
        Row("node.unknown.wait", "unknown", ALWAYS, "unknown"),
        Row("node.online.fence", "online", SERVICES_IN_FENCE & ~FENCED, "fence"),
        Row("node.online.maintenance", "online", ONLINE & DRAINED, "maintenance"),
        Row("node.online.lost", "online", ~ONLINE, "unknown"),
        Row("node.online.stay", "online", ALWAYS, "online"),
        Row("node.maintenance.fence", "maintenance", SERVICES_IN_FENCE & ~FENCED, "fence"),
        Row(
            "node.maintenance.back",
            "maintenance",
            ONLINE & ~DRAINED & ~LRM_LEAVING,
            "online",
            why="after a drain that has failed, services must not return to a node that is still shutting down",
        ),
        Row("node.maintenance.lost", "maintenance", ~ONLINE, "unknown", why="a dead LRM keeps its last mode"),
        Row("node.maintenance.stay", "maintenance", ALWAYS, "maintenance"),
        Row("node.fence.done", "fence", FENCED, "unknown", do=(FREE_LOCK,), why="the evidence of fencing is used once"),
        Row("node.fence.wait", "fence", ALWAYS, "fence"),
        Row("node.gone.fence", "gone", SERVICES_IN_FENCE & ~FENCED, "fence"),
        Row("node.gone.online", "gone", ONLINE & MEMBER, "online"),
        Row("node.gone.forget", "gone", ABSENCE_TIMEOUT & ~MEMBER, "removed"),
        Row("node.gone.stay", "gone", ALWAYS, "gone"),
    ),
)
