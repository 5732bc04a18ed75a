"""The owner table: on which node a service may run. See :data:`THEORY`."""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, local_fact, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Row, Table

THEORY = """
The store has one *owner record* for each service. It names the only node on which the service may run, and during a
live move also the target. Only interlocks write it: that of a node for its LRM, and that of the master. An interlock
steps each record until it no longer changes, and writes all of them in one transaction. That is conditional on the
records, on the configuration, and on each lock that is evidence or is the node's own.

1. A start needs a *permit*. A node gives permits only for guarded records that name it, and only while the store has
   confirmed that view since the node began to guard. So a restart in place needs no store.
2. A record leaves its node in three ways. The node has verified the end of the service, its holds and its writes. Or
   the node is fenced, and the record is guarded. Or the node was off after the record had come to it. It is then
   *free*, until a node takes it, or the master places it on the node where it requests the start.
3. A *frozen* service may run without the watchdog: it is new, has arrived by a live move, or its LRM is being updated.
   So the fencing of its node proves nothing.
4. A service without a record counts as frozen on the node that its configuration names. That holds for a service that
   was just added, for one that operators have managed, and for all services after a restore.
5. A live move needs a permit, too, and its target is recorded first. When the record leaves the source, it becomes
   frozen on the target. The source withdraws the target only if each attempt is known to have left the service there.
6. The records *count* once each node has written them. Until then, as during the update from a release without them, a
   node overrules a record that contradicts the master, and reports that.
"""

UNMANAGED = read_fact("UNMANAGED", "The service is not configured, or is left to operators.")
COUNTING = read_fact("COUNTING", "Each node has written the records.")
MINE = read_fact("MINE", "This is the interlock of an LRM, and the record names its node.")
MOVING = read_fact("MOVING", "The record names a target.")
OWNER_FENCED = read_fact("OWNER_FENCED", "The lock of the record's node is held for fencing.")

GUARDING = local_fact(
    "GUARDING", "The lease table has been in the state guarding since before the read, and the node holds its lock."
)
OWNER_OFF = local_fact(
    "OWNER_OFF",
    "The record's node was verified to be off after the record had come to it, and has not written its lock since.",
)
ENDED_HERE = local_fact(
    "ENDED_HERE",
    "Since the record has come here, and since its last permit, this node has verified that nothing of the service is "
    "left or can still start, and that its writes are flushed.",
)
STAYED_HERE = local_fact(
    "STAYED_HERE", "No move to the target has succeeded or can still succeed, not even one of an earlier process."
)

RUN_WANTED = local_fact("RUN_WANTED", "The LRM wants to run the service.")
MOVE_WANTED = local_fact("MOVE_WANTED", "The LRM wants to move the running service to another node.")
CLOSE_WANTED = local_fact("CLOSE_WANTED", "The LRM wants to close the watchdog, and to leave its services running.")
PLACE_WANTED = local_fact("PLACE_WANTED", "This is the interlock of a master, which requests the start on some node.")

RESERVE = local_action("RESERVE", "The record names the node of the service's configuration.")
TAKE_RECORD = local_action("TAKE_RECORD", "The record names this node, and no target.")
PLACE = local_action("PLACE", "The record names the node that the master wants.")
OFFER = local_action("OFFER", "The record names the target that the LRM wants.")
WITHDRAW_OFFER = local_action("WITHDRAW_OFFER", "The record names no target.")
PASS_TO_TARGET = local_action("PASS_TO_TARGET", "The target becomes the record's node.")
REPORT_OVERRULED = local_action("REPORT_OVERRULED", "Report that the record would have prevented a start.")
ALLOW_START = local_action("ALLOW_START", "Once this view is confirmed, give permits to start the service.")
ALLOW_MOVE = local_action("ALLOW_MOVE", "Once this view is confirmed, give permits to move it to the target.")

LET_GO = MINE & ENDED_HERE


def _overrule_row(state: str) -> Row:
    guard = ~COUNTING & GUARDING & RUN_WANTED & (~MINE | MOVING)
    why = "the request and the answer between master and LRM protect the service"
    return state_row(f"owner.{state}.overrule", guard, "guarded", REPORT_OVERRULED, TAKE_RECORD, why=why)


OWNER = Table(
    "owner",
    THEORY,
    make_states(
        {
            "absent": "There is no record. If the service is managed, it may run on the node of its configuration.",
            "free": "The service runs nowhere.",
            "guarded": "The service may run on the record's node, but only under the watchdog.",
            "frozen": "The service may run on the record's node, even without the watchdog.",
        }
    ),
    (
        state_row("owner.absent.reserve", ~UNMANAGED, "frozen", RESERVE),
        state_row("owner.absent.stay", ALWAYS, "absent"),
        state_row("owner.free.forget", UNMANAGED, "absent"),
        state_row("owner.free.take", GUARDING & RUN_WANTED, "guarded", TAKE_RECORD),
        state_row("owner.free.place", PLACE_WANTED, "guarded", PLACE, why="then its start waits for no further write"),
        state_row("owner.free.stay", ALWAYS, "free"),
        state_row(
            "owner.guarded.withdraw",
            MINE & MOVING & STAYED_HERE & (ENDED_HERE | ~MOVE_WANTED),
            "guarded",
            WITHDRAW_OFFER,
        ),
        state_row(
            "owner.guarded.pass_on",
            (LET_GO | OWNER_FENCED | OWNER_OFF) & MOVING,
            "frozen",
            PASS_TO_TARGET,
            why="it may have arrived, and only the target can guard it",
        ),
        state_row("owner.guarded.release", (LET_GO & ~RUN_WANTED) | OWNER_FENCED | OWNER_OFF, "free"),
        state_row(
            "owner.guarded.forget",
            MINE & UNMANAGED & ~MOVING,
            "absent",
            why="only its node knows that no permit follows",
        ),
        _overrule_row("guarded"),
        state_row("owner.guarded.freeze", MINE & CLOSE_WANTED, "frozen"),
        state_row("owner.guarded.send", MINE & GUARDING & MOVING, "guarded", ALLOW_MOVE),
        state_row("owner.guarded.offer", MINE & GUARDING & MOVE_WANTED & ~RUN_WANTED & ~ENDED_HERE, "guarded", OFFER),
        state_row("owner.guarded.run", MINE & GUARDING, "guarded", ALLOW_START),
        state_row("owner.guarded.stay", ALWAYS, "guarded"),
        state_row("owner.frozen.forget", UNMANAGED & ~MOVING, "absent", why="a move may still deliver it"),
        state_row("owner.frozen.pass_on", (LET_GO | OWNER_OFF) & MOVING, "frozen", PASS_TO_TARGET),
        state_row("owner.frozen.release", (LET_GO & ~RUN_WANTED) | OWNER_OFF, "free"),
        _overrule_row("frozen"),
        state_row("owner.frozen.guard", MINE & GUARDING & ~CLOSE_WANTED, "guarded"),
        state_row("owner.frozen.stay", ALWAYS, "frozen"),
    ),
)
