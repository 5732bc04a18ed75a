"""What the checks cover of each fact and action of each table.

The model lets a fact that it does not track have any value. That hides no run of the model. But if the hazard against
which the fact guards is outside the model, too, then a table without the fact passes the proof and is unsafe. So each
fact and action is declared as one of three kinds, and :mod:`model_check.checks.safeguards` refuses to prove tables that
drop, weaken or bypass one of the second kind. When in doubt, choose that kind: it costs at most a proof.

Names are separated by spaces.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias


@dataclass(frozen=True)
class Modelled:
    """Facts with a formula in a model, and actions with an effect there. The model also has what they guard against."""

    reason: str
    names: str


@dataclass(frozen=True)
class Irrelevant:
    """Facts that may have any value, and actions that may be left out or added, without harm to safety."""

    reason: str
    names: str


@dataclass(frozen=True)
class Safeguard:
    """Facts and actions that uphold an assumption: a heading of docs/reference/assumptions.md.

    They may be modelled in part.
    """

    assumption: str
    reason: str
    hazards: str = ""
    """Facts that hold rows back while they are true. The rows that react to them must stay as they are."""
    permissions: str = ""
    """Facts that hold rows back while they are false."""
    actions: str = ""
    """Actions that must happen exactly where they do now."""
    risks: str = ""
    """Actions that may be left out, but must happen nowhere else."""
    sequels: str = ""
    """Facts and actions that refer to the daemon's last action, and so must keep following it."""
    selectors: str = ""
    """Facts whose use in a state decides what the daemon reads there, so that its other facts may be out of date."""

    @property
    def names(self) -> str:
        groups = (self.hazards, self.permissions, self.actions, self.risks, self.sequels, self.selectors)
        return " ".join(dict.fromkeys(" ".join(groups).split()))


Declaration: TypeAlias = Modelled | Irrelevant | Safeguard

_LAST_ANSWER = "The model forgets an answer or a choice once it is used, whereas the daemon keeps the last one."
_FEWER_READS = "In the model, each fact is current in each state. The daemon reads only what a state's rows need."
_DUE_CHOICE = "The model chooses only what is due, on current documents; the daemon relies on the guard for that."

_LRM = (
    Modelled(
        "The cluster's model has the lock, the watchdog, the published status, the workers and the records.",
        """FENCE_REQUESTED ACTIVE_SERVICES FROZEN_SERVICES RELEASABLE NOTHING_GUARDED NO_FREEZE_PENDING DISARM_REQUESTED
        MAINTENANCE_REQUESTED RESTART_REQUESTED SHUTDOWN_REQUESTED POLICY_FREEZE POLICY_MIGRATE LOCK_LEFT_BEHIND
        IDLE_TIMEOUT WORKER_RUNNING RELEASE_PUBLISHED RESULTS_NEW ALL_STOPPED RESET_NEEDED PEERS_KNOWN
        GUARD_ATTEMPTS_LEFT SERVICES_LEFT STOPS_UNREPORTED STOPS_DONE MODE_ACTIVE MODE_IDLE MODE_RESTART MODE_SHUTDOWN
        MODE_MAINTENANCE MODE_DISARM LOCK_AVAILABLE LOCK_OWNED NO_FENCE_MARK SET_MODE_ACTIVE SET_MODE_IDLE
        SET_MODE_RESTART SET_MODE_SHUTDOWN SET_MODE_MAINTENANCE SET_MODE_DISARM CHOOSE_JOB CHOOSE_STOP CHOOSE_UPKEEP
        OPEN_WATCHDOG CLOSE_WATCHDOG RESUME_WATCHDOG EXTEND_DEADLINE TAKE_LOCK RENEW_LOCK RELEASE_LOCK PUBLISH ASK_PEERS
        END_ORPHANS KILL_SERVICES STOPS_FAILED""",
    ),
    Safeguard("Facts and actions", _LAST_ANSWER, sequels="GRANTED ACCEPTED NOTHING_LEFT KEEP_ALIVE SPAWN_WORKER"),
    Safeguard("Facts and actions", _DUE_CHOICE, permissions="QUORATE JOB_READY STOP_READY STOP_DUE"),
    Safeguard(
        "Facts and actions", _FEWER_READS, permissions="UPKEEP_READY", selectors="PEERS_AGREED KILL_DUE UPKEEP_READY"
    ),
    Safeguard(
        "Store",
        "The model takes any condition of a late publication for this one.",
        permissions="STATUS_UNCHANGED",
    ),
    Safeguard(
        "Stopped services",
        "The model ends the services of an unguarded node in one step, without workers that could fail.",
        actions="STOP_UNGUARDED",
    ),
    Safeguard(
        "Other starters",
        "A node without a heartbeat counts as lost, so the search for a new service no longer waits for it.",
        actions="HEARTBEAT",
    ),
    Irrelevant(
        "They decide only when the LRM acts. If it is late, its watchdog resets the node.",
        "RESUME_DUE ROUND_LATE WATCHDOG_DEFECT",
    ),
    Irrelevant("The proof lets a lock list any peers.", "LIST_PEERS"),
)

_CRM = (
    Modelled(
        "The cluster's model has the manager lock, the plans of masters, the locks of nodes, and leases.",
        """TOKEN_CURRENT BASIS_CURRENT MARK_WRITTEN AGENT_LOCK_SEEN LOCK_UNTOUCHED TAKE_MANAGER_LOCK
        RENEW_MANAGER_LOCK RELEASE_MANAGER_LOCK RESTART_LOCK_COUNT AGREE DROP_LEASE_REQUEST CHOOSE_CHANGES
        CHOOSE_NODE_TO_FENCE CHOOSE_NODE_POWERED_OFF CHOOSE_NODE_TO_POWER_OFF""",
    ),
    Safeguard("Facts and actions", _LAST_ANSWER, sequels="GRANTED WRITE_CHANGES TAKE_AGENT_LOCK POWER_OFF"),
    Safeguard(
        "Facts and actions", _DUE_CHOICE, permissions="QUORATE CHANGES_NEEDED FENCE_LOCK_DUE POWERED_OFF POWER_OFF_DUE"
    ),
    Safeguard("Facts and actions", _FEWER_READS, selectors="LEASE_REQUESTED ELIGIBLE"),
    Safeguard(
        "Store",
        "In the model, each election gives a new token. Without this condition, two CRMs could write the same one.",
        permissions="MANAGER_LOCK_SEEN",
    ),
    Safeguard(
        "Power fencing",
        "The model takes it that a former master forgets which nodes it has found off.",
        actions="FORGET_MASTER_STATE",
    ),
    Safeguard(
        "Other starters",
        "Only the power table may have a machine switched on, because something else may start a service there.",
        permissions="POWER_ON_DUE",
        risks="POWER_ON",
    ),
    Irrelevant(
        "Any CRM may become master, resign or exit at any time, because the store rejects a former master's writes.",
        "LOCK_EXPIRED RETIRE_DUE DEPARTURE_PENDING RESTART_REQUESTED SHUTDOWN_REQUESTED",
    ),
    Irrelevant("A CRM may agree to any lease, as it restarts its count.", "REQUESTER_MARKED REQUESTER_ISOLATED"),
    Irrelevant("The proof lets a master presume any node lost.", "HEARTBEAT"),
)

_GATE = (
    Modelled(
        "The gate's model has the due job and these obstacles.",
        """JOB_DUE JOB_RUNNING COPY_STOPPING STOP_PAUSE FOR_SHUTDOWN MAY_START UNANSWERED AWAITS_SEARCH AWAITS_EARLIER
        AWAITS_CHECKS AWAITS_TARGET CHECKS_FAILING CRASH_PAUSE RETRY_PAUSE CHECK_DUE WITHHOLD_START""",
    ),
    Safeguard(
        "Facts and actions",
        "The gate's model has no outage of the store, during which a start that was held back could pass as upkeep.",
        actions="END_UPKEEP",
    ),
    Irrelevant(
        "The proof lets any job begin early or late.", "LOCK_PAUSE FAILED_THIS_ROUND AWAITS_DEPENDENTS AWAITS_OWNER"
    ),
    Irrelevant("They only inform operators.", "END_WAIT NOTE_REASON REPORT_WAIT"),
)

_SERVICE = (
    Modelled(
        "The cluster's model has the record, the published outcome, the LRM's mode and the node's lock.",
        """WANT_STARTED WANT_DISABLED SUCCEEDED ANSWERED START_FAILED WRONG_NODE FOUND_DOWN UNDETERMINED STOP_FAILED
        HELD_ELSEWHERE REGISTERED FOLLOWED HANDED_OVER NODE_OFF FENCED IN_MAINTENANCE MAINTENANCE_REQUESTED
        LRM_RESTARTING LRM_ACTIVE NEW_RELEASE_REQUESTED MAY_RUN_AT_TARGET SET_TARGET TAKE_COMMAND WANT_STOP KEEP_TARGET
        ASSIGN_TARGET_NODE ASSIGN_FOUND_NODE ASSIGN_HOLDER ADOPT_CONFIGURED_NODE NEW_REQUEST_ID ACKNOWLEDGE
        RECORD_FOLLOWED""",
    ),
    Modelled(
        "The model of chosen fencing has failed stops, the service's setting, and the votes of the other nodes.",
        "CLEANUP_FAILED FENCE_IF_STUCK",
    ),
    Safeguard(
        "Other starters",
        "The model has the search for one copy of a new service, but none on a lost node, and no shared disk.",
        permissions="RUNS_NOWHERE_ELSE",
        actions="RECORD_ARRIVAL",
    ),
    Safeguard(
        "Other starters",
        "A change that was not admitted may give the service a disk or an address of another one.",
        hazards="CHANGE_HELD_BACK",
    ),
    Safeguard(
        "Stopped services",
        "These facts keep a service on its node while something that it has started may be left there.",
        permissions="NODE_LOST NODE_OVERDUE NODE_FOUND BETTER_NODE_FOUND",
    ),
    Safeguard(
        "Outside moves",
        "The release of a node must end once the node is back, because a guest can then be started there by hand.",
        hazards="RELEASE_OUTDATED",
        actions="END_RELEASES RECORD_RUNNING",
        risks="RECORD_RELEASE",
    ),
    Safeguard(
        "Moves by hand",
        "In the model, operators move only services that were handed over. Real ones move any during such a disarm.",
        hazards="DISARMING SERVICES_MAY_HAVE_MOVED CONFIGURED_ELSEWHERE",
        permissions="CONFIGURED_ELSEWHERE",
        actions="RECORD_HANDOVER",
    ),
    Safeguard(
        "Facts and actions",
        "In the model, each command names another node that is online, and each live move is one that the type can do.",
        permissions="STOP_REQUESTED MIGRATE_REQUESTED RELOCATE_REQUESTED LIVE_MIGRATABLE",
    ),
    Irrelevant(
        "They decide only whether and when a service is moved or retried. The proof allows each choice.",
        """REBALANCE LACKS_ROOM MOVE_PAUSED NODE_ONLINE STOP_CHOSEN STOP_TRIED ARRIVED START_RECORDED RECORD_FAILURE
        RECORD_FAILED_MOVE RECORD_FAILED_STOP RECORD_FAILED_CYCLE CLEAR_FAILURES RECORD_STOP_TRIED CLEAR_STOP_TRIED
        RECORD_HOME_NODE""",
    ),
    Irrelevant(
        "They only inform operators.",
        "FOUND_ELSEWHERE BLOCKED_REPORTED REPORT_BLOCKED REPORT_FOUND_ELSEWHERE RECORD_BLOCKED",
    ),
)

_NODE = (
    Modelled(
        "The cluster's model has the node's lock, its LRM's mode, and its services.",
        "SERVICES_IN_FENCE FENCED MAINTENANCE_REQUESTED LRM_MAINTENANCE LRM_LEAVING FREE_LOCK",
    ),
    Modelled("The model of chosen fencing has nodes that are late, and nodes that are lost.", "ONLINE BLOCKS_START"),
    Irrelevant(
        "A service may be placed on any node, because an LRM starts it only while it holds its lock.",
        "MEMBER ABSENCE_TIMEOUT",
    ),
)

_DISARM = (
    Safeguard(
        "Moves by hand",
        "Operators move services from when the state is disarmed until they arm the cluster.",
        hazards="MOVE_OR_RECOVERY_PENDING",
        permissions="ALL_RELEASED ARM_COMMAND",
    ),
    Safeguard(
        "Facts and actions",
        "The model has only the table's state, whereas the daemons read the stored request and its mode.",
        permissions="DISARM_COMMAND",
        actions="SET_REQUEST DROP_REQUEST",
    ),
)

_POWER = (
    Modelled(
        "The power table's model has the machine, its power cuts, the operator's commands, and these obstacles.",
        """NEW_CUT RETURNED OPERATOR_FENCES BEING_FENCED CUT_COMMANDED ONLINE MEMBER LEFT_BEHIND POWER_ON_WANTED
        DEVICES_KNOWN SWITCHED_ON_TODAY OTHER_STARTER CLUSTER_HALTED FAILOVER_DONE NOTE_SEEN RECORD_POWER_ON""",
    ),
    Irrelevant("It only informs operators.", "WITHHOLD"),
)

_WORKER = (
    Modelled(
        "The cluster's model has the worker's job, and where the service runs.",
        """WANT_RUNNING WANT_STOPPED WANT_MOVED WANT_BALANCED WANT_MONITORED RUNNING START_SERVICE
        RESTART_MEMBERS""",
    ),
    Modelled(
        "The cluster's model has the writes that a service leaves when it ends, and the flush that waits for them.",
        "UNFLUSHED STOP_SERVICE STOP_FOR_RESTART FLUSH_WRITES",
    ),
    Modelled(
        "The worker's own model has what a failure leaves of a service, locks, local data, and the limits of a job.",
        """BROKEN MEMBER_FAILED KNOWN_DOWN STOP_DONE MOVE_DONE BUSY OPERATION_RUNS URGENT RECOVERED PINNED DATA_TO_SEND
        ASSIGNED_HERE IN_ERROR WANT_GUARDED AT_TARGET TARGET_OVERDUE START_WITHHELD STOP_MEMBERS MOVE_SERVICE SEND_DATA
        ABORT_OPERATION REMOVE_LOCK""",
    ),
    Irrelevant(
        "They decide only how often and how a service is restarted on its own node. The proof allows each choice.",
        "RESTART_DUE CRASH_LOOPING RETRIES_LEFT START_TIMED_OUT REPAIRABLE",
    ),
)

_PART = (
    Modelled(
        "The model of the parts has monitors, records, the worker's request, actions that take time, and the order.",
        """SEEN_ABSENT SEEN_BROKEN SEEN_STARTING SEEN_RUNNING NO_ANSWER RECORDED UNHEALTHY RUN_REQUESTED END_REQUESTED
        EARLIER_READY EARLIER_DOWN LATER_ENDED RESTORABLE STOPS_ONLY ACTION_DONE ACTION_FAILED START_REFUSED
        TRIED RECORD_PART START_PART STOP_PART""",
    ),
    Irrelevant("It decides only when a part is stopped.", "MONITOR_FAILING"),
    Irrelevant("It only informs operators.", "REPORT_FAILURE"),
)

_COPY = (
    Modelled(
        "The model of a second copy has the service's place, the LRM's reads, and its workers.",
        """COPY_RUNS DOCUMENTS_FRESH MANAGED BELONGS_HERE HAS_WORKER COPY_STOPPED COPY_STUCK STOP_COPY BLOCK_WORKERS
        ALLOW_WORKERS""",
    ),
    Irrelevant("It only informs operators.", "REPORT_COPY"),
)

_REPLICA = (
    Modelled(
        "The model of the replicas has both devices, their link, and the record.",
        """QUORATE RECORD_DAMAGED RECORDED_CURRENT FOR_START FOR_CLAIM RECORD_ACCURATE DETECTS_LAG PEER_RECORDED
        PEER_UP_TO_DATE WRITES_HERE RECORD_UNCHANGED REMEMBER_RECORD RECORD_DISKS CLAIM""",
    ),
    Safeguard("Facts and actions", _LAST_ANSWER, actions="NOTE_DISKS", sequels="GRANTED"),
    Safeguard(
        "Replicated data",
        "The model has no services, so it cannot show that a node claims the data of a service that runs elsewhere.",
        hazards="NEEDED_ELSEWHERE",
        permissions="ASSIGNMENT_UNCHANGED",
    ),
)

_TAKEOVER = (
    Modelled(
        "The model of a pair has both members, their data, and the notes on disk and in memory.",
        """DECISION_RECORDED MEMBER_HELD MEMBER_CURRENT MEMBER_CONFIRMS MEMBER_ALONE FORCE_MEMBER
        RELEASE_MEMBER HOLD_MEMBER NOTE_CURRENT SWITCH_PEER_OFF RECORD_DECISION CLEAR_DECISION FORGET_CURRENT""",
    ),
    Modelled(
        "The model of the turns has the link, failed disks and devices, a pause, and power-offs that take time.",
        "PEER_FAILED MEMBER_WORKS TAKEOVER_ARMED RETRY_TOO_EARLY DEVICE_ANSWERS DEVICE_REPORTS_OFF",
    ),
    Safeguard(
        "Facts and actions",
        f"{_LAST_ANSWER} Some steps, such as a copy of the data, have no effect in the model.",
        permissions="STEP_DONE",
        sequels="STEP_DONE",
        selectors="STEP_DONE",
    ),
    Safeguard("Facts and actions", _FEWER_READS, selectors="OTHERS_OFF PEER_OVERDUE"),
    Safeguard(
        "Old machines",
        "The model does not check what an old machine does once a newer store exists.",
        hazards="MEMBER_OUTDATED NEWER_STORE",
        actions="MARK_OUTDATED RESET_MACHINE STOP_NODE",
    ),
    Safeguard(
        "Confirmations",
        "Only an operator may give up confirmed writes, and only a member out of reach may learn that others are off.",
        permissions="RECOVERY_REQUESTED",
        actions="RECORD_RECOVERY CONFIRM_OTHERS_OFF",
    ),
    Safeguard(
        "Store",
        "The model has exactly two machines, of which at most one leaves, and only in order.",
        hazards="PAIR_ENDS",
        permissions="LEAVING VOTE_SPARE MEMBER_EXCLUDED",
        actions="WITHDRAW COPY_DATA REMOVE_MEMBER END_CLAIM RESTORE_COPY REJOIN_STORE",
        selectors="VOTE_SPARE",
    ),
    Irrelevant("It only saves an election.", "MOVE_LEADER"),
)

_WATCHDOG = (
    Modelled(
        "The multiplexer's model has the clients, their messages and deadlines, and the hardware.",
        """CLIENTS_LEFT RESUME_REQUESTED MOVE_REQUESTED CLOSE_REQUESTED MESSAGE_WAITING DEADLINE_AHEAD
        ALL_DEADLINES_AHEAD ALL_DEADLINES_FAR HARDWARE_OPEN FED_IN_ROUND FEED_DUE TIMEOUT_LONG CLIENT_LOST
        CLIENT_VANISHED LAST_CLIENT OPEN_HARDWARE FEED_HARDWARE FEED_LONG SHORTEN_TIMEOUT MOVE_DEADLINE REFUSE""",
    ),
    Safeguard(
        "Watchdog",
        "The model does not show that a restarted LRM can take over its deadline. Otherwise the node is reset.",
        actions="BLOCK_RENEWAL",
    ),
    Safeguard(
        "Watchdog",
        "The model derives from these actions what a client relies on, so it cannot check them against that.",
        permissions="OPEN_REQUESTED",
        actions="ACCEPT ADMIT_CLIENT REPLACE_CLIENT REMOVE_CLIENT CLOSE_HARDWARE",
    ),
    Irrelevant("It only informs operators.", "REPORT_CLIENTS"),
)

_LEASE = (
    Modelled(
        "The interlock's model has the watchdog, the confirmed lock, the peers, the permits, and what is at risk.",
        """OPEN_ASKED RESUME_ASKED FEED_ASKED EXTENSION_ASKED KILL_ASKED CLOSE_ASKED NOTHING_INHERITED
        DEADLINE_INHERITED DEADLINE_FED KILL_VERIFIED LOCK_RENEWED ALL_AGREED NOTHING_AT_RISK SEND_OPEN SEND_RESUME
        SEND_FEED SEND_EXTENSION SEND_CLOSE KILL_ALL""",
    ),
    Safeguard(
        "Pending writes",
        "In the model, each verification and kill checks this again. The code may rely on the check before a resume.",
        permissions="PREDECESSOR_ENDED",
    ),
)

_LOCK = (
    Modelled(
        "The interlock's model has the locks, their late writes, their expiry, and power-offs.",
        """HOLD_ASKED RELEASE_ASKED FENCING_ASKED UNFENCING_ASKED LEASE_CLEAR LEASE_EXPIRED OFF_SINCE_WRITE WRITE_HELD
        WRITE_RELEASED WRITE_FENCING WRITE_UNFENCED""",
    ),
    Safeguard("Store", "The model has no invalid lock, which may be one of fencing.", permissions="HELD_BY_NODE"),
)

_OWNER = (
    Modelled(
        "The interlock's model has the record, its late writes, the evidence, the permits, and any wishes of an LRM.",
        """UNMANAGED MINE MOVING OWNER_FENCED GUARDING OWNER_OFF ENDED_HERE STAYED_HERE RUN_WANTED MOVE_WANTED
        CLOSE_WANTED PLACE_WANTED RESERVE TAKE_RECORD PLACE OFFER WITHDRAW_OFFER PASS_TO_TARGET ALLOW_START
        ALLOW_MOVE""",
    ),
    Safeguard(
        "Facts and actions",
        "In the model, the records count. So the rows that overrule a record are outside the proof.",
        hazards="COUNTING",
        actions="REPORT_OVERRULED",
    ),
)

_HOLD = (
    Modelled(
        "The model of holds has the record, its late writes, the owner records, the permits, and any request.",
        "OWN OWNED_HERE HOLDER_ENDED USE_WANTED UNUSED_HERE TAKE_HOLD ALLOW_USE",
    ),
)

DECLARATIONS: dict[str, tuple[Declaration, ...]] = {
    "crm": _CRM,
    "lrm": _LRM,
    "gate": _GATE,
    "service": _SERVICE,
    "node": _NODE,
    "disarm": _DISARM,
    "power": _POWER,
    "worker": _WORKER,
    "part": _PART,
    "copy": _COPY,
    "replica": _REPLICA,
    "takeover": _TAKEOVER,
    "watchdog": _WATCHDOG,
    "lease": _LEASE,
    "lock": _LOCK,
    "owner": _OWNER,
    "hold": _HOLD,
}
"""By table."""


PATIENT_STATES = {"service": {"recovery"}}
"""By table: states that may be entered on old evidence. A service that has ended stays so, however long it waits."""


def list_declared(table: str, *kinds: type[Declaration]) -> set[str]:
    """Return the names of a table's facts and actions that are of these kinds."""
    return {name for group in DECLARATIONS[table] if isinstance(group, kinds) for name in group.names.split()}
