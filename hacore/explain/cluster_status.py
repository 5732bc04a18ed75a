"""The result of ``Cluster.status()``. The fields are the keys of ``hacore status --json``."""

from __future__ import annotations

from enum import StrEnum, auto
from typing import Any, Literal

from msgspec import Struct, to_builtins

from hacore.documents.node_reports import ReplicaReport
from hacore.documents.schema import Command, Disarm, Refusal
from hacore.protocol.requests import Busy


class WarningCode(StrEnum):
    """The stable name of a warning. docs/codes.md has the meanings."""

    LOCAL_CLUSTER_STOPPED = auto()
    NO_ACTIVE_MASTER = auto()
    DISARMED = auto()
    SHUT_DOWN = auto()
    TIMING_CHANGE = auto()
    INVALID_DOCUMENT = auto()
    ETCD_MEMBER_DOWN = auto()
    CERTIFICATE_EXPIRING = auto()
    RULE_INFEASIBLE = auto()
    MACHINE_REFUSED = auto()
    NODE_FENCING = auto()
    NODE_OFFLINE = auto()
    NODE_MAINTENANCE = auto()
    NODE_OVERCOMMITTED = auto()
    NODE_CHECK_FAILING = auto()
    LEASE_EXTENDED = auto()
    LEASE_NOT_EXTENDED = auto()
    ALL_NODES_NEEDED = auto()
    SECOND_COPY_STUCK = auto()
    SECOND_COPY_RUNNING = auto()
    SECOND_COPY_ENDED = auto()
    REPLICA_SPLIT_BRAIN = auto()
    REPLICA_UNSAFE = auto()
    REPLICA_SUSPENDED = auto()
    REPLICA_RESYNCING = auto()
    REPLICA_DISCONNECTED = auto()
    REPLICA_OUTDATED = auto()
    SERVICE_CONFLICT = auto()
    SERVICE_UNREADABLE = auto()
    SERVICE_UNPROCESSED = auto()
    SERVICE_ERROR = auto()
    SERVICE_PROBLEM = auto()
    SERVICE_UNHEALTHY = auto()
    HEALTH_UNKNOWN = auto()
    STOP_FAILED = auto()
    LOCATION_UNCERTAIN = auto()
    LAST_FAILURE = auto()
    WAITS_FOR_FENCING = auto()
    NO_RECOVERY_NODE = auto()
    NO_ROOM = auto()
    STOPPED_FOR_REBOOT = auto()
    SERVICE_FROZEN = auto()
    NO_SUCH_NODE = auto()
    WAITS_FOR_NODE = auto()
    MAY_RUN_ELSEWHERE = auto()
    WAITS_FOR_NODE_CHECK = auto()
    WAITS_FOR_REPLICA = auto()
    WAITS_FOR_START_ORDER = auto()
    WAITS_FOR_OPERATION = auto()
    SERVICE_LOCKED = auto()
    MOVE_FAILED = auto()
    RETURN_DELAYED = auto()
    RESTART_NEEDED = auto()
    BLOCKS_MAINTENANCE = auto()
    NODES_UNCHECKED = auto()
    RESET_IF_ISOLATED = auto()
    LOCAL_DATA = auto()
    STOP_QUEUED = auto()
    WILL_NOT_STAY = auto()
    RECOVERED_INSTEAD = auto()
    NOT_MONITORED = auto()
    START_MAY_FAIL = auto()
    COROSYNC_TIMING = auto()
    NEEDED_FOR_QUORUM = auto()
    NODES_DIFFER = auto()


class StatusWarning(Struct, frozen=True):
    """A condition that may need an operator's attention."""

    code: WarningCode
    subject: str
    """The node, service, rule or document; "" for the whole cluster."""
    text: str
    """The condition and the next command. The wording may change."""


class MasterStatus(Struct, frozen=True):
    """The manager lock. Its owner ``node`` may be dead, unless it is ``active``: seen to renew the lock."""

    node: str | None
    active: bool
    token: int
    renewals: int
    last_seen_s: float | None
    """The age of the last master's heartbeat."""


class LrmMode(Struct, frozen=True):
    """The mode that an LRM has reported last, and the number of its request for release."""

    mode: str | None
    generation: int


class NodeLock(Struct, frozen=True):
    """The lock of a node. The token grows whenever the lock is taken."""

    owner: str | None
    token: int
    peers: tuple[str, ...]
    """The nodes that extend the lease without the store. Only they can determine that the lock has expired."""
    grace_s: float
    """Unless 0: after this additional time, any node can."""


class NodeCheckStatus(Struct, frozen=True):
    """A check on one node. ``state`` is ``passing``, ``failing``, ``unknown`` if it cannot be run, or ``pending``."""

    state: str
    problem: str | None


class NodeStatus(Struct, frozen=True):
    """A node. ``state`` is a state of the node table; None until a master has seen the node.

    While there are neither services nor a master, the age of the node's heartbeat decides whether it is online.
    """

    state: str | None
    member: bool
    maintenance_requested: bool
    lrm: LrmMode | None
    lock: NodeLock
    heartbeat: int
    """The store's revision of the last heartbeat."""
    last_seen_s: float | None
    """The age of the heartbeat. It compares the clocks of two machines, so it is for display only."""
    refused_machines: list[str]
    """Other machines that have lately tried to run as this node."""
    memory_limit_bytes: int | None
    """How much memory its services may declare; None if its size is unknown."""
    memory_declared_bytes: int
    """How much those have declared that run there, or are about to."""
    checks: dict[str, NodeCheckStatus] = {}
    """By name; empty while the node is offline."""


class MemberStatus(Struct, frozen=True):
    """A member of a group, and how often it has failed while the others ran."""

    id: str
    exits: int
    state: str
    """``running``, ``waiting`` for the health of an earlier member, ``stopped`` or ``unknown``."""
    health: str | None
    """As for a service."""
    health_reason: str | None


class ServiceStatus(Struct, frozen=True):
    """A service. ``state`` is a state of the service table; None if the service is ignored or not processed yet."""

    state: str | None
    node: str
    target: str | None
    """The node to which the service is moving."""
    requested: str | None
    """The configured state; None if the configuration was removed or is invalid."""
    running: bool
    """Whether the LRM has confirmed the start, and health checks have passed since."""
    has_health_check: bool
    """Whether the service or one of its members has one."""
    health: str | None
    """``starting``, ``healthy``, ``unhealthy``, or ``unknown`` if the check cannot be run; None while no check runs.
    A group has the worst health of its members."""
    health_reason: str | None
    unmonitored: str | None
    """Why a failure would not be noticed now: ``ignored``, ``disarmed``, ``frozen``, ``error``, ``monitor fails``,
    or ``no process`` if the service or a member has neither a process nor a health check."""
    followed: bool
    """Whether a new service was moved to its node without hacore."""
    restart: Literal["needed", "requested"] | None
    """Set while the service runs with an older configuration."""
    failed_nodes: list[str]
    failed_cycles: int
    """How often the start has failed on every available node."""
    problem: str | None
    """Why the service cannot be started or monitored at present."""
    last_failure: str | None
    exits: int
    """Unexpected exits on all nodes."""
    members: list[MemberStatus]
    maintenance_node: str | None
    """The node to which the service returns after maintenance."""
    request_id: str | None
    outcome: str | None
    """The LRM's answer to the master's current request."""
    comment: str
    returns_to: str | None
    """The preferred node, while the return is delayed because that node has failed recently."""
    failed_move: str | None
    """The failure that delays a move."""
    start_order: str | None
    """Why the service waits for another one."""
    busy: Busy | None
    """The lock of an operation outside hacore, such as a backup."""
    shortage: str | None
    """How much memory the service lacks to start, or to leave its node."""
    node_check: str | None
    """For which node checks the start waits."""
    replica_wait: str | None
    """For which node the recovery waits, because no other has a current replica."""
    conflict: str | None
    """Why the master does not admit the service, or its change."""
    found: dict[str, str]
    """For a new service, by other node: whether the service runs there; "" until the node reports."""


class SecondCopy(Struct, frozen=True):
    """The last copy of a service that was found on a wrong node; see :class:`hacore.documents.schema.CopyReport`."""

    service: str
    node: str
    may_run: bool
    problem: str
    state: str
    at_s: float
    count: int


class ReplicaStatus(Struct, frozen=True):
    """The replica on ``node`` of the data ``name``, which ``service`` uses."""

    name: str
    service: str
    node: str
    is_current: bool
    """Whether the store's record allows a start on that node."""
    device: ReplicaReport | None
    """The node's own view; None while the node is offline, or has no report."""
    problem: str | None
    """Why the node cannot inspect its device."""


class InvalidDocument(Struct, frozen=True):
    """The part at ``path`` of a document cannot be used until the command ``repair`` is run."""

    document: str
    path: tuple[str | int, ...]
    reason: str
    blocks: bool
    """Whether nothing is started, stopped or recovered meanwhile."""
    repair: str


class LocalPower(Struct, frozen=True):
    """Whether each node of a local cluster is "on" or "off". Empty for real clusters."""

    power: dict[str, str]


class ClusterStatus(Struct, frozen=True):
    """The cluster at one revision of its store. Check ``outdated`` before you rely on a state."""

    revision: int
    local_cluster: LocalPower | None
    """None for a local cluster that is not running."""
    master: MasterStatus
    nodes: dict[str, NodeStatus]
    services: dict[str, ServiceStatus]
    second_copies: list[SecondCopy]
    commands: list[Command]
    """The commands that no master has processed yet."""
    refusals: list[Refusal]
    disarm: Disarm | None
    shutdown: bool
    """Whether all services are stopped by `hacore shutdown`."""
    infeasible_rules: dict[str, list[str]]
    """By rule: why it is not followed."""
    invalid: list[InvalidDocument]
    replicas: list[ReplicaStatus] = []
    warnings: list[StatusWarning] = []

    @property
    def needs_master(self) -> bool:
        """Whether there is anything to manage. Otherwise no master is elected."""
        return bool(self.services or self.commands or self.disarm)

    @property
    def outdated(self) -> list[StatusWarning]:
        """Why the states of nodes and services are only the last known ones; empty if they are current."""
        codes = {WarningCode.LOCAL_CLUSTER_STOPPED, WarningCode.NO_ACTIVE_MASTER}
        return [warning for warning in self.warnings if warning.code in codes]

    def to_json(self) -> dict[str, Any]:
        """Return the JSON form, in which ``warnings`` has the texts and ``warning_details`` also the codes."""
        return {
            **to_builtins(self),
            "outdated": [warning.text for warning in self.outdated],
            "warnings": [warning.text for warning in self.warnings],
            "warning_details": to_builtins(self.warnings),
        }
