"""The gate table: when a service on a node gets its next job, and whether that job may start it.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, local_fact, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Table

THEORY = """
Each service has a state in this table on its node. Before the LRM selects a job, each service with a due job takes
steps until a row ends its turn. The LRM's table then chooses among the services that are *ready*. The proof of the
other tables allows any job to be late, so a further reason to wait cannot make them unsafe.

There are three kinds of start: the master requests one, a check repairs a group, or the *upkeep* restarts a service
while the store is down. All three pass the rows of the state *due*, so a pause holds for each of them.

1. An obstacle either *blocks* every job, or only *delays* the due one. Its row notes the reason for operators.
2. A service whose start is delayed is still checked, because the earlier members of a group keep running. Such a check
   has its start *withheld*: it records a crash and stops what has failed, and the start is a later job.
3. Any other check restarts what it finds crashed, so that a first crash waits for no further round. The gate therefore
   decides in advance: a check has its start withheld if a pause would follow the crash that it may find.
4. Only a request waits for a search, for the start order, or for a new run of the node checks. The other starts
   continue a run that has passed these rows, and could not ask other nodes without the store.
"""

JOB_DUE = read_fact("JOB_DUE", "A request has no answer, or a check, a restart or a withheld start is due.")
JOB_RUNNING = local_fact("JOB_RUNNING", "The service has a worker whose outcome is not recorded yet.")
FOR_SHUTDOWN = local_fact("FOR_SHUTDOWN", "The job stops the service because its node shuts down.")
MAY_START = read_fact(
    "MAY_START", "The job starts, repairs or checks a service that must run, and no search for it has found it running."
)
UNANSWERED = read_fact("UNANSWERED", "The job executes a request of the master that has no answer yet.")
CHECK_DUE = read_fact(
    "CHECK_DUE", "A probe is due, and the service was started here, or parts of it may have outlasted a crash."
)

COPY_STOPPING = local_fact("COPY_STOPPING", "A second copy of the service is being stopped here.")
STOP_PAUSE = local_fact("STOP_PAUSE", "The same job could not stop the service, and the pause after that still lasts.")
LOCK_PAUSE = local_fact("LOCK_PAUSE", "The same job has found the service locked, less than monitor_s ago.")
FAILED_THIS_ROUND = local_fact("FAILED_THIS_ROUND", "An attempt has failed, and the last job began in this round.")
AWAITS_SEARCH = read_fact(
    "AWAITS_SEARCH", "The first attempt has a start order or node checks, and no search for the service has ended."
)
AWAITS_EARLIER = read_fact("AWAITS_EARLIER", "The first attempt still waits for a service that must start earlier.")
CHECKS_FAILING = local_fact("CHECKS_FAILING", "The last run of a node check that the service needs has not passed.")
AWAITS_CHECKS = local_fact("AWAITS_CHECKS", "Such a check has not passed since this attempt became due.")
CRASH_PAUSE = read_fact(
    "CRASH_PAUSE", "The pause after the last crash still lasts, or one would follow a crash that the job finds."
)
RETRY_PAUSE = read_fact("RETRY_PAUSE", "The pause after failed attempts, here or on other nodes, still lasts.")
AWAITS_DEPENDENTS = read_fact("AWAITS_DEPENDENTS", "The job is a planned stop, and a dependent service stops first.")
AWAITS_OWNER = read_fact("AWAITS_OWNER", "The interlock would give no permit to start the service.")
AWAITS_TARGET = read_fact("AWAITS_TARGET", "The job is a live move, and the target's LRM does not guard its node yet.")

NOTE_REASON = local_action("NOTE_REASON", "Remember the obstacle of this row as the reason why the job waits.")
REPORT_WAIT = local_action("REPORT_WAIT", "Report that reason, if it is a pause or the job has waited for a while.")
END_WAIT = local_action("END_WAIT", "Withdraw the reported reason.")
END_UPKEEP = local_action("END_UPKEEP", "Do not start the service without the store, until it has had another job.")
WITHHOLD_START = local_action("WITHHOLD_START", "Let the job probe and clean up, but restart nothing.")

_REQUESTED_START = MAY_START & UNANSWERED

GATE = Table(
    "gate",
    THEORY,
    make_states(
        {
            "settled": "The service needs no job.",
            "due": "It may need a job, whose obstacles are examined.",
            "ready": "Its job may begin as soon as a worker is free.",
            "working": "Its job has a worker.",
            "blocked": "It must get no job for now.",
            "delayed": "Its job must wait, but a check need not.",
            "held": "Its job waits, and it gets no check now.",
        }
    ),
    (
        state_row("gate.settled.due", JOB_DUE | JOB_RUNNING, "due"),
        state_row("gate.settled.stay", ALWAYS, "settled", ends_round=True),
        state_row(
            "gate.due.working", JOB_RUNNING, "working", ends_round=True, why="a shutdown has taken the place of its job"
        ),
        state_row("gate.due.settled", ~JOB_DUE, "settled", END_WAIT, ends_round=True),
        state_row("gate.due.second_copy", COPY_STOPPING, "blocked", NOTE_REASON, REPORT_WAIT, ends_round=True),
        state_row("gate.due.failed_stop", STOP_PAUSE, "blocked", NOTE_REASON, REPORT_WAIT, ends_round=True),
        state_row("gate.due.locked", LOCK_PAUSE, "blocked", ends_round=True, why="the worker has reported the lock"),
        state_row("gate.due.shutdown", FOR_SHUTDOWN, "ready", ends_round=True, why="a shutdown has its own order"),
        state_row(
            "gate.due.search",
            _REQUESTED_START & AWAITS_SEARCH,
            "held",
            NOTE_REASON,
            REPORT_WAIT,
            END_UPKEEP,
            ends_round=True,
            why="it may run already, as after an update, and must then be monitored at once",
        ),
        state_row(
            "gate.due.start_order",
            _REQUESTED_START & AWAITS_EARLIER,
            "held",
            NOTE_REASON,
            REPORT_WAIT,
            END_UPKEEP,
            ends_round=True,
        ),
        state_row(
            "gate.due.next_round", FAILED_THIS_ROUND, "blocked", ends_round=True, why="even if the timing has no pauses"
        ),
        state_row("gate.due.not_owned", MAY_START & AWAITS_OWNER, "delayed", NOTE_REASON),
        state_row("gate.due.failing_check", MAY_START & CHECKS_FAILING, "delayed", NOTE_REASON),
        state_row("gate.due.crashed", MAY_START & CRASH_PAUSE, "delayed", NOTE_REASON),
        state_row("gate.due.failed", RETRY_PAUSE, "delayed", NOTE_REASON),
        state_row(
            "gate.due.new_check",
            _REQUESTED_START & AWAITS_CHECKS,
            "held",
            NOTE_REASON,
            REPORT_WAIT,
            END_UPKEEP,
            ends_round=True,
            why="the service may have failed with its mount",
        ),
        state_row("gate.due.dependents", AWAITS_DEPENDENTS, "delayed", NOTE_REASON),
        state_row("gate.due.target", AWAITS_TARGET, "delayed", NOTE_REASON),
        state_row("gate.due.ready", ALWAYS, "ready", ends_round=True),
        state_row("gate.ready.begun", JOB_RUNNING, "working", ends_round=True),
        state_row("gate.ready.again", ALWAYS, "due", why="the documents may have changed"),
        state_row("gate.working.stay", JOB_RUNNING, "working", ends_round=True),
        state_row("gate.working.ended", ALWAYS, "due"),
        state_row("gate.blocked.again", ALWAYS, "due"),
        state_row("gate.delayed.check", CHECK_DUE, "ready", WITHHOLD_START, ends_round=True),
        state_row("gate.delayed.hold", ALWAYS, "held", REPORT_WAIT, ends_round=True),
        state_row("gate.held.again", ALWAYS, "due"),
    ),
)
