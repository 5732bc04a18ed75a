"""The takeover table: when one machine of a pair continues the store alone, and how the other one returns.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table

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

DECISION_RECORDED = Fact("DECISION_RECORDED", FactSource.DEVICE, "This machine's disk has the decision to take over.")
MEMBER_HELD = Fact("MEMBER_HELD", FactSource.DEVICE, "This machine's etcd member is held down. A boot ends that.")
MEMBER_CONFIRMS = Fact(
    "MEMBER_CONFIRMS", FactSource.DEVICE, "This machine's etcd member has just confirmed a call, and its barrier."
)
MEMBER_EXCLUDED = Fact(
    "MEMBER_EXCLUDED",
    FactSource.DEVICE,
    "The peer's etcd member has just confirmed a call, has no lower generation, and lists itself as the only voter.",
)
MEMBER_CURRENT = Fact(
    "MEMBER_CURRENT", FactSource.DEVICE, "This machine's etcd member is noted as current. A boot ends that."
)
MEMBER_WORKS = Fact(
    "MEMBER_WORKS",
    FactSource.DEVICE,
    "This machine's etcd member answers, with or without a quorum, and its disk has just taken a write.",
)
TAKEOVER_ARMED = Fact(
    "TAKEOVER_ARMED", FactSource.DEVICE, "In the last documents that were read, the cluster was not disarmed."
)
PEER_FAILED = Fact(
    "PEER_FAILED",
    FactSource.DEVICE,
    "The peer's CRM has just been asked. Neither it nor the store has answered for offline_s. Or the peer is stalled: "
    "it reports that its member or its disk has failed for hang_limit_s, while this machine's have worked.",
)
PEER_OVERDUE = Fact(
    "PEER_OVERDUE",
    FactSource.DEVICE,
    "The peer is stalled. Or its devices have answered during its silence for outage_s, or for reboot_s after an "
    "orderly shutdown, and then until this machine's turn.",
)
RETRY_TOO_EARLY = Fact(
    "RETRY_TOO_EARLY", FactSource.DEVICE, "An attempt to take over has failed. The pause after it doubles each time."
)
DEVICE_ANSWERS = Fact("DEVICE_ANSWERS", FactSource.DEVICE, "A fence device of the peer has just reported its power.")
DEVICE_REPORTS_OFF = Fact("DEVICE_REPORTS_OFF", FactSource.DEVICE, "All devices that have answered report off.")
MEMBER_ALONE = Fact(
    "MEMBER_ALONE", FactSource.DEVICE, "The member has confirmed as the only voter, and the peer was once a node."
)
MEMBER_OUTDATED = Fact("MEMBER_OUTDATED", FactSource.DEVICE, "This machine's disk marks its etcd member as outdated.")
NEWER_STORE = Fact(
    "NEWER_STORE", FactSource.DEVICE, "The peer's etcd member has just confirmed a higher generation than the disk has."
)
RECOVERY_REQUESTED = Fact(
    "RECOVERY_REQUESTED",
    FactSource.LOCAL,
    "This process is `hacore cluster recover`, and has recorded no decision yet.",
)
OTHERS_OFF = Fact(
    "OTHERS_OFF",
    FactSource.DEVICE,
    "In `hacore cluster recover`: an operator has confirmed that the others are off, and none has answered since "
    "the hold. Otherwise: all devices of one of the peer's levels have just reported off, and none on.",
)
LEAVING = Fact("LEAVING", FactSource.LOCAL, "This process runs at the machine's shutdown, between hacore and etcd.")
VOTE_SPARE = Fact(
    "VOTE_SPARE",
    FactSource.DEVICE,
    "Both members vote. According to the documents, this node has departed, has released its lock, and has stopped its "
    "frozen services. It has just claimed the departure there, which excludes that of the peer.",
)
PAIR_ENDS = Fact(
    "PAIR_ENDS", FactSource.DEVICE, "In the documents that the member has just confirmed, the pair ends or has ended."
)
STEP_DONE = Fact("STEP_DONE", FactSource.LOCAL, "The last action has succeeded. After a failure, it may be half done.")

NOTE_CURRENT = Action("NOTE_CURRENT", Scope.DEVICE, "Note until the next boot that the member is current.")
WITHDRAW = Action("WITHDRAW", Scope.DEVICE, "Remove that note. Then record in the store that this machine has none.")
HOLD_MEMBER = Action("HOLD_MEMBER", Scope.DEVICE, "Stop the member, and prevent its start.")
RELEASE_MEMBER = Action("RELEASE_MEMBER", Scope.DEVICE, "Start the member that was held down.")
SWITCH_PEER_OFF = Action("SWITCH_PEER_OFF", Scope.DEVICE, "Switch the peer off, and verify that it is off.")
RECORD_DECISION = Action("RECORD_DECISION", Scope.DEVICE, "Record on disk that each start of the member forces it.")
FORCE_MEMBER = Action("FORCE_MEMBER", Scope.DEVICE, "Start the member as the only one, out of reach of others.")
CONFIRM_OTHERS_OFF = Action(
    "CONFIRM_OTHERS_OFF", Scope.DEVICE, "Write to the forced member that the other nodes are confirmed to be off."
)
CLEAR_DECISION = Action("CLEAR_DECISION", Scope.DEVICE, "Remove the decision from the disk.")
STOP_NODE = Action("STOP_NODE", Scope.DEVICE, "Stop hacore and its services on this machine.")
RECORD_RECOVERY = Action("RECORD_RECOVERY", Scope.DEVICE, "Record the decision on disk, with a new generation.")
MARK_OUTDATED = Action("MARK_OUTDATED", Scope.DEVICE, "Record that generation on disk, and keep the member down.")
RESET_MACHINE = Action("RESET_MACHINE", Scope.DEVICE, "Reset this machine at once, as its watchdog would.")
FORGET_CURRENT = Action("FORGET_CURRENT", Scope.DEVICE, "Remove the note that the member is current.")
COPY_DATA = Action("COPY_DATA", Scope.DEVICE, "Copy the member's data, in case the peer is lost before the rejoin.")
MOVE_LEADER = Action("MOVE_LEADER", Scope.DEVICE, "Make the peer's member the leader, which saves an election.")
REMOVE_MEMBER = Action("REMOVE_MEMBER", Scope.DEVICE, "Remove this machine's member, through the peer's.")
END_CLAIM = Action(
    "END_CLAIM", Scope.DEVICE, "Delete the claim. Until such a write, etcd 3.4 and 3.5 forget the removal in a crash."
)
RESTORE_COPY = Action("RESTORE_COPY", Scope.DEVICE, "Replace the data of the removed member with the copy.")
REJOIN_STORE = Action(
    "REJOIN_STORE",
    Scope.DEVICE,
    "Unless the member is a learner already, put its data aside and add it as one. Then let it vote.",
)


def _step_rows(state: str, action: Action, target: str) -> tuple[Row, ...]:
    """Rows that go on to the next action only if the last one has succeeded."""
    return (
        Row(f"takeover.{state}.continue", state, STEP_DONE, target, do=(action,)),
        Row(f"takeover.{state}.failed", state, ALWAYS, "watching", ends_round=True),
    )


TAKEOVER = Table(
    "takeover",
    THEORY,
    (
        State("watching", "The member and the peer are examined. Each process run begins here."),
        State("suspecting", "The peer has failed, so its devices are queried."),
        State("held", "The member was stopped, and the peer is asked once more."),
        State("switched", "The peer's devices have answered."),
        State("alone", "The member has booted as the only voter, so the peer's devices are queried."),
        State("stopped", "The node was stopped for a recovery."),
        State("recovering", "The member was stopped for a recovery, and the other machines are checked again."),
        State("forced", "The member was started alone."),
        State("confirmed", "The confirmation was written."),
        State("closing", "The forced member was stopped."),
        State("leaving", "The machine shuts down, so the documents are read."),
        State("forgotten", "The member is no longer current."),
        State("copied", "The member's data was copied."),
        State("following", "The peer's member leads."),
        State("removed", "The member was removed."),
        State("departed", "The claim was deleted."),
    ),
    (
        Row("takeover.watching.leave", "watching", LEAVING, "leaving"),
        Row("takeover.watching.force", "watching", DECISION_RECORDED, "forced", do=(FORCE_MEMBER,)),
        Row(
            "takeover.watching.release",
            "watching",
            MEMBER_HELD,
            "watching",
            do=(RELEASE_MEMBER,),
            ends_round=True,
            why="a takeover is complete, or was given up",
        ),
        Row(
            "takeover.watching.recover",
            "watching",
            RECOVERY_REQUESTED & MEMBER_CURRENT,
            "recovering",
            do=(HOLD_MEMBER,),
        ),
        Row(
            "takeover.watching.recover_old",
            "watching",
            RECOVERY_REQUESTED,
            "stopped",
            do=(STOP_NODE,),
            why="the member's documents may be older than this machine's services",
        ),
        Row(
            "takeover.watching.reset",
            "watching",
            MEMBER_OUTDATED & MEMBER_CURRENT,
            "watching",
            do=(RESET_MACHINE,),
            ends_round=True,
            why="the newer store has this machine confirmed as off, and starts its services",
        ),
        Row("takeover.watching.give_up", "watching", NEWER_STORE, "watching", do=(MARK_OUTDATED,), ends_round=True),
        Row(
            "takeover.watching.rejoin",
            "watching",
            MEMBER_EXCLUDED & ~MEMBER_CURRENT,
            "watching",
            do=(REJOIN_STORE,),
            ends_round=True,
        ),
        Row("takeover.watching.outdated", "watching", MEMBER_OUTDATED, "watching", ends_round=True),
        Row(
            "takeover.watching.withdraw",
            "watching",
            MEMBER_CONFIRMS & PAIR_ENDS,
            "watching",
            do=(WITHDRAW,),
            ends_round=True,
            why="a third machine gets a vote only after both have done this",
        ),
        Row(
            "takeover.watching.alone",
            "watching",
            MEMBER_CONFIRMS & MEMBER_ALONE & ~MEMBER_CURRENT,
            "alone",
            why="an operator may have recovered the peer while this machine was off",
        ),
        Row("takeover.watching.current", "watching", MEMBER_CONFIRMS, "watching", do=(NOTE_CURRENT,), ends_round=True),
        Row(
            "takeover.watching.maybe_old",
            "watching",
            ~MEMBER_CURRENT,
            "watching",
            ends_round=True,
            why="the peer may have continued without this machine",
        ),
        Row("takeover.watching.suspect", "watching", PEER_FAILED & MEMBER_WORKS & TAKEOVER_ARMED, "suspecting"),
        Row("takeover.watching.wait", "watching", ALWAYS, "watching", ends_round=True),
        Row(
            "takeover.suspecting.pause",
            "suspecting",
            RETRY_TOO_EARLY,
            "watching",
            ends_round=True,
            why="each attempt stops the member, which the peer needs when it returns",
        ),
        Row(
            "takeover.suspecting.hold",
            "suspecting",
            DEVICE_ANSWERS & (DEVICE_REPORTS_OFF | PEER_OVERDUE),
            "held",
            do=(HOLD_MEMBER,),
            why="a peer that is off need not be waited for",
        ),
        Row("takeover.suspecting.wait", "suspecting", ALWAYS, "watching", ends_round=True),
        Row(
            "takeover.held.returned",
            "held",
            ~PEER_FAILED,
            "watching",
            ends_round=True,
            why="the network may have returned while a query of the devices was waiting for it",
        ),
        *_step_rows("held", SWITCH_PEER_OFF, "switched"),
        *_step_rows("switched", RECORD_DECISION, "watching"),
        Row("takeover.alone.resume", "alone", OTHERS_OFF, "watching", do=(NOTE_CURRENT,), ends_round=True),
        Row("takeover.alone.wait", "alone", ALWAYS, "watching", ends_round=True),
        *_step_rows("stopped", HOLD_MEMBER, "recovering"),
        Row("takeover.recovering.decide", "recovering", STEP_DONE & OTHERS_OFF, "watching", do=(RECORD_RECOVERY,)),
        Row("takeover.recovering.refuse", "recovering", ALWAYS, "watching", ends_round=True),
        *_step_rows("forced", CONFIRM_OTHERS_OFF, "confirmed"),
        *_step_rows("confirmed", HOLD_MEMBER, "closing"),
        *_step_rows("closing", CLEAR_DECISION, "watching"),
        Row("takeover.leaving.forget", "leaving", VOTE_SPARE, "forgotten", do=(FORGET_CURRENT,)),
        Row("takeover.leaving.stay", "leaving", ALWAYS, "watching", ends_round=True),
        *_step_rows("forgotten", COPY_DATA, "copied"),
        *_step_rows("copied", MOVE_LEADER, "following"),
        *_step_rows("following", REMOVE_MEMBER, "removed"),
        *_step_rows("removed", END_CLAIM, "departed"),
        Row(
            "takeover.departed.restore",
            "departed",
            ALWAYS,
            "watching",
            do=(RESTORE_COPY,),
            ends_round=True,
            why="even after a failed write: a peer that has forgotten the removal needs this member to repeat it",
        ),
    ),
)
