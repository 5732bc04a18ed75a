"""What is wrong with the cluster now, or in progress: the one list of conditions.

:func:`find_conditions` computes the list from a :class:`ClusterView`, with one function per subject. ``status``,
``why waiting``, ``--wait``, ``doctor``, the warnings after a change, the metrics and the status page only filter that
list, by the code and by what :class:`WarningCode` declares for it. No code may depend on the wording.

The advice for a particular request is in :mod:`hacore.admin.explain.request_conditions`. Some conditions show only
on a machine, such as a missing watchdog. They have their codes here, too, and
:mod:`hacore.admin.api.doctor` adds them to the list.

To add a condition, declare its code and yield it from the function of its subject: see "A new warning" in
CONTRIBUTING.md.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from typing import Self

from hacore.admin.explain.cluster_view import (
    ClusterView,
    InvalidDocument,
    NodeStatus,
    ReplicaStatus,
    SecondCopy,
    ServiceStatus,
    has_current_report,
)
from hacore.core.documents.checks import FAILED, STARTING, STUCK, UNHEALTHY, UNKNOWN
from hacore.core.documents.node_reports import (
    AUTHORITY_REPORT,
    DISK_REPORT,
    HANGS_REPORT,
    PREREQUISITES_REPORT,
    SOFTDOG_REPORT,
    describe_defects,
    describe_doubtful_start,
)
from hacore.core.documents.schema import UNREADABLE, format_memory, members_of, settings_of
from hacore.core.documents.unowned import unowned_of
from hacore.core.errors import RefusedError
from hacore.core.evidence.etcd_verdicts import (
    MemberVerdict,
    has_leader,
    has_other_time,
    is_majority_absent,
    judge_member,
)
from hacore.core.evidence.observations import EtcdHealth, EtcdMemberHealth
from hacore.core.manager.commands import is_shutdown_requested
from hacore.core.manager.node_lifecycle import TimingChange, advise_refused_machine
from hacore.core.manager.placement.filters import ROOM
from hacore.core.manager.start_order import STOPPING_STATES, find_awaited_stops
from hacore.core.protocol.tables.service_table import SERVICE

COPY_WARNING_S = 86400.0
"""For how long a second copy that has ended is still a warning: its starter remains, and it may have done damage."""
EXPIRY_WARNING_DAYS = 60
RENEWAL_ADVICE = "renew it, on a machine with the certificate authority: hacore init --tls --rotate certificates"
CLOCK_OR_RENEWAL_ADVICE = (
    f"check this machine's clock with `timedatectl`; if the certificate is at fault, {RENEWAL_ADVICE}"
)
OFFLINE_STATES = frozenset({"unknown", "gone"})
_SETTLED_MEMBERS = frozenset({("started", "running"), ("stopped", "stopped")})
"""The pairs of request and state in which a member of a group waits for nothing."""
_GUARDED_STATES = frozenset(row.state for row in SERVICE.rows if row.target == "fence") - {"fence", "stopped"}
"""The states in which a service may run, and is recovered when its node is fenced."""


class Subject(StrEnum):
    """What the ``subject`` of a condition names."""

    CLUSTER = "cluster"
    """The subject is empty."""
    DOCUMENT = "document"
    ETCD_MEMBER = "etcd member"
    CERTIFICATE = "etcd member or file"
    RULE = "rule"
    NODE = "node"
    SERVICE = "service"
    MACHINE = "this machine"
    """Only a check on the machine finds the condition. The subject is empty, or names a file, a unit or the like."""


class Severity(Enum):
    """What a condition means for an operator. It decides which commands show the condition."""

    OUTDATED = auto()
    """An obstacle for everything: all states are only the last known ones."""
    OBSTACLE = auto()
    """A warning that also keeps its subject waiting."""
    FAILURE = auto()
    """A warning with which no node should start, so `hacore doctor` fails."""
    WARNING = auto()
    """It may need attention, but nothing waits for it."""
    DELAY = auto()
    """No warning, but a reason for waiting: a normal step, or a detail of an obstacle."""
    ADVICE = auto()
    """It matters only for certain requests, which ask for its code or construct the condition themselves."""


class WarningCode(StrEnum):
    """The stable name of a condition, with its subject, severity and meaning. docs/codes.md is generated from this."""

    subject: Subject
    severity: Severity

    def __new__(cls, value: str, subject: Subject = Subject.CLUSTER, severity: Severity = Severity.WARNING) -> Self:
        code = str.__new__(cls, value)
        code._value_, code.subject, code.severity = value, subject, severity
        return code

    @property
    def is_warning(self) -> bool:
        """Whether ``status`` shows it, and so do ``doctor``, the metrics and the status page."""
        return self.severity not in {Severity.DELAY, Severity.ADVICE}

    @property
    def is_waited_for(self) -> bool:
        """Whether ``why waiting`` and ``--wait`` give it as a reason."""
        return self.severity in {Severity.OUTDATED, Severity.OBSTACLE, Severity.DELAY}

    LOCAL_CLUSTER_STOPPED = auto(), Subject.CLUSTER, Severity.OUTDATED
    """The local cluster is not running, so the states are the last known ones."""
    NO_ACTIVE_MASTER = auto(), Subject.CLUSTER, Severity.OUTDATED
    """No master renews its lock. The states are the last known ones, and no service is recovered."""
    DISARMED = auto(), Subject.CLUSTER, Severity.OBSTACLE
    """No service is started, stopped or recovered until `hacore arm`."""
    SHUT_DOWN = auto(), Subject.CLUSTER, Severity.OBSTACLE
    """All services are stopped by `hacore shutdown`, until the next boot or `hacore shutdown --cancel`."""
    TIMING_CHANGE = auto(), Subject.CLUSTER, Severity.OBSTACLE
    """A change of the timing has not reached all nodes yet."""
    INVALID_DOCUMENT = auto(), Subject.DOCUMENT, Severity.FAILURE
    """A part of the document cannot be used."""
    ETCD_MEMBER_DOWN = auto(), Subject.ETCD_MEMBER, Severity.WARNING
    """An etcd member does not answer, or reaches no leader."""
    ETCD_PACKETS_LOST = auto(), Subject.ETCD_MEMBER, Severity.WARNING
    """An etcd member answers this machine only in small packets. Check the MTU."""
    ETCD_CLOCK_DIFFERS = auto(), Subject.ETCD_MEMBER, Severity.WARNING
    """The clocks of an etcd member and of this machine differ by over a minute, or disagree about a certificate."""
    ETCD_CERTIFICATE_REJECTED = auto(), Subject.ETCD_MEMBER, Severity.WARNING
    """An etcd member rejects this machine's certificate, or the reverse. A wrong clock may be the cause."""
    ETCD_NO_MAJORITY = auto(), Subject.CLUSTER, Severity.WARNING
    """The store does not answer, and at least half of its endpoints accept no connection from this machine."""
    ETCD_SINGLE_MEMBER = auto(), Subject.CLUSTER, Severity.WARNING
    """etcd has only one voting member, although there are several nodes and endpoints."""
    AUTHORITY_SINGLE_COPY = auto(), Subject.NODE, Severity.WARNING
    """No other node reports a copy of the certificate authority."""
    PAIR_WITHOUT_FENCE_DEVICE = auto(), Subject.NODE, Severity.WARNING
    """The node of a pair has no fence device, so the other node cannot take over by itself."""
    CERTIFICATE_EXPIRING = auto(), Subject.CERTIFICATE, Severity.WARNING
    """The certificate of an etcd member, or of this machine, expires within 60 days."""
    RULE_INFEASIBLE = auto(), Subject.RULE, Severity.WARNING
    """The rule cannot be followed."""
    MACHINE_REFUSED = auto(), Subject.NODE, Severity.WARNING
    """Another machine has tried to run as the node."""
    NODE_FENCING = auto(), Subject.NODE, Severity.OBSTACLE
    """The node is being fenced."""
    NODE_OFFLINE = auto(), Subject.NODE, Severity.WARNING
    """The node writes no heartbeat."""
    NODE_DEFECTIVE = auto(), Subject.NODE, Severity.OBSTACLE
    """The node is online, but [cannot run services](fencing.md#a-node-that-is-alive-but-cannot-work)."""
    NODE_HANGING = auto(), Subject.NODE, Severity.OBSTACLE
    """The node's disk, or an operation on a service there, does not answer."""
    DISK_FULL = auto(), Subject.NODE, Severity.WARNING
    """The disk with the node's state is nearly full, or refuses writes. Starts of services may fail there."""
    NODE_SHUTTING_DOWN = auto(), Subject.NODE, Severity.OBSTACLE
    """The node stops its services for a shutdown. They start elsewhere when that is done."""
    NODE_MAINTENANCE = auto(), Subject.NODE, Severity.WARNING
    """Maintenance is requested, or has begun."""
    NODE_OVERCOMMITTED = auto(), Subject.NODE, Severity.WARNING
    """Its services have declared more [memory](operating.md#what-if-not-everything-fits) than it has."""
    NODE_CHECK_FAILING = auto(), Subject.NODE, Severity.WARNING
    """A node check fails on the node, or cannot be run there."""
    WATCHDOG_FALLBACK = auto(), Subject.NODE, Severity.WARNING
    """The node's hardware watchdog [is missing](watchdog.md#a-node-without-a-watchdog), so it uses softdog."""
    LEASE_EXTENDED = auto(), Subject.NODE, Severity.OBSTACLE
    """The node cannot renew its lock, and other nodes extend its lease."""
    LEASE_NOT_EXTENDED = auto(), Subject.NODE, Severity.WARNING
    """Other leases are extended, but not this one, so the node's services may be down."""
    ALL_NODES_NEEDED = auto(), Subject.CLUSTER, Severity.WARNING
    """A lease is extended. Do not stop any node."""
    SECOND_COPY_STUCK = auto(), Subject.SERVICE, Severity.WARNING
    """A second copy runs and cannot be stopped. Stop the copy, or power its node off."""
    SECOND_COPY_RUNNING = auto(), Subject.SERVICE, Severity.WARNING
    """A second copy runs, and is being stopped."""
    SECOND_COPY_ENDED = auto(), Subject.SERVICE, Severity.WARNING
    """A second copy has run within the last day. Check the service's data."""
    REPLICA_SPLIT_BRAIN = auto(), Subject.SERVICE, Severity.WARNING
    """Both [replicas](resources.md#replicated-data) were written independently. Discard the outdated one."""
    REPLICA_UNSAFE = auto(), Subject.SERVICE, Severity.WARNING
    """The configuration of a replica's device can lose confirmed writes. The warning has the fix."""
    REPLICA_SUSPENDED = auto(), Subject.SERVICE, Severity.WARNING
    """Reads and writes wait, because a node has lost its peer and has no claim yet."""
    REPLICA_RESYNCING = auto(), Subject.SERVICE, Severity.WARNING
    """A replica is being resynchronised."""
    REPLICA_DISCONNECTED = auto(), Subject.SERVICE, Severity.WARNING
    """A replica is not connected to its peer, or cannot be inspected."""
    REPLICA_OUTDATED = auto(), Subject.SERVICE, Severity.WARNING
    """A replica may lack confirmed writes, so the service cannot start on its node."""
    SERVICE_CONFLICT = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The master does not admit the service, or its change."""
    SERVICE_UNREADABLE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The configuration or the record is invalid, so the service is left alone."""
    SERVICE_UNPROCESSED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """No master has processed the service yet."""
    SERVICE_ERROR = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is in the state `error`, and is not managed."""
    SERVICE_PROBLEM = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service could not be started or monitored."""
    SERVICE_UNHEALTHY = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service or a part of it has failed its health check, and is restarted."""
    HEALTH_UNKNOWN = auto(), Subject.SERVICE, Severity.OBSTACLE
    """A health check cannot be run."""
    MEMBER_FAILED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """An optional member of the group has failed, and is retried on its node. The others keep running."""
    MEMBER_STUCK = auto(), Subject.SERVICE, Severity.OBSTACLE
    """An optional or stopped member cannot be stopped or monitored, which would block a move of the group."""
    MEMBER_STOPPED = auto(), Subject.SERVICE, Severity.WARNING
    """An operator has requested that a required member of the group is stopped."""
    REPORT_OUTDATED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service may be down: its node is online, but has booted or released its lock since it last reported."""
    STOP_FAILED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is disabled, but could not be stopped."""
    LOCATION_UNCERTAIN = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service may run on either node of a live move."""
    LAST_FAILURE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The reason why the last operation has failed."""
    WAITS_FOR_FENCING = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is recovered when its node is fenced."""
    NO_RECOVERY_NODE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """No allowed node is online."""
    NO_ROOM = auto(), Subject.SERVICE, Severity.OBSTACLE
    """It cannot start or leave its node, because too little memory is free."""
    STOPPED_FOR_REBOOT = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service starts elsewhere unless its node returns in time."""
    SERVICE_FROZEN = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is not managed until its LRM is active again."""
    NO_SUCH_NODE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The node of a new service is not a member of the cluster."""
    WAITS_FOR_NODE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The node of a new service is offline, or cannot run services."""
    MAY_RUN_ELSEWHERE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """A new service is not started until the other nodes report its absence."""
    WAITS_FOR_NODE_CHECK = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is not started or restarted until a node passes its checks."""
    WAITS_FOR_REPLICA = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is not recovered, because no online node has a current replica."""
    WAITS_FOR_START_ORDER = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service waits for another service."""
    STOPS_WITH_REQUIRED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service must stop, because one that it requires has ended, or is about to."""
    WAITS_FOR_DEPENDENTS = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The stop, relocation or restart of the service waits for the stops of those that require it."""
    WAITS_FOR_OPERATION = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service is down or a request waits, because of an operation such as a backup or a package upgrade."""
    SERVICE_LOCKED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service has a lock that no running operation holds, so it is left alone."""
    SIDE_EFFECT = auto(), Subject.SERVICE, Severity.OBSTACLE
    """Something that no service owns [appeared during its start](resources.md#side-effects), so it cannot move."""
    MOVE_FAILED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service should leave its node, and the last attempt has failed."""
    MOVE_INTERRUPTED = auto(), Subject.SERVICE, Severity.WARNING
    """A recent move has failed and is not repeated, but may have interrupted the service."""
    MOVE_CANCELLED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """A live move is [cancelled](operating.md#a-move-hangs-or-fails), and its node has not aborted it yet."""
    RETURN_DELAYED = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The service returns to its preferred node later, because that node has failed recently."""
    COMPANIONS_APART = auto(), Subject.SERVICE, Severity.WARNING
    """The service runs on another node than one with which it must stay, and neither is moving."""
    SERVICES_NOT_APART = auto(), Subject.SERVICE, Severity.WARNING
    """The service shares its node with one from which it is kept apart if possible."""
    RESTART_NEEDED = auto(), Subject.SERVICE, Severity.WARNING
    """The service runs with an old configuration."""
    BLOCKS_MAINTENANCE = auto(), Subject.SERVICE, Severity.OBSTACLE
    """The maintenance of a node waits for the service to leave."""
    NODES_UNCHECKED = auto(), Subject.SERVICE, Severity.ADVICE
    """`add`, `change`: some nodes are not online, so the service may run there unnoticed."""
    LOCAL_DATA = auto(), Subject.SERVICE, Severity.ADVICE
    """`add`, `apply`, `doctor`: other nodes cannot use the service's data, so its recovery fails or loses data."""
    WILL_NOT_STAY = auto(), Subject.SERVICE, Severity.ADVICE
    """`migrate`, `relocate`: the service will move on to a preferred node."""
    NOT_MONITORED = auto(), Subject.SERVICE, Severity.ADVICE
    """`add`: a unit of the service has no process, so only a health check would notice its failure."""
    START_MAY_FAIL = auto(), Subject.SERVICE, Severity.ADVICE
    """`add`, `apply`, `doctor`, moves and maintenance: the node lacks something, such as the image."""
    NEEDED_FOR_QUORUM = auto(), Subject.NODE, Severity.ADVICE
    """`enable_maintenance`: etcd loses its quorum if the node is switched off."""
    NODES_DIFFER = auto(), Subject.CLUSTER, Severity.ADVICE
    """`apply`: the file names other nodes than the cluster has."""
    DECISIONS_BLOCKED = auto(), Subject.CLUSTER, Severity.DELAY
    """Nothing is decided until an invalid document is repaired."""
    IN_TRANSITION = auto(), Subject.SERVICE, Severity.DELAY
    """The service is not in its requested state."""
    NODE_UNRESPONSIVE = auto(), Subject.SERVICE, Severity.DELAY
    """The service's node is not online, and not marked for fencing yet."""
    NODE_UNSUITABLE = auto(), Subject.SERVICE, Severity.DELAY
    """The service needs another node, and these nodes cannot take it."""
    HEALTH_PENDING = auto(), Subject.SERVICE, Severity.DELAY
    """The service has not passed its health check since its start."""
    MEMBER_PENDING = auto(), Subject.SERVICE, Severity.DELAY
    """A member of the running group has not been started, stopped or restarted yet."""
    OPERATION_RUNNING = auto(), Subject.SERVICE, Severity.DELAY
    """An operation outside hacore has locked the service, and no request waits for it."""
    CONFIG_INVALID = auto(), Subject.MACHINE, Severity.FAILURE
    """`hacore.toml` or a file that it names is missing or cannot be used, or it names no node."""
    FILE_EXPOSED = auto(), Subject.MACHINE, Severity.FAILURE
    """Other users can change the configuration or the node's state, or can read a secret."""
    PLUGIN_BROKEN = auto(), Subject.MACHINE, Severity.FAILURE
    """An installed service type cannot be loaded, or two packages define it."""
    CERTIFICATE_INVALID = auto(), Subject.MACHINE, Severity.FAILURE
    """The client certificate has expired, or cannot be used."""
    ETCD_UNPROTECTED = auto(), Subject.MACHINE, Severity.FAILURE
    """etcd is used without TLS, or without a user."""
    ETCD_UNSAFE_VERSION = auto(), Subject.MACHINE, Severity.FAILURE
    """Members of this etcd version can disagree about the data."""
    STORE_UNAVAILABLE = auto(), Subject.MACHINE, Severity.FAILURE
    """The store does not answer, or refuses a write."""
    STORE_TOO_SLOW = auto(), Subject.MACHINE, Severity.FAILURE
    """A write takes longer than `call_timeout_s`, and on etcd than half of `max_call_s`."""
    NODE_NOT_REGISTERED = auto(), Subject.MACHINE, Severity.FAILURE
    """The store's cluster lacks this machine's node, or the node belongs to another machine."""
    QUOTA_EXCEEDED = auto(), Subject.MACHINE, Severity.FAILURE
    """etcd has raised the alarm NOSPACE, and rejects writes."""
    COROSYNC_TOO_SLOW = auto(), Subject.MACHINE, Severity.FAILURE
    """With corosync's timeouts, the loss of one node may kill the services of all others."""
    CLOCK_COARSE = auto(), Subject.MACHINE, Severity.FAILURE
    """The clock source stops while interrupts are disabled."""
    WATCHDOG_UNUSABLE = auto(), Subject.MACHINE, Severity.FAILURE
    """The watchdog is missing, emulated, or cannot be used."""
    FENCE_DEVICE_FAILED = auto(), Subject.MACHINE, Severity.FAILURE
    """A fence device does not report its state."""
    SERVICE_OTHER_STARTER = auto(), Subject.MACHINE, Severity.FAILURE
    """Something else would start a service, too."""
    SERVICE_DISK_CONFLICT = auto(), Subject.MACHINE, Severity.FAILURE
    """Two guests write to the same disk."""
    SERVICE_UNCHECKED = auto(), Subject.MACHINE, Severity.FAILURE
    """A service cannot be checked on this node."""
    AUTOSTART_FOUND = auto(), Subject.MACHINE, Severity.WARNING
    """Something starts by itself, and may belong to a service."""
    PACEMAKER_FOUND = auto(), Subject.MACHINE, Severity.WARNING
    """Pacemaker runs on this machine, or starts at boot."""
    CLOCK_RATE = auto(), Subject.MACHINE, Severity.WARNING
    """chronyd may change the clock's rate by more than the timing allows."""
    WATCHDOG_SOFTDOG = auto(), Subject.MACHINE, Severity.WARNING
    """The watchdog is a timer in the kernel."""
    WATCHDOG_UNTESTED = auto(), Subject.MACHINE, Severity.WARNING
    """The watchdog was never seen to reset this machine."""
    GROUPS_UNAVAILABLE = auto(), Subject.MACHINE, Severity.WARNING
    """Services cannot get control groups that only hacore manages."""
    KERNEL_NO_TCP_ABORT = auto(), Subject.MACHINE, Severity.WARNING
    """The kernel cannot abort TCP connections, which [a stop may need](outages.md#ordinary-stops)."""
    UNIT_INACTIVE = auto(), Subject.MACHINE, Severity.WARNING
    """hacore does not run or start at boot, or a machine of a pair does not run `hacore-takeover.service`."""
    VERSION_DIFFERS = auto(), Subject.MACHINE, Severity.WARNING
    """The running version is not the installed one."""
    PEER_UNREACHABLE = auto(), Subject.MACHINE, Severity.WARNING
    """A node does not answer on its UDP port, so it cannot extend this node's lease."""
    QUOTA_NEAR = auto(), Subject.MACHINE, Severity.WARNING
    """An etcd member uses most of its quota."""
    COMPACTION_OFF = auto(), Subject.MACHINE, Severity.WARNING
    """etcd's compaction seems to be off."""
    DOCUMENT_LARGE = auto(), Subject.MACHINE, Severity.WARNING
    """A document approaches etcd's default limit for a request."""
    COROSYNC_LITTLE_HEADROOM = auto(), Subject.MACHINE, Severity.WARNING
    """With corosync's timeouts, services survive only a short network outage."""
    PMXCFS_NO_REDUNDANCY = auto(), Subject.MACHINE, Severity.WARNING
    """pmxcfs does not run on all nodes, or the loss of one node would stop it."""
    STORE_UNCHECKED = auto(), Subject.MACHINE, Severity.WARNING
    """The size of an etcd member, corosync's timeouts or the members of pmxcfs cannot be read."""


@dataclass(frozen=True)
class Condition:
    """Something that is wrong, or in progress. Only the code and the subject are stable; the wording may change."""

    code: WarningCode
    subject: str
    """The name of what the code declares, such as a node or a service; "" for the whole cluster."""
    problem: str
    """What is the case, in words that name the subject. ``--wait`` prints each change, so it has no countdown."""
    remedy: str = ""
    """What an operator can do, or what comes next."""
    text: str = field(init=False)
    """The problem and the remedy."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "text", f"{self.problem}; {self.remedy}" if self.remedy else self.problem)

    def is_about(self, kind: Subject, name: str) -> bool:
        return self.code.subject is kind and self.subject == name


def find_conditions(view: ClusterView) -> Iterator[Condition]:
    """Yield all conditions, beginning with the reason why the states are outdated."""
    yield from _check_cluster(view)
    for copy in view.second_copies:
        yield from _check_second_copy(view, copy)
    for replica in view.replicas:
        yield from _check_replica(replica)
    yield from map(describe_invalid_document, view.invalid)
    for name, node in view.nodes.items():
        yield from _check_node(view, name, node)
    yield from _check_rules(view)
    for sid, service in view.services.items():
        yield from _check_service(view, sid, service)
    yield from _check_side_effects(view)
    yield from _check_node_reports(view)
    yield from _check_leases(view)
    yield from _check_authority(view)
    if view.etcd:
        yield from find_etcd_conditions(view.etcd, is_pair=view.is_pair, nodes=members_of(view.snapshot))
        yield from _check_expiry(view.etcd, view.time_of_day_s)


def find_obstacles(view: ClusterView, sid: str = "") -> list[Condition]:
    """Return what a service waits for, or with "" the cluster: the most general conditions first.

    The conditions of the cluster and of the service's node count only if the service has an obstacle of its own.
    """
    waited_for = [condition for condition in find_conditions(view) if condition.code.is_waited_for]
    outdated = [condition for condition in waited_for if condition.code.severity is Severity.OUTDATED]
    if blocked := [condition for condition in waited_for if condition.code is WarningCode.DECISIONS_BLOCKED]:
        return outdated + blocked  # the other conditions would be guesses
    if not sid:
        return waited_for
    own = [condition for condition in waited_for if condition.is_about(Subject.SERVICE, sid)]
    if not own:
        return outdated
    node = view.services[sid].node if sid in view.services else ""
    general = [
        condition
        for condition in waited_for
        if condition.code.subject is Subject.CLUSTER or condition.is_about(Subject.NODE, node)
    ]
    return general + own


def refuse_failures(conditions: Iterable[Condition]) -> list[Condition]:
    """Return the conditions if none of them is a failure. Otherwise raise RefusedError with all failures."""
    found = list(conditions)
    if failures := [condition.text for condition in found if condition.code.severity is Severity.FAILURE]:
        raise RefusedError(". ".join(failures))
    return found


def format_age(age_s: float) -> str:
    """Return a duration in its largest unit: "90 s", "5 min", "3 h" or "4 days"."""
    for unit, unit_s in {"days": 86400, "h": 3600, "min": 60}.items():
        if age_s >= 2 * unit_s:
            return f"{age_s / unit_s:.0f} {unit}"
    return f"{age_s:.0f} s"


# --------------------------------------------------------------------------------------------------- the whole cluster


def _check_cluster(view: ClusterView) -> Iterator[Condition]:
    if view.local_cluster is None:
        problem = "the local cluster is not running, so this is the last known state"
        yield Condition(WarningCode.LOCAL_CLUSTER_STOPPED, "", problem, "run `hacore local up`")
    elif view.needs_master and not view.has_master:
        yield _describe_missing_master(view)
    for part in view.invalid:
        if part.blocks:
            problem = f"the document {part.document} is invalid ({part.reason})"
            yield Condition(WarningCode.DECISIONS_BLOCKED, "", problem, f"run `{part.repair}`")
    if disarm := view.manager.disarm:
        problem = f"the cluster is {disarm.state}: no service is started, stopped or recovered until `hacore arm`"
        yield Condition(WarningCode.DISARMED, "", problem)
    if is_shutdown_requested(view.snapshot):
        problem = "the cluster is shut down: no service runs until the next boot, or until `hacore shutdown --cancel`"
        yield Condition(WarningCode.SHUT_DOWN, "", problem)
    if not view.invalid_timing and (progress := TimingChange(view.snapshot).describe()):
        yield Condition(WarningCode.TIMING_CHANGE, "", progress)


def _describe_missing_master(view: ClusterView) -> Condition:
    master = view.master
    age = "" if master.last_seen_s is None else f", {format_age(master.last_seen_s)} old"
    cause = f"{master.node} is master, but does not renew its lock, so " if master.node else ""
    effect = "no services are recovered and no commands processed"
    problem = f"no master is active: this is the last known state{age}; {cause}{effect}"
    return Condition(WarningCode.NO_ACTIVE_MASTER, "", problem, "run `hacore doctor` on the nodes")


def describe_invalid_document(part: InvalidDocument) -> Condition:
    """Return the condition for a part of a document that cannot be used."""
    place = " ".join(map(str, (part.document, *part.path)))
    effect = "; until it is repaired, nothing is started, stopped or recovered" if part.blocks else ""
    problem = f"invalid: {place}: {part.reason}{effect}"
    return Condition(WarningCode.INVALID_DOCUMENT, part.document, problem, f"run `{part.repair}`")


def _check_rules(view: ClusterView) -> Iterator[Condition]:
    for rule, reasons in view.rules.infeasible.items():
        problem = f"rule {rule} is not followed: {reasons[0]}"
        yield Condition(WarningCode.RULE_INFEASIBLE, rule, problem, "see `hacore rules`")


def _check_authority(view: ClusterView) -> Iterator[Condition]:
    holders = [node for node in members_of(view.snapshot) if AUTHORITY_REPORT.read(view.snapshot, node)]
    if len(holders) == 1:
        (node,) = holders
        problem = f"{node} is the only node with the certificate authority, which joins and renewals need"
        remedy = (
            f"{_IF_OWN_ETCD}, run `hacore join root@{node}` on another node, even one that has joined; "
            "otherwise copy the directory `authority`, which is next to hacore.toml, to another node"
        )
        yield Condition(WarningCode.AUTHORITY_SINGLE_COPY, node, problem, remedy)


# ---------------------------------------------------------------------------------------------------------------- etcd

_IF_OWN_ETCD = "if hacore has set etcd up"
_CLOCK_ADVICE = "run `timedatectl` on both machines, and correct the wrong clock"
_MEMBER_TEXTS = {
    MemberVerdict.UNREACHABLE: (
        WarningCode.ETCD_MEMBER_DOWN,
        "no TCP connection opens, so its machine is off or cut off",
        "check its power and the network",
    ),
    MemberVerdict.NOT_RUNNING: (
        WarningCode.ETCD_MEMBER_DOWN,
        "etcd does not run there, or a firewall rejects the connection",
        "see `systemctl status etcd` there",
    ),
    MemberVerdict.NOT_SERVING: (
        WarningCode.ETCD_MEMBER_DOWN,
        "it accepts connections but does not answer, as when etcd hangs or has had no quorum since its start",
        "run `hacore doctor` and `journalctl -u etcd` there",
    ),
    MemberVerdict.NO_LEADER: (
        WarningCode.ETCD_MEMBER_DOWN,
        "it runs, but is not part of a majority",
        "if the other members run, check the network between the members",
    ),
    MemberVerdict.LARGE_PACKETS_LOST: (
        WarningCode.ETCD_PACKETS_LOST,
        "it runs and answers in small packets, but large packets are lost",
        "compare the MTU of both machines (`ip link`) with that of the network between them",
    ),
    MemberVerdict.CLOCKS_DIFFER: (
        WarningCode.ETCD_CLOCK_DIFFERS,
        "it runs, but the date of a certificate is rejected, and {clocks}",
        _CLOCK_ADVICE,
    ),
    MemberVerdict.OUT_OF_DATE_HERE: (
        WarningCode.ETCD_CERTIFICATE_REJECTED,
        "it runs, but its certificate is not valid by this machine's clock",
        CLOCK_OR_RENEWAL_ADVICE,
    ),
    MemberVerdict.OUT_OF_DATE_THERE: (
        WarningCode.ETCD_CERTIFICATE_REJECTED,
        "it runs, but this machine's certificate is valid neither there nor here",
        CLOCK_OR_RENEWAL_ADVICE,
    ),
    MemberVerdict.CERTIFICATE_REJECTED: (
        WarningCode.ETCD_CERTIFICATE_REJECTED,
        "it runs, but a certificate is rejected",
        "check the clocks and the certificates: run `timedatectl` and `hacore doctor` on both machines",
    ),
    MemberVerdict.UNKNOWN: (
        WarningCode.ETCD_MEMBER_DOWN,
        "the cause is unknown",
        "run `hacore doctor` and `journalctl -u etcd` there",
    ),
}
"""The code, the meaning and the remedy of each verdict."""
_REPLACEMENTS = {
    MemberVerdict.UNREACHABLE: "that machine is lost for good, run `hacore join root@ANY-NODE --replace` on a new one",
    MemberVerdict.NOT_RUNNING: "the member's data is damaged, run `hacore join --replace` there",
}
"""Further remedies, each after its condition. They need a quorum."""


def find_etcd_conditions(health: EtcdHealth, *, is_pair: bool, nodes: Collection[str] = ()) -> Iterator[Condition]:
    """Yield the conditions of etcd's members. They need no documents, so they also explain an outage of the store."""
    for member in health.members:
        if member.problem:
            yield _describe_failing_member(health, member)
        if has_other_time(member) and judge_member(health, member) is not MemberVerdict.CLOCKS_DIFFER:
            problem = f"etcd's member {member.name} answers, but {_compare_clocks(member)}"
            yield Condition(WarningCode.ETCD_CLOCK_DIFFERS, member.name, problem, _CLOCK_ADVICE)
    if is_majority_absent(health):
        yield _describe_absent_majority(is_pair=is_pair)
    if len(health.members) == 1 and health.endpoint_count > 1 and len(nodes) > 1:
        name = health.members[0].name
        problem = f"{name} is etcd's only voting member, so the store is lost if that machine is"
        remedy = (
            f"add members: {_IF_OWN_ETCD}, run `hacore join root@{name}` on the other machines, "
            "with --replace for those that were members"
        )
        if is_pair:
            remedy = (
                "the other machine rejoins by itself once it runs: see `systemctl status hacore-takeover` there; "
                f"a new machine needs `hacore join root@{name}`, with --replace if it replaces one"
            )
        yield Condition(WarningCode.ETCD_SINGLE_MEMBER, "", problem, remedy)


def _describe_failing_member(health: EtcdHealth, member: EtcdMemberHealth) -> Condition:
    verdict = judge_member(health, member)
    code, meaning, remedy = _MEMBER_TEXTS[verdict]
    meaning = meaning.format(clocks=_compare_clocks(member))
    problem = f"etcd's member {member.name} fails its check from this machine ({member.problem}): {meaning}"
    working = [other.name for other in health.members if not other.problem]
    needs_all = health.has_quorum_without(()) and not health.has_quorum_without(working[:1])
    if needs_all and health.is_listed_by_etcd and code is WarningCode.ETCD_MEMBER_DOWN:
        problem += f"; if it is down, the quorum needs all of {', '.join(working)}, so stop none of them"
    if verdict in _REPLACEMENTS and has_leader(health):
        remedy += f"; {_IF_OWN_ETCD} and {_REPLACEMENTS[verdict]}"
    return Condition(code, member.name, problem, remedy)


def _compare_clocks(member: EtcdMemberHealth) -> str:
    if member.clock_offset_s is None:
        return "its clock differs from this machine's"
    direction = "ahead of" if member.clock_offset_s > 0 else "behind"
    return f"its clock is {format_age(abs(member.clock_offset_s))} {direction} this machine's"


def _describe_absent_majority(*, is_pair: bool) -> Condition:
    problem = "this machine reaches no majority of the etcd members in hacore.toml"
    restore = "if no member has usable data, run `hacore restore FILE`; see docs/howto/lost-majority.md"
    if is_pair:
        remedy = (
            "a machine of a pair takes over by itself, and `systemctl status hacore-takeover` shows why it waits; "
            "if the fence device is dead or the survivor has booted alone, switch the other machine off, "
            f"and only then run `hacore recover` on the survivor; {restore}"
        )
    else:
        remedy = (
            f"start them, or fix the network; {_IF_OWN_ETCD} and the majority is lost for good, switch the other "
            f"machines off, and only then run `hacore recover` on a surviving machine with a member; {restore}"
        )
    return Condition(WarningCode.ETCD_NO_MAJORITY, "", problem, remedy)


def _check_expiry(health: EtcdHealth, time_of_day_s: float) -> Iterator[Condition]:
    for subject, expiry_s in health.expiry_s.items():
        left_days = (expiry_s - time_of_day_s) / 86400
        if left_days < EXPIRY_WARNING_DAYS:
            name = subject if "/" in subject else f"of etcd's member {subject}"
            problem = f"the certificate {name} expires in {left_days:.0f} days"
            yield Condition(WarningCode.CERTIFICATE_EXPIRING, subject, problem, RENEWAL_ADVICE)


# --------------------------------------------------------------------------------------------------------------- nodes


def _check_node(view: ClusterView, name: str, node: NodeStatus) -> Iterator[Condition]:
    for machine in node.refused_machines:
        problem = f"another machine has tried to run as {name}, and was refused: {machine}"
        yield Condition(WarningCode.MACHINE_REFUSED, name, problem, advise_refused_machine(name))
    if node.state == "fence":
        yield _describe_fencing(view, name, node)
    elif node.state in OFFLINE_STATES and node.member:
        remedy = "if it is powered on, run `hacore doctor` there"
        yield Condition(WarningCode.NODE_OFFLINE, name, f"{name} is not online", remedy)
    elif node.lrm and node.lrm.mode == "shutdown" and node.lock.owner == name:
        problem = f"{name} is stopping its services for a shutdown, so they may be down"
        remedy = f"if that does not end, fix the stop that fails, or run `hacore fencing off {name}`"
        yield Condition(WarningCode.NODE_SHUTTING_DOWN, name, problem, remedy)
    if node.member:
        yield from _check_defects(view, name)
    if node.state == "maintenance" or node.maintenance_requested:
        end = f"`hacore node-maintenance disable {name}`" if node.maintenance_requested else "its LRM is active again"
        yield Condition(WarningCode.NODE_MAINTENANCE, name, f"{name} is in maintenance until {end}")
    yield from _check_watchdog(view, name)
    yield from _check_pair(view, name)
    if node.memory_limit_bytes is not None and node.memory_declared_bytes > node.memory_limit_bytes:
        declared, limit = format_memory(node.memory_declared_bytes), format_memory(node.memory_limit_bytes)
        problem = f"the services on {name} have declared {declared} of memory, above its limit of {limit}"
        yield Condition(WarningCode.NODE_OVERCOMMITTED, name, problem, "move one with `hacore migrate`")
    for check in node.checks.values():
        if check.problem and check.state in {"failing", "unknown"}:
            yield Condition(WarningCode.NODE_CHECK_FAILING, name, check.problem, "see `hacore rules`")


def _check_defects(view: ClusterView, name: str) -> Iterator[Condition]:
    """Yield what keeps a node from working, although it may be online."""
    if defect := describe_defects(view.snapshot, name):
        problem = f"{name} cannot run services, because {defect}"
        yield Condition(WarningCode.NODE_DEFECTIVE, name, problem, "run `hacore doctor` there")
    if not view.is_online(name):
        return
    if not defect and (hangs := HANGS_REPORT.read(view.snapshot, name)):
        problem = f"services on {name} may be down, because {' and '.join(hangs.values())}"
        remedy = "check its storage"
        if any(it.node == name and it.state in _GUARDED_STATES for it in view.manager.services.values()):
            remedy += f"; to recover them elsewhere now, run `hacore fencing off {name}`"
        yield Condition(WarningCode.NODE_HANGING, name, problem, remedy)
    if shortage := DISK_REPORT.read(view.snapshot, name):
        problem = f"starts on {name} may fail, because {shortage}"
        yield Condition(WarningCode.DISK_FULL, name, problem, "run `df -h` and `hacore doctor` there")


def _describe_fencing(view: ClusterView, name: str, node: NodeStatus) -> Condition:
    lock = node.lock
    if not lock.peers or any(map(view.is_online, lock.peers)):
        problem = f"{name} is being fenced: its services are recovered when its lock has expired"
        return Condition(WarningCode.NODE_FENCING, name, problem)
    expiry = f"expires {lock.grace_s:g} s later than usual" if lock.grace_s else "does not expire"
    if view.is_pair:
        problem = f"{name} is a node of a pair, so its services are recovered only when it is verified to be off"
    elif lock.peers == (name,):
        problem = f"{name} was the last node that ran, so its lock {expiry}"
    else:
        problem = f"the lock of {name} {expiry}, because it lists no running node, only {' and '.join(lock.peers)}"
    remedy = f"switch {' or '.join(lock.peers)} on, or check that {name} is off and run `hacore fencing confirm {name}`"
    return Condition(WarningCode.NODE_FENCING, name, problem, remedy)


def _check_watchdog(view: ClusterView, name: str) -> Iterator[Condition]:
    if view.nodes[name].member and SOFTDOG_REPORT.read(view.snapshot, name):
        problem = f"{name} lacks its hardware watchdog, and uses softdog, which cannot reset a kernel that hangs"
        remedy = "see `hacore watchdog status` there; load the driver or name a device, then `systemctl reload hacore`"
        yield Condition(WarningCode.WATCHDOG_FALLBACK, name, problem, remedy)


def _check_pair(view: ClusterView, name: str) -> Iterator[Condition]:
    if view.is_pair and view.nodes[name].member and not settings_of(view.snapshot).fencing.get(name):
        problem = f"{name} has no fence device, so the other node of the pair cannot take over by itself"
        yield Condition(WarningCode.PAIR_WITHOUT_FENCE_DEVICE, name, problem, "see `hacore fencing add --help`")


def _check_leases(view: ClusterView) -> Iterator[Condition]:
    if not any(view.extenders.values()):
        return
    for node, extenders in view.extenders.items():
        if extenders:
            problem = f"{node} cannot renew its lock; {', '.join(extenders)} extend its lease"
            yield Condition(WarningCode.LEASE_EXTENDED, node, problem)
        elif node in view.silent_lock_holders:
            problem = f"the lease of {node} is not extended, so its services may be down"
            yield Condition(WarningCode.LEASE_NOT_EXTENDED, node, problem, f"see `hacore why outage {node}`")
    if view.is_pair:  # each node extends its own lease
        return
    problem = "an extended lease needs every node that was online, so do not stop any"
    yield Condition(WarningCode.ALL_NODES_NEEDED, "", problem, "check the store: `hacore doctor`")


# ------------------------------------------------------------------------------------------------------------ services


def _check_service(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    yield from _check_transition(view, sid, service)
    yield from _check_placement(view, sid, service)
    yield from _check_relations(view, sid, service)
    if service.conflict:
        yield Condition(WarningCode.SERVICE_CONFLICT, sid, service.conflict)
    state_obstacles = list(_check_state(view, sid, service))
    yield from state_obstacles
    if not state_obstacles:
        yield from _check_start(view, sid, service)
    yield from _check_health(sid, service)
    if service.state == service.requested == "started":
        yield from _check_members(view, sid, service)
    yield from _check_departure(view, sid, service)
    yield from _check_request(view, sid, service)


def _check_transition(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield in which state a service is that is not as requested."""
    node, state, requested = service.node, service.state, service.requested
    is_stopped = state == "stopped" and requested in {"stopped", "disabled"}
    if state is None or state == UNREADABLE or is_stopped:
        return
    if state == requested == "started" and not service.running:
        yield Condition(WarningCode.IN_TRANSITION, sid, f"{sid} should run on {node}, but is not confirmed to run")
    elif state != "started" or requested != "started":
        meaning = SERVICE.states_by_name[state].sentence.rstrip(".")
        now = f"now in state {state} ({meaning[0].lower()}{meaning[1:]})"
        request = f"requested {requested}" if requested else "not configured"
        remedy = f"to abort the move, run `hacore migrate {sid} --cancel`" if state == "migrate" else ""
        yield Condition(WarningCode.IN_TRANSITION, sid, f"{sid} on {node}: {request}, {now}", remedy)
    if state == "started" and not view.is_online(node):
        problem = f"{sid} on {node}: its node has stopped responding, and it is not recovered yet"
        yield Condition(WarningCode.NODE_UNRESPONSIVE, sid, problem)
    elif view.manager.services[sid].running and not has_current_report(view.snapshot, view.manager, node):
        problem = f"{sid} may be down, because the LRM of {node} has not reported since it has lost its lock or booted"
        yield Condition(WarningCode.REPORT_OUTDATED, sid, problem, "if that lasts, run `hacore doctor` there")


def _check_placement(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield why no node takes the service, or starts it."""
    if service.node_check:
        yield Condition(WarningCode.WAITS_FOR_NODE_CHECK, sid, service.node_check)
    if service.replica_wait:
        yield Condition(WarningCode.WAITS_FOR_REPLICA, sid, service.replica_wait)
    if service.shortage:
        step = f"leave {service.node}" if service.state == "started" else "start"
        remedy = "to make room, run `hacore stop` or `hacore migrate` for another service"
        yield Condition(WarningCode.NO_ROOM, sid, f"{sid} cannot {step}: {service.shortage}", remedy)
    companions = {it: view.services[it] for it in view.rules.companions(sid) if it in view.services}
    if service.running and (apart := [it for it, at in companions.items() if at.running and at.node != service.node]):
        problem = f"{sid} runs on {service.node} without {', '.join(apart)}, although they must stay together"
        remedy = f"to see what prevents the move, run `hacore plan relocate {apart[0]} {service.node}`"
        yield Condition(WarningCode.COMPANIONS_APART, sid, problem, remedy)
    if sid not in view.rejections:
        return
    for rejection in view.rejections[sid]:
        if rejection.filter is not ROOM:
            problem = f"{sid} cannot run on {', '.join(sorted(rejection.nodes))}: {rejection.reason}"
            yield Condition(WarningCode.NODE_UNSUITABLE, sid, problem)
    for name, node in view.nodes.items():
        if node.member and node.state != "online":
            state = node.state or "unknown"
            problem = f"{sid} cannot run on {name}, which is in state {state}"
            yield Condition(WarningCode.NODE_UNSUITABLE, sid, problem)


def _check_relations(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the stops that dependencies cause or delay, and the unwanted neighbors."""
    advice = "see `hacore rules`"
    if required := view.manager.dependent_stops.get(sid):
        problem = f"{sid} must stop, because it stops and restarts with {required}"
        yield Condition(WarningCode.STOPS_WITH_REQUIRED, sid, problem, advice)
    is_stopping = (service.state in STOPPING_STATES or service.restart == "requested") and not service.busy
    if is_stopping and (waits_s := find_awaited_stops(view.manager, sid, view.rules.required_by)):
        problem = f"{sid} stops after {' and '.join(waits_s)}, or after a wait of {max(waits_s.values()):g} s"
        yield Condition(WarningCode.WAITS_FOR_DEPENDENTS, sid, problem, advice)
    if sid in view.shared_nodes:
        yield Condition(WarningCode.SERVICES_NOT_APART, sid, f"{sid} {view.shared_nodes[sid]}", advice)


def _check_state(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield why the service's state keeps it from being started or moved."""
    node, state, manager = service.node, service.state, view.manager
    is_away = node not in view.nodes or view.nodes[node].state in OFFLINE_STATES
    is_start_due = (state, service.requested) == ("stopped", "started") and not (manager.shutdown or manager.disarm)
    is_moved_by_hand = sid in view.resources and view.resources[sid].node != node
    is_stopped_for_reboot = (state, service.outcome) == ("freeze", "success") and not is_moved_by_hand
    if state == "error":
        yield _describe_error(view, sid, service)
    elif state == UNREADABLE:
        problem = f"{sid} is left alone, because its configuration or record is invalid"
        yield Condition(WarningCode.SERVICE_UNREADABLE, sid, problem)
    elif state == "fence":
        yield Condition(WarningCode.WAITS_FOR_FENCING, sid, f"{sid} waits for {node} to be fenced")
    elif state == "recovery" and not (service.shortage or service.node_check or service.replica_wait):
        problem = f"{sid} cannot be recovered: no allowed node is online"
        yield Condition(WarningCode.NO_RECOVERY_NODE, sid, problem)
    elif is_stopped_for_reboot or (is_start_due and node in manager.awaited_nodes):
        problem = f"{sid} was stopped for a reboot of {node}, and starts elsewhere if {node} does not return in time"
        yield Condition(WarningCode.STOPPED_FOR_REBOOT, sid, problem)
    elif state == "freeze" and manager.disarm is None:
        problem = f"{sid} is frozen until the LRM of {node} is active again"
        yield Condition(WarningCode.SERVICE_FROZEN, sid, problem, _advise_thaw(view, node, is_away=is_away))
    elif state is None and service.requested != "ignored" and not service.conflict:
        yield Condition(WarningCode.SERVICE_UNPROCESSED, sid, f"{sid} has not been processed by a master yet")
    elif state == "new" and (is_away or _is_faulty(view, node)):
        yield _describe_absent_node(view, sid, service)


def _is_faulty(view: ClusterView, node: str) -> bool:
    return bool(describe_defects(view.snapshot, node) or HANGS_REPORT.read(view.snapshot, node))


def _advise_thaw(view: ClusterView, node: str, *, is_away: bool) -> str:
    """Return what ends the freeze of a service whose LRM cannot do that; "" if it can."""
    confirm = f"run `hacore fencing confirm {node}`"
    if is_away:
        return f"if {node} is powered off, {confirm}"
    if _is_faulty(view, node):
        return f"repair {node}, or power it off and {confirm}"
    if view.nodes[node].lock.owner != node:
        return f"if the LRM does not return, repair {node}, or power it off and {confirm}"
    if not (sid := view.restart_blockers.get(node)):
        return ""
    return f"that LRM cannot restart while {_describe_error(view, sid, view.services[sid]).text}"


def _describe_error(view: ClusterView, sid: str, service: ServiceStatus) -> Condition:
    if service.requested == "disabled" and not view.manager.services[sid].stop_tried:
        return Condition(WarningCode.SERVICE_ERROR, sid, f"{sid} is in error until the master has requested its stop")
    if service.requested == "disabled":
        problem = f"{sid} is in error and could not be stopped"
        remedy = f"fix the cause, then run `hacore set {sid} --state stopped` and `hacore set {sid} --state disabled`"
        return Condition(WarningCode.STOP_FAILED, sid, problem, remedy)
    problem = f"{sid} is in error and not managed"
    remedy = f"fix the cause, then run `hacore set {sid} --state disabled`"
    return Condition(WarningCode.SERVICE_ERROR, sid, problem, remedy)


def _describe_absent_node(view: ClusterView, sid: str, service: ServiceStatus) -> Condition:
    """Return why a new service is not started on a node that is offline or unknown."""
    node, add_again = service.node, f"`hacore remove {sid} --leave-running` and add it on another node"
    if node not in view.nodes:
        name = node or "its node"
        problem = f"{sid} is not started, because {name} is not a node of this cluster"
        return Condition(WarningCode.NO_SUCH_NODE, sid, problem, f"run {add_again}")
    command = f"`hacore fencing confirm {node}`" if service.followed else add_again
    problem = f"{sid} waits for {node}, where it may already run"
    return Condition(WarningCode.WAITS_FOR_NODE, sid, problem, f"if {node} is off, run {command}")


def _check_start(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the first reason why the service is not started or moved, and whether it needs a restart."""
    busy, failure = service.busy, view.problems.get(sid)
    is_kept_down = service.state == "started" and busy is not None and busy.is_paused
    is_request_open = service.outcome is None or service.restart == "requested" or is_kept_down
    left_alone = f"{sid} is left alone on {service.node}"
    if elsewhere := _find_other_instance(sid, service.node, service.found):
        yield elsewhere
        if failure:
            yield Condition(WarningCode.SERVICE_PROBLEM, sid, failure.text, failure.outlook)
    elif busy and not busy.is_in_progress:
        problem = f"{left_alone}, because it has the lock '{busy.operation}'"
        yield Condition(WarningCode.SERVICE_LOCKED, sid, problem, busy.advice or "unlock it")
    elif busy and is_request_open:
        problem = f"{left_alone} until its {busy.operation} has ended"
        reset = f"`hacore fencing off {service.node}` resets that node, and recovers its services"
        remedy = f"if dpkg asks a question there, answer it; if it hangs, {reset}" if busy.is_upgrade else ""
        yield Condition(WarningCode.WAITS_FOR_OPERATION, sid, problem, remedy)
    elif failure:
        remedies = failure.outlook, f"its output is in `hacore logs {sid}`"
        remedy = "; ".join(filter(None, remedies))
        yield Condition(WarningCode.SERVICE_PROBLEM, sid, failure.text, remedy)
    elif service.start_order:
        yield Condition(WarningCode.WAITS_FOR_START_ORDER, sid, service.start_order)
    elif (later := service.returns_to) and not service.failed_move:
        problem = f"{sid} returns to {later} when {later} has been online for a while, because it has failed recently"
        yield Condition(WarningCode.RETURN_DELAYED, sid, problem)
    if service.failed_move:  # it may have caused a later problem, so both are shown
        remedy = f"to try now, run `hacore migrate` or `hacore relocate {sid} {service.returns_to}`"
        yield Condition(WarningCode.MOVE_FAILED, sid, service.failed_move, remedy)
    if busy and busy.is_in_progress and not is_request_open:
        yield Condition(WarningCode.OPERATION_RUNNING, sid, f"{left_alone} until its {busy.operation} has ended")
    if service.restart == "needed" and not service.conflict:
        problem = f"{sid} still runs with its old configuration"
        yield Condition(WarningCode.RESTART_NEEDED, sid, problem, f"run `hacore restart {sid}`")


def _find_other_instance(sid: str, node: str, reports: Mapping[str, str]) -> Condition | None:
    """Return which report of another node keeps a new service from starting; None if none does."""
    running, failed, missing = (
        [reporter for reporter, report in reports.items() if report == answer] for answer in ("running", "unknown", "")
    )
    if running:
        problem = f"{sid} already runs on {', '.join(running)}, so it is not started on {node}"
        remedy = f"stop it on {', '.join(running)}, or run `hacore remove {sid}` and add it with --node {running[0]}"
    elif failed:
        problem = f"{sid} is not started on {node}, because it may run on {', '.join(failed)}, where the check failed"
        remedy = "see the log of hacore there"
    elif missing:
        problem = f"{sid} is not started on {node} before {', '.join(missing)} has reported whether it runs there"
        remedy = f"if that lasts, repair {missing[0]}, or power it off and run `hacore fencing confirm {missing[0]}`"
    else:
        return None
    return Condition(WarningCode.MAY_RUN_ELSEWHERE, sid, problem, remedy)


def _check_health(sid: str, service: ServiceStatus) -> Iterator[Condition]:
    node = service.node
    reason = f": {service.health_reason}" if service.health_reason else ""
    if service.health == UNHEALTHY:
        problem = f"{sid} is unhealthy on {node}, so it is restarted{reason}"
        yield Condition(WarningCode.SERVICE_UNHEALTHY, sid, problem, f"see `hacore logs {sid}`")
    elif service.health == UNKNOWN:
        problem = f"{sid} has a health check that cannot be run on {node}, so a hang would not be noticed{reason}"
        yield Condition(WarningCode.HEALTH_UNKNOWN, sid, problem, f"see `hacore config {sid}`")
    elif service.health == STARTING:
        problem = f"{sid} has been started on {node}, but has not passed its health check yet{reason}"
        yield Condition(WarningCode.HEALTH_PENDING, sid, problem)


def _check_members(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the members without which the group runs, and those that are not as requested."""
    for member in service.members:
        subject, arguments = f"{member.id} of {sid}", f"{sid} --member {member.name}"
        logs = f"see `hacore logs {member.id}`"
        if member.state == FAILED and member.requested == "started":
            problem = f"the optional member {subject} has failed on {service.node}, and is retried: {member.problem}"
            remedy = f"{logs}; to end the retries, run `hacore stop {arguments}`"
            yield Condition(WarningCode.MEMBER_FAILED, sid, problem, remedy)
        elif member.problem and member.state != FAILED:
            verb = "stopped" if member.state == STUCK else "monitored"
            problem = f"{subject} cannot be {verb} on {service.node}, which would block a move: {member.problem}"
            yield Condition(WarningCode.MEMBER_STUCK, sid, problem, f"hacore keeps trying; {logs}")
        elif service.running and (member.requested, member.state) not in _SETTLED_MEMBERS:
            yield Condition(WarningCode.MEMBER_PENDING, sid, f"{subject} is not {member.requested} yet")
        if member.name in view.resources[sid].stopped_members and not member.optional:
            problem = f"{subject} is requested to be stopped, with any later members"
            yield Condition(WarningCode.MEMBER_STOPPED, sid, problem, f"to undo that, run `hacore start {arguments}`")


def _check_departure(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the maintenance that waits for the service, and what has become of its stop or move."""
    node, state = service.node, service.state
    if state not in {"started", "error", "migrate", "relocate"}:
        return
    if state == "error" and service.target:
        problem = (
            f"{sid} may run on {node} or {service.target}, because its node was changed during a live move; "
            "both nodes guard it until it leaves the state error"
        )
        yield Condition(WarningCode.LOCATION_UNCERTAIN, sid, problem)
    yield from _check_move(view, sid, service)
    node_state = view.get_node_state(node)
    if node_state == "maintenance" or (node_state == "online" and node in view.manager.maintenance):
        problem = f"the maintenance of {node} waits for {sid} to leave"
        yield Condition(WarningCode.BLOCKS_MAINTENANCE, sid, problem)
    if state != "started" and service.last_failure and not service.problem:
        yield Condition(WarningCode.LAST_FAILURE, sid, f"last failure of {sid} on {node}: {service.last_failure}")


def _check_move(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield a move that is being aborted, or whose failure the master still counts."""
    record = view.manager.services[sid]
    if record.state == "migrate" and record.cancellation:
        problem = f"the move of {sid} to {record.target} is being aborted, because {record.cancellation}"
        remedy = f"if that hangs, `hacore fencing off {record.node}` recovers all services of {record.node}"
        yield Condition(WarningCode.MOVE_CANCELLED, sid, problem, "" if service.busy else remedy)
    is_recent = sid in view.manager.failures.get(record.failed_target, ())
    if record.was_stopped_for_move and is_recent and not service.failed_move:
        reason = record.move_problem or f"see `hacore history {sid}`"
        problem = f"the move of {sid} to {record.failed_target} has failed, and may have interrupted it: {reason}"
        yield Condition(WarningCode.MOVE_INTERRUPTED, sid, problem)


def _check_request(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the advice for an operator who has just added or changed the service."""
    if absent := view.unsearched_members:
        problem = f"not checked: {', '.join(absent)}, not online"
        yield Condition(WarningCode.NODES_UNCHECKED, sid, problem, f"make sure that {sid} does not run there")
    if service.unmonitored == "no process":
        problem = f"{sid} is not monitored, because it has no process"
        yield Condition(WarningCode.NOT_MONITORED, sid, problem, f"run `hacore set {sid} --health-cmd COMMAND`")


def _check_side_effects(view: ClusterView) -> Iterator[Condition]:
    for sid, found in unowned_of(view.snapshot).items():
        node, names = found
        problem = f"{found.describe(sid)}, so {sid} leaves {node} only if that node is reset or switched off"
        options = shlex.join(word for name in (*view.resources[sid].holds, *names) for word in ("--holds", name))
        remedy = f"{found.advice}; if it belongs to {sid}, run `hacore set {sid} {options}`"
        if not view.is_online(node):
            remedy += f"; if {node} is powered off, run `hacore fencing confirm {node}`"
        yield Condition(WarningCode.SIDE_EFFECT, sid, problem, remedy)


def _check_node_reports(view: ClusterView) -> Iterator[Condition]:
    """Yield what the nodes have found about services: what a start lacks."""
    snapshot = view.snapshot
    for node in members_of(snapshot):
        for sid, lack in PREREQUISITES_REPORT.read(snapshot, node).items():
            if sid in view.resources and view.rules.allows(sid, node):
                remedy = f"fix that on {node}, unless the service's group provides it; or avoid {node} with a rule"
                yield Condition(WarningCode.START_MAY_FAIL, sid, describe_doubtful_start(node, lack), remedy)


def _check_second_copy(view: ClusterView, copy: SecondCopy) -> Iterator[Condition]:
    sid, node, age_s = copy.service, copy.node, max(0.0, view.time_of_day_s - copy.at_s)
    subject = f"{', '.join(copy.members)} in {sid}" if copy.members else sid
    name = f"a second copy of {subject}"
    if copy.state == "stuck":
        reason = copy.problem or "the stop was interrupted"
        problem = f"{name} runs on {node} and CANNOT BE STOPPED: {reason}"
        yield Condition(WarningCode.SECOND_COPY_STUCK, sid, problem, f"stop it there now, or power {node} off")
    elif copy.may_run:
        yield Condition(WarningCode.SECOND_COPY_RUNNING, sid, f"{name} runs on {node}, and is being stopped")
    elif age_s < COPY_WARNING_S:
        end = f"was stopped on {node}" if copy.state == "stopped" else f"ran on {node} until"
        remedy = "check its data, and run `hacore doctor` there for its starter"
        yield Condition(WarningCode.SECOND_COPY_ENDED, sid, f"{name} {end} {format_age(age_s)} ago", remedy)


def _check_replica(replica: ReplicaStatus) -> Iterator[Condition]:
    sid, name, device = replica.service, f"the replica of {replica.name} on {replica.node}", replica.device
    if device and device.risk:
        yield Condition(WarningCode.REPLICA_UNSAFE, sid, f"{name} is unsafe: {device.risk}")
    if device and device.is_suspended:
        problem = f"reads and writes of {name} wait for its peer, or for the store"
        yield Condition(WarningCode.REPLICA_SUSPENDED, sid, problem, "check the link, and `hacore doctor`")
    if device and device.link == "split_brain":
        problem = f"{name} has a split brain, and is not replicated"
        yield Condition(WarningCode.REPLICA_SPLIT_BRAIN, sid, problem, "discard the data of the outdated replica")
    elif device and device.link == "resyncing":
        if not device.is_current:
            percent = device.synced_percent or 0
            problem = f"{name} is being resynchronised: {percent} % done"
            yield Condition(WarningCode.REPLICA_RESYNCING, sid, problem)
    elif replica.problem or (device and device.link != "connected"):
        state = f"is {device.link}" if device else f"cannot be inspected: {replica.problem}"
        remedy = "check the link, and `hacore doctor` on both nodes"
        yield Condition(WarningCode.REPLICA_DISCONNECTED, sid, f"{name} {state}", remedy)
    if not replica.is_current:
        problem = f"{name} is outdated, so {sid} cannot start there until it is resynchronised"
        yield Condition(WarningCode.REPLICA_OUTDATED, sid, problem)
