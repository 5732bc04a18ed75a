"""The copy table: when an LRM stops a service that runs on its node, but belongs on another one.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table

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
"""

COPY_RUNS = Fact(
    "COPY_RUNS", FactSource.DEVICE, "A search has just found the service, or a member of it, running here."
)
DOCUMENTS_FRESH = Fact(
    "DOCUMENTS_FRESH",
    FactSource.READ,
    "This round has read valid documents, the LRM has not lost its lock, and no stop has delayed its renewal.",
)
MANAGED = Fact(
    "MANAGED",
    FactSource.READ,
    "The service has a readable record, is neither new nor ignored, and the manager status holds no disarm request.",
)
BELONGS_HERE = Fact(
    "BELONGS_HERE", FactSource.READ, "This node is the record's node or target, or the service's configured node."
)
HAS_WORKER = Fact("HAS_WORKER", FactSource.LOCAL, "A worker of this LRM is busy with the service.")
COPY_STOPPED = Fact("COPY_STOPPED", FactSource.DEVICE, "The stop of the copy has succeeded.")
COPY_STUCK = Fact("COPY_STUCK", FactSource.DEVICE, "The stop of the copy has failed, or was interrupted.")

STOP_COPY = Action("STOP_COPY", Scope.SERVICE, "Stop those parts of the service that run here, in the background.")
BLOCK_WORKERS = Action("BLOCK_WORKERS", Scope.LOCAL, "Start no worker for the service from now on.")
ALLOW_WORKERS = Action("ALLOW_WORKERS", Scope.LOCAL, "Start workers for the service again.")
REPORT_COPY = Action("REPORT_COPY", Scope.LOCAL, "Report what has become of the copy, unless that is reported already.")

COPY = Table(
    "copy",
    THEORY,
    (
        State("searching", "The node is searched for the service from time to time."),
        State("found", "The service was found running here: the documents are read again."),
        State("stopping", "It is a second copy, and is being stopped."),
    ),
    (
        Row("copy.searching.found", "searching", COPY_RUNS, "found"),
        Row("copy.searching.wait", "searching", ALWAYS, "searching"),
        Row("copy.found.wait", "found", ~DOCUMENTS_FRESH, "found", why="it may belong here by now"),
        Row("copy.found.unmanaged", "found", ~MANAGED, "searching", why="operators may run it on any node"),
        Row("copy.found.belongs_here", "found", BELONGS_HERE | HAS_WORKER, "searching", why="it is left to workers"),
        Row("copy.found.stop", "found", ALWAYS, "stopping", do=(BLOCK_WORKERS, REPORT_COPY, STOP_COPY)),
        Row("copy.stopping.done", "stopping", COPY_STOPPED, "searching", do=(ALLOW_WORKERS, REPORT_COPY)),
        Row(
            "copy.stopping.stuck",
            "stopping",
            COPY_STUCK,
            "searching",
            do=(ALLOW_WORKERS, REPORT_COPY),
            why="the next search leads to another attempt; a reset could start the copy again",
        ),
        Row("copy.stopping.wait", "stopping", ALWAYS, "stopping"),
    ),
    assumptions=(~(COPY_STOPPED & COPY_STUCK),),
)
