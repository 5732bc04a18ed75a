"""The worker's table: how one request of the master is carried out on a node.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table

THEORY = """
The LRM gives each request (a record with its request id) to a worker. The worker probes the service before and after it
acts, so it reports the observed state, not the requested one. It never starts a service that the resources document
places on another node. Its final state is the outcome that the LRM publishes under the request id.

A probe only observes: it answers *running*, *stopped* or *broken*. A service that was started on the node is *stopped*
only after a stop that succeeded, because a missing sign of life does not show that it has ended. Until then it is
*broken*, and counts as running. So a crash and a failed start are followed by a stop, the *cleanup*. If the cleanup
fails, the service stays on the node, and the LRM's next check tries again.

A stop ends with a barrier for the writes that outlast the service's processes. While the record's state is started, the
barrier leaves out the *flush* of disks and file servers, any of which may hang. No answer in that state lets the
service leave the node: even after ``failed``, the master first requests a move. That request, like one for a stop,
succeeds only after the flush.

A service is *busy* while something outside hacore has locked it, such as a backup, which may stop it and start it
again. The outcome ``busy`` is no answer: the LRM does not publish it, and executes the request again later. So the
master knows no such state, and the service stays guarded. An upgrade of its package is such a lock, too, but
is never aborted: that would leave the package broken.
"""

ASSIGNED_HERE = Fact(
    "ASSIGNED_HERE",
    FactSource.LOCAL,
    "The resources document places the service on this node; for a live move, on any node.",
)
IN_ERROR = Fact("IN_ERROR", FactSource.LOCAL, "The record's state is error.")
WANT_RUNNING = Fact("WANT_RUNNING", FactSource.LOCAL, "The record's state is started.")
WANT_STOPPED = Fact("WANT_STOPPED", FactSource.LOCAL, "The record's state is request_stop or stopped.")
WANT_MOVED = Fact("WANT_MOVED", FactSource.LOCAL, "The record's state is migrate: move it while it runs.")
WANT_BALANCED = Fact("WANT_BALANCED", FactSource.LOCAL, "The record's state is request_start_balance.")
WANT_MONITORED = Fact(
    "WANT_MONITORED", FactSource.LOCAL, "The request was executed before; check whether the service still runs."
)
WANT_GUARDED = Fact(
    "WANT_GUARDED", FactSource.LOCAL, "The record's state is new: confirm that this LRM guards the service now."
)
AT_TARGET = Fact("AT_TARGET", FactSource.LOCAL, "The target is this node.")
TARGET_OVERDUE = Fact(
    "TARGET_OVERDUE",
    FactSource.LOCAL,
    "The target's LRM has not begun to guard its node within lock_ttl_s, or before the move was cancelled.",
)
MOVE_DONE = Fact(
    "MOVE_DONE",
    FactSource.LOCAL,
    "The move was reported to have succeeded: the service runs on the target and not here, or its data is there.",
)
RETRIES_LEFT = Fact(
    "RETRIES_LEFT", FactSource.LOCAL, "Starts may be retried here: fewer have failed than max_restart allows."
)
RESTART_DUE = Fact(
    "RESTART_DUE", FactSource.LOCAL, "An operator has requested a restart of the service since it was started here."
)
CRASH_LOOPING = Fact(
    "CRASH_LOOPING",
    FactSource.LOCAL,
    "With one more unexpected exit, the service has exited another crash_limit times in a row.",
)
STOP_DONE = Fact("STOP_DONE", FactSource.LOCAL, "The stop or the flush was reported to have succeeded.")
UNFLUSHED = Fact("UNFLUSHED", FactSource.DEVICE, "A stop here has left out the flush, and no flush has followed.")
RUNNING = Fact("RUNNING", FactSource.DEVICE, "Something of the service may run on this node: it is running or broken.")
BROKEN = Fact("BROKEN", FactSource.DEVICE, "The service has failed or exited here, and no stop has succeeded since.")
REPAIRABLE = Fact(
    "REPAIRABLE",
    FactSource.DEVICE,
    "Some members of a group must start or restart, others may run, and no change or pause forbids that repair.",
)
BUSY = Fact("BUSY", FactSource.DEVICE, "An operation outside hacore, such as a backup, has locked the service.")
OPERATION_RUNS = Fact("OPERATION_RUNS", FactSource.DEVICE, "The operation that has locked the service still runs.")
URGENT = Fact(
    "URGENT",
    FactSource.LOCAL,
    "A shutdown of node or cluster needs the stop or move, and the last probe found no package upgrade.",
)
RECOVERED = Fact(
    "RECOVERED",
    FactSource.LOCAL,
    "The service comes from a node that was fenced or has not returned, and no start or stop was answered since.",
)
DATA_TO_SEND = Fact(
    "DATA_TO_SEND", FactSource.LOCAL, "The service is being moved, and the last probe found data on this node only."
)
PINNED = Fact(
    "PINNED",
    FactSource.DEVICE,
    "The service is being moved, and has data that cannot leave this node, or a side effect that no service owns.",
)

START_SERVICE = Action("START_SERVICE", Scope.SERVICE, "Start the service here.")
STOP_SERVICE = Action("STOP_SERVICE", Scope.SERVICE, "Stop the service here, by force after its timeout.")
STOP_FOR_RESTART = Action("STOP_FOR_RESTART", Scope.SERVICE, "Stop the service here, but leave out the flush.")
FLUSH_WRITES = Action("FLUSH_WRITES", Scope.SERVICE, "Wait for the writes that earlier stops have left.")
RESTART_MEMBERS = Action("RESTART_MEMBERS", Scope.SERVICE, "Stop and start the members that are not as requested.")
MOVE_SERVICE = Action("MOVE_SERVICE", Scope.SERVICE, "Move the running service to the target, after any flush due.")
SEND_DATA = Action("SEND_DATA", Scope.SERVICE, "Move the data of the stopped service to the target.")
ABORT_OPERATION = Action("ABORT_OPERATION", Scope.SERVICE, "End the operation that has locked the service.")
REMOVE_LOCK = Action("REMOVE_LOCK", Scope.SERVICE, "Remove the lock that an interrupted operation has left.")

MUST_WAIT = BUSY & ~URGENT
RUNS_AS_WANTED = (WANT_RUNNING | WANT_MONITORED) & RUNNING & ~BROKEN & ~RESTART_DUE

WORKER = Table(
    "worker",
    THEORY,
    (
        State("begin", "Has checked whether the service runs."),
        State("starting", "The start was requested."),
        State("stopping", "The stop or the flush was requested."),
        State("moving", "The move was requested."),
        State("sending", "The move of the stopped service's data was requested."),
        State("repairing", "The restart of some members of a group was requested."),
        State("cleaning", "The stop of a broken service, or the flush for a live move, was requested."),
        State("undoing", "The stop after a failed start was requested."),
        State("success", "The service is as requested.", final=True),
        State(
            "retry", "The start failed; it is retried here before the failure is reported to the master.", final=True
        ),
        State("busy", "The service is locked outside hacore; the request is executed again later.", final=True),
        State(
            "failed",
            "The start failed, and no retries are left; or the service keeps exiting; or its data could not be moved.",
            final=True,
        ),
        State("stuck", "The service could not be stopped or moved.", final=True),
        State("unknown", "The service is broken and could not be stopped; the LRM checks it again.", final=True),
        State("down", "The service ran before, and no longer runs.", final=True),
        State("wrong_node", "The service does not belong on this node.", final=True),
        State("ignored", "The service is not moved: it runs here before its start, or cannot leave.", final=True),
    ),
    (
        Row("worker.begin.error", "begin", IN_ERROR, "success", why="an operator must resolve it"),
        Row(
            "worker.begin.wrong_node",
            "begin",
            ~WANT_STOPPED & ~ASSIGNED_HERE,
            "wrong_node",
            why="a stop is carried out wherever the service belongs, because it may run here",
        ),
        Row(
            "worker.begin.guard",
            "begin",
            WANT_GUARDED,
            "success",
            why="an LRM starts workers only while it guards its node, so the answer alone proves it",
        ),
        Row(
            "worker.begin.abort",
            "begin",
            URGENT & OPERATION_RUNS,
            "busy",
            do=(ABORT_OPERATION,),
            why="a backup may take hours, and may start the service again",
        ),
        Row(
            "worker.begin.unlock",
            "begin",
            MUST_WAIT & RECOVERED & ~OPERATION_RUNS,
            "busy",
            do=(REMOVE_LOCK,),
            why="the operation has ended with its node; any other lock is left to an operator",
        ),
        Row(
            "worker.begin.busy",
            "begin",
            MUST_WAIT & ~RUNS_AS_WANTED,
            "busy",
            why="the operation may have stopped the service, and may start it again",
        ),
        Row(
            "worker.begin.crash_looping",
            "begin",
            WANT_MONITORED & ~RUNNING & CRASH_LOOPING,
            "failed",
            why="it starts here, but does not keep running, so another node is tried",
        ),
        Row("worker.begin.found_down", "begin", WANT_MONITORED & ~RUNNING, "down"),
        Row(
            "worker.begin.repair",
            "begin",
            (WANT_RUNNING | WANT_MONITORED) & REPAIRABLE & ~CRASH_LOOPING & ~RESTART_DUE,
            "repairing",
            do=(RESTART_MEMBERS,),
            why="the members before the failed one are left alone",
        ),
        Row(
            "worker.begin.clean_up",
            "begin",
            (WANT_RUNNING | WANT_MONITORED) & BROKEN,
            "cleaning",
            do=(STOP_FOR_RESTART,),
            why="only a stop shows that nothing of the service is left",
        ),
        Row(
            "worker.begin.restart",
            "begin",
            WANT_MONITORED & RUNNING & RESTART_DUE,
            "stopping",
            do=(STOP_FOR_RESTART,),
            why="only a service that has been reported as started is restarted",
        ),
        Row("worker.begin.running", "begin", (WANT_RUNNING | WANT_MONITORED) & RUNNING, "success"),
        Row("worker.begin.start", "begin", WANT_RUNNING, "starting", do=(START_SERVICE,)),
        Row("worker.begin.stop", "begin", WANT_STOPPED & RUNNING, "stopping", do=(STOP_SERVICE,)),
        Row("worker.begin.arrived", "begin", AT_TARGET, "success"),
        Row("worker.begin.pinned", "begin", ~WANT_MOVED & PINNED, "ignored", why="a stop would not let it move"),
        Row("worker.begin.ignore", "begin", RUNNING & WANT_BALANCED, "ignored"),
        Row("worker.begin.clean_up_to_move", "begin", WANT_MOVED & BROKEN, "cleaning", do=(STOP_SERVICE,)),
        Row(
            "worker.begin.no_target",
            "begin",
            WANT_MOVED & RUNNING & TARGET_OVERDUE,
            "stuck",
            why="until the move is answered, the service is neither monitored nor moved elsewhere",
        ),
        Row("worker.begin.move", "begin", WANT_MOVED & RUNNING, "moving", do=(MOVE_SERVICE,)),
        Row(
            "worker.begin.hand_over",
            "begin",
            RUNNING,
            "stopping",
            do=(STOP_SERVICE,),
            why="relocate: stop here, then start on the target",
        ),
        Row(
            "worker.begin.flush_to_move",
            "begin",
            WANT_MOVED & UNFLUSHED,
            "cleaning",
            do=(FLUSH_WRITES,),
            why="it may have moved already, so a flush that fails must not be answered as a move that has failed",
        ),
        Row(
            "worker.begin.flush",
            "begin",
            UNFLUSHED,
            "stopping",
            do=(FLUSH_WRITES,),
            why="it was stopped for a restart, but must now stay stopped or leave",
        ),
        Row("worker.begin.send", "begin", DATA_TO_SEND, "sending", do=(SEND_DATA,)),
        Row("worker.begin.idle", "begin", ALWAYS, "success", why="the service does not run here, as requested"),
        Row("worker.starting.busy", "starting", BUSY & (BROKEN | ~RUNNING), "busy", why="it was locked just now"),
        Row("worker.starting.undo", "starting", BROKEN, "undoing", do=(STOP_FOR_RESTART,), why="a part may run"),
        Row("worker.starting.up", "starting", RUNNING, "success"),
        Row("worker.starting.retry", "starting", RETRIES_LEFT, "retry"),
        Row("worker.starting.failed", "starting", ALWAYS, "failed"),
        Row("worker.stopping.busy", "stopping", MUST_WAIT, "busy", why="it was locked just now"),
        Row("worker.stopping.stuck", "stopping", ~STOP_DONE | RUNNING, "stuck"),
        Row(
            "worker.stopping.restart",
            "stopping",
            WANT_MONITORED,
            "down",
            why="the master then requests a new start, with the usual retries",
        ),
        Row("worker.stopping.send", "stopping", DATA_TO_SEND, "sending", do=(SEND_DATA,)),
        Row("worker.stopping.done", "stopping", ALWAYS, "success"),
        Row("worker.moving.done", "moving", MOVE_DONE & ~RUNNING, "success"),
        Row("worker.moving.stuck", "moving", ALWAYS, "stuck"),
        Row("worker.sending.done", "sending", MOVE_DONE & ~RUNNING, "success"),
        Row("worker.sending.failed", "sending", ALWAYS, "failed", why="the service stays where its data is"),
        Row("worker.repairing.up", "repairing", RUNNING & ~BROKEN, "success"),
        Row("worker.repairing.busy", "repairing", OPERATION_RUNS, "busy", why="it was locked just now"),
        Row("worker.repairing.clean_up", "repairing", ALWAYS, "cleaning", do=(STOP_FOR_RESTART,)),
        Row(
            "worker.cleaning.stuck",
            "cleaning",
            ~STOP_DONE,
            "unknown",
            why="the service may run well, as while its container engine is unreachable",
        ),
        Row("worker.cleaning.start", "cleaning", WANT_RUNNING, "starting", do=(START_SERVICE,)),
        Row("worker.cleaning.send", "cleaning", DATA_TO_SEND, "sending", do=(SEND_DATA,)),
        Row("worker.cleaning.hand_over", "cleaning", WANT_MOVED, "success", why="the target starts the service"),
        Row("worker.cleaning.crash_looping", "cleaning", CRASH_LOOPING, "failed"),
        Row("worker.cleaning.down", "cleaning", ALWAYS, "down"),
        Row("worker.undoing.stuck", "undoing", ~STOP_DONE, "unknown"),
        Row("worker.undoing.retry", "undoing", RETRIES_LEFT, "retry"),
        Row("worker.undoing.failed", "undoing", ALWAYS, "failed"),
    ),
    assumptions=(~(BROKEN & ~RUNNING), ~(REPAIRABLE & ~BROKEN), ~(OPERATION_RUNS & ~BUSY)),
)
