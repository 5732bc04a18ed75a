"""The part table: the state of one process tree, unit, agent, container, guest or device of a service on a node.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import device_fact, local_action, local_fact, make_states, service_action, state_row
from hacore.core.protocol.table import ALWAYS, Row, Table

THEORY = """
A plain service has one part, and a group has one per member. Each part has its own state in this table. Its monitor,
start and stop run in the background, one at a time, so a part that hangs delays only the parts that must wait for it.
The events are the answer of a monitor, the end of a start or stop, a deadline, and a new request of the worker.

1. Rows start and stop parts only while the service's worker requests that. Between requests they only record events.
2. The guards state the order. A part starts when the parts before it are ready, and stops when those after it have
   ended. A part also stops when one before it is down, so a restart includes the later parts. The exception is a
   *restorable* part, an address: a repair stops and starts it while the parts after it keep running.
3. A part that fails during a start, or whose stop fails, is left as it is. The worker's table decides what follows.
4. A monitor that hangs or has no clear answer makes its own part *unknown*, and no other part. Such a part is left
   running, but a stop runs the stop action all the same.
5. A part *counts as started* from before its start, or from when a monitor finds it, until a stop has succeeded. It has
   a record on the node's disk for that time. With that record, a monitor that finds nothing shows a failure, and no
   end. So a new LRM can begin with all parts in the state *unknown*.
6. Any other part needs no stop action: it has ended when a monitor finds nothing of it. That also holds after a start
   that was refused before its action ran, and after a stop that has failed without any sign of the part. An agent that
   cannot start a part on a node often cannot stop it there either.
7. The worker's table sees the service as stopped only if all its parts are.
"""

SEEN_RUNNING = device_fact("SEEN_RUNNING", "The monitor has just found the part running.")
SEEN_STARTING = device_fact("SEEN_STARTING", "The monitor has just found that its start is in progress.")
SEEN_ABSENT = device_fact("SEEN_ABSENT", "The monitor has just found nothing of the part.")
SEEN_BROKEN = device_fact(
    "SEEN_BROKEN",
    "The monitor has just found that the part has failed, or has timed out three times in a row since its start.",
)
NO_ANSWER = device_fact("NO_ANSWER", "The monitor has just ended without a clear answer, or is overdue.")
MONITOR_FAILING = local_fact("MONITOR_FAILING", "The last three monitors have had no clear answer.")
UNHEALTHY = local_fact("UNHEALTHY", "A health check for which the part is restarted has failed too often in a row.")
RECORDED = device_fact("RECORDED", "The part was started or found here, and no stop has succeeded since.")
ACTION_DONE = local_fact("ACTION_DONE", "The start has just returned, or the stop has just verified the part's end.")
ACTION_FAILED = local_fact("ACTION_FAILED", "The start or stop has just failed, perhaps halfway.")
START_REFUSED = local_fact("START_REFUSED", "The start has just failed before it has started anything.")
RUN_REQUESTED = local_fact("RUN_REQUESTED", "The worker is starting or repairing the service.")
STOPS_ONLY = local_fact("STOPS_ONLY", "That repair leaves its starts to a later job.")
END_REQUESTED = local_fact("END_REQUESTED", "The worker is stopping the service.")
EARLIER_READY = local_fact(
    "EARLIER_READY",
    "Each part before this one was found running, has not failed since, and awaits no first health check.",
)
EARLIER_DOWN = local_fact(
    "EARLIER_DOWN", "A part before this one that is not restorable has failed, stops or has ended."
)
RESTORABLE = local_fact("RESTORABLE", "The parts after this one keep running while it is repaired.")
LATER_ENDED = local_fact("LATER_ENDED", "Each part after this one has ended.")
TRIED = local_fact("TRIED", "It has failed during the current start or repair, or its current stop has failed.")

START_PART = service_action("START_PART", "Record the part's start, and start it, in the background.")
STOP_PART = service_action(
    "STOP_PART",
    "Record the part if there is a sign of it. Stop it, verify its end, and remove its record, in the background.",
)
RECORD_PART = service_action("RECORD_PART", "Record the part as started, unless it has a record.")
REPORT_FAILURE = local_action("REPORT_FAILURE", "Report why the part, its start or its stop has failed.")

DOWN_STATES = frozenset({"stopped", "failed", "stopping", "stuck"})

HAS_FAILED = SEEN_BROKEN | (SEEN_ABSENT & RECORDED) | UNHEALTHY
NEVER_STARTED = SEEN_ABSENT & ~RECORDED
MUST_STOP = (END_REQUESTED | (RUN_REQUESTED & EARLIER_DOWN)) & LATER_ENDED


def _observation_rows(state: str) -> tuple[Row, ...]:
    """Return the rows by which the state follows a monitor's clear answer."""
    rows = (
        state_row(f"part.{state}.absent", NEVER_STARTED, "stopped"),
        state_row(f"part.{state}.failed", HAS_FAILED, "failed", REPORT_FAILURE),
        state_row(f"part.{state}.pending", SEEN_STARTING, "starting", RECORD_PART),
        state_row(f"part.{state}.up", SEEN_RUNNING, "running", RECORD_PART),
    )
    return tuple(row for row in rows if row.target != state)


def _broken_rows(state: str) -> tuple[Row, ...]:
    return (
        state_row(f"part.{state}.absent", NEVER_STARTED, "stopped"),
        state_row(f"part.{state}.pending", SEEN_STARTING & ~RECORDED, "starting", RECORD_PART),
        state_row(f"part.{state}.up", SEEN_RUNNING & ~UNHEALTHY, "running", RECORD_PART, why="it has recovered"),
        state_row(
            f"part.{state}.stop",
            (RUN_REQUESTED | END_REQUESTED) & LATER_ENDED & ~TRIED,
            "stopping",
            STOP_PART,
            why="only a stop shows that nothing of the part is left",
        ),
        state_row(
            f"part.{state}.clear",
            RUN_REQUESTED & RESTORABLE & ~TRIED,
            "stopping",
            STOP_PART,
            why="an address may be left on the wrong interface, or on one without a link",
        ),
        state_row(f"part.{state}.wait", ALWAYS, state),
    )


PART = Table(
    "part",
    THEORY,
    make_states(
        {
            "unknown": "No recent monitor has had a clear answer.",
            "stopped": "The part has ended, or was not started.",
            "launching": "Its start action runs.",
            "starting": "Its start action has returned, but no monitor has found the start complete.",
            "running": "The last monitor has found it running.",
            "failed": "It does not work, and may not have ended.",
            "stopping": "Its stop action runs.",
            "stuck": "Its stop has failed.",
        }
    ),
    (
        *_observation_rows("unknown"),
        state_row(
            "part.unknown.stop",
            MUST_STOP & (RECORDED | MONITOR_FAILING),
            "stopping",
            STOP_PART,
            why="a stop needs no monitor; but the agent of a part that was never started may be unable to stop it",
        ),
        state_row("part.unknown.wait", ALWAYS, "unknown"),
        *_observation_rows("stopped"),
        state_row("part.stopped.no_answer", NO_ANSWER, "unknown", why="old evidence shows no end"),
        state_row(
            "part.stopped.start",
            RUN_REQUESTED & ~STOPS_ONLY & EARLIER_READY & LATER_ENDED & ~TRIED,
            "launching",
            START_PART,
        ),
        state_row(
            "part.stopped.restore",
            RUN_REQUESTED & ~STOPS_ONLY & EARLIER_READY & RESTORABLE & ~TRIED,
            "launching",
            START_PART,
            why="a network manager that removes an address must not restart a database",
        ),
        state_row("part.stopped.wait", ALWAYS, "stopped"),
        state_row("part.launching.done", ACTION_DONE, "starting"),
        state_row("part.launching.refused", START_REFUSED, "stopped", REPORT_FAILURE),
        state_row(
            "part.launching.failed",
            ACTION_FAILED,
            "failed",
            REPORT_FAILURE,
            why="a stop follows, whatever the monitor would answer",
        ),
        state_row("part.launching.wait", ALWAYS, "launching", why="an interrupted start may complete later"),
        *_observation_rows("starting"),
        state_row(
            "part.starting.unconfirmed",
            MONITOR_FAILING,
            "failed",
            REPORT_FAILURE,
            why="another node is tried if no monitor can confirm a start here",
        ),
        state_row("part.starting.stop", MUST_STOP, "stopping", STOP_PART),
        state_row("part.starting.wait", ALWAYS, "starting"),
        *_observation_rows("running"),
        state_row("part.running.no_answer", NO_ANSWER, "unknown"),
        state_row("part.running.stop", MUST_STOP, "stopping", STOP_PART),
        state_row("part.running.wait", ALWAYS, "running"),
        *_broken_rows("failed"),
        state_row("part.stopping.done", ACTION_DONE, "stopped"),
        state_row("part.stopping.failed", ACTION_FAILED, "stuck", REPORT_FAILURE),
        state_row("part.stopping.wait", ALWAYS, "stopping"),
        *_broken_rows("stuck"),
    ),
    assumptions=(~(RUN_REQUESTED & END_REQUESTED),),
)
