"""The parts of the status. Their fields are keys of ``hacore status --json``."""

from __future__ import annotations

from enum import StrEnum
from typing import Literal

from msgspec import Struct

from hacore.core.documents.lrm_status import JobWait
from hacore.core.documents.replica_records import ReplicaReport
from hacore.core.findings.phrases import join_texts
from hacore.core.protocol.service_results import Busy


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
    """A check on one node. ``state`` is ``passing``, ``failing``, ``unknown`` if it cannot be run, ``pending``, or
    ``updating`` during an update of the node."""

    state: str
    problem: str | None

    @property
    def is_failing(self) -> bool:
        """Whether it has failed, or cannot be run."""
        return self.state in {"failing", "unknown"}


class NodeStatus(Struct, frozen=True):
    """A node. ``state`` is the stored state; None until a master has seen the node.

    JSON calls that ``protocol_state``. Its ``state`` is the plain word from ``ClusterStatus.node_states``.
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
    """By name; empty while the node is offline, or cannot run services."""


class PartStatus(Struct, frozen=True):
    """A part of a group, and how often it has failed while the others ran."""

    id: str
    exits: int
    state: str
    """``running``, ``unmonitored``, ``stopping``, ``stopped``, ``unknown``, ``failed``, ``stuck`` if it cannot be
    stopped, or ``waiting``: for an earlier part, for the end of its start, or as a new member for a restart."""
    health: str | None = None
    """As for a service."""
    health_reason: str | None = None
    problem: str | None = None
    """Why it has failed, is stuck, or cannot be monitored."""


class ActionStatus(Struct, frozen=True):
    """A ``start`` or ``stop`` that has been running for at least five seconds."""

    kind: str
    member: str | None
    """None unless the service is a group."""
    age_s: float
    """It compares the clocks of two machines, so it is for display only."""
    limit_s: float | None
    """Its timeout; None if the type has none."""

    def describe(self) -> str:
        """Return what runs, with its age and its limit."""
        name = join_texts(" of ", self.kind, self.member)
        limit = "" if self.limit_s is None else f" (limit {self.limit_s:g} s)"
        return f"{name}: {self.age_s:.0f} s{limit}"


class MonitoringGap(StrEnum):
    """Why a failure of a service would not be noticed now."""

    IGNORED = "ignored"
    DISARMED = "disarmed"
    FROZEN = "frozen"
    ERROR = "error"
    MONITOR_FAILS = "monitor fails"
    NO_PROCESS = "no process"
    """The service has no process, health check or active hold."""
    MEMBER_WITHOUT_PROCESS = "member without process"
    """That is true of only some of its members."""


class ServiceStatus(Struct, frozen=True):
    """A service. ``state`` is the stored state, such as ``started`` for "must run"; None without a record.

    JSON calls that ``protocol_state``. Its ``state`` is the plain word from ``ClusterStatus.service_states``.
    """

    state: str | None
    node: str
    target: str | None
    """The node to which the service is moving."""
    requested: str | None
    """The stored request; JSON shows ``disabled`` as stopped, and ``ignored`` as unmanaged.
    None if the configuration was removed or is invalid."""
    running: bool
    """Whether there is fresh evidence that the service runs. False also if that is unknown."""
    observed: Literal["running", "down", "unknown"] | None
    """What has become of the service since its start; None until that start is confirmed.
    A guest of Proxmox VE in ``recovery`` is ``unknown``, because it may have been migrated."""
    has_health_check: bool
    """Whether the service or one of its parts has one."""
    health: str | None
    """``starting``, ``healthy``, ``unhealthy``, or ``unknown`` if the check cannot be run; None while no check runs.
    A group has the worst health of its parts."""
    health_reason: str | None
    unmonitored: MonitoringGap | None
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
    members: list[PartStatus]
    maintenance_node: str | None
    """The node to which the service returns after maintenance."""
    request_id: str | None
    outcome: str | None
    """The LRM's answer to the master's current request."""
    comment: str
    returns_to: str | None
    """The preferred node, while the return is delayed because that node has failed recently."""
    failed_move: str | None
    """Why the last move has failed, while that delays the next one."""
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
    action: ActionStatus | None = None
    """The slow start or stop that its node is running."""
    wait: JobWait | None = None
    """Why its node holds its next start, stop or move back."""
    addresses: list[str] = []
    """The virtual addresses that it is configured with, without their prefix lengths."""


class SecondCopy(Struct, frozen=True):
    """The last copy of a service that a node has found, and that hacore had not started; see
    :class:`hacore.core.documents.lrm_status.CopyReport`."""

    service: str
    node: str
    may_run: bool
    problem: str
    state: str
    at_s: float
    count: int
    members: list[str] = []
    is_on_own_node: bool = False
    advice: str = ""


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

    @property
    def entry(self) -> str:
        """The path as the words of a command; "" for the whole document."""
        return " ".join(map(str, self.path))


class LocalPower(Struct, frozen=True):
    """Whether each node of a local cluster is "on" or "off". Empty for real clusters."""

    power: dict[str, str]
