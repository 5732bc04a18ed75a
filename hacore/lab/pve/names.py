"""Facts and actions that only the Proxmox VE HA variant of the tables uses: see :mod:`hacore.lab.pve`."""

from __future__ import annotations

from hacore.protocol.table import Action, Fact, FactSource, Scope

RECORDS_ACTIVE = Fact(
    "RECORDS_ACTIVE",
    FactSource.LOCAL,
    "According to the last successful read, however old, a record whose node or target is this node is in a state "
    "other than stopped, freeze, request_start and error.",
)
DISARM_WANTED = Fact(
    "DISARM_WANTED", FactSource.READ, "The manager status holds a disarm request, even a deferred one."
)
STOP_UNTRIED = Fact(
    "STOP_UNTRIED", FactSource.READ, "No stop for the shutdown was yet attempted for some service here."
)
ANY_JOB_READY = Fact(
    "ANY_JOB_READY",
    FactSource.READ,
    "A record of this node needs a worker, even for a move to a node whose LRM does not guard it yet.",
)
NODES_ALREADY_STEPPED = Fact(
    "NODES_ALREADY_STEPPED", FactSource.READ, "The nodes' states were already updated in this round."
)
JUST_FENCED = Fact("JUST_FENCED", FactSource.READ, "The service's node was marked, and its lock is held for fencing.")
ALL_IN_MODE_DISARM = Fact("ALL_IN_MODE_DISARM", FactSource.READ, "Every online node's LRM has published mode disarm.")
DEFERRED = Fact("DEFERRED", FactSource.READ, "A disarm request waits until moves and recoveries are finished.")
RELOCATIONS_EXHAUSTED = Fact(
    "RELOCATIONS_EXHAUSTED",
    FactSource.READ,
    "With this failure, the service would have failed on more nodes than max_relocate allows.",
)
IGNORING = Fact(
    "IGNORING", FactSource.READ, "The cluster is disarmed in mode ignore: operators manage the services themselves."
)

MIGRATE_ANYWHERE_REQUESTED = Fact(
    "MIGRATE_ANYWHERE_REQUESTED",
    FactSource.READ,
    "The pending command is migrate, to an online node other than its own, whatever the rules.",
)
RELOCATE_ANYWHERE_REQUESTED = Fact(
    "RELOCATE_ANYWHERE_REQUESTED",
    FactSource.READ,
    "The pending command is relocate, to an online node other than its own, whatever the rules.",
)
BETTER_PREFERRED_NODE_FOUND = Fact(
    "BETTER_PREFERRED_NODE_FOUND",
    FactSource.READ,
    "Among the online nodes of the highest priority, placement now chooses another one than the service's own.",
)
PREFERRED_NODE_FOUND = Fact(
    "PREFERRED_NODE_FOUND",
    FactSource.READ,
    "Among the online nodes of the highest priority, placement finds one for the service.",
)

CHOOSE_ANY_JOB = Action("CHOOSE_ANY_JOB", Scope.LOCAL, "Remember the job that has waited longest, whatever it is.")
KEEP_COMMAND = Action("KEEP_COMMAND", Scope.LOCAL, "The pending command stays in the record for the next round.")
DROP_COMMAND = Action("DROP_COMMAND", Scope.LOCAL, "A pending command is dropped.")
WITHOUT_EVENT = Action("WITHOUT_EVENT", Scope.LOCAL, "No event reports this change of state.")
RENEW_REQUEST_ID = Action(
    "RENEW_REQUEST_ID", Scope.LOCAL, "The record gets a new request id, and is otherwise unchanged."
)
EMIT_CHOSEN_NODE = Action("EMIT_CHOSEN_NODE", Scope.LOCAL, "Report which node was selected for the start.")
EMIT_EVENTS = Action(
    "EMIT_EVENTS", Scope.LOCAL, "Report the changes that were observed, if nothing was written in this round."
)
RESTART_OFFLINE_TIMERS = Action(
    "RESTART_OFFLINE_TIMERS", Scope.LOCAL, "Nodes that are not online count as last seen just now."
)

PVE_STATE_NAMES = {"standby": "slave"}
"""States with another name in Proxmox VE HA. Scenarios, and the events compared with them, use its names."""
