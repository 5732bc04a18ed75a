"""The hardware of the lockstep simulator: power, network, cluster file system, watchdogs and processes.

The cluster file system is a store in which a lock expires :data:`LOCK_TTL_S` after it was last written. It shows the
current membership: each node that is online has a new heartbeat, and no other node has one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar

from hacore.daemons.base import Daemon, use_table_stepper
from hacore.daemons.worker import Worker
from hacore.documents.schema import DYNAMIC_STATS, RESOURCES, STATIC_STATS, STATUS, dump, status_of
from hacore.documents.service_facts import collect_facts
from hacore.lab.pve.daemons import PveCrm, PveLrm
from hacore.lab.pve.lockstep.violations import ViolationLog
from hacore.lab.pve.names import PVE_STATE_NAMES
from hacore.lab.pve.tables import PVE_TABLES, pve_timing
from hacore.lab.sim.handlers.drivers import describe_service, survives_migration
from hacore.lab.sim.scenarios.documents import initial_documents, initial_stats
from hacore.lab.sim.scenarios.format import Scenario
from hacore.lab.sim.state.events import EventLog
from hacore.lab.sim.state.services import Services
from hacore.lab.sim.state.store import MemoryStore
from hacore.protocol.locks import MANAGER_LOCK_KEY, heartbeat_key
from hacore.protocol.requests import (
    JSON,
    Accepted,
    CanMigrate,
    Clock,
    CloseWatchdog,
    CollectOutcomes,
    Committed,
    Conflict,
    DescribeServices,
    Document,
    EmitEvent,
    FindCopies,
    Job,
    KeepAlive,
    Migrate,
    Observation,
    OpenWatchdog,
    Outcome,
    PendingSignals,
    Probe,
    Read,
    Refused,
    Request,
    RequestGenerator,
    RowFired,
    Snapshot,
    Spawn,
    Start,
    Stop,
    Transact,
    Unavailable,
    WallClock,
)

DAEMON_CLASSES: dict[str, type[Daemon]] = {"crm": PveCrm, "lrm": PveLrm}
"""The daemons, in the order in which they run on a node."""
LOCK_TTL_S = 120
WATCHDOG_S = 60
A = TypeVar("A")
UNREACHABLE = Unavailable("unreachable")


@dataclass
class DaemonSlot:
    """The place of a daemon on a node. Its clock continues when the daemon exits."""

    kind: str
    node: str
    clock_s: int = 0
    daemon: Daemon | None = None
    new: bool = True
    """Whether the daemon has not read any documents yet."""
    signals: set[str] = field(default_factory=set)
    """From the init system: restart, shutdown, reboot, stop."""

    @property
    def actor(self) -> str:
        return f"{self.node}/{self.kind}"


@dataclass
class HostState:
    """A node's hardware, and its access to the cluster file system."""

    powered: bool
    connected: bool
    readable: bool = True
    current: bool = True
    shutdown_kind: str = ""
    """``reboot`` or ``shutdown`` if requested, otherwise ""."""
    deadline_s: float | None = None
    """When the watchdog resets the node; None while no client is open."""
    outcomes: list[Outcome] = field(default_factory=list)
    """Outcomes of workers, not yet collected."""


class Hardware:
    """Answers all requests immediately."""

    def __init__(self, scenario: Scenario) -> None:
        self.now_s, self.timing, self.events = 0, pve_timing(scenario.loop_s), EventLog()
        self.row_counts: Counter[str] = Counter()
        """How often each row of a daemon or a worker fired, by its id."""
        self.slots = {
            node: {kind: DaemonSlot(kind, node) for kind in DAEMON_CLASSES} for node in sorted(scenario.nodes)
        }
        self.store = MemoryStore()
        self.store.documents = {key: Document(value, 1) for key, value in initial_documents(scenario).items()}
        self.store.revision = 1
        self.written_s: dict[str, int] = {}
        """When each lock was last written, by key."""
        nodes = scenario.nodes
        self.hosts = {name: HostState(node.power == "on", node.network == "on") for name, node in nodes.items()}
        self.services = Services({name: set(scenario.running.get(name, {})) for name in nodes}, self.store)
        self.stats = initial_stats(scenario)
        self.violation_log = ViolationLog(self.services, self.store, lambda: self.now_s)
        self._pending_move: EmitEvent | None = None
        self._job: Job | None = None
        """The job of the current worker."""
        self._heartbeats = 0
        self._last_read: tuple[object, Snapshot] = None, Snapshot({}, 0)
        """The latest read with its result, which is reused while nothing has changed."""
        self._handlers: dict[type[Request[Any]], Callable[[DaemonSlot, Any], Any]] = {
            RowFired: lambda _, request: self.row_counts.update((request.row,)),
            EmitEvent: self._emit_event,
            Clock: lambda slot, _: float(slot.clock_s),
            WallClock: lambda slot, _: float(slot.clock_s),
            PendingSignals: lambda slot, _: frozenset(slot.signals),
            Read: self._read,
            Transact: self._transact,
            OpenWatchdog: self._set_deadline,
            KeepAlive: self._set_deadline,
            CloseWatchdog: self._close_watchdog,
            Spawn: self._spawn,
            CollectOutcomes: self._collect_outcomes,
            Probe: self._probe,
            FindCopies: lambda *_: (),  # Proxmox VE HA does not search
            Start: self._start,
            Stop: self._stop,
            DescribeServices: lambda _, request: collect_facts(request.snapshot, describe_service),
            CanMigrate: lambda _, request: survives_migration(request.sid),
            Migrate: self._migrate,
        }

    def answer_requests(self, slot: DaemonSlot, requests: RequestGenerator[A]) -> A:
        """Answer all requests of a generator, and return its result."""
        answer: Any = None
        while True:
            try:
                request = requests.send(answer)
            except StopIteration as end:
                value: A = end.value
                return value
            answer = self._handlers[type(request)](slot, request)

    # -------------------------------------------------------------------------------------------------- power

    def online(self) -> set[str]:
        """The nodes with power, network and quorum."""
        up = {name for name, host in self.hosts.items() if host.powered and host.connected}
        return up if 2 * len(up) > len(self.hosts) else set()

    def set_power(self, node: str, *, on: bool) -> None:
        """Set a node's power and network, and forget an earlier shutdown request."""
        host = self.hosts[node]
        changed = host.powered != on
        self.hosts[node] = HostState(on, on, deadline_s=host.deadline_s if on else None)
        if changed and on:
            for slot in self.slots[node].values():
                self.start(slot)
        elif changed:
            for slot in self.slots[node].values():
                if slot.daemon:
                    slot.daemon = None
                    self.log_daemon_event(slot, "daemon_killed", {})
            self.services.end_all(node)

    def start(self, slot: DaemonSlot) -> None:
        slot.signals.clear()
        daemon = use_table_stepper(DAEMON_CLASSES[slot.kind](slot.node, self.timing, PVE_TABLES))
        slot.daemon, slot.new = daemon, True
        self.log_daemon_event(slot, "daemon_state", {"from": "startup", "to": daemon.public_state})

    def log_daemon_event(self, slot: DaemonSlot, kind: str, fields: Mapping[str, Any]) -> None:
        if kind == "daemon_state":
            fields = {key: PVE_STATE_NAMES.get(state, state) for key, state in fields.items()}
        self.events.add(slot.clock_s, slot.actor, kind, fields)

    def handle_exit(self, slot: DaemonSlot) -> None:
        """Continue a requested restart or shutdown after a daemon has exited."""
        host, slot.daemon = self.hosts[slot.node], None
        self.log_daemon_event(slot, "daemon_exit", {})
        if slot.kind == "lrm" and "restart" in slot.signals and not host.shutdown_kind:
            self.start(slot)
        elif slot.kind == "lrm":
            self.slots[slot.node]["crm"].signals.add("shutdown")
        elif host.shutdown_kind:
            kind = host.shutdown_kind
            self.set_power(slot.node, on=False)
            if kind == "reboot":
                self.set_power(slot.node, on=True)

    def has_watchdog_expired(self, node: str) -> bool:
        deadline_s = self.hosts[node].deadline_s
        return (deadline_s is not None and self.now_s > deadline_s) or self._is_master_late(node)

    def _is_master_late(self, node: str) -> bool:
        """Return whether the master's own watchdog has expired.

        In Proxmox VE HA, each renewal of the manager lock feeds this watchdog, which is closed while disarmed.
        """
        crm = self.slots[node]["crm"].daemon
        if crm is None or crm.public_state != "master" or self.now_s - self.written_s[MANAGER_LOCK_KEY] <= WATCHDOG_S:
            return False
        disarm = status_of(self.store.read((STATUS,))).disarm
        return disarm is None or disarm.state != "disarmed"

    # -------------------------------------------------------------------------------------------------- store

    def can_reach_documents(self, node: str) -> bool:
        host = self.hosts[node]
        return node in self.online() and host.readable and host.current

    def write(self, key: str, value: JSON) -> None:
        """Write a document as an operator."""
        self.store.transact({}, {key: value})

    def log_event(self, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        """Log an event that no daemon has reported."""
        self.events.add(self.now_s, actor, kind, fields)

    def _read(self, slot: DaemonSlot, request: Read) -> Snapshot | Unavailable:
        if not self.can_reach_documents(slot.node):
            return UNREACHABLE
        query = request.prefixes, self.now_s, self.store.revision
        if query != self._last_read[0]:
            self._last_read = query, self._read_documents(request.prefixes)
        return self._last_read[1]

    def _read_documents(self, prefixes: tuple[str, ...]) -> Snapshot:
        self._heartbeats += 1
        documents = dict(self.store.read(prefixes).documents)
        for key, written_s in self.written_s.items():
            if key in documents and self.now_s - written_s > LOCK_TTL_S:
                documents[key] = Document({**documents[key].value, "owner": ""}, documents[key].revision)
        if heartbeat_key("").startswith(prefixes):
            documents.update({heartbeat_key(node): Document({}, self._heartbeats) for node in self.online()})
            sids = self.store[RESOURCES].value or ()
            documents[STATIC_STATS] = Document(dump(self.stats.static_stats(sids)), self._heartbeats)
            documents[DYNAMIC_STATS] = Document(
                dump(self.stats.dynamic_stats(sids, self.services.running)), self._heartbeats
            )
        return Snapshot(documents, self.store.revision)

    def _transact(self, slot: DaemonSlot, request: Transact) -> Committed | Conflict | Unavailable:
        locks = [key for key in request.writes if key.startswith("lock/")]
        if slot.node not in self.online() or (not locks and not self.can_reach_documents(slot.node)):
            return UNREACHABLE
        self.written_s.update(dict.fromkeys(locks, slot.clock_s))
        writes = {key: value for key, value in request.writes.items() if key != heartbeat_key(slot.node)}
        return self.store.transact(request.checks, writes)

    # ------------------------------------------------------------------------------------- watchdog and workers

    def _set_deadline(self, slot: DaemonSlot, request: OpenWatchdog | KeepAlive) -> Accepted | Refused:
        self.hosts[slot.node].deadline_s = request.deadline_s
        return Accepted()

    def _close_watchdog(self, slot: DaemonSlot, _: CloseWatchdog) -> Accepted:
        self.hosts[slot.node].deadline_s = None
        return Accepted()

    def _spawn(self, slot: DaemonSlot, request: Spawn) -> None:
        """Run a worker to its end."""
        self._job = request.job
        outcome = self.answer_requests(slot, use_table_stepper(Worker(slot.node, request.job, PVE_TABLES)).work())
        self.hosts[slot.node].outcomes.append(outcome)

    def _collect_outcomes(self, slot: DaemonSlot, _: CollectOutcomes) -> tuple[Outcome, ...]:
        host = self.hosts[slot.node]
        ended, host.outcomes = tuple(host.outcomes), []
        return ended

    def _emit_event(self, slot: DaemonSlot, request: EmitEvent) -> None:
        if request.event == "service_recovered":
            self.violation_log.on_recovery(request.fields["sid"], request.fields["node"])
        if request.event == "move_started":
            self._pending_move = request
        else:
            self.log_daemon_event(slot, request.event, request.fields)

    def _probe(self, slot: DaemonSlot, request: Probe) -> Observation:
        """As in Proxmox VE HA, a service that does not run counts as stopped."""
        return Observation("running" if self.services.is_running(slot.node, request.sid) else "stopped")

    def _start(self, slot: DaemonSlot, request: Start) -> None:
        self._log_action("started")
        self.services.start(slot.node, request.sid, request.sid)

    def _stop(self, slot: DaemonSlot, request: Stop) -> bool:
        self._log_action("stopped")
        self.services.stop(slot.node, request.sid, request.sid)
        return not self.services.is_running(slot.node, request.sid)

    def _log_action(self, action: str) -> None:
        if self._job:
            self.violation_log.on_service_action(self._job, action)

    def _migrate(self, slot: DaemonSlot, request: Migrate) -> bool:
        """Move a service. As in Proxmox VE HA, log only moves that begin, and stop a service that cannot move live."""
        self._log_action("moved")
        must_stop = self.services.is_running(slot.node, request.sid) and not request.live
        moved = self.services.move(slot.node, request.sid)
        if self._pending_move and (moved or self.services.is_locked(request.sid)):
            self.log_daemon_event(slot, self._pending_move.event, self._pending_move.fields)
        if moved and must_stop:
            self.log_daemon_event(slot, "service_stopping", {"sid": request.sid})
            self.log_daemon_event(slot, "service_stopped", {"sid": request.sid})
        return moved
