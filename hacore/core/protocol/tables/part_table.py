"""The part table: the state of one process tree, unit, agent, container, guest or device of a service on a node.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table

THEORY = """
A plain service has one part, and a group has one per member. Each part has its own state in this table. Its monitor,
start and stop run in the background, one at a time, so a part that hangs delays only the parts that must wait for it.
The events are the answer of a monitor, the end of a start or stop, a deadline, and a new request of the worker.

1. Rows start and stop parts only while the service's worker requests that. Between requests they only record events.
2. The guards state the order. A part starts when the parts before it are ready, and stops when those after it have
   ended. A part also stops when one before it is down, so a restart includes the later parts.
3. A part that fails during a start, or whose stop fails, is left as it is. The worker's table decides what follows.
4. A monitor that hangs or has no clear answer makes its own part *unknown*, and no other part. Such a part is left
   running, but a stop runs the stop action all the same.
5. A part has a record on the node's disk from before its start until a stop has succeeded. With that record, a monitor
   that finds nothing shows a failure, and no end. So a new LRM can begin with all parts in the state *unknown*.
6. The worker's table sees the service as stopped only if all its parts are.
"""

SEEN_RUNNING = Fact("SEEN_RUNNING", FactSource.DEVICE, "The monitor has just found the part running.")
SEEN_STARTING = Fact("SEEN_STARTING", FactSource.DEVICE, "The monitor has just found that its start is in progress.")
SEEN_ABSENT = Fact("SEEN_ABSENT", FactSource.DEVICE, "The monitor has just found nothing of the part.")
SEEN_BROKEN = Fact(
    "SEEN_BROKEN",
    FactSource.DEVICE,
    "The monitor has just found that the part has failed, or has timed out three times in a row since its start.",
)
NO_ANSWER = Fact("NO_ANSWER", FactSource.DEVICE, "The monitor has just ended without a clear answer, or is overdue.")
MONITOR_FAILING = Fact("MONITOR_FAILING", FactSource.LOCAL, "The last three monitors have had no clear answer.")
UNHEALTHY = Fact("UNHEALTHY", FactSource.LOCAL, "The part's health check has failed too often in a row.")
RECORDED = Fact("RECORDED", FactSource.DEVICE, "The part was started or found here, and no stop has succeeded since.")
ACTION_DONE = Fact(
    "ACTION_DONE", FactSource.LOCAL, "The start has just returned, or the stop has just verified the part's end."
)
ACTION_FAILED = Fact("ACTION_FAILED", FactSource.LOCAL, "The start or stop has just failed, perhaps halfway.")
START_REFUSED = Fact("START_REFUSED", FactSource.LOCAL, "The start has just failed before it has started anything.")
RUN_REQUESTED = Fact("RUN_REQUESTED", FactSource.LOCAL, "The worker is starting or repairing the service.")
END_REQUESTED = Fact("END_REQUESTED", FactSource.LOCAL, "The worker is stopping the service.")
EARLIER_READY = Fact(
    "EARLIER_READY",
    FactSource.LOCAL,
    "Each part before this one was found running, has not failed since, and awaits no first health check.",
)
EARLIER_DOWN = Fact("EARLIER_DOWN", FactSource.LOCAL, "A part before this one has failed, stops or has ended.")
LATER_ENDED = Fact("LATER_ENDED", FactSource.LOCAL, "Each part after this one has ended.")
TRIED = Fact(
    "TRIED", FactSource.LOCAL, "It has failed during the current start or repair, or its current stop has failed."
)

START_PART = Action("START_PART", Scope.SERVICE, "Record the part's start, and start it, in the background.")
STOP_PART = Action("STOP_PART", Scope.SERVICE, "Stop the part, verify its end, remove its record; in the background.")
REPORT_FAILURE = Action("REPORT_FAILURE", Scope.LOCAL, "Report why the part, its start or its stop has failed.")

DOWN_STATES = frozenset({"stopped", "failed", "stopping", "stuck"})

HAS_FAILED = SEEN_BROKEN | (SEEN_ABSENT & RECORDED) | UNHEALTHY
NEVER_STARTED = SEEN_ABSENT & ~RECORDED
MUST_STOP = (END_REQUESTED | (RUN_REQUESTED & EARLIER_DOWN)) & LATER_ENDED


def _observation_rows(state: str) -> tuple[Row, ...]:
    """Return the rows by which the state follows a monitor's clear answer."""
    rows = (
        Row(f"part.{state}.absent", state, NEVER_STARTED, "stopped"),
        Row(f"part.{state}.failed", state, HAS_FAILED, "failed", do=(REPORT_FAILURE,)),
        Row(f"part.{state}.pending", state, SEEN_STARTING, "starting"),
        Row(f"part.{state}.up", state, SEEN_RUNNING, "running"),
    )
    return tuple(row for row in rows if row.target != state)


def _broken_rows(state: str) -> tuple[Row, ...]:
    return (
        Row(f"part.{state}.absent", state, NEVER_STARTED, "stopped"),
        Row(f"part.{state}.up", state, SEEN_RUNNING & ~UNHEALTHY, "running", why="it has recovered"),
        Row(
            f"part.{state}.stop",
            state,
            (RUN_REQUESTED | END_REQUESTED) & LATER_ENDED & ~TRIED,
            "stopping",
            do=(STOP_PART,),
            why="only a stop shows that nothing of the part is left",
        ),
        Row(f"part.{state}.wait", state, ALWAYS, state),
    )


PART = Table(
    "part",
    THEORY,
    (
        State("unknown", "No recent monitor has had a clear answer."),
        State("stopped", "The part has ended, or was not started."),
        State("launching", "Its start action runs."),
        State("starting", "Its start action has returned, but no monitor has found the start complete."),
        State("running", "The last monitor has found it running."),
        State("failed", "It does not work, and may not have ended."),
        State("stopping", "Its stop action runs."),
        State("stuck", "Its stop has failed."),
    ),
    (
        *_observation_rows("unknown"),
        Row(
            "part.unknown.stop",
            "unknown",
            MUST_STOP & (RECORDED | MONITOR_FAILING),
            "stopping",
            do=(STOP_PART,),
            why="a stop needs no monitor; but the agent of a part that was never started may be unable to stop it",
        ),
        Row("part.unknown.wait", "unknown", ALWAYS, "unknown"),
        *_observation_rows("stopped"),
        Row("part.stopped.no_answer", "stopped", NO_ANSWER, "unknown", why="old evidence shows no end"),
        Row(
            "part.stopped.start",
            "stopped",
            RUN_REQUESTED & EARLIER_READY & LATER_ENDED & ~TRIED,
            "launching",
            do=(START_PART,),
        ),
        Row("part.stopped.wait", "stopped", ALWAYS, "stopped"),
        Row("part.launching.done", "launching", ACTION_DONE, "starting"),
        Row("part.launching.refused", "launching", START_REFUSED, "stopped", do=(REPORT_FAILURE,)),
        Row(
            "part.launching.failed",
            "launching",
            ACTION_FAILED,
            "failed",
            do=(REPORT_FAILURE,),
            why="a stop follows, whatever the monitor would answer",
        ),
        Row("part.launching.wait", "launching", ALWAYS, "launching", why="an interrupted start may complete later"),
        *_observation_rows("starting"),
        Row(
            "part.starting.unconfirmed",
            "starting",
            MONITOR_FAILING,
            "failed",
            do=(REPORT_FAILURE,),
            why="another node is tried if no monitor can confirm a start here",
        ),
        Row("part.starting.stop", "starting", MUST_STOP, "stopping", do=(STOP_PART,)),
        Row("part.starting.wait", "starting", ALWAYS, "starting"),
        *_observation_rows("running"),
        Row("part.running.no_answer", "running", NO_ANSWER, "unknown"),
        Row("part.running.stop", "running", MUST_STOP, "stopping", do=(STOP_PART,)),
        Row("part.running.wait", "running", ALWAYS, "running"),
        *_broken_rows("failed"),
        Row("part.stopping.done", "stopping", ACTION_DONE, "stopped"),
        Row("part.stopping.failed", "stopping", ACTION_FAILED, "stuck", do=(REPORT_FAILURE,)),
        Row("part.stopping.wait", "stopping", ALWAYS, "stopping"),
        *_broken_rows("stuck"),
    ),
    assumptions=(~(RUN_REQUESTED & END_REQUESTED),),
)
