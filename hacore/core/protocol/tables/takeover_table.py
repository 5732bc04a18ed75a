"""The takeover table: when one machine of a pair continues the store alone, and how the other one returns.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import device_action, device_fact, local_fact, make_states, state_row
from hacore.core.protocol.table import ALWAYS, Action, Row, Table

THEORY = """
A *pair* is a cluster of two machines, each with a member of etcd and a device that switches the other one off. The
store needs both members. In a *takeover*, one machine forces its member to continue alone. For all other tables that
is only an outage of the store, because there is always one store, and it loses nothing that it has confirmed.

1. Only a *current* member is forced: one that has confirmed a call since its machine booted. A member falls behind
   only by the peer's takeover, which switches its machine off. So a machine that boots alone never takes over.
2. The member is held down **before** the peer is switched off. Otherwise the peer could boot, become current again,
   and later take over with old data.
3. If both machines try at once, at most one decides: each decides only after the other was off, and is then no longer
   current. So safety depends on no time. To keep both from losing their power, they take *turns*: a turn outlasts a
   power-off, the two never have the same one, and the count runs only while the devices answer.
4. The decision is recorded on disk, and from then on each start forces the member, out of reach of peer and daemons.
   A member that was forced halfway must never meet its old peer.
5. The master gets the confirmation that the peer is off before any daemon reaches the store. So the peer has started
   nothing, even if it has booted since.
6. A forced member drops its newest writes, even confirmed ones, but none that a later confirmed write has followed. So
   in a pair, the store's driver answers a call only after such a *barrier*.
7. A member that the store has excluded returns empty. It is current again once it votes.
8. An operator's confirmation replaces the device: `hacore cluster recover` runs this table, also in larger clusters.
   It accepts a member that is not current. The peer's disk may then have a store of its own, so two stores can exist.
9. So a machine starts its daemons only once its member is current, and a member that boots as the only voter needs
   evidence for that: the peer has rejoined, or was off at some moment since this boot. Two machines cannot each have
   been on since the other was off.
10. `hacore cluster recover` raises the store's *generation*. Of two stores, the machine with the lower generation
    marks its member as outdated, and rejoins. If it has been serving, it is reset first, which ends its services.

A machine that shuts down *departs* with its vote, so that the peer needs no takeover. It forgets first that its member
is current, because that member falls behind although its machine was never off. etcd cannot force a member whose log
has its own removal, so the machine keeps a copy from before. It is then like the loser of a takeover.

The LRMs of a pair list only themselves in their locks. So services keep running during a takeover and without one, and
a lost node's services are recovered only when it is verified to be off, or has returned.
"""

DECISION_RECORDED = device_fact("DECISION_RECORDED", "This machine's disk has the decision to take over.")
MEMBER_HELD = device_fact("MEMBER_HELD", "This machine's etcd member is held down. A boot ends that.")
MEMBER_CONFIRMS = device_fact(
    "MEMBER_CONFIRMS", "This machine's etcd member has just confirmed a call, and its barrier."
)
MEMBER_EXCLUDED = device_fact(
    "MEMBER_EXCLUDED",
    "The peer's etcd member has just confirmed a call, has no lower generation, and lists itself as the only voter.",
)
MEMBER_CURRENT = device_fact("MEMBER_CURRENT", "This machine's etcd member is noted as current. A boot ends that.")
MEMBER_WORKS = device_fact(
    "MEMBER_WORKS", "This machine's etcd member answers, with or without a quorum, and its disk has just taken a write."
)
TAKEOVER_ARMED = device_fact("TAKEOVER_ARMED", "In the last documents that were read, the cluster was not disarmed.")
PEER_FAILED = device_fact(
    "PEER_FAILED",
    "The peer's CRM has just been asked. Neither it nor the store has answered for offline_s. Or the peer is stalled: "
    "it reports that its member or its disk has failed for hang_limit_s, while this machine's have worked.",
)
PEER_OVERDUE = device_fact(
    "PEER_OVERDUE",
    "The peer is stalled. Or its devices have answered during its silence for outage_s, or for reboot_s after an "
    "orderly shutdown, and then until this machine's turn.",
)
RETRY_TOO_EARLY = device_fact(
    "RETRY_TOO_EARLY", "An attempt to take over has failed. The pause after it doubles each time."
)
DEVICE_ANSWERS = device_fact("DEVICE_ANSWERS", "A fence device of the peer has just reported its power.")
DEVICE_REPORTS_OFF = device_fact("DEVICE_REPORTS_OFF", "All devices that have answered report off.")
MEMBER_ALONE = device_fact("MEMBER_ALONE", "The member has confirmed as the only voter, and the peer was once a node.")
MEMBER_OUTDATED = device_fact("MEMBER_OUTDATED", "This machine's disk marks its etcd member as outdated.")
NEWER_STORE = device_fact(
    "NEWER_STORE", "The peer's etcd member has just confirmed a higher generation than the disk has."
)
RECOVERY_REQUESTED = local_fact(
    "RECOVERY_REQUESTED", "This process is `hacore cluster recover`, and has recorded no decision yet."
)
OTHERS_OFF = device_fact(
    "OTHERS_OFF",
    "In `hacore cluster recover`: an operator has confirmed that the others are off, and none has answered since "
    "the hold. Otherwise: all devices of one of the peer's levels have just reported off, and none on.",
)
LEAVING = local_fact("LEAVING", "This process runs at the machine's shutdown, between hacore and etcd.")
VOTE_SPARE = device_fact(
    "VOTE_SPARE",
    "Both members vote. According to the documents, this node has departed, has released its lock, and has stopped its "
    "frozen services. It has just claimed the departure there, which excludes that of the peer.",
)
PAIR_ENDS = device_fact("PAIR_ENDS", "In the documents that the member has just confirmed, the pair ends or has ended.")
STEP_DONE = local_fact("STEP_DONE", "The last action has succeeded. After a failure, it may be half done.")

NOTE_CURRENT = device_action("NOTE_CURRENT", "Note until the next boot that the member is current.")
WITHDRAW = device_action("WITHDRAW", "Remove that note. Then record in the store that this machine has none.")
HOLD_MEMBER = device_action("HOLD_MEMBER", "Stop the member, and prevent its start.")
RELEASE_MEMBER = device_action("RELEASE_MEMBER", "Start the member that was held down.")
SWITCH_PEER_OFF = device_action("SWITCH_PEER_OFF", "Switch the peer off, and verify that it is off.")
RECORD_DECISION = device_action("RECORD_DECISION", "Record on disk that each start of the member forces it.")
FORCE_MEMBER = device_action("FORCE_MEMBER", "Start the member as the only one, out of reach of others.")
CONFIRM_OTHERS_OFF = device_action(
    "CONFIRM_OTHERS_OFF", "Write to the forced member that the other nodes are confirmed to be off."
)
CLEAR_DECISION = device_action("CLEAR_DECISION", "Remove the decision from the disk.")
STOP_NODE = device_action("STOP_NODE", "Stop hacore and its services on this machine.")
RECORD_RECOVERY = device_action("RECORD_RECOVERY", "Record the decision on disk, with a new generation.")
MARK_OUTDATED = device_action("MARK_OUTDATED", "Record that generation on disk, and keep the member down.")
RESET_MACHINE = device_action("RESET_MACHINE", "Reset this machine at once, as its watchdog would.")
FORGET_CURRENT = device_action("FORGET_CURRENT", "Remove the note that the member is current.")
COPY_DATA = device_action("COPY_DATA", "Copy the member's data, in case the peer is lost before the rejoin.")
MOVE_LEADER = device_action("MOVE_LEADER", "Make the peer's member the leader, which saves an election.")
REMOVE_MEMBER = device_action("REMOVE_MEMBER", "Remove this machine's member, through the peer's.")
END_CLAIM = device_action(
    "END_CLAIM", "Delete the claim. Until such a write, etcd 3.4 and 3.5 forget the removal in a crash."
)
RESTORE_COPY = device_action("RESTORE_COPY", "Replace the data of the removed member with the copy.")
REJOIN_STORE = device_action(
    "REJOIN_STORE", "Unless the member is a learner already, put its data aside and add it as one. Then let it vote."
)


def _step_rows(state: str, action: Action, target: str) -> tuple[Row, ...]:
    """Rows that go on to the next action only if the last one has succeeded."""
    return (
        state_row(f"takeover.{state}.continue", STEP_DONE, target, action),
        state_row(f"takeover.{state}.failed", ALWAYS, "watching", ends_round=True),
    )


TAKEOVER = Table(
    "takeover",
    THEORY,
    make_states(
        {
            "watching": "The member and the peer are examined. Each process run begins here.",
            "suspecting": "The peer has failed, so its devices are queried.",
            "held": "The member was stopped, and the peer is asked once more.",
            "switched": "The peer's devices have answered.",
            "alone": "The member has booted as the only voter, so the peer's devices are queried.",
            "stopped": "The node was stopped for a recovery.",
            "recovering": "The member was stopped for a recovery, and the other machines are checked again.",
            "forced": "The member was started alone.",
            "confirmed": "The confirmation was written.",
            "closing": "The forced member was stopped.",
            "leaving": "The machine shuts down, so the documents are read.",
            "forgotten": "The member is no longer current.",
            "copied": "The member's data was copied.",
            "following": "The peer's member leads.",
            "removed": "The member was removed.",
            "departed": "The claim was deleted.",
        }
    ),
    (
        state_row("takeover.watching.leave", LEAVING, "leaving"),
        state_row("takeover.watching.force", DECISION_RECORDED, "forced", FORCE_MEMBER),
        state_row(
            "takeover.watching.release",
            MEMBER_HELD,
            "watching",
            RELEASE_MEMBER,
            ends_round=True,
            why="a takeover is complete, or was given up",
        ),
        state_row("takeover.watching.recover", RECOVERY_REQUESTED & MEMBER_CURRENT, "recovering", HOLD_MEMBER),
        state_row(
            "takeover.watching.recover_old",
            RECOVERY_REQUESTED,
            "stopped",
            STOP_NODE,
            why="the member's documents may be older than this machine's services",
        ),
        state_row(
            "takeover.watching.reset",
            MEMBER_OUTDATED & MEMBER_CURRENT,
            "watching",
            RESET_MACHINE,
            ends_round=True,
            why="the newer store has this machine confirmed as off, and starts its services",
        ),
        state_row("takeover.watching.give_up", NEWER_STORE, "watching", MARK_OUTDATED, ends_round=True),
        state_row(
            "takeover.watching.rejoin", MEMBER_EXCLUDED & ~MEMBER_CURRENT, "watching", REJOIN_STORE, ends_round=True
        ),
        state_row("takeover.watching.outdated", MEMBER_OUTDATED, "watching", ends_round=True),
        state_row(
            "takeover.watching.withdraw",
            MEMBER_CONFIRMS & PAIR_ENDS,
            "watching",
            WITHDRAW,
            ends_round=True,
            why="a third machine gets a vote only after both have done this",
        ),
        state_row(
            "takeover.watching.alone",
            MEMBER_CONFIRMS & MEMBER_ALONE & ~MEMBER_CURRENT,
            "alone",
            why="an operator may have recovered the peer while this machine was off",
        ),
        state_row("takeover.watching.current", MEMBER_CONFIRMS, "watching", NOTE_CURRENT, ends_round=True),
        state_row(
            "takeover.watching.maybe_old",
            ~MEMBER_CURRENT,
            "watching",
            ends_round=True,
            why="the peer may have continued without this machine",
        ),
        state_row("takeover.watching.suspect", PEER_FAILED & MEMBER_WORKS & TAKEOVER_ARMED, "suspecting"),
        state_row("takeover.watching.wait", ALWAYS, "watching", ends_round=True),
        state_row(
            "takeover.suspecting.pause",
            RETRY_TOO_EARLY,
            "watching",
            ends_round=True,
            why="each attempt stops the member, which the peer needs when it returns",
        ),
        state_row(
            "takeover.suspecting.hold",
            DEVICE_ANSWERS & (DEVICE_REPORTS_OFF | PEER_OVERDUE),
            "held",
            HOLD_MEMBER,
            why="a peer that is off need not be waited for",
        ),
        state_row("takeover.suspecting.wait", ALWAYS, "watching", ends_round=True),
        state_row(
            "takeover.held.returned",
            ~PEER_FAILED,
            "watching",
            ends_round=True,
            why="the network may have returned while a query of the devices was waiting for it",
        ),
        *_step_rows("held", SWITCH_PEER_OFF, "switched"),
        *_step_rows("switched", RECORD_DECISION, "watching"),
        state_row("takeover.alone.resume", OTHERS_OFF, "watching", NOTE_CURRENT, ends_round=True),
        state_row("takeover.alone.wait", ALWAYS, "watching", ends_round=True),
        *_step_rows("stopped", HOLD_MEMBER, "recovering"),
        state_row("takeover.recovering.decide", STEP_DONE & OTHERS_OFF, "watching", RECORD_RECOVERY),
        state_row("takeover.recovering.refuse", ALWAYS, "watching", ends_round=True),
        *_step_rows("forced", CONFIRM_OTHERS_OFF, "confirmed"),
        *_step_rows("confirmed", HOLD_MEMBER, "closing"),
        *_step_rows("closing", CLEAR_DECISION, "watching"),
        state_row("takeover.leaving.forget", VOTE_SPARE, "forgotten", FORGET_CURRENT),
        state_row("takeover.leaving.stay", ALWAYS, "watching", ends_round=True),
        *_step_rows("forgotten", COPY_DATA, "copied"),
        *_step_rows("copied", MOVE_LEADER, "following"),
        *_step_rows("following", REMOVE_MEMBER, "removed"),
        *_step_rows("removed", END_CLAIM, "departed"),
        state_row(
            "takeover.departed.restore",
            ALWAYS,
            "watching",
            RESTORE_COPY,
            ends_round=True,
            why="even after a failed write: a peer that has forgotten the removal needs this member to repeat it",
        ),
    ),
)
