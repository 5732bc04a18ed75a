"""The protocol's tables, one per module, and here the facts and actions that more than one of them uses.

:mod:`hacore.core.protocol.table` defines what a table is, and :mod:`hacore.core.protocol.catalog` lists all tables.
"""

from __future__ import annotations

from hacore.core.protocol.table import Action, Fact, FactSource, Scope

QUORATE = Fact("QUORATE", FactSource.READ, "The store answered this state's read of the documents in time.")
GRANTED = Fact("GRANTED", FactSource.LOCAL, "The store has confirmed the transaction that was just requested.")

RESTART_REQUESTED = Fact(
    "RESTART_REQUESTED",
    FactSource.LOCAL,
    "The init system has asked this daemon to restart, and not to shut down: services must keep running.",
)
SHUTDOWN_REQUESTED = Fact(
    "SHUTDOWN_REQUESTED", FactSource.LOCAL, "The node is shutting down, so services cannot stay on it."
)

FENCED = Fact("FENCED", FactSource.READ, "The node's lock is held for fencing.")
MAINTENANCE_REQUESTED = Fact(
    "MAINTENANCE_REQUESTED", FactSource.READ, "The manager status requests maintenance for the node."
)
SERVICES_MAY_HAVE_MOVED = Fact(
    "SERVICES_MAY_HAVE_MOVED", FactSource.READ, "The disarm's mode is ignore: operators may have moved services."
)

HEARTBEAT = Action(
    "HEARTBEAT",
    Scope.STORE,
    "Rewrite the node's heartbeat document, so that other nodes see it change. An LRM also reports whether new "
    "services of other nodes run here. Without such a report, the heartbeat that came with its renewal is enough. A "
    "CRM whose node shuts down announces that, and then writes heartbeats only while no other node stays.",
)
