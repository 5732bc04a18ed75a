"""The documents of the cluster as typed values. :mod:`hacore.core.documents.document_catalog` lists them all."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
import re
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import lru_cache
from math import inf
from operator import attrgetter
from typing import Annotated, Any, TypeVar, cast, get_args

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.attachments import order_parts
from hacore.core.documents.time_units import format_duration
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.locks import Lock, agent_lock_key
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON, Busy, Document, Health, HoldsReport, Problem, Snapshot, StopKill

# --------------------------------------------------------------------------------------- names of services and nodes

_SID_PATTERN = re.compile(r"[a-z][a-z0-9]*:[A-Za-z0-9][A-Za-z0-9_.@-]{0,62}\Z")
_NODE_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\Z")


class InvalidNameError(InvalidInputError):
    """A malformed name; the message shows what it should look like."""


def check_sid(sid: str) -> str:
    """Return the service id if it is well formed (``type:name``); raises InvalidNameError otherwise."""
    if not _SID_PATTERN.match(sid):
        raise InvalidNameError(
            f"bad service id '{sid}': write type:name, such as proc:web "
            "(letters, digits, '_', '.', '@', '-', at most 63)"
        )
    return sid


def join_names(names: Collection[str]) -> str:
    """Format names as ``a``, ``a and b``, or ``a, b and c``."""
    *first, last = names or [""]
    return f"{', '.join(first)} and {last}" if first else last


def check_node(node: str) -> str:
    """Return the node's name if it is well formed (a label of a host name, RFC 1123); raises InvalidNameError."""
    if not _NODE_PATTERN.match(node):
        raise InvalidNameError(f"bad node name '{node}': use lower-case letters, digits and inner '-', at most 63")
    return node


RESOURCES = "resources"
SETTINGS = "settings"
MEMBERS = "members"
COMMANDS = "commands"
DISMISSED = "dismissed"
STATUS = "manager/status"
ADMITTED = "manager/admitted"
UPDATE = "update"
PEERS = "peers/"
"""Begins the keys of the documents by which nodes reach each other: see hacore.node.runtime.lease_messages."""
SECRET_KEY = f"{PEERS}key"
"""The document with the key of their messages. Only the user of the daemons may read it."""
LISTENERS = f"{PEERS}node/"
"""Begins the key of the document in which a node's CRM has published where it listens."""
PAIR_SIZE = 2
PAIR_KEY = f"{PEERS}pair"
"""This document exists while the cluster is a pair: see hacore.core.documents.shape."""
RULES = "rules"
STATIC_STATS = "stats/static"
DYNAMIC_STATS = "stats/dynamic"

RELEASE_MODES = frozenset({"restart", "disarm"})
"""Modes by which an LRM requests release from guarding its services; each request has its own generation."""
PROPOSAL_PREFIX = "proposal "
"""The beginning of each ``Admitted.proposal_id``."""


NOT_RUNNING_STATES = frozenset({"stopped", "request_start", "recovery"})
"""The states of a record in which its service is known not to run."""
STALE_LOCKS = frozenset(
    {"backup", "mounted", "migrate", "clone", "rollback", "snapshot", "snapshot-delete", "suspending", "suspended"}
)
"""The locks that are removed after fencing. After any other operation, such as a restore, a guest may be incomplete."""
UNREADABLE = "unreadable"
"""The state of a record if it or the service's configuration is invalid: see hacore.core.documents.validation."""


class DocumentError(InvalidInputError):
    """A document is malformed; the message names the document and the field."""


MEMORY_UNITS = {"K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
MAX_FACTOR = 1e6
"""A limit for numbers of processors and for ratios, so that products remain finite."""


@lru_cache
def parse_memory(text: str) -> int:
    """Return the bytes of an amount such as ``512M`` or ``1.5GiB``. Raises InvalidInputError."""
    if match := re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]+)?) ?([KMGT])(?:I?B)?|0", text.upper()):
        return round(float(match[1]) * MEMORY_UNITS[match[2]]) if match[1] else 0
    raise InvalidInputError(f"memory '{text}' is not a number with one of the units K, M, G and T, such as 48G")


def format_memory(size_bytes: int) -> str:
    """Return an amount of memory in its largest unit, rounded."""
    unit = next((unit for unit in reversed(MEMORY_UNITS) if MEMORY_UNITS[unit] <= size_bytes), "K")
    return f"{size_bytes / MEMORY_UNITS[unit]:.4g}{unit}" if size_bytes else "0"


class Setting(Struct, frozen=True, eq=False):
    """Declares a field as a setting. Options, file keys, the API's arguments, checks and reference follow from it."""

    help: str
    metavar: str = "N"
    """Stands for the value in the help."""
    choices: Mapping[str, str] = {}
    """The allowed values, each with its meaning."""
    minimum: float | None = None
    maximum: float = inf
    """Only together with ``minimum``. Infinity is never allowed."""
    level: int = 0
    """The :data:`SCHEMA_LEVEL` that has introduced it. A new setting gets the highest level so far, plus one."""
    new_default: bool | str | None = None
    """For a setting of the cluster: its default in clusters that were created since 0.4.0, if that is another one.

    These clusters store the value, so the field's own default always is what an absent value means to a daemon.
    """

    def check(self, name: str, value: Any) -> None:
        """Raise ValueError if the value is outside the limits."""
        if self.choices and value not in self.choices:
            raise ValueError(f"{name} '{value}' is not one of {', '.join(self.choices)}")
        if self.minimum is None or (self.minimum <= value <= self.maximum and value != inf):
            return
        if self.maximum == inf:
            raise ValueError(f"{name} must be at least {self.minimum:g}")
        raise ValueError(f"{name} must be between {self.minimum:g} and {self.maximum:.0f}")


class SettingField(Struct, frozen=True):
    """A field that is declared as a setting."""

    name: str
    type: type
    default: Any
    setting: Setting

    @property
    def is_duration(self) -> bool:
        """Whether the value is stored in seconds, and written with a unit of time."""
        return self.name.endswith("_s")

    @property
    def key(self) -> str:
        """The name that operators write: that of the field, without the ``_s`` of a duration."""
        return self.name.removesuffix("_s")

    def show(self, value: JSON) -> JSON:
        """Return a stored value as operators write it. An invalid value stays as it is."""
        if self.is_duration and type(value) in {int, float}:
            return format_duration(value)
        return value


def _find_settings(struct: type[Struct]) -> dict[str, SettingField]:
    found = {}
    for info in msgspec.structs.fields(struct):
        match get_args(info.type):
            case (kind, Setting() as setting):
                found[info.name] = SettingField(info.name, kind, info.default, setting)
    return found


REQUESTED_STATES = {
    "started": "runs; started on another node if its node fails",
    "stopped": "does not run; assigned to another node if its node fails",
    "disabled": "does not run, and stays assigned to its node; also resets the state error",
    "ignored": "not managed: neither monitored, started, stopped nor recovered",
}
_ISOLATION_POLICIES = {
    "reset": "its watchdog resets the node",
    "kill": "the node kills the service and stays up, unless it finds that this is not enough",
}


NOTHING = "nothing"
"""In ``holds``: the service calls an engine or ``mount``, but nothing is left of that after its stop."""
STORAGE_HOLDS = ("mount:", "vg:", "pool:", "luks:")
"""How the names of the holds begin that are storage."""
_HOLD_PATTERN = re.compile(
    r"(?!.*,\w+:)"  # a list with commas would be one name, which no stop finds
    rf"({NOTHING}|container:[\w.-]+|guest:[^/]+|unit:[^/]+\.(service|scope)|mount:(/[^/]+)+|address:[0-9a-f.:]+"
    r"|(vg|pool|luks):\w[\w+.-]*)"
)


class ServiceConfig(Struct):
    """The configuration of a service, as operators see it."""

    node: str
    state: Annotated[str, Setting("The requested state.", choices=REQUESTED_STATES)] = "started"
    max_restart: Annotated[
        int, Setting("Further attempts to start it on a node before the next node is tried.", minimum=0)
    ] = 1
    failback: Annotated[bool, Setting("Move back when a preferred node is available again.")] = True
    fence_if_stuck: Annotated[bool, Setting("Fence the node if the service cannot be stopped there.")] = False
    if_isolated: Annotated[
        str,
        Setting(
            "kill declares that its isolated node may kill it and stay up, instead of being reset; a wrong "
            "declaration can lose data. default follows the cluster's setting if_isolated.",
            choices={**_ISOLATION_POLICIES, "default": "as the cluster's setting"},
        ),
    ] = "default"
    shared_storage: Annotated[
        bool,
        Setting(
            "Whether it may write to storage that other nodes reach. If not, such storage neither delays its stop "
            "nor vetoes --if-isolated kill."
        ),
    ] = True
    local_data: Annotated[
        bool, Setting("Accept that its data on a node's own disks stays behind when it moves.", level=3)
    ] = False
    comment: Annotated[str, Setting("A note, shown by `hacore export`.", "TEXT")] = ""
    lock: str = ""
    """The operation that currently locks the service, such as a backup. A locked service cannot be started, stopped or
    moved."""
    memory: Annotated[str, Setting("Memory that a node must have free for it, such as 48G; 0 for none.", "SIZE")] = ""
    cpus: Annotated[
        float, Setting("Processors that it uses at most, to rank nodes.", minimum=0, maximum=MAX_FACTOR)
    ] = 0.0
    priority: Annotated[int, Setting("If not all services fit, higher ones come first; 0 if unset.")] = 0
    rebalance: Annotated[bool, Setting("Allow moves that even out the load.")] = True
    crash_limit: Annotated[int, Setting("Try another node at each Nth crash in a row; 3 if unset or 0.", minimum=0)] = 0
    restart_delay_s: Annotated[
        float, Setting("Wait at least this long before the start after a crash.", minimum=0, level=1)
    ] = 0.0
    config: dict[str, Any] = {}
    """The settings of the service's type."""
    health: dict[str, Any] = {}
    """The settings of its health check: see hacore.core.documents.checks. Only hosts examine them, because traces hide
    them."""
    member_health: dict[str, Any] = {}
    """The same for the parts of a group, by name."""
    holds: list[str] = []
    """What it holds outside its processes, such as ``container:web``; or NOTHING. These are monitored, and a stop
    waits for their end."""
    dismissed: list[str] = []
    """The side effects that an operator has declared not to belong to it: see hacore.core.documents.unowned."""


SERVICE_SETTINGS = _find_settings(ServiceConfig)
"""The settings that services of all types have, by name."""
_SERVICE_LIMITS = [
    limit for limit in SERVICE_SETTINGS.values() if limit.setting.choices or limit.setting.minimum is not None
]
_get_limited = attrgetter(*(limit.name for limit in _SERVICE_LIMITS))
_DEFAULT_LIMITS = tuple(limit.default for limit in _SERVICE_LIMITS)


class Resource(ServiceConfig, omit_defaults=True):
    """The entry of one service in the document ``resources``: its configuration, and the progress of changes."""

    stopped_members: None = None
    """A field of 0.2.0. It makes the entry invalid, because ignoring it would start these members."""
    optional_members: None = None
    """Likewise, because the failure of such a member would then restart its group."""
    reset_if_fenced: bool = False
    """Version 0.2.0 has stored this beside ``if_isolated = "reset"``, into which it is converted."""
    version: int = 0
    """Increases with each change that takes effect when the service starts, and with each requested restart."""
    restart_version: int = 0
    """A running service that was started with an older version is restarted."""
    added_versions: dict[str, int] = {}
    """By the id of a member that was added to an existing group: the first version that has it. Only for the status."""
    searched_version: int = 0
    """The version for which the master need not search, because of `hacore set --no-check`."""
    proposed_holds: list[str] = []
    """What a command is about to declare, while it waits for the node to report whether the service has that."""
    check_version: int = 0
    """Increases with each change of its health checks, so that a command can tell their results from older ones."""

    def __post_init__(self) -> None:
        if _get_limited(self) != _DEFAULT_LIMITS:  # daemons check each service after each move
            for limited in _SERVICE_LIMITS:
                if (value := getattr(self, limited.name)) != limited.default:
                    limited.setting.check(limited.name, value)
        if self.reset_if_fenced:
            self.if_isolated = "reset"
            self.reset_if_fenced = False
        if self.memory:
            parse_memory(self.memory)
        for name in self.holds:
            if not _HOLD_PATTERN.fullmatch(name):
                raise ValueError(
                    f"holds has '{name}'; write container:NAME, guest:NAME, mount:/DIRECTORY, address:IP, "
                    f"unit:NAME.service, vg:NAME, pool:NAME, luks:NAME or {NOTHING}"
                )

    def is_safe_to_kill(self, settings: "Settings") -> bool:
        """Whether an operator has declared that its node may kill it, and stay up. See hacore.core.evidence.reset."""
        policy = settings.if_isolated if self.if_isolated == "default" else self.if_isolated
        return policy == "kill"

    def part_ids(self) -> list[str]:
        """The members of a group, in start order. Only for display, because traces hide the configuration."""
        members = self.config.get("members")
        return [str(member) for member in members] if isinstance(members, list) else []

    def list_part_ids(self, sid: str) -> list[str]:
        """Return the same with the addresses and disks. Any other service is among these, unless it has none."""
        ids = order_parts(sid, self.part_ids() or [sid], self.config)
        return [] if ids == [sid] else ids


class Admitted(Struct, omit_defaults=True):
    """The fields of a :class:`Resource` as the master has admitted them: see hacore.core.manager.admission."""

    config: dict[str, Any]
    revision: int
    """That of the resources document. It distinguishes copies in traces, which hide configurations."""
    version: int = 0
    restart_version: int = 0
    earlier_configs: list[dict[str, Any]] = []
    """Configurations with other exclusive uses, with which the service may still run."""
    proposed_config: dict[str, Any] = {}
    """The configuration that the master is about to admit."""
    proposal_id: str = ""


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
    first_cause: str = ""
    longest_run_s: int = 0
    """The longest run between two of these crashes."""
    is_looping: bool = False
    """False after a single crash, unless that has reached ``crash_limit``."""
    is_down: bool = False
    """Whether no start has followed the last crash yet."""
    detail: Reason | None = None
    """The parts of ``first_cause``. Release 0.3.0 reads and writes only that text."""

    def explain(self) -> Reason:
        """Return the reason for the first crash, also for a report that has only its text."""
        return self.detail or Reason(Cause.OTHER, "", self.first_cause)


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
    """The manager status: everything that a new master needs to continue."""

    master: str = ""
    nodes: dict[str, str] = {}
    services: dict[str, ServiceRecord] = {}
    maintenance: list[str] = []
    """Nodes for which maintenance is requested."""
    disarm: Disarm | None = None
    last_request_id: int = 0
    imbalanced_rounds: int = 0
    """For how many consecutive rounds the load has been imbalanced without a move."""
    outdated_usage: int = 0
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
    awaited_nodes: list[str] = []
    """The nodes that have not returned since the last shutdown ended, and may still be booting."""
    replicas: dict[str, list[str]] = {}
    """By service: the names of its replicated data, for readers without drivers. See
    hacore.core.documents.node_reports."""
    required_runs: dict[str, dict[str, str]] = {}
    """By required service that runs: its ``LrmStatus.start_ids`` on each node. See hacore.core.manager.dependencies."""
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
    """By service and node: why its last start there has failed. See hacore.core.manager.standbys."""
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


class JobWait(Struct, frozen=True, omit_defaults=True):
    """Why the next job of a service does not begin: the reason from a row of the gate table."""

    reason: Reason
    pause_s: float = 0.0
    """The whole length of a pause; 0 for any other wait."""


class LrmStatus(Struct):
    """The published status of an LRM."""

    mode: str = ""
    generation: int = 0
    """How many times the LRM has requested release so far."""
    results: dict[str, str] = {}
    """Outcome by request id, for the request ids in the manager status."""
    versions: dict[str, int] = {}
    """By service of this node: the version of the configuration with which it was started, unless that is 0."""
    exits: dict[str, int] = {}
    """By service, and by :func:`member_key`: how many times it has exited unexpectedly on this node."""
    problems: dict[str, Problem] = {}
    """By service that does not run or cannot be monitored: the last operation that failed on this node."""
    busy: dict[str, Busy] = {}
    """By service: the lock of an operation outside hacore. It only delays moves, so safety does not depend on it."""
    cleared: dict[str, list[str]] = {}
    """By service: the starts, by request id, for which it was found running. See hacore.core.manager.start_order."""
    holders: dict[str, str] = {}
    """By request id: the other node to which the service was moved without hacore."""
    not_running: list[str] = []
    """The request ids of new or migrating services found not to run here, and of started ones stopped in a shutdown."""
    health: dict[str, dict[str, Health]] = {}
    """By request id: ``Outcome.health``, unless it is empty."""
    check_versions: dict[str, int] = {}
    """By service of this node: the version of the checks that have those results, unless it is 0."""
    is_leaving: bool = msgspec.field(default=False, name="is_stop_overdue")
    """Whether the node shuts down, and has its services moved. It then gets none, whatever its mode is.

    Release 0.3.0 has reported that only for an overdue stop, which explains the stored name.
    """
    start_ids: dict[str, str] = {}
    """By service that others require: a text that changes with each of its starts here."""
    side_effects: dict[str, list[str]] = {}
    """By service: what has appeared on this node during its starts. See hacore.core.documents.unowned."""
    crash_loops: dict[str, CrashLoop] = {}
    """By request id: a change of the service's entry in ``Status.crash_loops``."""
    waits: dict[str, JobWait] = {}
    """By request id, for operators. An LRM of release 0.3.0 reports none."""
    holds: dict[str, HoldsReport] = {}
    """By service: the states of its holds. An LRM below HOLD_REPORT_LEVEL reports none."""
    kills: dict[str, list[StopKill]] = {}
    """By service, wherever it runs now: those of the last job on this node that has had any. For commands."""

    def is_paused(self, sid: str) -> bool:
        """Whether the service is locked by an operation outside hacore, and does not run."""
        return sid in self.busy and self.busy[sid].is_paused


class CopyReport(Struct, omit_defaults=True):
    """The last second copy of a service on a node, for operators. No decision depends on it."""

    state: str
    """``found``, ``stopped``, ``stuck``, or ``gone`` if it has ended otherwise, or belongs on the node now."""
    at_s: float
    """When it reached that state, by the node's time of day."""
    count: int
    """How many copies of the service were found on the node so far."""
    problem: str = ""
    members: list[str] = []
    """The members of a group, and the declared holds, that were found."""
    is_on_own_node: bool = False
    """Whether the service belonged on the node, but hacore had not started it there."""
    advice: str = ""
    """What an operator can do about the problem."""

    @property
    def may_run(self) -> bool:
        return self.state in {"found", "stuck"}


class CheckReport(Struct, frozen=True, omit_defaults=True):
    """The state of a node check on one node: see hacore.core.manager.node_checks."""

    state: str
    """``passing`` if the last run has passed, ``failing`` after ``retries`` failures in a row, ``unknown`` if the
    check cannot be run, otherwise ``pending``. ``updating`` replaces the first and the last during a node update."""
    reason: str = ""
    id: int = 0
    """Identifies this failure among those of the node."""
    passed_after: dict[str, int] = {}
    """By other node: the id of its failure, if that was read before the last run began."""
    failed_after: list[str] = []
    """The nodes that had passed after this failure when the last run began."""
    held: list[str] = []
    """The services that were not found running, and whose start waits for the check."""
    is_local: bool = False
    """Whether the cause certainly lies in this node, so that no other node need confirm that."""
    rules_revision: int = 0
    """The revision of the rules when the last run began. It shows which definition the result is about."""

    def describe(self, name: str, node: str) -> str:
        """Describe a check that does not pass."""
        if self.state == "updating":
            return f"{node} is being updated, which may interrupt {name}"
        verb = {"failing": "fails", "unknown": "cannot be run"}.get(self.state, "has not passed")
        return f"the check {name} {verb} on {node}" + (f": {self.reason}" if self.reason else " yet")


class Secret(Struct, forbid_unknown_fields=True):
    """A secret value: the content of a file that exists on each node."""

    file: str


class FenceDevice(Struct, forbid_unknown_fields=True):
    """A device that can switch a node off: its fence agent and the agent's parameters."""

    agent: str
    """The name of a program of fence-agents, such as fence_ipmilan."""
    parameters: dict[str, str | Secret] = {}

    def __post_init__(self) -> None:
        if not _AGENT_PATTERN.match(self.agent):
            raise InvalidInputError(f"agent '{self.agent}' is not a fence agent: the name must begin with fence_")
        for name, value in self.parameters.items():
            if not _PARAMETER_PATTERN.match(name) or name == "action":
                raise InvalidInputError(f"'{name}' cannot be set as a parameter of a fence agent")
            if isinstance(value, str) and "\n" in value:
                raise InvalidInputError(f"parameter {name} has more than one line")


_AGENT_PATTERN = re.compile(r"fence_[a-z0-9_]+\Z")
_PARAMETER_PATTERN = re.compile(r"[A-Za-z][A-Za-z0-9_-]*\Z")


SHUTDOWN_POLICIES = {
    "conditional": "left alone on reboot, recovered elsewhere on poweroff",
    "freeze": "left alone until their node returns",
    "failover": "recovered on other nodes",
    "migrate": "moved to other nodes before the shutdown",
}
_SCHEDULERS = {
    "basic": "by the number of services",
    "static": "by the CPUs and memory configured for services",
    "dynamic": "by measured usage, including services about to start",
}
_REBALANCE_METHODS = {
    "bruteforce": "the move with the lowest resulting imbalance",
    "topsis": "the move with the best mean and peak load",
}


class Settings(Struct, omit_defaults=True):
    """The settings of the whole cluster."""

    shutdown_policy: Annotated[
        str,
        Setting(
            "What happens to the services of a node that is shut down.",
            choices=SHUTDOWN_POLICIES,
            new_default="migrate",
        ),
    ] = "conditional"
    if_isolated: Annotated[
        str,
        Setting(
            "What happens if a node must give up a service; see also `hacore set --if-isolated`.",
            choices=_ISOLATION_POLICIES,
        ),
    ] = "reset"
    scheduler: Annotated[str, Setting("How the load of nodes is compared.", choices=_SCHEDULERS)] = "basic"
    rebalance_on_start: Annotated[bool, Setting("Place a service on the best node when it is started.")] = False
    rebalance: Annotated[bool, Setting("Move running services to even out the load; not with the scheduler basic.")] = (
        False
    )
    rebalance_method: Annotated[str, Setting("Which move is chosen.", choices=_REBALANCE_METHODS)] = "bruteforce"
    rebalance_threshold: Annotated[
        float, Setting("The least imbalance (standard deviation / mean of the nodes' loads) for a move.", minimum=0)
    ] = 0.3
    rebalance_hold_rounds: Annotated[
        int, Setting("How many rounds in a row the imbalance must have lasted.", minimum=0)
    ] = 3
    rebalance_margin: Annotated[float, Setting("By which fraction a move must reduce the imbalance.", minimum=0)] = 0.1
    memory_ratio: Annotated[
        float,
        Setting(
            "The share of each node's memory that services may declare: 0.9 keeps a tenth for the host.",
            minimum=0,
            maximum=MAX_FACTOR,
        ),
    ] = 1.0
    hang_limit_s: Annotated[
        float,
        Setting("A node is fenced if its disk, a job or a daemon has been stuck for this long; 0: never.", minimum=0),
    ] = 60.0
    power_on: Annotated[
        bool,
        Setting(
            "Switch a machine on again that hacore has switched off by itself, at most once per day.",
            level=2,
            new_default=True,
        ),
    ] = False
    recover_stuck: Annotated[
        bool,
        Setting(
            "If a failed service cannot be stopped, move the healthy services off its node, and then fence the node.",
            level=2,
            new_default=True,
        ),
    ] = False
    max_workers: Annotated[
        int, Setting("How many services a node starts, stops or moves at a time, besides small programs.", minimum=1)
    ] = 4
    max_light_workers: Annotated[
        int, Setting("How many light services a node starts or stops at a time, up to 128.", minimum=1, maximum=128)
    ] = 32
    light_types: Annotated[
        str, Setting("The types whose services are light unless they declare memory: proc,unit or none.", "TYPES")
    ] = "proc"
    exempt_mounts: Annotated[
        str,
        Setting(
            "Mount points that no service writes to, such as /mnt/backup,/mnt/iso. A stop does not wait for their "
            "servers; a wrong entry can lose data.",
            "PATHS",
        ),
    ] = ""
    timing: dict[str, Any] = {}
    fencing: dict[str, list[list[FenceDevice]]] = {}
    """By node: its fencing devices, in levels that are tried in order. All devices of a level must report off."""
    has_new_defaults: bool = False
    """Whether a setting that an operator resets gets its ``Setting.new_default``. An update never changes this."""

    def __post_init__(self) -> None:
        if not all(devices for levels in self.fencing.values() for devices in (levels, *levels)):
            raise ValueError("a node's fencing needs at least one level, and each level at least one device")
        for name, declared in CLUSTER_SETTINGS.items():
            declared.setting.check(name, getattr(self, name))
        if not self.memory_ratio:
            raise ValueError("memory_ratio must be above 0")
        if not all(point.startswith("/") for point in self.list_exempt_mounts()):
            raise ValueError("exempt_mounts must be absolute paths, separated by commas")

    def make_defaults(self) -> "Settings":
        """Return the settings that this cluster has if an operator has changed none, without a timing."""
        return Settings(**NEW_CLUSTER_SETTINGS) if self.has_new_defaults else Settings()

    def list_exempt_mounts(self) -> list[str]:
        return [point.strip().rstrip("/") for point in self.exempt_mounts.split(",") if point]


CLUSTER_SETTINGS = _find_settings(Settings)
"""The stored fields, except timing and fencing. Those that operators set: hacore.admin.api.cluster_settings."""
NEW_CLUSTER_SETTINGS: Mapping[str, Any] = {
    "has_new_defaults": True,
    **{
        name: field.setting.new_default
        for name, field in CLUSTER_SETTINGS.items()
        if field.setting.new_default is not None
    },
}
"""What the document ``settings`` of a new cluster has, besides its timing."""

TYPE_LEVELS: dict[str, int] = {"disk": 2, "ip": 2}
"""Like ``Setting.level``, for each type of service that 0.3.0 lacks."""
TYPE_KEY_LEVELS: dict[tuple[str, str], int] = {("ocf", "instance"): 2}
"""Likewise, by type and key."""
HOLD_LEVELS: dict[str, int] = {"luks": 2, "pool": 2, "vg": 2}
"""Likewise, by kind of hold."""
HOLD_REPORT_LEVEL = 2
"""The schema level from which an LRM reports the states of holds."""
CHECK_VERSION_LEVEL = 2
"""The schema level from which an LRM reports the version of the health checks that it runs."""
EVERY_NODE_LEVEL = 2
"""The schema level from which a node check can have a unit, certain nodes or no services, and yields to an update."""
QUADLET_LEVEL = 2
"""The schema level from which a node finds the containers of a Quadlet without a declaration."""
SCHEMA_LEVEL = max(
    EVERY_NODE_LEVEL,
    QUADLET_LEVEL,
    HOLD_REPORT_LEVEL,
    CHECK_VERSION_LEVEL,
    *(field.setting.level for field in SERVICE_SETTINGS.values()),
    *(field.setting.level for field in CLUSTER_SETTINGS.values()),
    *TYPE_LEVELS.values(),
    *TYPE_KEY_LEVELS.values(),
    *HOLD_LEVELS.values(),
)
"""Which configurations this build supports; 0 for hacore 0.3.0. Commands refuse what is above the level of any node.

The version cannot serve for that, because all builds between two releases have the same one.
"""


class Capacity(Struct):
    """The size of a node, or the maximum size of a service."""

    maxcpu: float = 0
    """Processors; for a service, 0 means as many as its node has."""
    maxmem: int = 0
    """Bytes."""

    def __post_init__(self) -> None:
        _require_amounts(self.maxcpu, self.maxmem)


class Usage(Struct):
    """The measured usage of a node or a service."""

    cpu: float = 0
    """Processors."""
    mem: int = 0
    """Bytes."""

    def __post_init__(self) -> None:
        _require_amounts(self.cpu, self.mem)


def _require_amounts(cpu: float, mem: int) -> None:
    if not 0 <= cpu < inf or mem < 0:
        raise ValueError("processors and memory must be numbers of at least 0")


class StaticStats(Struct):
    """Sizes by node and by service."""

    nodes: dict[str, Capacity] = {}
    services: dict[str, Capacity] = {}

    def __post_init__(self) -> None:
        for node, size in self.nodes.items():
            if not (size.maxcpu and size.maxmem):
                raise ValueError(f"node {node} must have processors and memory")


class DynamicStats(Struct):
    """Measured usage by node and by service."""

    nodes: dict[str, Usage] = {}
    services: dict[str, Usage] = {}


class Command(Struct, omit_defaults=True):
    """One command of an operator, as text: ``migrate proc:web node2``. See hacore.core.documents.instructions."""

    id: int
    text: str
    queued_at_s: float | None = None
    """The operator's time of day. It is only displayed."""


class Commands(Struct):
    """The queue of commands."""

    last_id: int = 0
    queue: list[Command] = []


class Update(Struct, omit_defaults=True):
    """The node that is being updated. The document's revision identifies the update."""

    node: str = ""
    has_command: bool = False
    """Whether more is updated than hacore, so that the services which need a node check leave the node first."""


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


T = TypeVar("T")


def convert(value: JSON, kind: type[T], key: str) -> T:
    """Decode the document ``key``, or a part of it. Raises DocumentError."""
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as problem:
        raise DocumentError(f"document '{key}': {problem}") from None


def parse(document: Document, kind: type[T], key: str) -> T:
    """Decode the document as ``kind``. If it is absent, the result is empty, or has the defaults."""
    return kind() if document.value is None else convert(document.value, kind, key)


def read_if_valid(snapshot: Snapshot, key: str, kind: type[T]) -> T | None:
    """Decode a document as ``kind``; returns None if it is absent or invalid."""
    try:
        return msgspec.convert(snapshot[key].value, kind)
    except msgspec.ValidationError:
        return None


def dismissed_of(snapshot: Snapshot) -> list[str]:
    """Return the occurrences of warnings that an operator has dismissed; none if that document is invalid."""
    return read_if_valid(snapshot, DISMISSED, list[str]) or []


def make_reader(key: str, kind: type[T]) -> Callable[[Snapshot], T]:
    """Return the function that decodes this document of a snapshot. That function raises DocumentError."""
    return lambda snapshot: parse(snapshot[key], kind, key)


status_of = make_reader(STATUS, Status)
status_summary_of = make_reader(STATUS, StatusSummary)
resources_of = make_reader(RESOURCES, dict[str, Resource])
admitted_of = make_reader(ADMITTED, dict[str, Admitted])
settings_of = make_reader(SETTINGS, Settings)
static_stats_of = make_reader(STATIC_STATS, StaticStats)
dynamic_stats_of = make_reader(DYNAMIC_STATS, DynamicStats)
node_names_of = make_reader(MEMBERS, list[str])
commands_of = make_reader(COMMANDS, Commands)
update_of = make_reader(UPDATE, Update)


class DocumentCache:
    """Decodes each revision of a document only once. The returned values must not be changed in place."""

    def __init__(self) -> None:
        self._values: dict[str, tuple[object, Any]] = {}

    def recall(self, name: str, basis: object, compute: Callable[[], T]) -> T:
        """Return the result of ``compute``, which is called only if the basis of this name has changed."""
        if name not in self._values or self._values[name][0] != basis:
            self._values[name] = basis, compute()
        return cast(T, self._values[name][1])

    def read(self, snapshot: Snapshot, key: str, load: Callable[[Snapshot], T]) -> T:
        """Return the result of ``load`` for this revision of the document. Raises DocumentError."""
        return self.recall(key, snapshot[key].revision, lambda: load(snapshot))

    def lrm(self, snapshot: Snapshot, node: str) -> LrmStatus:
        """Return the result of :func:`lrm_of`."""
        key = lrm_key(node)
        basis = snapshot[key].revision, list_obsolete_services(snapshot, key)
        return self.recall(key, basis, lambda: lrm_of(snapshot, node))


def working_copy(status: Status) -> Status:
    """Return a copy of the status that may be changed. Its records are shared: replace them, do not modify them."""
    return replace(
        status,
        nodes=dict(status.nodes),
        services=dict(status.services),
        maintenance=list(status.maintenance),
        disarm=status.disarm and replace(status.disarm),
    )


def dump(value: object) -> JSON:
    """Encode a value for the store."""
    return msgspec.to_builtins(value)


def machine_key(node: str) -> str:
    """The key of the machine that is registered for a node."""
    return f"machine/{node}"


def is_from_this_boot(snapshot: Snapshot, key: str, node: str) -> bool:
    """Whether the document was written since the node's machine has registered."""
    return snapshot[key].revision >= snapshot[machine_key(node)].revision


def lrm_key(node: str) -> str:
    """The key of a node's LRM status."""
    return f"lrm/{node}"


def member_key(sid: str, member: str) -> str:
    """The key of a group's member in ``LrmStatus.exits``."""
    return f"{sid}/{member}"


def timing_or_default(snapshot: Snapshot) -> Timing:
    """Return the cluster's timing, or the default if it is invalid: its state must be shown all the same."""
    try:
        return Timing.from_settings(settings_of(snapshot).timing)
    except TimingError:
        return Timing()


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
    """Return the service to which an entry of a report belongs, given its id or a :func:`member_key`."""
    return entry_key.partition("/")[0]


def drop_entries(entries: Mapping[str, T], sids: Collection[str]) -> dict[str, T]:
    """Return the entries of a report without those of these services."""
    dropped = set(sids)
    return {key: value for key, value in entries.items() if get_service_id(key) not in dropped}


def lrm_of(snapshot: Snapshot, node: str) -> LrmStatus:
    """Return the status of the node's LRM, without exits and problems from before a removal. Raises DocumentError."""
    lrm = parse(snapshot[lrm_key(node)], LrmStatus, lrm_key(node))
    if obsolete := list_obsolete_services(snapshot, lrm_key(node)):
        lrm.exits = drop_entries(lrm.exits, obsolete)
        lrm.problems = drop_entries(lrm.problems, obsolete)
    return lrm


def agent_lock_of(snapshot: Snapshot, node: str) -> Lock:
    return Lock.from_document(snapshot[agent_lock_key(node)])


def reason_entry(request_id: str) -> str:
    """The entry of a presence document that has the reason for a failed check."""
    return f"{request_id} reason"


def advice_entry(request_id: str) -> str:
    """The entry of a presence document that has the advice of that reason."""
    return f"{request_id} advice"


LOOPBACK = "127.0.0.1"
MAX_ADDRESSES = 16
"""How many addresses of a node are used. Each request is sent to all of them."""


class Listener(Struct, frozen=True):
    """Where a CRM listens."""

    addresses: Annotated[list[str], msgspec.Meta(max_length=MAX_ADDRESSES)]
    port: Annotated[int, msgspec.Meta(gt=0, lt=65536)]


def listener_key(node: str) -> str:
    return LISTENERS + node


def listeners_of(snapshot: Snapshot) -> dict[str, Listener]:
    """Return the listeners by node, without invalid documents and former nodes."""
    listeners = {}
    node_names = snapshot[MEMBERS].value
    for key, document in snapshot.documents.items():
        node = key.removeprefix(LISTENERS)
        if node != key and (not isinstance(node_names, list) or node in node_names):
            with suppress(msgspec.ValidationError):
                listeners[node] = msgspec.convert(document.value, Listener)
    return listeners


def index_addresses(listeners: Mapping[str, Listener]) -> dict[str, str]:
    """Return the nodes by their addresses."""
    return {ip: node for node, listener in listeners.items() for ip in listener.addresses if ip != LOOPBACK}
