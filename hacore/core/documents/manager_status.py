"""The status that the master writes: the states of all nodes and services."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
from collections.abc import Collection, Mapping
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.core.documents.document_codec import T, convert, make_reader
from hacore.core.documents.document_keys import STATUS
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.store_requests import Snapshot

NOT_RUNNING_STATES = frozenset({"stopped", "request_start", "recovery"})
"""The states of a record in which its service is known not to run."""
UNREADABLE = "unreadable"
"""The state of a record if it or its service's configuration is invalid: see hacore.core.documents.snapshot_filter."""


class ServiceRecord(Struct, omit_defaults=True):
    """The master's request to the LRM of a service's node; the LRM publishes the outcome under ``request_id``."""

    state: str
    node: str
    request_id: str
    target: str = ""
    timeout_s: float | None = None
    running: bool = False
    generation: int = 0
    """In freeze: the LRM's request for release that this freeze acknowledges."""
    failed_nodes: list[str] = []
    """Nodes on which the start has failed in this cycle."""
    failed_cycles: int = 0
    """How many times the start has failed on every available node since the service last ran."""
    failed_stops: int = 0
    """In request_stop: how many attempts have failed."""
    failed_target: str = ""
    """The node to which the last move has failed; kept during the next attempt."""
    move_problem: str = ""
    """Why that move has failed, for operators."""
    move_advice: str = ""
    """What an operator can do about that."""
    was_stopped_for_move: bool = False
    """Whether the service may have been stopped or paused for that move, so that each further attempt is an outage."""
    is_move_held: bool = False
    """Whether the stop for that move has failed, so that only an operator's command tries another one."""
    cancellation: str = ""
    """In migrate: why the LRM must abort the move. Afterwards: why the failed move was aborted."""
    is_commanded: bool = False
    """In migrate and relocate: an operator has requested the move, so it does not wait for a start."""
    tolerated_mounts: list[str] | None = None
    """In a move that can wait: the late mounts whose disks the target does not see. None if the service must leave.

    See hacore.core.documents.late_mounts.
    """
    is_cold_move: bool = False
    """In migrate: the service was stopped before."""
    maintenance_node: str = ""
    blocked_reported: bool = False
    """It was reported why the service is not started: in recovery no node was found, in new it runs elsewhere."""
    arrived: bool = False
    """In new: the service has come from another node, so the nodes need not search for it."""
    stop_tried: bool = False
    """In error: the service was disabled, and could not be stopped."""
    has_moved: bool = False
    """The service has changed its node since it last ran."""
    released_by: list[str] = []
    """The nodes from which the service was recovered since it last ran. Its registration may be taken from them."""
    recovered: bool = False
    """See the worker's fact RECOVERED."""
    followed: bool = False
    """In new: the service was moved to its node without hacore."""
    has_old_config: bool = False
    """In new: the service was last started with another configuration, which it keeps if it has moved live."""
    handed_over: bool = False
    """In freeze: operators may move the service, during a disarm in the mode ignore."""

    @property
    def has_failed_starts(self) -> bool:
        """Whether a start has failed on any node since the service last ran."""
        return bool(self.failed_nodes or self.failed_cycles)

    @property
    def needs_power_off(self) -> bool:
        """Whether the service has been running unguarded, so that the master switches its node off if that is lost."""
        return self.state == "freeze" or (self.state == "new" and self.followed)


class Refusal(Struct, omit_defaults=True):
    """A command that the master could not carry out, and why."""

    id: int
    text: str
    reason: str
    queued_at_s: float | None = None
    """See :class:`Command`."""


class Disarm(Struct):
    """A disarm request: its mode (freeze or ignore) and its state in the disarm table."""

    mode: str
    state: str


class NodeFailure(Struct, frozen=True, order=True):
    """A kind of failure of a node."""

    node: str
    sid: str = ""
    """The service that could not be started or moved there, a check, or a fault; "" if the node was offline."""


class CrashLoop(Struct, frozen=True, omit_defaults=True):
    """The crashes of a service since its last stable run, on any node: see hacore.core.manager.remedies."""

    crashes: int = 0
    first_cause: Reason = field(default=Reason(Cause.OTHER, "", ""), name="detail")
    longest_run_s: int = 0
    """The longest run between two of these crashes."""
    is_looping: bool = False
    """False after a single crash, unless that has reached ``crash_limit``."""
    is_down: bool = False
    """Whether no start has followed the last crash yet."""


class Outage(Struct, frozen=True, omit_defaults=True):
    """The failed starts of a service since it has last worked: see hacore.core.manager.failed_starts."""

    faults: dict[str, list[str]] = {}
    """By the code and subject of a reason: the nodes on which a start has failed in that way."""
    new_nodes: list[str] = []
    """Those of these nodes that had no failed start from an earlier outage."""
    has_failed_after_start: bool = False
    """Whether it has given up on a node on which its start had succeeded, so that another start proves little."""
    outdated_request_id: str = ""
    """The start that was under way when the configuration was changed. Its failure shows nothing about its node."""


class FailureContext(Struct, frozen=True, omit_defaults=True):
    """The circumstances of a service's entries in ``Status.failed_starts``. The defaults are those of 0.4.0's."""

    standby_version: int = 0
    check_version: int | None = None
    """Like ``standby_version``, that of the service's configuration at that time; None if it is unknown."""
    outage: Outage | None = None
    """None once the service works again."""


class ObsoleteEntries(Struct, frozen=True):
    """The services whose entries in one revision of a node's report do not count: see hacore.core.manager.removals."""

    revision: int
    sids: list[str]


class LeftService(Struct, frozen=True):
    """A service that hacore has ceased to manage while it may have run on a node: see hacore.core.manager.removals."""

    boot: int
    """The revision of the node's machine at that time, which a boot changes."""
    use_digests: list[str] | None
    """Those of all that it may use; None if that is unknown. See hacore.core.documents.service_facts."""


class PowerRecord(Struct, frozen=True, omit_defaults=True):
    """What the master has decided about a machine's power: see hacore.core.protocol.tables.power_table."""

    state: str = "on"
    seen_revision: int = 0
    """Power cuts and heartbeats up to this revision no longer count."""
    reason: str = ""
    """Why the machine is not switched on, as a clause about it."""
    switched_on_s: float | None = None
    """The master's time of day at the last power-on."""
    switched_on_by: str = ""


class StuckNode(Struct, frozen=True, omit_defaults=True):
    """A node on which failed services cannot be stopped: see hacore.core.manager.evacuation."""

    services: list[str]
    obstacle: str = ""
    """Why the node is not fenced; "" during its evacuation."""
    leaving: list[str] = []
    """The services that may be healthy, and must run elsewhere before the fencing."""


class Status(Struct, omit_defaults=True):
    """The manager status: everything that a new master needs to continue.

    Two fields have other stored names, because their own lock 0.4.0 out: see hacore.core.protocol.previous_release.
    """

    master: str = ""
    nodes: dict[str, str] = {}
    services: dict[str, ServiceRecord] = {}
    maintenance: list[str] = []
    """Nodes for which maintenance is requested."""
    disarm: Disarm | None = None
    last_request_id: int = 0
    imbalanced_rounds: int = 0
    """For how many consecutive rounds the load has been imbalanced without a move."""
    outdated_usage: int = field(default=0, name="usage_at_last_move")
    """The revision of the measured usage when a service was last moving. Rebalancing waits for newer figures."""
    refusals: list[Refusal] = []
    """The last few commands that were refused."""
    failures: dict[str, dict[str, int]] = {}
    """By node and service (see :class:`NodeFailure`): how often the node has failed recently."""
    overcome_failures: list[NodeFailure] = []
    """Those of them that no longer keep services away. Only the master's clock shows that, but previews need it."""
    held_back: dict[str, str] = {}
    """By service: why the master has not admitted the service, or its change."""
    shutdown: bool = False
    """Whether all services are stopped for a shutdown: see hacore.core.manager.commands."""
    awaited_nodes: list[str] = field(default_factory=list, name="booting_nodes")
    """The nodes that have not returned since the last shutdown ended, and may still be booting."""
    replicas: dict[str, list[str]] = {}
    """By service: the names of its replicated data, for readers without drivers. See
    hacore.core.documents.replica_records."""
    required_runs: dict[str, dict[str, str]] = {}
    """By required service that runs: its ``ServiceReport.start_id`` by node. See hacore.core.manager.dependencies."""
    dependent_stops: dict[str, str] = {}
    """By service that must stop before it may run again: the required service whose run has ended."""
    crash_loops: dict[str, CrashLoop] = {}
    """By service that has crashed since its last stable run."""
    spared: dict[str, str] = {}
    """By node with a defect or an overdue hang: why it is not fenced."""
    stuck: dict[str, StuckNode] = {}
    """By node, if the setting ``recover_stuck`` is true."""
    obsolete_entries: dict[str, ObsoleteEntries] = {}
    """By the key of the report."""
    failed_starts: dict[str, dict[str, Reason | None]] = {}
    """By service and node: why its last start there has failed. See hacore.core.manager.failed_starts."""
    failure_contexts: dict[str, FailureContext] = {}
    """By service that has such an entry, or an outage."""
    lost_networks: dict[str, list[str]] = {}
    """By node: the networks in which only the other nodes reach each other. See ``judge_networks``."""
    old_heartbeats: dict[str, int] = {}
    """By node: the revision of its heartbeat at the end of the last outage of the store.

    A node stays online for some seconds after an outage, although it may have failed long before. So its reports count
    only when it has written another heartbeat.
    """
    left_running: dict[str, dict[str, LeftService]] = {}
    """By node and service."""
    declared_holds: dict[str, list[str]] = {}
    """By service with a record: its ``holds``. The master needs them when the service's configuration is gone."""
    power: dict[str, PowerRecord] = {}
    """By node that hacore has switched off, or that has fence devices and was fenced by an operator."""

    def get_power_state(self, node: str) -> str:
        """Return the state of the node's machine in the power table."""
        return self.power.get(node, PowerRecord()).state

    def list_crashing(self) -> frozenset[str]:
        """The services that are in a crash loop."""
        return frozenset(sid for sid, loop in self.crash_loops.items() if loop.is_looping)

    def online_nodes(self) -> list[str]:
        """The nodes on which services may be placed."""
        return [node for node, state in self.nodes.items() if state == "online"]

    def list_evacuated(self) -> list[str]:
        """The nodes whose healthy services are moved away for a fencing."""
        return [node for node, stuck in self.stuck.items() if not stuck.obstacle]

    def find_nodes_with(self, state: str) -> set[str]:
        """Return the nodes that have a service in this state."""
        return {record.node for record in self.services.values() if record.state == state}

    @property
    def disarm_state(self) -> str:
        """The state in the disarm table."""
        return self.disarm.state if self.disarm else "armed"

    def is_disarming(self) -> bool:
        """Whether services are being frozen, or have been frozen, for a disarm."""
        return self.disarm_state in {"disarming", "disarmed"}

    def is_handed_over(self) -> bool:
        """Whether a disarm in the mode ignore is requested, during which operators manage the services."""
        return self.disarm is not None and self.disarm.mode == "ignore"

    def node_failures(self) -> frozenset[NodeFailure]:
        return frozenset(NodeFailure(node, sid) for node, counts in self.failures.items() for sid in counts)


class StatusSummary(Struct):
    """The parts of the manager status that can be read without decoding every record."""

    nodes: dict[str, str] = {}
    services: dict[str, Any] = {}
    maintenance: list[str] = []
    disarm: Any = None
    failures: dict[str, dict[str, int]] = {}
    replicas: dict[str, list[str]] = {}
    crash_loops: dict[str, CrashLoop] = {}
    spared: dict[str, str] = {}
    stuck: dict[str, StuckNode] = {}


status_of = make_reader(STATUS, Status)
status_summary_of = make_reader(STATUS, StatusSummary)


def working_copy(status: Status) -> Status:
    """Return a copy of the status that may be changed. Its records are shared: replace them, do not modify them."""
    return replace(
        status,
        nodes=dict(status.nodes),
        services=dict(status.services),
        maintenance=list(status.maintenance),
        failure_contexts=dict(status.failure_contexts),
        disarm=status.disarm and replace(status.disarm),
    )


def list_obsolete_services(snapshot: Snapshot, key: str) -> list[str]:
    """Return the services whose entries in this report date from before a removal."""
    # To decode the whole status for each report would be too slow.
    match snapshot[STATUS].value:
        case {"obsolete_entries": dict(by_key)} if key in by_key:
            entries = convert(by_key[key], ObsoleteEntries, STATUS)
            if entries.revision == snapshot[key].revision:
                return entries.sids
    return []


def get_service_id(entry_key: str) -> str:
    """Return the service to which an entry of a report belongs, given its id, which a slash and more may follow."""
    return entry_key.partition("/")[0]


def drop_entries(entries: Mapping[str, T], sids: Collection[str]) -> dict[str, T]:
    """Return the entries of a report without those of these services."""
    dropped = set(sids)
    return {key: value for key, value in entries.items() if get_service_id(key) not in dropped}
