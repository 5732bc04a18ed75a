"""The protocol's tables, one per module, and here the facts and actions that more than one of them uses.

:mod:`hacore.core.protocol.table` defines what a table is, :mod:`hacore.core.protocol.notation` how to read its rows,
and :mod:`hacore.core.protocol.catalog` lists all tables.
"""

from __future__ import annotations

from hacore.core.protocol.notation import local_fact, read_fact, store_action

INACTIVE_STATES = ("stopped", "freeze", "request_start", "recovery")
"""The states of a service in which nothing runs that must be guarded."""
UNFREEZABLE_STATES = ("new", "error", "migrate", "relocate", "request_start_balance", "fence", "recovery")
"""The states of a service in which the master does not freeze it."""

QUORATE = read_fact("QUORATE", "The store answered this state's read of the documents in time.")
GRANTED = local_fact("GRANTED", "The store has confirmed the transaction that was just requested.")

RESTART_REQUESTED = local_fact(
    "RESTART_REQUESTED",
    "The init system has asked this daemon to restart, and not to shut down: services must keep running.",
)
SHUTDOWN_REQUESTED = local_fact("SHUTDOWN_REQUESTED", "The node is shutting down, so services cannot stay on it.")

FENCED = read_fact("FENCED", "The node's lock is held for fencing.")
MAINTENANCE_REQUESTED = read_fact("MAINTENANCE_REQUESTED", "The manager status requests maintenance for the node.")
SERVICES_MAY_HAVE_MOVED = read_fact(
    "SERVICES_MAY_HAVE_MOVED", "The disarm's mode is ignore: operators may have moved services."
)

HEARTBEAT = store_action(
    "HEARTBEAT",
    "Rewrite the node's heartbeat document, so that other nodes see it change. An LRM also reports whether new "
    "services of other nodes run here. Without such a report, the heartbeat that came with its renewal is enough, "
    "also for the node's CRM. A CRM whose node shuts down announces that, and then writes heartbeats only while no "
    "other node stays.",
)
