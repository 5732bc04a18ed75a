"""The CRM's table: how a master is elected, and in which order it decides, writes and fences.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, QUORATE, RESTART_REQUESTED, SHUTDOWN_REQUESTED

THEORY = """
One cluster resource manager (CRM) runs on each node; the one that holds the manager lock is master and decides.

1. Every CRM watches: in each round it reads all documents and records, on its own clock, how long each lock and each
   heartbeat has not changed. A CRM may take a lock that is free, or that it has itself seen unchanged for the lock's
   lifetime. Clocks of different nodes are never compared, and a new master does not start counting from zero.
2. Taking the manager lock raises its *fencing token*. Every write of a master is conditional on that token, in the
   store's own transaction. A master that was paused, cut off or replaced may still act as master, but nothing that it
   writes takes effect. Therefore the CRM needs no watchdog.
3. A master decides on what it has just read, writes the whole decision in one transaction, then reads and decides
   again, until nothing changes. Only the master writes the manager status, so only a new master can overtake a
   decision.
4. Fencing is three transactions, in this order: the mark (services in ``fence``, the node in ``fence``); the node's
   lock, taken on condition that the mark is still there and the lock is free or has expired; and what follows from
   holding that lock (services in ``recovery``), on condition that it is still held for fencing. The evidence is in the
   store, so a new master continues exactly where the old one stopped.
5. Power fencing shortens the wait for the lock, and nothing else. Once the mark is written, the master has the node's
   devices switch it off and then verify that it is off; meanwhile the master's rounds continue. If all devices report
   ``off``, the master takes the lock on condition that the lock has not been written *since before the power-off was
   requested*. That is evidence: at the moment of the answer nothing ran on the node, and an LRM that has booted since
   must write its lock before it starts anything, or finds the lock taken. If an answer arrives after the node was
   fenced and has come back, its lock has been written since, so the answer is ignored. Without an answer, or with any
   other answer, the master waits for the lock as it would without devices: safety never depends on them. A CRM
   remembers requests and answers until that lock is written, even when it is no longer master; another CRM sends its
   own request.
   Devices are also the only way to learn whether the frozen services of a lost node still run. Such a node is not
   marked, and its lock is free. The master powers it off when it has been away for longer than a reboot may take.
6. A master that has had nothing to manage for long enough releases the lock and becomes an ordinary CRM again.
7. Every CRM extends the leases of LRMs that cannot reach the store: it restarts its count for that node's lock, and
   only then agrees. Agreeing is always safe. A CRM refuses only so that a node that is cut off alone loses its services
   eventually. A lock lists the peers that its owner asks, so it expires only on their clocks. If the master is not
   listed, because it has just joined, a listed CRM reports the expiry with its heartbeat.
8. When a node shuts down, its CRM exits after its LRM, and announces the *departure* in its last heartbeat. LRMs then
   take the node off their lists. Until they have, and while other nodes still stop their services, the CRM stays, for a
   limited time. The node's member of the store stops after hacore, so it stays, too.
"""

ELIGIBLE = Fact(
    "ELIGIBLE",
    FactSource.READ,
    "There is work (a service, a stale record, a maintenance or disarm request, a command), and no service of this "
    "node is in fence, unless each other node is lost or has such a service, too.",
)
RETIRE_DUE = Fact(
    "RETIRE_DUE", FactSource.READ, "For more rounds than the limit, nothing was configured and there was nothing to do."
)
CHANGES_NEEDED = Fact("CHANGES_NEEDED", FactSource.READ, "The documents as read call for a change.")
FENCE_LOCK_DUE = Fact(
    "FENCE_LOCK_DUE",
    FactSource.READ,
    "A node is marked and not yet fenced, and its lock is free, or was neither changed nor extended for its lifetime "
    "on the clock of a peer that it lists, or for its grace period in addition on this clock.",
)
POWERED_OFF = Fact(
    "POWERED_OFF",
    FactSource.READ,
    "A node is marked and not yet fenced, and was verified to be off after its lock was written last.",
)
POWER_OFF_DUE = Fact(
    "POWER_OFF_DUE",
    FactSource.READ,
    "A node has fencing devices, and no power-off was requested since its lock was written last. It is marked, and its "
    "lock cannot be taken yet; or it has frozen services, and was last seen online longer ago than a reboot may take.",
)
LOCK_EXPIRED = Fact(
    "LOCK_EXPIRED",
    FactSource.LOCAL,
    "The manager lock is free, or was unchanged for its lifetime on this clock; or it is this node's own, unless an "
    "earlier process has taken and never renewed it; or its owner is lost and has fence devices, which only a master "
    "uses.",
)
DEPARTURE_PENDING = Fact(
    "DEPARTURE_PENDING",
    FactSource.LOCAL,
    "The node shuts down, the time limit has not passed, and the departure is not yet announced, or another node may "
    "still need this one: for its lease, or for the store's quorum while it shuts down, too.",
)
LEASE_REQUESTED = Fact("LEASE_REQUESTED", FactSource.DEVICE, "An LRM has asked this CRM to extend its lease.")
REQUESTER_MARKED = Fact(
    "REQUESTER_MARKED", FactSource.LOCAL, "That LRM's node was marked for fencing when this CRM last read the status."
)
REQUESTER_ISOLATED = Fact(
    "REQUESTER_ISOLATED",
    FactSource.LOCAL,
    "That LRM has not renewed its lock for outage_s + isolation_s, not counting the time in which this CRM could "
    "not write. "
    "The documents are valid.",
)

MANAGER_LOCK_SEEN = Fact(
    "MANAGER_LOCK_SEEN", FactSource.STORE, "The manager lock is exactly as it was when its expiry was judged."
)
TOKEN_CURRENT = Fact(
    "TOKEN_CURRENT", FactSource.STORE, "The manager lock is as this CRM last wrote it: same owner and token."
)
BASIS_CURRENT = Fact(
    "BASIS_CURRENT",
    FactSource.STORE,
    "The documents to write, and the locks held for fencing on which the decision rests, are as they were read.",
)
MARK_WRITTEN = Fact("MARK_WRITTEN", FactSource.STORE, "The manager status is as it was read: that node is marked.")
AGENT_LOCK_SEEN = Fact(
    "AGENT_LOCK_SEEN", FactSource.STORE, "That node's lock is exactly as it was when its expiry was judged."
)
LOCK_UNTOUCHED = Fact(
    "LOCK_UNTOUCHED", FactSource.STORE, "That node's lock is exactly as it was before the power-off was requested."
)

TAKE_MANAGER_LOCK = Action("TAKE_MANAGER_LOCK", Scope.STORE, "Take the manager lock with a new token.")
RENEW_MANAGER_LOCK = Action("RENEW_MANAGER_LOCK", Scope.STORE, "Renew the manager lock.")
RELEASE_MANAGER_LOCK = Action("RELEASE_MANAGER_LOCK", Scope.STORE, "Free the manager lock, and keep its token.")
WRITE_CHANGES = Action(
    "WRITE_CHANGES", Scope.STORE, "Write all documents that the decision changes, in one transaction."
)
TAKE_AGENT_LOCK = Action("TAKE_AGENT_LOCK", Scope.STORE, "Take a marked node's lock for fencing, with a new token.")
CHOOSE_CHANGES = Action("CHOOSE_CHANGES", Scope.LOCAL, "Remember the changes that were decided.")
CHOOSE_NODE_TO_FENCE = Action(
    "CHOOSE_NODE_TO_FENCE", Scope.LOCAL, "Remember the first marked node whose lock may be taken."
)
CHOOSE_NODE_POWERED_OFF = Action(
    "CHOOSE_NODE_POWERED_OFF", Scope.LOCAL, "Remember the first marked node that is verified to be off."
)
CHOOSE_NODE_TO_POWER_OFF = Action(
    "CHOOSE_NODE_TO_POWER_OFF",
    Scope.LOCAL,
    "Remember the first node that must be powered off, and the revision of its lock.",
)
POWER_OFF = Action(
    "POWER_OFF",
    Scope.DEVICE,
    "Have the node's devices switch it off and verify that it is off; the answer comes later.",
)
RESTART_LOCK_COUNT = Action("RESTART_LOCK_COUNT", Scope.LOCAL, "Count the lifetime of that node's lock from now on.")
AGREE = Action("AGREE", Scope.DEVICE, "Send the agreement to that LRM's request.")
DROP_LEASE_REQUEST = Action("DROP_LEASE_REQUEST", Scope.LOCAL, "Leave that LRM's request unanswered.")
FORGET_MASTER_STATE = Action("FORGET_MASTER_STATE", Scope.LOCAL, "Discard all state that only a master needs.")

EXIT_REQUESTED = RESTART_REQUESTED | SHUTDOWN_REQUESTED

STATES = (
    State("wait_for_quorum", "Not eligible as master: nothing to do, or no quorum, or about to be fenced."),
    State("wait.watching", "Eligible: can the manager lock be taken?", "wait_for_quorum"),
    State("wait.lock_answered", "The store has confirmed the manager lock, or has not.", "wait_for_quorum"),
    State("wait.round_done", "The round is done.", "wait_for_quorum"),
    State("standby", "Eligible, and another node is master."),
    State("standby.watching", "Eligible: can the manager lock be taken?", "standby"),
    State("standby.lock_answered", "The store has confirmed the manager lock, or has not.", "standby"),
    State("standby.round_done", "The round is done.", "standby"),
    State("master", "Holds the manager lock: a round begins."),
    State("master.lock_answered", "The store has confirmed the renewal, or has not.", "master"),
    State("master.deciding", "Reads all documents, and decides.", "master"),
    State("master.writing", "About to write what was decided.", "master"),
    State("master.write_answered", "The store has confirmed the changes, or has not.", "master"),
    State("master.fencing", "About to take a marked node's lock.", "master"),
    State("master.powering_off", "About to have a node powered off.", "master"),
    State("master.claiming", "About to take the lock of a node that is verified to be off.", "master"),
    State("master.fence_answered", "The store has confirmed that lock, or has not.", "master"),
    State("master.retiring", "Nothing to manage: about to free the lock.", "master"),
    State("master.round_done", "The round is done.", "master"),
    State("lost_manager_lock", "The renewal was not confirmed: no longer master."),
    State("exited", "The process has exited in an orderly way.", final=True),
)


def lease_rows(prefix: str) -> tuple[Row, ...]:
    """Rows that answer the requests to extend a lease, one at a time, at the end of a round."""
    state = f"{prefix}.round_done"
    return (
        Row(
            f"crm.{prefix}.extend_lease",
            state,
            LEASE_REQUESTED & ~REQUESTER_MARKED & ~REQUESTER_ISOLATED,
            state,
            do=(RESTART_LOCK_COUNT, AGREE),
        ),
        Row(f"crm.{prefix}.refuse_lease", state, LEASE_REQUESTED, state, do=(DROP_LEASE_REQUEST,)),
    )


def election_rows(state: str, prefix: str) -> tuple[Row, ...]:
    """Rows that try to take the manager lock if it is free or has expired."""
    watching, lock_answered = f"{prefix}.watching", f"{prefix}.lock_answered"
    return (
        Row(
            f"crm.{prefix}.campaign",
            watching,
            LOCK_EXPIRED,
            lock_answered,
            do=(TAKE_MANAGER_LOCK,),
            given=(MANAGER_LOCK_SEEN,),
        ),
        Row(f"crm.{prefix}.follow", watching, ALWAYS, "standby.round_done"),
        Row(f"crm.{prefix}.elected", lock_answered, GRANTED, "master.deciding"),
        Row(f"crm.{prefix}.lost_election", lock_answered, ALWAYS, "standby.round_done"),
        *lease_rows(prefix),
        Row(f"crm.{prefix}.end_round", f"{prefix}.round_done", ALWAYS, state, do=(HEARTBEAT,), ends_round=True),
    )


CRM = Table(
    "crm",
    THEORY,
    STATES,
    (
        Row("crm.wait.depart", "wait_for_quorum", DEPARTURE_PENDING, "wait.round_done"),
        Row("crm.wait.quit", "wait_for_quorum", EXIT_REQUESTED, "exited", ends_round=True),
        Row("crm.wait.no_quorum", "wait_for_quorum", ~QUORATE, "wait.round_done"),
        Row("crm.wait.eligible", "wait_for_quorum", ELIGIBLE, "wait.watching"),
        Row("crm.wait.not_eligible", "wait_for_quorum", ALWAYS, "wait.round_done"),
        *election_rows("wait_for_quorum", "wait"),
        Row("crm.standby.depart", "standby", DEPARTURE_PENDING, "wait.round_done"),
        Row("crm.standby.quit", "standby", EXIT_REQUESTED, "exited", ends_round=True),
        Row("crm.standby.no_quorum", "standby", ~QUORATE, "wait.round_done"),
        Row("crm.standby.eligible", "standby", ELIGIBLE, "standby.watching"),
        Row("crm.standby.not_eligible", "standby", ALWAYS, "wait.round_done"),
        *election_rows("standby", "standby"),
        Row(
            "crm.master.depart",
            "master",
            SHUTDOWN_REQUESTED,
            "wait_for_quorum",
            do=(RELEASE_MANAGER_LOCK,),
            given=(TOKEN_CURRENT,),
            why="the CRM of a node that stays takes over",
        ),
        Row(
            "crm.master.quit",
            "master",
            EXIT_REQUESTED,
            "exited",
            do=(RELEASE_MANAGER_LOCK,),
            given=(TOKEN_CURRENT,),
            ends_round=True,
            why="another CRM takes over at once",
        ),
        Row(
            "crm.master.renew",
            "master",
            ALWAYS,
            "master.lock_answered",
            do=(RENEW_MANAGER_LOCK,),
            given=(TOKEN_CURRENT,),
        ),
        Row("crm.master.confirmed", "master.lock_answered", GRANTED, "master.deciding"),
        Row(
            "crm.master.unconfirmed", "master.lock_answered", ALWAYS, "lost_manager_lock", why="no answer counts as no"
        ),
        Row("crm.master.no_quorum", "master.deciding", ~QUORATE, "master.round_done"),
        Row("crm.master.choose_changes", "master.deciding", CHANGES_NEEDED, "master.writing", do=(CHOOSE_CHANGES,)),
        Row("crm.master.fence", "master.deciding", FENCE_LOCK_DUE, "master.fencing", do=(CHOOSE_NODE_TO_FENCE,)),
        Row(
            "crm.master.fence_powered_off",
            "master.deciding",
            POWERED_OFF,
            "master.claiming",
            do=(CHOOSE_NODE_POWERED_OFF,),
        ),
        Row(
            "crm.master.choose_power_off",
            "master.deciding",
            POWER_OFF_DUE,
            "master.powering_off",
            do=(CHOOSE_NODE_TO_POWER_OFF,),
        ),
        Row("crm.master.nothing_to_manage", "master.deciding", RETIRE_DUE, "master.retiring"),
        Row("crm.master.done", "master.deciding", ALWAYS, "master.round_done"),
        Row(
            "crm.master.write",
            "master.writing",
            ALWAYS,
            "master.write_answered",
            do=(WRITE_CHANGES,),
            given=(TOKEN_CURRENT, BASIS_CURRENT),
        ),
        Row("crm.master.written", "master.write_answered", GRANTED, "master.deciding", why="until nothing changes"),
        Row(
            "crm.master.not_written",
            "master.write_answered",
            ALWAYS,
            "master.round_done",
            why="decide again in the next round, on what is read then",
        ),
        Row(
            "crm.master.take_agent_lock",
            "master.fencing",
            ALWAYS,
            "master.fence_answered",
            do=(TAKE_AGENT_LOCK,),
            given=(TOKEN_CURRENT, MARK_WRITTEN, AGENT_LOCK_SEEN),
            why="the node is marked before its lock is taken",
        ),
        Row(
            "crm.master.power_off",
            "master.powering_off",
            ALWAYS,
            "master.deciding",
            do=(POWER_OFF,),
            why="rounds continue until the answer comes",
        ),
        Row(
            "crm.master.take_powered_off_lock",
            "master.claiming",
            ALWAYS,
            "master.fence_answered",
            do=(TAKE_AGENT_LOCK,),
            given=(TOKEN_CURRENT, MARK_WRITTEN, LOCK_UNTOUCHED),
            why="an LRM that has booted since has not taken its lock, so it has started nothing",
        ),
        Row("crm.master.agent_lock_taken", "master.fence_answered", GRANTED, "master.deciding"),
        Row("crm.master.agent_lock_not_taken", "master.fence_answered", ALWAYS, "master.round_done"),
        Row(
            "crm.master.retire",
            "master.retiring",
            ALWAYS,
            "wait_for_quorum",
            do=(RELEASE_MANAGER_LOCK,),
            given=(TOKEN_CURRENT,),
            ends_round=True,
        ),
        *lease_rows("master"),
        Row("crm.master.end_round", "master.round_done", ALWAYS, "master", do=(HEARTBEAT,), ends_round=True),
        Row(
            "crm.lost.forget",
            "lost_manager_lock",
            ALWAYS,
            "wait_for_quorum",
            do=(FORGET_MASTER_STATE,),
            why="nothing it wrote after the loss took effect, so there is nothing to undo",
        ),
    ),
)
