"""The wrong protocols whose counterexamples cannot be replayed, each with the reason.

Most reasons name a second safeguard in the code, or a step that only the model takes. They are about the shortest run
that the model finds. Another run may still do harm with the same table, so no entry shows that a table is safe.
"""

from __future__ import annotations

from hacore.core.protocol.catalog import TABLES
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.replay.derivation import name_model

MODELS_WITHOUT_REPLAY = {
    **dict.fromkeys(
        ("rounds", "requests"),
        "The counterexample is a path through rows whose facts have any values. It has no faults to inject.",
    ),
    "outlets": "A simulated fence device has one outlet, and the fault is in no table.",
    "pmxcfs": "The simulator's store is no pmxcfs, and the fault is in no table.",
    "pmxcfs restarts": "The simulator's store is no pmxcfs, and the fault is in no table.",
}

NO_WRONG_ROW = "The fault is a changed meaning, rule or assumption of the model, so real code has no wrong row to run."
"""hacore's own tables are still run with these counterexamples."""

WRONG_TIMINGS = frozenset({"short_lock", "short_watchdog", "watchdog.short_lead"})
"""These have no wrong row either, but real code can run with their durations."""

_NAMES_BY_REASON = {
    # ------------------------------------------------------------------------------------------------- the cluster
    "The run needs a failed read that makes IDLE_TIMEOUT and MODE_IDLE true. A real LRM keeps what it has read last.": (
        "lrm.active.no_quorum: left out",
    ),
    "A real master freezes the service in the write that begins the disarm, so the watchdog closes after the freeze.": (
        "lrm.active.disarm: without RELEASABLE",
    ),
    "A real master freezes and thaws the service for ever within one decision, so it writes nothing.": (
        "service.freeze.thaw: without LRM_ACTIVE",
    ),
    "The run needs a start that outlives the kill. The simulated kill ends all commands of the node.": (
        "lrm.wait.resume: without NOTHING_LEFT",
    ),
    "The run takes a service that was just configured for one that has arrived. Its real record says otherwise.": (
        "service.new.lost: without REGISTERED",
    ),
    "A real LRM selects such a stop only during a shutdown, so STOP_READY implies the fact that is left out.": (
        "lrm.active.stop: without SHUTDOWN_REQUESTED",
    ),
    "The service is moved to the node of its copy. Unlike the model's, a real worker finds the copy, and stops it.": (
        "service.new.balance: if SUCCEEDED & ~NODE_LOST & BETTER_NODE_FOUND",
    ),
    "A real master recovers the service in the same write, and to the only node that is online: that of its copy.": (
        "start.recovery_without_search",
    ),
    "Without a stop or a flush, STOP_DONE is false for a real worker, so it reports that the service is stuck.": (
        "worker.begin.flush: does nothing",
    ),
    "The model's round lasts for a tick. A real LRM takes its lock again in its next round, long before the reset.": (
        "lrm.active.confirmed: left out",
    ),
    "After the pause, a real LRM's round is late, so the LRM renews its lock before it chooses a job.": (
        "start.late_watchdog",
    ),
    "A real LRM selects jobs only in states whose rows test JOB_READY, so the early choice finds none.": (
        "start.no_recheck",
    ),
    "A real master forgets a power-off when it reads a newer lock, so it does not choose the node.": ("power.stale",),
    "The run needs a changed meaning, too: a real master chooses only a marked node for fencing.": ("mark_in_memory",),
    "The model's round lasts for ticks. A real timing with a watchdog as short as a round is refused.": (
        "short_watchdog",
    ),
    # --------------------------------------------------------------------------------------- the separate models
    "The real multiplexer crashes when it is armed without a client, so the node is reset in time.": (
        "watchdog.late_removal",
        "watchdog.vanished",
    ),
    "A real node gives permits only if it has read its own name in its lock.": ("interlock.feed_without_lock",),
    "A real service has one permit at a time, so the permit to start ends the permit to move.": (
        "interlock.withdraw_early",
    ),
    "The real code offers only records of the service itself to this row, and only after a verification.": (
        "hold.release_unverified",
        "hold.release_foreign",
    ),
    "The real code releases nothing for an earlier stay, because no row allows the request's other hold.": (
        "hold.release_elsewhere",
    ),
    "A real service uses only the holds whose written records name it.": ("hold.use_foreign",),
    "A real worker awaits the monitor of each part, so it finds the part before it reports an end.": (
        "part.unknown.absent: if ~RECORDED",
    ),
    "A real worker records each part that its probe has found, even if no row does.": (
        "part.unknown.up: does nothing",
        "part.stopped.pending: does nothing",
        "part.stuck.pending: does nothing",
    ),
    "A real supervisor has no start or stop without a request, so the worker crashes before it acts.": (
        "part.failed.stop: if LATER_ENDED",
        "part.stopped.restore: if EARLIER_READY & RESTORABLE",
        "part.failed.clear: if RESTORABLE",
    ),
    "A real worker finds the later part first, and stops the whole group before it requests a start.": (
        "part.stopped.start: if RUN_REQUESTED & EARLIER_READY",
    ),
    "A real worker forgets a group that seems to have ended. So its stop finds nothing to do, in any order.": (
        "part.failed.up: if SEEN_STARTING",
    ),
    "A real supervisor begins no monitor during a start, so it cannot find that start unconfirmed.": (
        "part.stopped.start: leads to starting",
    ),
    "A real supervisor stops a failed part before it starts the part again.": (
        "worker.starting.undo: leads to starting, does START_SERVICE",
    ),
    "After a failed move the start record is left, so a real probe finds the service broken.": (
        "worker.moving.done: if ~RUNNING",
    ),
    "The run repairs a crashed group without a failed member. A real worker finds that member, and stops it.": (
        "worker.repairing.held: if START_WITHHELD",
    ),
    "A real LRM finds no job due for a service that has a worker.": ("gate.due.working: left out",),
    "The run cuts the power of a machine that has not returned. A real master fences only a node with a service.": (
        "power.switched_on.command: left out",
    ),
    "The run has a check due before the first start. A real LRM checks only a service that it has started.": (
        "gate.delayed.check: does nothing",
    ),
    "A real LRM takes the service through due, delayed and held without end, so it spawns nothing.": (
        "gate.due.second_copy: leads to delayed",
    ),
    "A real worker forgets a group that has ended, so its next job begins with parts that are unknown.": (
        "part.stopped.no_answer: left out",
    ),
    "A real machine that returns asks its peer, finds that it has continued alone, and rejoins.": (
        "takeover.watching.alone: left out",
    ),
    "`hacore cluster recover` refuses before it runs the table, because the peer's device reports on.": (
        "takeover.alone.resume: if always",
        "takeover.recovering.decide: if STEP_DONE",
    ),
    "The run needs a member that has never been current. The simulated pair works at first.": (
        "takeover.recovering.decide: if OTHERS_OFF",
    ),
    "A real machine leaves only at the end of its shutdown, so it is off before its note or its member does harm.": (
        "takeover.leaving.forget: does COPY_DATA",
        "takeover.forgotten.continue: if always",
        "takeover.watching.maybe_old: left out",
    ),
    "After the failed hold, no forced member answers, so a real daemon confirms nothing.": (
        "takeover.held.continue: if always",
    ),
    "A real daemon queries the devices only for a row that tests PEER_OVERDUE, so they never seem to answer.": (
        "takeover.suspecting.hold: if DEVICE_ANSWERS & ~DEVICE_REPORTS_OFF",
    ),
    "After the failed power-off, STEP_DONE is false, so a real daemon ends its attempt in the next row.": (
        "takeover.switched.failed: leads to held, does not end the round",
    ),
    "The member of a healthy pair confirms each call, so a real daemon takes an earlier row.": (
        "takeover.watching.suspect: if MEMBER_WORKS & TAKEOVER_ARMED",
    ),
    "The real code counts the day from the power cut, so the same cut never allows a second power-on.": (
        "power.off.switch_on: does RECORD_POWER_ON",
    ),
    "The real code records only the disks that the device reports, whichever row has led there.": (
        "replica.peer_not_inspected",
    ),
    "The run takes a record for accurate that differs from the device. A real run compares the two.": (
        "replica.no_rewrite",
    ),
}
REASONS = {name: reason for reason, names in _NAMES_BY_REASON.items() for name in names}
"""By the name of a protocol."""


def explain_missing_replay(wrong: WrongProtocol) -> str:
    """Return why the protocol's counterexample does no harm in the simulator; "" if it must."""
    if reason := REASONS.get(wrong.name) or MODELS_WITHOUT_REPLAY.get(name_model(wrong)):
        return reason
    return NO_WRONG_ROW if wrong.build_tables() == TABLES and wrong.name not in WRONG_TIMINGS else ""
