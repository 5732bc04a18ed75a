"""The codes of all findings, and the finding that a code returns when it is called.

:mod:`hacore.core.findings.traits` explains what a code can declare, and :mod:`hacore.admin.explain.findings` finds
those that hold. No other module has a list of codes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Self, TypeAlias

from msgspec import Struct
from msgspec.structs import force_setattr

from hacore.core.errors import RefusedError
from hacore.core.findings.phrases import Remedy, join_remedies, join_texts
from hacore.core.findings.traits import NO_TRAITS, Role, Severity, Source, Subject, Traits
from hacore.core.protocol.reasons import Reason


class WarningCode(StrEnum):
    """The stable name of a finding, with all its properties. Its docstring is its row in docs/reference/codes.md.

    A plain warning states only its name and its :class:`Subject`. Others add a :class:`Severity`, and :class:`Traits`.
    """

    subject: Subject
    severity: Severity
    traits: Traits

    def __new__(cls, value: str, subject: str, severity: str = Severity.WARNING, traits: Traits = NO_TRAITS) -> Self:
        code = str.__new__(cls, value)
        code._value_ = value
        code.subject = Subject(subject)
        code.severity = Severity(severity)
        code.traits = traits
        return code

    def __call__(
        self,
        subject: str,
        problem: str,
        remedy: str | Remedy = "",
        cause: str = "",
        outlook: str = "",
        *,
        about: str = "",
        event: str = "",
        item: str = "",
        caused_by: str = "",
    ) -> Finding:
        """Return the finding with this code."""
        advice = join_remedies(remedy)
        return Finding(
            self,
            subject,
            problem,
            advice.text,
            cause,
            outlook,
            about=about,
            commands=advice.commands,
            event=event,
            item=item,
            caused_by=caused_by,
        )

    @property
    def is_warning(self) -> bool:
        """Whether ``status`` shows it, and so do ``doctor``, the metrics and the status page."""
        return self.severity not in {Severity.DELAY, Severity.ADVICE}

    @property
    def is_waited_for(self) -> bool:
        """Whether ``why`` and a waiting command give it as a reason."""
        return self.severity in {Severity.OUTDATED, Severity.OBSTACLE, Severity.DELAY}

    @property
    def role(self) -> Role:
        """What it has to do with an outage of the service that is its subject."""
        is_part = self.severity is Severity.OBSTACLE or self.traits.source is Source.SERVICE
        return self.traits.role or (Role.PART if is_part else Role.UNRELATED)

    # The signs of a cluster that does not work as a whole. An earlier one explains the later ones.

    STORE_UNAVAILABLE = (
        "store_unavailable",
        "this machine",
        "failure",
        Traits(source=Source.CLUSTER, is_critical=True, costs_redundancy=True),
    )
    """The store does not answer, or refuses a write."""
    STORE_IMPAIRED = "store_impaired", "cluster", "warning", Traits(source=Source.CLUSTER, costs_redundancy=True)
    """The store fails for several machines that run, as when their disks stall."""
    LOCAL_CLUSTER_STOPPED = (
        "local_cluster_stopped",
        "cluster",
        "outdated",
        Traits(source=Source.CLUSTER, is_critical=True, costs_redundancy=True),
    )
    """The local cluster is not running, so the states are the last known ones."""
    NO_ACTIVE_MASTER = (
        "no_active_master",
        "cluster",
        "outdated",
        Traits(source=Source.CLUSTER, is_critical=True, costs_redundancy=True),
    )
    """No node manages the cluster. The states are unknown, and no service is recovered."""
    MACHINE_OUTDATED = (
        "machine_outdated",
        "cluster",
        "outdated",
        Traits(source=Source.CLUSTER, is_critical=True, costs_redundancy=True),
    )
    """The cluster [has continued without this machine](disasters.md#old-machines), or may have."""

    # The same for one machine.

    NODE_FENCING = (
        "node_fencing",
        "node",
        "obstacle",
        Traits(source=Source.MACHINE, states=("being fenced",), costs_redundancy=True),
    )
    """The node is being fenced."""
    LEASE_EXTENDED = "lease_extended", "node", "obstacle", Traits(source=Source.MACHINE, costs_redundancy=True)
    """The node cannot reach the store, and keeps its services only with the help of all others. Stop no node."""
    LEASE_NOT_EXTENDED = "lease_not_extended", "node", "warning", Traits(source=Source.MACHINE, costs_redundancy=True)
    """The node cannot reach the store and, unlike others, gets no help, so its services may be down."""
    NODE_OFFLINE = (
        "node_offline",
        "node",
        "warning",
        Traits(source=Source.MACHINE, states=("offline",), costs_redundancy=True),
    )
    """The node does not answer."""
    NODE_SHUTTING_DOWN = (
        "node_shutting_down",
        "node",
        "obstacle",
        Traits(source=Source.MACHINE, states=("stopping",), costs_redundancy=True),
    )
    """The node stops its services for a shutdown. They start elsewhere when that is done."""
    NODE_DEFECTIVE = "node_defective", "node", "obstacle", Traits(source=Source.MACHINE, costs_redundancy=True)
    """hacore is stalled on the node, or [cannot run services](fencing.md#a-node-that-is-alive-but-cannot-work)."""
    NODE_HANGING = "node_hanging", "node", "obstacle", Traits(source=Source.MACHINE, costs_redundancy=True)
    """The node's disk, or an operation on a service there, does not answer."""
    ETCD_MEMBER_DOWN = (
        "etcd_member_down",
        "etcd member",
        "warning",
        Traits(source=Source.MACHINE, is_expected_in_setup=True, costs_redundancy=True),
    )
    """An etcd member does not answer, or reaches no leader."""
    NODE_WITHOUT_VOTE = (
        "node_without_vote",
        "node",
        "warning",
        Traits(source=Source.MACHINE, impairs_failover=True, is_expected_in_setup=True, costs_redundancy=True),
    )
    """The node or witness should have a voting member of etcd, but that was removed, or has not joined."""
    NODE_MAINTENANCE = (
        "node_maintenance",
        "node",
        "warning",
        Traits(source=Source.MACHINE, states=("draining", "drained"), costs_redundancy=True),
    )
    """The node is draining or [drained](operate.md#drain-a-node), is being updated, or has too old a version."""

    # Other findings of the cluster, of its store and of nodes.

    DISARMED = "disarmed", "cluster", "obstacle", Traits(costs_redundancy=True)
    """The cluster is paused: no service is started, stopped or recovered until `hacore cluster resume`."""
    SHUT_DOWN = "shut_down", "cluster", "obstacle", Traits(costs_redundancy=True, refuses_start=True)
    """All services are stopped, until the next boot or `hacore cluster shutdown --cancel`."""
    TIMING_CHANGE = "timing_change", "cluster", "obstacle"
    """A change of the timing has not reached all nodes yet."""
    MIGRATION_UNFINISHED = "migration_unfinished", "cluster"
    """The conversion of the store to a [new format](upgrade.md#stored-formats) has begun, and does not end."""
    REDUNDANCY_LOST = "redundancy_lost", "cluster", "warning", Traits(is_expected_in_setup=True)
    """The cluster cannot lose every one of its nodes, for a reason that has no other code, such as a rule."""
    NETWORK_LOST = "network_lost", "network"
    """Nodes no longer reach each other in this network, but only in another. If it is retired, dismiss the warning."""
    INVALID_DOCUMENT = "invalid_document", "document", "failure"
    """A part of the document [cannot be used](troubleshoot.md#invalid-documents)."""
    ETCD_PACKETS_LOST = (
        "etcd_packets_lost",
        "etcd member",
        "warning",
        Traits(costs_redundancy=True, explains_store_outage=True),
    )
    """An etcd member answers this machine only in small packets. Check the MTU."""
    ETCD_CLOCK_DIFFERS = "etcd_clock_differs", "etcd member", "warning", Traits(explains_store_outage=True)
    """The clocks of an etcd member and of this machine differ by over a minute, or disagree about a certificate."""
    ETCD_CERTIFICATE_REJECTED = (
        "etcd_certificate_rejected",
        "etcd member",
        "warning",
        Traits(costs_redundancy=True, explains_store_outage=True),
    )
    """An etcd member rejects this machine's certificate, or the reverse. A wrong clock may be the cause."""
    QUOTA_EXCEEDED = "quota_exceeded", "cluster", "obstacle", Traits(is_critical=True, costs_redundancy=True)
    """etcd has raised the alarm NOSPACE, and rejects writes."""
    ETCD_NO_MAJORITY = "etcd_no_majority", "cluster"
    """The store does not answer, and at least half of its endpoints accept no connection from this machine."""
    ETCD_TOO_FEW_MEMBERS = (
        "etcd_too_few_members",
        "cluster",
        "warning",
        Traits(costs_redundancy=True, impairs_failover=True, is_expected_in_setup=True),
    )
    """etcd has fewer than three voting members, or in a pair only one, so it needs each of them."""
    AUTHORITY_SINGLE_COPY = "authority_single_copy", "node", "warning", Traits(is_expected_in_setup=True)
    """No other node reports a copy of the certificate authority."""
    PAIR_WITHOUT_FENCE_DEVICE = (
        "pair_without_fence_device",
        "node",
        "warning",
        Traits(costs_redundancy=True, impairs_failover=True),
    )
    """The node of a pair has no fence device, or [none that covers a crash](fencing.md#a-node-that-is-off-already)."""
    FENCE_DEVICE_FAILED = "fence_device_failed", "node", "failure", Traits(costs_redundancy=True, impairs_failover=True)
    """A fence device of the node fails, or reports off while the node runs. The other nodes query it each minute."""
    CERTIFICATE_EXPIRING = "certificate_expiring", "etcd member or file"
    """The certificate of an etcd member, or of this machine, expires within 60 days."""
    RULE_INFEASIBLE = "rule_infeasible", "rule"
    """The rule cannot be followed."""
    MACHINE_REFUSED = "machine_refused", "node"
    """[Another machine](disasters.md#which-machine-is-the-node) has tried to run as the node in the last 5 minutes."""
    LOST_MACHINE_RETURNED = "lost_machine_returned", "node"
    """A machine that `recover` or `restore` has left behind has power, or runs hacore, but has not rejoined."""
    MOUNT_HANGING = "mount_hanging", "node"
    """A mounted file server does not answer, so [stops and moves](fencing.md#ordinary-stops) fail on the node."""
    AUTOSTART_UNOWNED = "autostart_unowned", "node"
    """A container or guest [starts at boot](service-types.md#other-starters), and may belong to a service."""
    DISK_FULL = "disk_full", "node"
    """The disk with the node's state is nearly full, or refuses writes. Starts of services may fail there."""
    SAFETY_TASK_FAILED = "safety_task_failed", "node"
    """A background task fails that inspects the node, or guards against a double run or a late write."""
    NODE_OVERCOMMITTED = "node_overcommitted", "node"
    """Its services have declared more [memory](services.md#what-if-not-everything-fits) than it has."""
    NODE_CHECK_FAILING = "node_check_failing", "node", "warning", Traits(source=Source.CHECK, costs_redundancy=True)
    """A node check fails on the node, or cannot be run there."""
    WATCHDOG_FALLBACK = "watchdog_fallback", "node"
    """The node's hardware watchdog [is missing](install.md#a-node-without-a-watchdog), so it uses softdog."""
    WATCHDOG_UNTESTED = "watchdog_untested", "node", "warning", Traits(source=Source.WATCHDOGS)
    """The node's watchdog was never [seen to reset it](install.md#test-it-with-a-reset)."""

    # Findings of services.

    SECOND_COPY_RUNNING = "second_copy_running", "service", "warning", Traits(is_critical=True)
    """A copy that hacore has not started runs. If it cannot be stopped, stop it yourself, or power its node off."""
    SECOND_COPY_ENDED = "second_copy_ended", "service", "warning", Traits(is_past=True)
    """A copy that hacore had not started has run within the last day, on any node. Check the service's data."""
    REPLICA_SPLIT_BRAIN = (
        "replica_split_brain",
        "service",
        "warning",
        Traits(source=Source.REPLICA, costs_redundancy=True),
    )
    """The [replicas](service-types.md#replicated-data) have diverged. Discard the outdated one."""
    REPLICA_UNSAFE = "replica_unsafe", "service"
    """The configuration of a replica's device can lose confirmed writes. The warning has the fix."""
    REPLICA_SUSPENDED = (
        "replica_suspended",
        "service",
        "warning",
        Traits(source=Source.REPLICA, is_critical=True, costs_redundancy=True),
    )
    """Reads and writes wait, because a node has lost its peer and has no claim yet."""
    REPLICA_DISCONNECTED = (
        "replica_disconnected",
        "service",
        "warning",
        Traits(source=Source.REPLICA, costs_redundancy=True),
    )
    """A replica is not connected to its peer, or cannot be inspected."""
    REPLICA_OUTDATED = "replica_outdated", "service", "warning", Traits(source=Source.REPLICA, costs_redundancy=True)
    """A replica may lack confirmed writes, so the service cannot start on its node until it is resynchronised."""
    SERVICE_CONFLICT = "service_conflict", "service", "obstacle", Traits(is_blocking=True, may_end_with_change=True)
    """The service, or its change, is held back because it would use what another service uses."""
    SERVICE_UNREADABLE = "service_unreadable", "service", "obstacle", Traits(is_blocking=True)
    """The configuration or the record is invalid, so the service is left alone."""
    SERVICE_UNPROCESSED = "service_unprocessed", "service", "obstacle"
    """The cluster has not taken up the new service yet."""
    SERVICE_ERROR = (
        "service_error",
        "service",
        "obstacle",
        Traits(source=Source.SERVICE, states=("failed",), is_blocking=True, refuses_start=True),
    )
    """The service [could not be stopped](troubleshoot.md#a-stop-fails), and may still run. It waits for you."""
    SERVICE_PROBLEM = (
        "service_problem",
        "service",
        "obstacle",
        Traits(source=Source.SERVICE, states=("failed",), may_end_with_change=True),
    )
    """The service could not be started or monitored, or is down until its restart."""
    CRASH_LOOP = (
        "crash_loop",
        "service",
        "warning",
        Traits(source=Source.SERVICE, states=("failed",), may_end_with_change=True),
    )
    """The service [keeps crashing](troubleshoot.md#crash-loops), even if it runs at this moment."""
    SERVICE_UNHEALTHY = "service_unhealthy", "service", "obstacle", Traits(source=Source.SERVICE)
    """The service or a part of it has failed its health check, and is restarted."""
    HEALTH_UNKNOWN = "health_unknown", "service", "obstacle", Traits(role=Role.UNRELATED)
    """A health check cannot be run."""
    MEMBER_STUCK = "member_stuck", "service", "obstacle", Traits(source=Source.SERVICE)
    """A member cannot be monitored; or it cannot be stopped, which would block a move of the group."""
    REPORT_OUTDATED = "report_outdated", "service", "obstacle", Traits(states=("unknown",))
    """It is [unknown](troubleshoot.md#the-state-is-unknown) whether the service still runs."""
    LAST_FAILURE = "last_failure", "service", "obstacle", Traits(source=Source.SERVICE)
    """The reason why the last operation has failed."""
    WAITS_FOR_FENCING = "waits_for_fencing", "service", "obstacle"
    """The service is recovered when its node is fenced."""
    NO_SUITABLE_NODE = "no_suitable_node", "service", "obstacle", Traits(is_blocking=True)
    """No online node is allowed by the rules, passes the service's node checks, and has its current data."""
    NO_ROOM = "no_room", "service", "obstacle", Traits(is_blocking=True)
    """It cannot start or leave its node, because too little memory is free."""
    STOPPED_FOR_REBOOT = "stopped_for_reboot", "service", "obstacle"
    """The service starts elsewhere unless its node returns in time."""
    SERVICE_FROZEN = "service_frozen", "service", "obstacle", Traits(costs_redundancy=True)
    """The service is [frozen](troubleshoot.md#a-service-is-frozen) until hacore has restarted on its node."""
    WAITS_FOR_NODE = "waits_for_node", "service", "obstacle", Traits(states=("waiting",), is_blocking=True)
    """The node of a new service is offline, or cannot run services."""
    WAITS_FOR_OWNER = "waits_for_owner", "service", "obstacle", Traits(states=("waiting",))
    """It is not started, because its [owner record](troubleshoot.md#a-service-waits) still names another node."""
    MAY_RUN_ELSEWHERE = "may_run_elsewhere", "service", "obstacle"
    """A new service is not started until the other nodes report its absence."""
    WAITS_FOR_SERVICE = "waits_for_service", "service", "obstacle", Traits(states=("waiting",))
    """The service starts after another one, or must stop because one that it requires has ended."""
    WAITS_FOR_DEPENDENTS = "waits_for_dependents", "service", "obstacle"
    """The stop, relocation or restart of the service waits for the stops of those that require it."""
    WAITS_FOR_OPERATION = "waits_for_operation", "service", "obstacle"
    """The service is down or a request waits, because of an operation such as a backup or a package upgrade."""
    SERVICE_LOCKED = "service_locked", "service", "obstacle", Traits(is_blocking=True)
    """The service has a lock that no running operation holds, so it is left alone."""
    SIDE_EFFECT = "side_effect", "service", "obstacle", Traits(role=Role.UNRELATED, is_blocking=True)
    """Something unowned [appeared during its start](service-types.md#side-effects), so it cannot move."""
    HOLD_MISSING = "hold_missing", "service", "obstacle", Traits(role=Role.UNRELATED, is_blocking=True)
    """It never had a [declared hold](service-types.md#side-effects), so it cannot move."""
    HOLD_UNKNOWN = "hold_unknown", "service"
    """Its node cannot determine whether a declared hold is active, as when the engine does not answer."""
    MOVE_FAILED = "move_failed", "service", "obstacle"
    """The service should leave its node, and the last attempt has failed. After a failed stop, it waits for you."""
    MOVE_INTERRUPTED = "move_interrupted", "service", "warning", Traits(is_past=True)
    """A recent move has failed and is not repeated, but may have interrupted the service."""
    MOVE_CANCELLED = "move_cancelled", "service", "obstacle"
    """A live move is [cancelled](services.md#a-move-hangs-or-fails), but its node has not aborted it."""
    RETURN_DELAYED = "return_delayed", "service", "obstacle"
    """The service returns to its preferred node later, because of a recent failure there."""
    RULE_UNMET = "rule_unmet", "service"
    """The service runs without one with which it must stay, or next to one from which it should stay apart."""
    TIMER_FAILING = "timer_failing", "service", "warning", Traits(is_past=True)
    """A [timer](service-types.md#timers) has no next run, or its last one has failed or has no result."""
    DISK_NEARLY_FULL = "disk_nearly_full", "service"
    """A file system that the service manages or holds has used 90 % of its space, or of its inodes."""
    DISK_READ_ONLY = "disk_read_only", "service"
    """A file system that the running service manages or holds should be writable, but has become read-only."""
    DISK_PINNED = "disk_pinned", "service"
    """Another mount namespace, such as that of a monitoring container, would keep its disk mounted after a stop."""
    NEED_UNMET = "need_unmet", "service"
    """The service runs, but cannot work, because a check that it needs fails on its node."""
    RESTART_NEEDED = "restart_needed", "service"
    """The service runs with an old configuration."""
    BLOCKS_MAINTENANCE = "blocks_maintenance", "service", "obstacle"
    """The service has not left a node that is being drained."""
    BOOT_STARTER = "boot_starter", "service"
    """A node may activate the disk [at boot](service-types.md#other-starters), or for another service."""
    POOL_UNPROTECTED = "pool_unprotected", "service"
    """The service's pool of ZFS lacks `multihost`, or the nodes lack host ids of their own."""
    UNSTABLE_DISK_NAME = "unstable_disk_name", "service"
    """The service has a name such as /dev/sdb, which can be another disk on another node, or after a boot."""
    LOCAL_DATA = "local_data", "service"
    """It has [data on a node's own disks](service-types.md#local-data), which a move leaves behind."""
    LATE_MOUNT = "late_mount", "service"
    """A shared disk was [mounted after its start](service-types.md#late-mounts), so moves are refused."""
    NO_STANDBY = "no_standby", "service", "warning", Traits(role=Role.CONSEQUENCE, costs_redundancy=True)
    """No other online node [is ready](services.md#what-nodes-check-by-themselves) to start the service."""
    STANDBY_NOT_READY = "standby_not_ready", "service", "warning", Traits(role=Role.CONSEQUENCE, costs_redundancy=True)
    """Some of the other nodes lack something for the service, or its last start there has failed."""

    # Advice for a request, and reasons for waiting.

    NODES_UNCHECKED = "nodes_unchecked", "service", "advice"
    """`add`, `change`: some nodes are not online, so the service may run there unnoticed."""
    WILL_NOT_STAY = "will_not_stay", "service", "advice"
    """`migrate`, `relocate`: the service will move on to a preferred node."""
    NOT_MONITORED = "not_monitored", "service", "advice"
    """`add`: a unit of the service has no process, so only a health check would notice its failure."""
    NO_HEALTH_CHECK = "no_health_check", "service", "advice"
    """`add`, `doctor`: the service has an address, but nothing checks whether it serves its clients."""
    START_MAY_FAIL = "start_may_fail", "service", "advice"
    """`add`, `apply`, `doctor`, moves and maintenance: the node lacks something, or its check has no result."""
    NEEDED_FOR_QUORUM = "needed_for_quorum", "node", "advice"
    """`drain`: etcd loses its quorum if the node is switched off."""
    NODES_DIFFER = "nodes_differ", "cluster", "advice"
    """`apply`: the file names other nodes than the cluster has."""
    DECISIONS_BLOCKED = "decisions_blocked", "cluster", "delay", Traits(is_blocking=True)
    """Nothing is decided until an invalid document is repaired."""
    IN_TRANSITION = "in_transition", "service", "delay", Traits(source=Source.AWAITED)
    """The service is not in its requested state."""
    NODE_UNSUITABLE = "node_unsuitable", "service", "delay", Traits(is_blocking=True)
    """The service needs another node, and these nodes cannot take it."""
    STEP_PENDING = "step_pending", "service", "delay", Traits(source=Source.AWAITED)
    """Something is under way, such as a first health check, a backup, or the wait for a silent node."""

    # Findings of `hacore doctor` on one machine.

    CONFIG_INVALID = "config_invalid", "this machine", "failure"
    """`hacore.toml` or a file that it names is missing or cannot be used, or it names no node."""
    FILE_EXPOSED = "file_exposed", "this machine", "failure"
    """Other users can change the configuration or the node's state, or can read a secret."""
    CERTIFICATE_INVALID = "certificate_invalid", "this machine", "failure"
    """The client certificate has expired, or cannot be used."""
    ETCD_UNPROTECTED = "etcd_unprotected", "this machine", "failure"
    """etcd is used without TLS, or without a user."""
    ETCD_UNSAFE_VERSION = "etcd_unsafe_version", "this machine", "failure"
    """Members of this etcd version can disagree about the data."""
    STORE_TOO_SLOW = "store_too_slow", "this machine", "failure"
    """A write takes too long for the timing, or corosync's timeouts do."""
    NODE_NOT_REGISTERED = "node_not_registered", "this machine", "failure"
    """The store's cluster lacks this machine's node, or the node belongs to another machine."""
    CLOCK_COARSE = "clock_coarse", "this machine", "failure"
    """The clock source stops while interrupts are disabled."""
    WATCHDOG_UNUSABLE = "watchdog_unusable", "this machine", "failure"
    """The watchdog is missing, emulated, or cannot be used."""
    SERVICE_OTHER_STARTER = "service_other_starter", "this machine", "failure"
    """Something else would start a service, too."""
    SERVICE_DISK_CONFLICT = "service_disk_conflict", "this machine", "failure"
    """Two guests write to the same disk."""
    SERVICE_UNCHECKED = "service_unchecked", "this machine", "failure"
    """A service cannot be checked on this node, or an installed service type cannot be loaded."""
    AUTOSTART_FOUND = "autostart_found", "this machine"
    """Pacemaker is active, or a container or guest starts by itself."""
    WATCHDOG_SOFTDOG = "watchdog_softdog", "this machine"
    """The watchdog is a timer in the kernel."""
    WATCHDOG_PAUSES = "watchdog_pauses", "this machine"
    """The node is a virtual machine, and a [pause](install.md#virtual-machines) also stops its watchdog."""
    GROUPS_UNAVAILABLE = "groups_unavailable", "this machine"
    """Services cannot get control groups that only hacore manages."""
    KERNEL_NO_TCP_ABORT = "kernel_no_tcp_abort", "this machine"
    """The kernel cannot abort TCP connections, which [a stop may need](fencing.md#ordinary-stops)."""
    UNIT_INACTIVE = "unit_inactive", "this machine"
    """hacore does not run, it or a unit of `every_node` is not enabled, or a pair lacks `hacore-takeover.service`."""
    UNIT_RESTARTED = "unit_restarted", "this machine"
    """needrestart lacks the exception for hacore, so an upgrade of a library may stop or move the node's services."""
    VERSION_DIFFERS = "version_differs", "this machine"
    """The running version is not the installed one."""
    PEER_UNREACHABLE = "peer_unreachable", "this machine"
    """A node does not answer on its UDP port, so it cannot extend this node's lease."""
    STORE_FILLING = "store_filling", "this machine"
    """An etcd member uses most of its quota, compaction seems to be off, or a document nears etcd's limit."""
    STORE_FRAGILE = "store_fragile", "this machine"
    """pmxcfs lacks a node or cannot spare one, or corosync's timeouts tolerate only a short network outage."""
    STORE_UNCHECKED = "store_unchecked", "this machine"
    """The size of an etcd member, corosync's timeouts or the members of pmxcfs cannot be read."""


class Finding(Struct, frozen=True):
    """Something that is wrong, or in progress. Only the code and the subject are stable; the wording may change."""

    code: WarningCode
    subject: str
    """The name of what the code declares, such as a node or a service; "" for the whole cluster."""
    problem: str
    """The headline: what is the case, in words that name the subject."""
    remedy: str = ""
    """What an operator can do."""
    cause: str = ""
    """Why it is the case."""
    outlook: str = ""
    """What hacore does next. Only this may have a countdown."""
    text: str = ""
    """All of these in one line; always derived."""
    about: str = ""
    """The nodes, other services or check in which all of the cause lies; "" if it may be particular to the subject.
    Subjects with the same code and the same value here have the same problem."""
    commands: tuple[str, ...] = ()
    """The commands in the remedy that release a blocked service, such as a fencing, as the words after ``hacore``.
    The remedy states when they are safe."""
    failure: Reason | None = None
    """The report or the verdict from which the cause is taken, if there is one. Several findings may share it."""
    event: str = ""
    """Set if `hacore node dismiss` hides the finding. It distinguishes this occurrence from a later one."""
    item: str = ""
    """Which of several things of the subject it is about, such as a mount point. Each is a problem of its own."""
    caused_by: str = ""
    """The id of the problem or finding from which it follows; "" if nothing else has caused it."""
    is_outage: bool = False
    """Whether its service does not work because of it, or may be down. For a document: whether nothing is decided."""

    def __post_init__(self) -> None:
        force_setattr(self, "text", join_texts("; ", self.reason, self.outlook, self.remedy))

    @property
    def id(self) -> str:
        """The id of the problem that it is, unless something else has caused it."""
        if self.is_outage and self.code.subject is Subject.SERVICE:
            return Source.SERVICE.identify(self.subject)
        match source := self.code.traits.source:
            case None:
                return join_texts("/", self.code, self.subject, self.item)
            case Source.CLUSTER | Source.WATCHDOGS:
                return source.value
            case Source.CHECK:
                return source.identify(self.item)
            case _:
                return source.identify(self.subject)

    @property
    def reason(self) -> str:
        """The problem and its cause, for a command that waits and prints each change."""
        return join_texts(": ", self.problem, self.cause)

    @property
    def occurrence(self) -> str:
        """The entry that dismisses a finding with an ``event``."""
        return join_texts(" ", self.code, self.subject, self.item, self.event)

    def repeats_cause_of(self, other: Finding) -> bool:
        """Whether the cause of the other finding has the same source, so that it need not be shown again."""
        return self.subject == other.subject and self.failure is not None and self.failure == other.failure

    def is_about(self, kind: Subject, name: str) -> bool:
        return self.code.subject is kind and self.subject == name


Findings: TypeAlias = Iterator[Finding]


def refuse_failures(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings if none of them is a failure. Otherwise raise RefusedError with all failures."""
    found = list(findings)
    if failures := [finding.text for finding in found if finding.code.severity is Severity.FAILURE]:
        raise RefusedError(". ".join(failures))
    return found
