"""The worker's table: how one request of the master is carried out on a node.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import device_fact, local_fact, make_states, service_action, state_row
from hacore.core.protocol.table import ALWAYS, Table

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

The outcome ``held`` is no answer either. The worker has found a crash, but the gate table has withheld its start. The
LRM records that crash, and a later job restarts the service or its member.
"""

ASSIGNED_HERE = local_fact(
    "ASSIGNED_HERE", "The resources document places the service on this node; for a live move, on any node."
)
IN_ERROR = local_fact("IN_ERROR", "The record's state is error.")
WANT_RUNNING = local_fact("WANT_RUNNING", "The record's state is started.")
WANT_STOPPED = local_fact("WANT_STOPPED", "The record's state is request_stop or stopped.")
WANT_MOVED = local_fact("WANT_MOVED", "The record's state is migrate: move it while it runs.")
WANT_BALANCED = local_fact("WANT_BALANCED", "The record's state is request_start_balance.")
WANT_MONITORED = local_fact("WANT_MONITORED", "The request was executed before; check whether the service still runs.")
WANT_GUARDED = local_fact("WANT_GUARDED", "The record's state is new: confirm that this LRM guards the service now.")
AT_TARGET = local_fact("AT_TARGET", "The target is this node.")
TARGET_OVERDUE = local_fact(
    "TARGET_OVERDUE",
    "The target's LRM has not begun to guard its node within lock_ttl_s, or before the move was cancelled.",
)
MOVE_DONE = local_fact(
    "MOVE_DONE",
    "The move was reported to have succeeded: the service runs on the target and not here, or its data is there.",
)
RETRIES_LEFT = local_fact("RETRIES_LEFT", "Starts may be retried here: fewer have failed than max_restart allows.")
START_TIMED_OUT = local_fact(
    "START_TIMED_OUT", "In this job, the start of a part has failed at its timeout, or after more than a minute."
)
RESTART_DUE = local_fact("RESTART_DUE", "An operator has requested a restart of the service since it was started here.")
CRASH_LOOPING = local_fact(
    "CRASH_LOOPING", "With one more unexpected exit, the service has exited another crash_limit times in a row."
)
START_WITHHELD = local_fact(
    "START_WITHHELD", "The gate table lets the job check the service, but not restart what has crashed."
)
KNOWN_DOWN = local_fact("KNOWN_DOWN", "An earlier job has found a crash, and no restart has followed.")
MEMBER_FAILED = device_fact("MEMBER_FAILED", "A member of the group has failed, and does not merely await its start.")
STOP_DONE = local_fact("STOP_DONE", "The stop or the flush was reported to have succeeded.")
UNFLUSHED = device_fact("UNFLUSHED", "A stop here has left out the flush, and no flush has followed.")
RUNNING = device_fact("RUNNING", "Something of the service may run on this node: it is running or broken.")
BROKEN = device_fact("BROKEN", "The service has failed or exited here, and no stop has succeeded since.")
REPAIRABLE = device_fact(
    "REPAIRABLE",
    "Some members of a group must start or restart, others may run, and no change forbids that repair.",
)
BUSY = device_fact("BUSY", "An operation outside hacore, such as a backup, has locked the service.")
OPERATION_RUNS = device_fact("OPERATION_RUNS", "The operation that has locked the service still runs.")
URGENT = local_fact(
    "URGENT", "A shutdown of node or cluster needs the stop or move, and the last probe found no package upgrade."
)
RECOVERED = local_fact(
    "RECOVERED",
    "The service comes from a node that was fenced or has not returned, and no start or stop was answered since.",
)
DATA_TO_SEND = local_fact(
    "DATA_TO_SEND", "The service is being moved, and the last probe found data on this node only."
)
PINNED = device_fact(
    "PINNED",
    "The service is being moved, and has data that cannot leave this node, or a side effect that no service owns.",
)

START_SERVICE = service_action("START_SERVICE", "Start the service here.")
STOP_SERVICE = service_action("STOP_SERVICE", "Stop the service here, by force after its timeout.")
STOP_FOR_RESTART = service_action("STOP_FOR_RESTART", "Stop the service here, but leave out the flush.")
FLUSH_WRITES = service_action("FLUSH_WRITES", "Wait for the writes that earlier stops have left.")
RESTART_MEMBERS = service_action("RESTART_MEMBERS", "Stop and start the members that are not as requested.")
STOP_MEMBERS = service_action("STOP_MEMBERS", "Stop the failed members, and those after them.")
MOVE_SERVICE = service_action("MOVE_SERVICE", "Move the running service to the target, after any flush due.")
SEND_DATA = service_action("SEND_DATA", "Move the data of the stopped service to the target.")
ABORT_OPERATION = service_action("ABORT_OPERATION", "End the operation that has locked the service.")
REMOVE_LOCK = service_action("REMOVE_LOCK", "Remove the lock that an interrupted operation has left.")

MUST_WAIT = BUSY & ~URGENT
NEEDS_REPAIR = (WANT_RUNNING | WANT_MONITORED) & BROKEN & REPAIRABLE & ~CRASH_LOOPING & ~RESTART_DUE & ~START_TIMED_OUT
MAY_RETRY = RETRIES_LEFT & ~START_TIMED_OUT
RUNS_AS_WANTED = (WANT_RUNNING | WANT_MONITORED) & RUNNING & ~BROKEN & ~RESTART_DUE

WORKER = Table(
    "worker",
    THEORY,
    (
        *make_states(
            {
                "begin": "Has checked whether the service runs.",
                "starting": "The start was requested.",
                "stopping": "The stop or the flush was requested.",
                "moving": "The move was requested.",
                "sending": "The move of the stopped service's data was requested.",
                "repairing": "The restart or stop of some members of a group was requested.",
                "cleaning": "The stop of a broken service, or the flush for a live move, was requested.",
                "undoing": "The stop after a failed start was requested.",
            }
        ),
        *make_states(
            {
                "success": "The service is as requested.",
                "retry": "The start failed; it is retried here before the failure is reported to the master.",
                "busy": "The service is locked outside hacore; the request is executed again later.",
                "held": "The service or a member has crashed, and a later job restarts it.",
                "failed": "The start failed, and is not retried here; or the service keeps exiting; "
                "or its data could not be moved.",
                "stuck": "The service could not be stopped or moved.",
                "unknown": "The service is broken and could not be stopped; the LRM checks it again.",
                "down": "The service ran before, and no longer runs.",
                "wrong_node": "The service does not belong on this node.",
                "ignored": "The service is not moved: it runs here before its start, or cannot leave.",
            },
            final=True,
        ),
    ),
    (
        state_row("worker.begin.error", IN_ERROR, "success", why="an operator must resolve it"),
        state_row(
            "worker.begin.wrong_node",
            ~WANT_STOPPED & ~ASSIGNED_HERE,
            "wrong_node",
            why="a stop is carried out wherever the service belongs, because it may run here",
        ),
        state_row(
            "worker.begin.guard",
            WANT_GUARDED,
            "success",
            why="an LRM starts workers only while it guards its node, so the answer alone proves it",
        ),
        state_row(
            "worker.begin.abort",
            URGENT & OPERATION_RUNS,
            "busy",
            ABORT_OPERATION,
            why="a backup may take hours, and may start the service again",
        ),
        state_row(
            "worker.begin.unlock",
            MUST_WAIT & RECOVERED & ~OPERATION_RUNS,
            "busy",
            REMOVE_LOCK,
            why="the operation has ended with its node; any other lock is left to an operator",
        ),
        state_row(
            "worker.begin.busy",
            MUST_WAIT & ~RUNS_AS_WANTED,
            "busy",
            why="the operation may have stopped the service, and may start it again",
        ),
        state_row(
            "worker.begin.crash_looping",
            WANT_MONITORED & ~RUNNING & CRASH_LOOPING,
            "failed",
            why="it starts here, but does not keep running, so another node is tried",
        ),
        state_row("worker.begin.found_down", WANT_MONITORED & ~RUNNING, "down"),
        state_row(
            "worker.begin.hold_repair",
            NEEDS_REPAIR & START_WITHHELD & (MEMBER_FAILED | KNOWN_DOWN),
            "repairing",
            STOP_MEMBERS,
            why="a server must not run without its disk during the pause",
        ),
        state_row(
            "worker.begin.repair",
            NEEDS_REPAIR,
            "repairing",
            RESTART_MEMBERS,
            why="the members before the failed one are left alone",
        ),
        state_row(
            "worker.begin.clean_up",
            (WANT_RUNNING | WANT_MONITORED) & BROKEN,
            "cleaning",
            STOP_FOR_RESTART,
            why="only a stop shows that nothing of the service is left",
        ),
        state_row(
            "worker.begin.restart",
            WANT_MONITORED & RUNNING & RESTART_DUE,
            "stopping",
            STOP_FOR_RESTART,
            why="only a service that has been reported as started is restarted",
        ),
        state_row("worker.begin.running", (WANT_RUNNING | WANT_MONITORED) & RUNNING, "success"),
        state_row("worker.begin.hold_start", WANT_RUNNING & START_WITHHELD, "held"),
        state_row("worker.begin.start", WANT_RUNNING, "starting", START_SERVICE),
        state_row("worker.begin.stop", WANT_STOPPED & RUNNING, "stopping", STOP_SERVICE),
        state_row("worker.begin.arrived", AT_TARGET, "success"),
        state_row("worker.begin.pinned", ~WANT_MOVED & PINNED, "ignored", why="a stop would not let it move"),
        state_row("worker.begin.ignore", RUNNING & WANT_BALANCED, "ignored"),
        state_row("worker.begin.clean_up_to_move", WANT_MOVED & BROKEN, "cleaning", STOP_SERVICE),
        state_row(
            "worker.begin.no_target",
            WANT_MOVED & RUNNING & TARGET_OVERDUE,
            "stuck",
            why="until the move is answered, the service is neither monitored nor moved elsewhere",
        ),
        state_row("worker.begin.move", WANT_MOVED & RUNNING, "moving", MOVE_SERVICE),
        state_row(
            "worker.begin.hand_over",
            RUNNING,
            "stopping",
            STOP_SERVICE,
            why="relocate: stop here, then start on the target",
        ),
        state_row(
            "worker.begin.flush_to_move",
            WANT_MOVED & UNFLUSHED,
            "cleaning",
            FLUSH_WRITES,
            why="it may have moved already, so a flush that fails must not be answered as a move that has failed",
        ),
        state_row(
            "worker.begin.flush",
            UNFLUSHED,
            "stopping",
            FLUSH_WRITES,
            why="it was stopped for a restart, but must now stay stopped or leave",
        ),
        state_row("worker.begin.send", DATA_TO_SEND, "sending", SEND_DATA),
        state_row("worker.begin.idle", ALWAYS, "success", why="the service does not run here, as requested"),
        state_row("worker.starting.busy", BUSY & (BROKEN | ~RUNNING), "busy", why="it was locked just now"),
        state_row("worker.starting.undo", BROKEN, "undoing", STOP_FOR_RESTART, why="a part may run"),
        state_row("worker.starting.up", RUNNING, "success"),
        state_row("worker.starting.retry", MAY_RETRY, "retry"),
        state_row("worker.starting.failed", ALWAYS, "failed"),
        state_row("worker.stopping.busy", MUST_WAIT, "busy", why="it was locked just now"),
        state_row("worker.stopping.stuck", ~STOP_DONE | RUNNING, "stuck"),
        state_row(
            "worker.stopping.restart",
            WANT_MONITORED,
            "down",
            why="the master then requests a new start, with the usual retries",
        ),
        state_row("worker.stopping.send", DATA_TO_SEND, "sending", SEND_DATA),
        state_row("worker.stopping.done", ALWAYS, "success"),
        state_row("worker.moving.done", MOVE_DONE & ~RUNNING, "success"),
        state_row("worker.moving.stuck", ALWAYS, "stuck"),
        state_row("worker.sending.done", MOVE_DONE & ~RUNNING, "success"),
        state_row("worker.sending.failed", ALWAYS, "failed", why="the service stays where its data is"),
        state_row("worker.repairing.up", RUNNING & ~BROKEN, "success"),
        state_row("worker.repairing.busy", OPERATION_RUNS, "busy", why="it was locked just now"),
        state_row("worker.repairing.held", START_WITHHELD & REPAIRABLE & ~MEMBER_FAILED, "held"),
        state_row("worker.repairing.clean_up", ALWAYS, "cleaning", STOP_FOR_RESTART),
        state_row(
            "worker.cleaning.stuck",
            ~STOP_DONE,
            "unknown",
            why="the service may run well, as while its container engine is unreachable",
        ),
        state_row(
            "worker.cleaning.timed_out",
            (WANT_RUNNING | WANT_MONITORED) & START_TIMED_OUT,
            "failed",
            why="another attempt here may take just as long, so another node is tried first",
        ),
        state_row("worker.cleaning.start", WANT_RUNNING & ~START_WITHHELD, "starting", START_SERVICE),
        state_row("worker.cleaning.hold_start", WANT_RUNNING, "held"),
        state_row("worker.cleaning.send", DATA_TO_SEND, "sending", SEND_DATA),
        state_row("worker.cleaning.hand_over", WANT_MOVED, "success", why="the target starts the service"),
        state_row("worker.cleaning.crash_looping", CRASH_LOOPING, "failed"),
        state_row("worker.cleaning.down", ALWAYS, "down"),
        state_row("worker.undoing.stuck", ~STOP_DONE, "unknown"),
        state_row("worker.undoing.retry", MAY_RETRY, "retry"),
        state_row("worker.undoing.failed", ALWAYS, "failed"),
    ),
    assumptions=(~(BROKEN & ~RUNNING), ~(REPAIRABLE & ~BROKEN), ~(OPERATION_RUNS & ~BUSY)),
)
