"""The CRM's table: how a master is elected, and in which order it decides, writes and fences.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import (
    device_action,
    device_fact,
    local_action,
    local_fact,
    make_states,
    phase_row,
    read_fact,
    store_action,
    store_fact,
)
from hacore.core.protocol.table import ALWAYS, Row, State, Table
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
   A node that has missed a renewal is lost at once if its devices report that it is off. That only brings the mark
   forward. The power table decides whether the node is switched on again.
6. A master that has had nothing to manage for long enough releases the lock and becomes an ordinary CRM again.
7. Every CRM extends the leases of LRMs that cannot reach the store: it restarts its count for that node's lock, and
   only then agrees. Agreeing is always safe. A CRM refuses only so that a node that is cut off alone loses its services
   eventually. A lock lists the peers that its owner asks, so it expires only on their clocks. If the master is not
   listed, because it has just joined, a listed CRM reports the expiry with its heartbeat.
8. When a node shuts down, its CRM exits after its LRM, and announces the *departure* in its last heartbeat. LRMs then
   take the node off their lists. Until they have, and while other nodes still stop their services, the CRM stays, for a
   limited time. The node's member of the store stops after hacore, so it stays, too.
"""

ELIGIBLE = read_fact(
    "ELIGIBLE",
    "There is work (a service, a stale record, a maintenance or disarm request, a command), and no service of this "
    "node is in fence, unless each other node is lost or has such a service, too.",
)
RETIRE_DUE = read_fact(
    "RETIRE_DUE", "For more rounds than the limit, nothing was configured and there was nothing to do."
)
CHANGES_NEEDED = read_fact("CHANGES_NEEDED", "The documents as read call for a change.")
FENCE_LOCK_DUE = read_fact(
    "FENCE_LOCK_DUE",
    "A node is marked and not yet fenced, and its lock is free, or was neither changed nor extended for its lifetime "
    "on the clock of a peer that it lists, or for its grace period in addition on this clock.",
)
POWERED_OFF = read_fact(
    "POWERED_OFF", "A node is marked and not yet fenced, and was verified to be off after its lock was written last."
)
POWER_OFF_DUE = read_fact(
    "POWER_OFF_DUE",
    "A node has fencing devices, and no power-off was requested since its lock was written last. It is marked, and its "
    "lock cannot be taken yet; or it has frozen services, and was last seen online longer ago than a reboot may take. "
    "If it is only silent, or has booted since, an operator or a service that should run waits for it.",
)
POWER_ON_DUE = local_fact(
    "POWER_ON_DUE", "This process has decided a power-on, has read the record of that, and has not requested it yet."
)
LOCK_EXPIRED = local_fact(
    "LOCK_EXPIRED",
    "The manager lock is free, or was unchanged for its lifetime on this clock; or it is this node's own, unless an "
    "earlier process has taken and never renewed it; or its owner is lost and has fence devices, which only a master "
    "uses.",
)
DEPARTURE_PENDING = local_fact(
    "DEPARTURE_PENDING",
    "The node shuts down, the time limit has not passed, and the departure is not yet announced, or another node may "
    "still need this one: for its lease, or for the store's quorum while it shuts down, too.",
)
LEASE_REQUESTED = device_fact("LEASE_REQUESTED", "An LRM has asked this CRM to extend its lease.")
REQUESTER_MARKED = local_fact(
    "REQUESTER_MARKED", "That LRM's node was marked for fencing when this CRM last read the status."
)
REQUESTER_ISOLATED = local_fact(
    "REQUESTER_ISOLATED",
    "That LRM has not renewed its lock for outage_s + isolation_s, not counting the time in which this CRM could "
    "not write. "
    "The documents are valid.",
)

MANAGER_LOCK_SEEN = store_fact("MANAGER_LOCK_SEEN", "The manager lock is exactly as it was when its expiry was judged.")
TOKEN_CURRENT = store_fact("TOKEN_CURRENT", "The manager lock is as this CRM last wrote it: same owner and token.")
BASIS_CURRENT = store_fact(
    "BASIS_CURRENT",
    "The documents to write, and the locks held for fencing on which the decision rests, are as they were read.",
)
MARK_WRITTEN = store_fact("MARK_WRITTEN", "The manager status is as it was read: that node is marked.")
AGENT_LOCK_SEEN = store_fact("AGENT_LOCK_SEEN", "That node's lock is exactly as it was when its expiry was judged.")
LOCK_UNTOUCHED = store_fact(
    "LOCK_UNTOUCHED", "That node's lock is exactly as it was before the power-off was requested."
)

TAKE_MANAGER_LOCK = store_action("TAKE_MANAGER_LOCK", "Take the manager lock with a new token.")
RENEW_MANAGER_LOCK = store_action("RENEW_MANAGER_LOCK", "Renew the manager lock.")
RELEASE_MANAGER_LOCK = store_action("RELEASE_MANAGER_LOCK", "Free the manager lock, and keep its token.")
WRITE_CHANGES = store_action("WRITE_CHANGES", "Write all documents that the decision changes, in one transaction.")
TAKE_AGENT_LOCK = store_action("TAKE_AGENT_LOCK", "Take a marked node's lock for fencing, with a new token.")
CHOOSE_CHANGES = local_action("CHOOSE_CHANGES", "Remember the changes that were decided.")
CHOOSE_NODE_TO_FENCE = local_action("CHOOSE_NODE_TO_FENCE", "Remember the first marked node whose lock may be taken.")
CHOOSE_NODE_POWERED_OFF = local_action(
    "CHOOSE_NODE_POWERED_OFF", "Remember the first marked node that is verified to be off."
)
CHOOSE_NODE_TO_POWER_OFF = local_action(
    "CHOOSE_NODE_TO_POWER_OFF", "Remember the first node that must be powered off, and the revision of its lock."
)
POWER_OFF = device_action(
    "POWER_OFF", "Have the node's devices switch it off and verify that it is off; the answer comes later."
)
POWER_ON = device_action("POWER_ON", "Have the node's devices switch it on; that may happen at any later time.")
RESTART_LOCK_COUNT = local_action("RESTART_LOCK_COUNT", "Count the lifetime of that node's lock from now on.")
AGREE = device_action("AGREE", "Send the agreement to that LRM's request.")
DROP_LEASE_REQUEST = local_action("DROP_LEASE_REQUEST", "Leave that LRM's request unanswered.")
FORGET_MASTER_STATE = local_action("FORGET_MASTER_STATE", "Discard all state that only a master needs.")

EXIT_REQUESTED = RESTART_REQUESTED | SHUTDOWN_REQUESTED

STATES = (
    State("wait_for_quorum", "Not eligible as master: nothing to do, or no quorum, or about to be fenced."),
    *make_states(
        {
            "wait.watching": "Eligible: can the manager lock be taken?",
            "wait.lock_answered": "The store has confirmed the manager lock, or has not.",
            "wait.round_done": "The round is done.",
        },
        within="wait_for_quorum",
    ),
    State("standby", "Eligible, and another node is master."),
    *make_states(
        {
            "standby.watching": "Eligible: can the manager lock be taken?",
            "standby.lock_answered": "The store has confirmed the manager lock, or has not.",
            "standby.round_done": "The round is done.",
        },
        within="standby",
    ),
    State("master", "Holds the manager lock: a round begins."),
    *make_states(
        {
            "master.lock_answered": "The store has confirmed the renewal, or has not.",
            "master.deciding": "Reads all documents, and decides.",
            "master.writing": "About to write what was decided.",
            "master.write_answered": "The store has confirmed the changes, or has not.",
            "master.fencing": "About to take a marked node's lock.",
            "master.powering_off": "About to have a node powered off.",
            "master.claiming": "About to take the lock of a node that is verified to be off.",
            "master.fence_answered": "The store has confirmed that lock, or has not.",
            "master.retiring": "Nothing to manage: about to free the lock.",
            "master.round_done": "The round is done.",
        },
        within="master",
    ),
    State("lost_manager_lock", "The renewal was not confirmed: no longer master."),
    State("exited", "The process has exited in an orderly way.", final=True),
)


def lease_rows(prefix: str) -> tuple[Row, ...]:
    """Rows that answer the requests to extend a lease, one at a time, at the end of a round."""
    state = f"{prefix}.round_done"
    return (
        phase_row(
            f"crm.{prefix}.extend_lease",
            state,
            LEASE_REQUESTED & ~REQUESTER_MARKED & ~REQUESTER_ISOLATED,
            state,
            RESTART_LOCK_COUNT,
            AGREE,
        ),
        phase_row(f"crm.{prefix}.refuse_lease", state, LEASE_REQUESTED, state, DROP_LEASE_REQUEST),
    )


def election_rows(state: str, prefix: str) -> tuple[Row, ...]:
    """Rows of a CRM that is not master. If it is eligible, it tries to take a manager lock that is free or expired."""
    watching = f"{prefix}.watching"
    lock_answered = f"{prefix}.lock_answered"
    return (
        phase_row(f"crm.{prefix}.depart", state, DEPARTURE_PENDING, "wait.round_done"),
        phase_row(f"crm.{prefix}.quit", state, EXIT_REQUESTED, "exited", ends_round=True),
        phase_row(f"crm.{prefix}.no_quorum", state, ~QUORATE, "wait.round_done"),
        phase_row(f"crm.{prefix}.eligible", state, ELIGIBLE, watching),
        phase_row(f"crm.{prefix}.not_eligible", state, ALWAYS, "wait.round_done"),
        phase_row(
            f"crm.{prefix}.campaign",
            watching,
            LOCK_EXPIRED,
            lock_answered,
            TAKE_MANAGER_LOCK,
            given=(MANAGER_LOCK_SEEN,),
        ),
        phase_row(f"crm.{prefix}.follow", watching, ALWAYS, "standby.round_done"),
        phase_row(f"crm.{prefix}.elected", lock_answered, GRANTED, "master.deciding"),
        phase_row(f"crm.{prefix}.lost_election", lock_answered, ALWAYS, "standby.round_done"),
        *lease_rows(prefix),
        phase_row(f"crm.{prefix}.end_round", f"{prefix}.round_done", ALWAYS, state, HEARTBEAT, ends_round=True),
    )


CRM = Table(
    "crm",
    THEORY,
    STATES,
    (
        *election_rows("wait_for_quorum", "wait"),
        *election_rows("standby", "standby"),
        phase_row(
            "crm.master.depart",
            "master",
            SHUTDOWN_REQUESTED,
            "wait_for_quorum",
            RELEASE_MANAGER_LOCK,
            given=(TOKEN_CURRENT,),
            why="the CRM of a node that stays takes over",
        ),
        phase_row(
            "crm.master.quit",
            "master",
            EXIT_REQUESTED,
            "exited",
            RELEASE_MANAGER_LOCK,
            given=(TOKEN_CURRENT,),
            ends_round=True,
            why="another CRM takes over at once",
        ),
        phase_row(
            "crm.master.renew", "master", ALWAYS, "master.lock_answered", RENEW_MANAGER_LOCK, given=(TOKEN_CURRENT,)
        ),
        phase_row("crm.master.confirmed", "master.lock_answered", GRANTED, "master.deciding"),
        phase_row(
            "crm.master.unconfirmed", "master.lock_answered", ALWAYS, "lost_manager_lock", why="no answer counts as no"
        ),
        phase_row("crm.master.no_quorum", "master.deciding", ~QUORATE, "master.round_done"),
        phase_row("crm.master.choose_changes", "master.deciding", CHANGES_NEEDED, "master.writing", CHOOSE_CHANGES),
        phase_row("crm.master.fence", "master.deciding", FENCE_LOCK_DUE, "master.fencing", CHOOSE_NODE_TO_FENCE),
        phase_row(
            "crm.master.fence_powered_off", "master.deciding", POWERED_OFF, "master.claiming", CHOOSE_NODE_POWERED_OFF
        ),
        phase_row(
            "crm.master.choose_power_off",
            "master.deciding",
            POWER_OFF_DUE,
            "master.powering_off",
            CHOOSE_NODE_TO_POWER_OFF,
        ),
        phase_row("crm.master.power_on", "master.deciding", POWER_ON_DUE, "master.round_done", POWER_ON),
        phase_row("crm.master.nothing_to_manage", "master.deciding", RETIRE_DUE, "master.retiring"),
        phase_row("crm.master.done", "master.deciding", ALWAYS, "master.round_done"),
        phase_row(
            "crm.master.write",
            "master.writing",
            ALWAYS,
            "master.write_answered",
            WRITE_CHANGES,
            given=(TOKEN_CURRENT, BASIS_CURRENT),
        ),
        phase_row(
            "crm.master.written", "master.write_answered", GRANTED, "master.deciding", why="until nothing changes"
        ),
        phase_row(
            "crm.master.not_written",
            "master.write_answered",
            ALWAYS,
            "master.round_done",
            why="decide again in the next round, on what is read then",
        ),
        phase_row(
            "crm.master.take_agent_lock",
            "master.fencing",
            ALWAYS,
            "master.fence_answered",
            TAKE_AGENT_LOCK,
            given=(TOKEN_CURRENT, MARK_WRITTEN, AGENT_LOCK_SEEN),
            why="the node is marked before its lock is taken",
        ),
        phase_row(
            "crm.master.power_off",
            "master.powering_off",
            ALWAYS,
            "master.deciding",
            POWER_OFF,
            why="rounds continue until the answer comes",
        ),
        phase_row(
            "crm.master.take_powered_off_lock",
            "master.claiming",
            ALWAYS,
            "master.fence_answered",
            TAKE_AGENT_LOCK,
            given=(TOKEN_CURRENT, MARK_WRITTEN, LOCK_UNTOUCHED),
            why="an LRM that has booted since has not taken its lock, so it has started nothing",
        ),
        phase_row("crm.master.agent_lock_taken", "master.fence_answered", GRANTED, "master.deciding"),
        phase_row("crm.master.agent_lock_not_taken", "master.fence_answered", ALWAYS, "master.round_done"),
        phase_row(
            "crm.master.retire",
            "master.retiring",
            ALWAYS,
            "wait_for_quorum",
            RELEASE_MANAGER_LOCK,
            given=(TOKEN_CURRENT,),
            ends_round=True,
        ),
        *lease_rows("master"),
        phase_row("crm.master.end_round", "master.round_done", ALWAYS, "master", HEARTBEAT, ends_round=True),
        phase_row(
            "crm.lost.forget",
            "lost_manager_lock",
            ALWAYS,
            "wait_for_quorum",
            FORGET_MASTER_STATE,
            why="nothing it wrote after the loss took effect, so there is nothing to undo",
        ),
    ),
)
