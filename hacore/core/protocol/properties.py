"""The properties of hacore's protocol: each has one name and one sentence, whichever tool checks it.

The model checker explores and proves them, TLC checks them in the specification, the simulators check them while a
cluster runs, and the trace checker in what real daemons recorded. Each of these observes a property as far as it can;
how, is documented where it does. Reports, documents and tests use the names below, and no others.
"""

from __future__ import annotations

from typing import NamedTuple


class PropertyDeclaration(NamedTuple):  # not a Struct: the checkers unpack it in front of a formula
    """The name of a property in all reports, and its meaning."""

    name: str
    sentence: str


# ------------------------------------------------------------------------------------------------ safety of services

SINGLE_OWNER = PropertyDeclaration("SingleOwner", "No service runs on two nodes.")
NO_LATE_WRITE = PropertyDeclaration(
    "NoLateWrite", "No write of an ended service can reach shared storage once the service may run on another node."
)
FENCE_BEFORE_RECOVER = PropertyDeclaration(
    "FenceBeforeRecover", "A service is recovered only after its node is fenced, when nothing of it runs any more."
)
ONE_HOLDER = PropertyDeclaration(
    "OneHolder", "A hold, such as an address or a disk, is used by at most one service at a time."
)
ONE_MASTER = PropertyDeclaration(
    "OneMaster", "Only the owner of the manager lock writes as master, so at most one CRM's writes take effect."
)
FROZEN_UNTOUCHED = PropertyDeclaration(
    "FrozenUntouched", "A frozen service is not started, stopped or moved, unless its node shuts down."
)
ERROR_UNTOUCHED = PropertyDeclaration(
    "ErrorUntouched", "A service in error is not started, stopped or moved, unless its node shuts down."
)
UNTOUCHED_STATES = {"freeze": FROZEN_UNTOUCHED, "error": ERROR_UNTOUCHED}
"""By a service's state."""
ACK_ONCE = PropertyDeclaration("AckOnce", "A request that has an outcome is not executed again.")
ONE_PLACE = PropertyDeclaration("OnePlace", "A service runs only where its record places it or moves it.")
NODE_GUARDED = PropertyDeclaration(
    "NodeGuarded",
    "A node without an armed watchdog has no worker, and runs only services that are frozen, new or arriving there.",
)
"""The model's property. A simulator checks its two halves apart: :data:`SERVICES_GUARDED`, :data:`WORKERS_ARMED`."""
SERVICES_GUARDED = PropertyDeclaration(
    "ServicesGuarded",
    "A node without an armed watchdog runs only services that are frozen, new, arriving there or not managed.",
)
ACTIONS_GUARDED = PropertyDeclaration(
    "ActionsGuarded",
    "A worker starts, stops or moves a service only on a node whose watchdog is armed, except for a shutdown.",
)
ACTIVE_ONLY_ARMED = PropertyDeclaration(
    "ActiveOnlyArmed",
    "Only with an armed watchdog does an LRM publish mode active, or start workers, except for a shutdown.",
)
SAFE_WATCHDOG_CLOSE = PropertyDeclaration(
    "SafeWatchdogClose",
    "An LRM closes its watchdog only without a worker, and if every running service is frozen or new.",
)
ONLY_COPIES_STOPPED = PropertyDeclaration(
    "OnlyCopiesStopped",
    "A service is stopped as a second copy only if it did not belong there when found.",
)
COPY_IS_STOPPED = PropertyDeclaration(
    "CopyIsStopped", "While an LRM finds a second copy and can read the documents, it tries to stop that copy."
)
STOP_EXCLUDES_WORKERS = PropertyDeclaration(
    "StopExcludesWorkers", "While a second copy is being stopped, its node has no worker for that service."
)
ONE_JOB_PER_SERVICE = PropertyDeclaration(
    "OneJobPerService", "A service gets no job while it has a worker, or while a second copy of it is being stopped."
)
NO_EARLY_START = PropertyDeclaration(
    "NoEarlyStart", "No request, repair or upkeep may start a service while a pause or another obstacle holds for it."
)
NO_EARLY_MOVE = PropertyDeclaration(
    "NoEarlyMove", "A live move begins only when the LRM of its target guards that node."
)
ENDED_ONLY_IF_ALL_PARTS = PropertyDeclaration(
    "EndedOnlyIfAllParts", "A service is reported as ended only if none of its parts runs, or is being started."
)
PARTS_KEEP_ORDER = PropertyDeclaration(
    "PartsKeepOrder",
    "A part starts and stops only on a worker's request: after the parts before it were found running, and after "
    "the end of those after it. Only the repair of a restorable part leaves the later ones running. A part that "
    "has failed during a request is left as it is.",
)
NO_START_ON_REMAINS = PropertyDeclaration(
    "NoStartOnRemains", "A service is started or moved only after a stop has ended what a failure has left of it."
)
TRUE_OUTCOME = PropertyDeclaration(
    "TrueOutcome",
    "A worker reports a success only if the service and its data are as requested. It reports no end while a crash, "
    "or a failed start, stop or move, may have left something, and no failure of a stop that it has not tried.",
)
BROKEN_IS_STOPPED = PropertyDeclaration(
    "BrokenIsStopped",
    "A worker that finds a service broken tries to stop or repair it, unless it is locked, or must not or cannot move.",
)
LOCKS_ARE_RESPECTED = PropertyDeclaration(
    "LocksAreRespected",
    "A worker neither changes a service that is locked outside hacore, nor reports its end. It aborts the operation "
    "for a shutdown, and removes a lock that a fenced node has left, but ends no other lock.",
)
ONLY_ALLOWED_ACTIONS = PropertyDeclaration(
    "OnlyAllowedActions",
    "A worker starts or moves a service only as its job requests, and not if the start is withheld, the target is "
    "unguarded, or the service belongs elsewhere. It leaves alone a service that is new, in error or pinned.",
)
ONE_ACTION_PER_PART = PropertyDeclaration(
    "OneActionPerPart", "A part is neither started nor stopped while its last start or stop is in progress."
)
NO_OUTDATED_PROMOTION = PropertyDeclaration(
    "NoOutdatedPromotion",
    "An outdated copy is never promoted: no replica that lacks a confirmed write becomes primary.",
)
NO_SPLIT_BRAIN = PropertyDeclaration("NoSplitBrain", "One of two replicas always has all confirmed writes.")
ONE_STORE = PropertyDeclaration(
    "OneStore", "While one machine of a pair serves a store of its own, the other serves none."
)
NO_LOST_WRITE = PropertyDeclaration(
    "NoLostWrite", "The newest store of a pair keeps each confirmed write, unless an operator recovers an old member."
)
FORCED_IN_PRIVATE = PropertyDeclaration("ForcedInPrivate", "A member that was forced halfway never meets its peer.")
TRUE_CONFIRMATION = PropertyDeclaration(
    "TrueConfirmation",
    "A takeover confirms a node to be off only if the node was off after it last reached that store.",
)
TRUE_POWER_OFF = PropertyDeclaration(
    "TruePowerOff", "A machine is verified to be off only if all its outlets were off at the same moment."
)
PERMIT_NEEDS_RECORD = PropertyDeclaration(
    "PermitNeedsRecord",
    "A node permits a start or a move only after the store has confirmed a guarded owner record that allows it.",
)
RUNS_WHERE_RECORDED = PropertyDeclaration(
    "RunsWhereRecorded",
    "Once the owner records count, a service that hacore has started or moved runs only on a node that its record "
    "names, and under an armed watchdog if the record is guarded there.",
)
NEVER_REFUSED = PropertyDeclaration(
    "NeverRefused", "A daemon that follows its table makes no request that the interlock refuses."
)
ONE_LOCK_OWNER = PropertyDeclaration(
    "OneLockOwner", "A node's lock is written only by the process that its token belongs to."
)

# --------------------------------------------------------------------------------------------- safety of the watchdog

NO_NEEDLESS_RESET = PropertyDeclaration(
    "NoNeedlessReset", "A watchdog resets only a node that had failed: it was paused, killed, cut off or given up."
)
RESET_IN_TIME = PropertyDeclaration(
    "ResetInTime", "When a client's deadline has passed, everything on its node ends within reset_s."
)
STAYS_ARMED = PropertyDeclaration(
    "StaysArmed", "While a client has the watchdog open, the hardware is armed: only the last close disarms it."
)
NO_EARLY_RESET = PropertyDeclaration(
    "NoEarlyReset", "While all deadlines lie ahead and the multiplexer runs in time, the hardware resets nothing."
)
LAST_DEADLINE_COUNTS = PropertyDeclaration(
    "LastDeadlineCounts", "A client's deadline is the last one that was accepted; a refusal changes none."
)

# ---------------------------------------------------------------------------------- switching machines off and on

FENCING_KEEPS_QUORUM = PropertyDeclaration(
    "FencingKeepsQuorum", "A node that is not lost is fenced only if the store can spare its vote."
)
NO_NEEDLESS_FENCING = PropertyDeclaration(
    "NoNeedlessFencing", "A node that is not lost is fenced only after a failed stop of a service that asks for that."
)
NO_MUTUAL_POWER_OFF = PropertyDeclaration("NoMutualPowerOff", "The machines of a pair never switch each other off.")
NO_NEEDLESS_TAKEOVER = PropertyDeclaration(
    "NoNeedlessTakeover",
    "A machine holds its member only after a fault. It switches its peer off only if the peer has failed, its own "
    "member works, and the cluster is not paused.",
)
OPERATOR_KEEPS_OFF = PropertyDeclaration(
    "OperatorKeepsOff",
    "A machine that an operator has fenced, or confirmed to be off, stays off until it has returned.",
)
OLD_MACHINE_STAYS_OFF = PropertyDeclaration(
    "OldMachineStaysOff", "A machine that has left the cluster, or has an old store, is not switched on."
)
NO_RISKY_POWER_ON = PropertyDeclaration(
    "NoRiskyPowerOn",
    "A machine is switched on only once it is offline and its failover is done, and not while something else may "
    "start a service there, or while the cluster is paused or shut down.",
)
ONE_POWER_ON_PER_CUT = PropertyDeclaration(
    "OnePowerOnPerCut",
    "A machine is switched on only after a power cut that hacore has chosen, once, and not after it has returned.",
)
NO_UNWANTED_POWER_ON = PropertyDeclaration(
    "NoUnwantedPowerOn", "A machine is switched on only while the setting power_on is true, and it has its devices."
)
ONE_POWER_ON_PER_DAY = PropertyDeclaration("OnePowerOnPerDay", "A machine is switched on at most once per day.")

# -------------------------------------------------------------------------------------------------- the store on pmxcfs

CONFIRMED_IS_DURABLE = PropertyDeclaration(
    "ConfirmedIsDurable", "The state that a read or commit returns is part of the majority's history."
)
FRESH_ANSWERS = PropertyDeclaration(
    "FreshAnswers", "An answer includes every transaction that had taken effect when the call began."
)
ONE_HISTORY = PropertyDeclaration(
    "OneHistory", "A transaction takes effect on exactly the state that it has read, or never, and is not undone."
)

# ------------------------------------------------------------- invariants: they fail before a safety property does

RESET_BEFORE_TAKEOVER = PropertyDeclaration(
    "ResetBeforeTakeover",
    "Where a service runs that is not frozen, new or arriving, the LRM owns the node's lock, and the node is reset "
    "before that lock can be taken.",
)
WORKERS_ARMED = PropertyDeclaration(
    "WorkersArmed", "A node without an armed watchdog has no worker, except to stop a service for a shutdown."
)
STOPPED_RUNS_NOWHERE = PropertyDeclaration(
    "StoppedRunsNowhere", "A service that is stopped, about to be started or in recovery runs on no node."
)
FREEZE_ANSWERS_RELEASE = PropertyDeclaration(
    "FreezeAnswersRelease",
    "An LRM that owns its lock closes its watchdog only if what is frozen there answers its last request for release.",
)
FREE_LOCK_GUARDS_NOTHING = PropertyDeclaration(
    "FreeLockGuardsNothing", "While a node's lock is free, every service that runs there is frozen, new or not managed."
)
NO_STALE_WRITE = PropertyDeclaration("NoStaleWrite", "A CRM without the manager lock's present token writes nothing.")
FROZEN_STAYS = PropertyDeclaration("FrozenStays", "No master plans to move a frozen service.")

# ---------------------------------------------------------------------------------------------------------- liveness

MASTER_EMERGES = PropertyDeclaration(
    "MasterEmerges", "While no node has a fault, a CRM becomes master, and takes decisions again and again."
)
FROZEN_IS_THAWED = PropertyDeclaration(
    "FrozenIsThawed",
    "A frozen service of a connected node is thawed eventually, unless a restart or a disarm is requested.",
)
UPDATE_COMPLETES = PropertyDeclaration(
    "UpdateCompletes", "An LRM that must restart is released and started again eventually, while its node is connected."
)
FAILED_IS_RECOVERED = PropertyDeclaration(
    "FailedIsRecovered", "While a node is cut off and missed, its guarded services eventually run on another node."
)
DEFECTIVE_IS_RECOVERED = PropertyDeclaration(
    "DefectiveIsRecovered",
    "While a node reaches the store but reports that it cannot work, its guarded services eventually run on another "
    "node.",
)
STOPPED_IS_RECOVERED = PropertyDeclaration(
    "StoppedIsRecovered",
    "If a node does not return from an orderly reboot, the services that were stopped for it eventually run on another "
    "node.",
)
STARTABLE_RUNS = PropertyDeclaration(
    "StartableRuns",
    "A service eventually runs if a start on its node can succeed again and again, however often it fails.",
)
ERROR_ENDS_WITH_NODE = PropertyDeclaration(
    "ErrorEndsWithNode", "While a node is cut off and missed, its services eventually leave state error."
)
DISARM_COMPLETES = PropertyDeclaration(
    "DisarmCompletes", "A disarm is complete or withdrawn eventually, while all nodes are connected."
)
ARMED_IS_THAWED = PropertyDeclaration(
    "ArmedIsThawed", "After a disarm is withdrawn, the services of connected nodes are thawed eventually."
)
FENCED_RETURNS = PropertyDeclaration(
    "FencedReturns",
    "The lock of a fenced node is free eventually, so that its LRM can guard services again, while it is connected.",
)
ROUNDS_END = PropertyDeclaration(
    "RoundsEnd",
    "Each round of a daemon ends, even if nothing else happens: at the latest with its exit, or a reply to a client.",
)
EXITS_ON_REQUEST = PropertyDeclaration(
    "ExitsOnRequest", "A CRM exits on request, and so does an LRM that must restart while it guards nothing."
)
ONLY_ON_REQUEST = PropertyDeclaration(
    "OnlyOnRequest",
    "The interlock calls the watchdog, kills services and writes a lock only when a daemon asks for that.",
)
MOVES_PAUSE = PropertyDeclaration(
    "MovesPause",
    "A service that starts on no node is tried once on each, and then again after longer and longer pauses.",
)
CONVERGES = PropertyDeclaration(
    "Converges", "Once faults stop, every service runs or is stopped as requested, if its node's fate is known."
)

# ------------------------------------------------------------------------------------ operation: only simulations

TRUTH = PropertyDeclaration(
    "Truth",
    "Services and nodes are as the status, its explanations and the metrics show them, and each service that is down "
    "has a warning about it. During faults, a statement is wrong for at most a few monitor intervals.",
)
AVAILABILITY = PropertyDeclaration(
    "Availability",
    "A service that could run somewhere runs, even while faults last. The only exception is a fault that leaves no "
    "safe way, and that a warning about the service or its node names.",
)
CALM = PropertyDeclaration(
    "Calm",
    "A running service is stopped or moved only for a command, a fault, or a rule that lets it run afterwards. "
    "The history names that reason. Repeated moves and starts slow down. One fault resets at most one node, "
    "and none that the store's quorum needs. A machine is switched on only after a power cut, at most once per day.",
)
DEPENDENTS_FOLLOW = PropertyDeclaration(
    "DependentsFollow", "A service does not run on after one that it requires has been stopped or started again."
)

# ------------------------------------------------------------------------------- possibilities: the model reaches them

NO_DEADLOCK = PropertyDeclaration("NoDeadlock", "Every state has a successor.")
RECOVERY = PropertyDeclaration("recovery", "A failed node's service runs on another node, guarded.")
UPDATE = PropertyDeclaration("update", "An LRM has exited, its watchdog is closed, and its frozen service still runs.")
DISARM = PropertyDeclaration("disarm", "The cluster is disarmed, and a frozen service still runs.")
THAW = PropertyDeclaration("thaw", "An LRM that had requested release guards again, and its services are thawed.")
MOVE = PropertyDeclaration("move", "A service has moved to another node, and runs there, guarded.")
MAINTENANCE = PropertyDeclaration("maintenance", "A node is empty, and its service runs elsewhere.")
NEW_MASTER = PropertyDeclaration("new master", "A master has written while another CRM still acted as master.")
BATCH = PropertyDeclaration("batch", "An LRM has chosen the starts of two services after one read.")

# -------------------------------------------------------------------------------- conformance to the protocol's tables

WELL_FORMED = PropertyDeclaration("WellFormed", "Every line of a trace can be read.")
STORE_ORDER = PropertyDeclaration(
    "StoreOrder", "The store's revisions never go back, and no two transactions have the same one."
)
STORE_CONSISTENCY = PropertyDeclaration(
    "StoreConsistency", "The store commits a transaction only if its conditions hold, and its reads are not stale."
)
TABLE_CONFORMANCE = PropertyDeclaration(
    "TableConformance", "A daemon takes the rows that its tables prescribe, with their effects."
)
REPLAY = PropertyDeclaration("Replay", "Given the recorded answers, a daemon makes the recorded requests again.")
CLIENT_CONFORMANCE = PropertyDeclaration(
    "ClientConformance", "What the watchdog multiplexer decides follows from its clients' messages."
)
