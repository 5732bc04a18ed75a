"""The copy table: when an LRM stops a service that runs on its node, but belongs on another one.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import device_fact, local_action, local_fact, read_fact, service_action, state_row
from hacore.core.protocol.table import ALWAYS, State, Table

THEORY = """
The other tables assume that only hacore starts a service. This one limits the damage if something else does, such as
an operator, or a container engine at boot. Each LRM searches its node for the services of other nodes: when it starts,
and every search_s. A service that it finds takes one step through this table at the end of each round.

1. The stop of a second copy needs neither lock nor watchdog, because it starts nothing, and no master relies on it. So
   idle nodes and nodes in maintenance stop copies, too.
2. Only a probe that reports "running" shows a copy. An error does not, because many agents fail on a node where their
   disk is not mounted.
3. The documents are read again **after** the service was found. Otherwise the service may have arrived by a live move,
   or an operator may have disarmed the cluster and started it.
4. The service may be assigned to this node during the stop. So its workers are blocked until the stop has ended.
5. Workers keep a stopped service stopped, but a node without its lock runs none. Such a service belongs on no node, so
   its own node searches for it, too. Only then is a registered service, such as a guest, taken for a copy.
"""

COPY_RUNS = device_fact("COPY_RUNS", "A search has just found the service, or a member of it, running here.")
DOCUMENTS_FRESH = read_fact(
    "DOCUMENTS_FRESH",
    "This round has read valid documents, the LRM has not lost its lock, and no stop has delayed its renewal.",
)
MANAGED = read_fact(
    "MANAGED",
    "The service has a readable record, is neither new nor ignored, and the manager status holds no disarm request.",
)
BELONGS_HERE = read_fact(
    "BELONGS_HERE",
    "This node is the record's node or target, or the service's configured node; unless the service is stopped, and "
    "its record's node does not own its lock in a mode that guards services.",
)
HAS_WORKER = local_fact("HAS_WORKER", "A worker of this LRM is busy with the service.")
COPY_STOPPED = device_fact("COPY_STOPPED", "The stop of the copy has succeeded.")
COPY_STUCK = device_fact("COPY_STUCK", "The stop of the copy has failed, or was interrupted.")

STOP_COPY = service_action("STOP_COPY", "Stop those parts of the service that run here, in the background.")
BLOCK_WORKERS = local_action("BLOCK_WORKERS", "Start no worker for the service from now on.")
ALLOW_WORKERS = local_action("ALLOW_WORKERS", "Start workers for the service again.")
REPORT_COPY = local_action("REPORT_COPY", "Report what has become of the copy, unless that is reported already.")

COPY = Table(
    "copy",
    THEORY,
    (
        State("searching", "The node is searched for the service from time to time."),
        State("found", "The service was found running here: the documents are read again."),
        State("stopping", "It is a second copy, and is being stopped."),
    ),
    (
        state_row("copy.searching.found", COPY_RUNS, "found"),
        state_row("copy.searching.wait", ALWAYS, "searching"),
        state_row("copy.found.wait", ~DOCUMENTS_FRESH, "found", why="it may belong here by now"),
        state_row("copy.found.unmanaged", ~MANAGED, "searching", why="operators may run it on any node"),
        state_row("copy.found.belongs_here", BELONGS_HERE | HAS_WORKER, "searching", why="it is left to workers"),
        state_row("copy.found.stop", ALWAYS, "stopping", BLOCK_WORKERS, REPORT_COPY, STOP_COPY),
        state_row("copy.stopping.done", COPY_STOPPED, "searching", ALLOW_WORKERS, REPORT_COPY),
        state_row(
            "copy.stopping.stuck",
            COPY_STUCK,
            "searching",
            ALLOW_WORKERS,
            REPORT_COPY,
            why="the next search leads to another attempt; a reset could start the copy again",
        ),
        state_row("copy.stopping.wait", ALWAYS, "stopping"),
    ),
    assumptions=(~(COPY_STOPPED & COPY_STUCK),),
)
