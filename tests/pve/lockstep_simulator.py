"""The lockstep simulator: daemons run their rounds one after the other, and a round takes no time.

It has the timing of Proxmox VE HA's own test simulator, so that events can be compared. In each loop, every node's CRM
runs one round, then its LRM, and then the watchdogs are checked. There is one hardware clock, and one clock per daemon,
in whole seconds. A round starts at the time of the hardware clock, and advances the daemon's clock by one second.
Commands run between loops.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations
from typing import Any, TypeVar

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.base import Daemon
from hacore.core.documents.document_codec import dump, parse
from hacore.core.documents.document_keys import DYNAMIC_STATS, RESOURCES, SETTINGS, STATIC_STATS, STATUS, lrm_key
from hacore.core.documents.lrm_status import RELEASE_MODES, LrmStatus
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.service_facts import collect_facts
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol import properties
from hacore.core.protocol.description_requests import DescribeServices
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.job_requests import CanMigrate, CollectOutcomes, FindCopies, Job, Outcome, Purpose, Spawn
from hacore.core.protocol.properties import UNTOUCHED_STATES, PropertyDeclaration
from hacore.core.protocol.requests import JSON, Request, RequestGenerator, run_requests
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, RowFired, RowsDecided, WallClock
from hacore.core.protocol.store_requests import Committed, Conflict, Document, Read, Snapshot, Transact, Unavailable
from hacore.core.protocol.watchdog_requests import Accepted, CloseWatchdog, KeepAlive, OpenWatchdog, Refused
from hacore.core.protocol.worker_requests import Migrate, Observation, Probe, Start, Stop
from hacore.interlock.locks import MANAGER_LOCK_KEY
from hacore_lab.sim.cluster_state import MemoryStore, Services
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.scenario_format import (
    COMMAND_INTERVAL_LOOPS,
    Scenario,
    ScenarioError,
    initial_documents,
    initial_stats,
)
from hacore_lab.sim.simulated_host import describe_service, survives_migration
from hacore_lab.sim.simulator_core import EventLog
from hacore_lab.table_stepper import use_table_stepper
from tests.pve.pve_daemons import MAX_RELOCATE, PveCrm, PveLrm, PveWorker
from tests.pve.pve_variant import PVE_STATE_NAMES, PVE_TABLES, pve_timing
from tests.support.lrm_reports import add_report


@dataclass
class ViolationLog:
    """The first violation of each property, by the property's name.

    They are checked after each step and reported at the end. Proxmox VE HA is known to violate some
    (docs/reference/differences-from-proxmox.md), so a violation does not end the run.
    """

    services: Services
    store: MemoryStore
    read_clock: Callable[[], int]
    violations: dict[str, str] = field(default_factory=dict)

    def check_single_owner(self) -> None:
        """Called after each step."""
        for (node, here), (other, there) in combinations(self.services.running.items(), 2):
            for sid in sorted(here & there):
                self._add(properties.SINGLE_OWNER, f"{sid} runs on {node} and {other}")

    def on_service_action(self, job: Job, action: str) -> None:
        """Check that a worker may start, stop or move the service."""
        record = status_of(self.store.read((STATUS,))).services.get(job.sid)
        if record and record.state in UNTOUCHED_STATES and job.purpose is not Purpose.SHUTDOWN:
            self._add(UNTOUCHED_STATES[record.state], f"{job.sid}: {action}, while its state is {record.state}")

    def on_recovery(self, sid: str, node: str) -> None:
        """Check the recovery of a service from a node that the master considers fenced."""
        if sid in self.services.running.get(node, ()):
            self._add(properties.FENCE_BEFORE_RECOVER, f"{sid} is recovered, but still runs on {node}")

    def _add(self, broken: PropertyDeclaration, text: str) -> None:
        self.violations.setdefault(broken.name, f"{text} (at {self.read_clock()} s)")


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
    """Answers all requests immediately.

    The cluster file system is a store in which a lock expires :data:`LOCK_TTL_S` after it was last written. It shows
    the current membership: each node that is online has a new heartbeat, and no other node has one.
    """

    def __init__(self, scenario: Scenario) -> None:
        self.now_s, self.timing, self.events = 0, pve_timing(scenario.loop_s), EventLog()
        self.fired_rows: set[str] = set()
        """The ids of the rows that a daemon or a worker has fired."""
        self.slots = {
            node: {kind: DaemonSlot(kind, node) for kind in DAEMON_CLASSES} for node in sorted(scenario.nodes)
        }
        self.store = MemoryStore()
        self.store.documents = {key: Document(value, 1) for key, value in initial_documents(scenario).items()}
        self.store.revision = 1
        limits = {sid: service.max_relocate for sid, service in scenario.services.items()}
        self.store.documents[MAX_RELOCATE] = Document(limits, 1)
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
            RowFired: lambda _, request: self.fired_rows.add(request.row),
            RowsDecided: lambda *_: None,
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
        return run_requests(requests, {kind: partial(handler, slot) for kind, handler in self._handlers.items()})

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
        self.events.add(slot.clock_s, f"{slot.node}/{slot.kind}", kind, fields)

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
        writes = {key: value}
        if key == RESOURCES:  # a service that is added again has the default
            writes[MAX_RELOCATE] = {sid: limit for sid, limit in self.store[MAX_RELOCATE].value.items() if sid in value}
        self.store.transact({}, writes)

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
        writes = {key: value for key, value in request.writes.items() if not key.startswith(heartbeat_key(""))}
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
        outcome = self.answer_requests(slot, use_table_stepper(PveWorker(slot.node, request.job, PVE_TABLES)).work())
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
        """Answer a probe. As in Proxmox VE HA, a service that does not run counts as stopped."""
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


END_DELAY_S = 500
"""The time from the last command to the end of a run."""
MAX_DURATION_S = 10_000


class LockstepSimulator:
    """One run of a scenario."""

    def __init__(self, scenario: Scenario) -> None:
        if any(rule.get("type") == "node-check" for rule in scenario.rules):
            raise ScenarioError("Proxmox VE HA has no node checks; run `hacore sim run`")
        self.scenario, self.loop_s = scenario, scenario.loop_s
        self.rounds_to_skip = dict.fromkeys(DAEMON_CLASSES, 0)
        """How many rounds all daemons of a kind still have to skip."""
        self.hardware = Hardware(scenario)

    def run(self) -> EventLog:
        """Run the scenario, and return its events. Raises ScenarioError if it takes longer than ``MAX_DURATION_S``."""
        hardware, operator, lists = self.hardware, Operator(self.hardware), iter(self.scenario.commands)
        last_s, loops, resume_s = 0, 0, 0
        while True:
            self._run_loop()
            if hardware.now_s < resume_s:
                continue
            loops += 1
            if loops % COMMAND_INTERVAL_LOOPS != 1:
                continue
            commands = next(lists, None)
            if commands is None:
                if hardware.now_s - last_s > END_DELAY_S:
                    return hardware.events
                continue
            for command in commands:
                last_s = hardware.now_s
                resume_s = max(resume_s, hardware.now_s + operator.run_command(command))
                self._control_machines(*command.split())
            if hardware.now_s > MAX_DURATION_S:
                raise ScenarioError(f"the scenario takes longer than {MAX_DURATION_S} s")

    def _run_loop(self) -> None:
        hardware, begin_s = self.hardware, self.hardware.now_s
        for node, slots in hardware.slots.items():
            for slot in slots.values():
                if slot.daemon and not self.rounds_to_skip[slot.kind]:
                    self._run_round(slot)
                if slot.daemon and (self.rounds_to_skip[slot.kind] or not hardware.can_reach_documents(node)):
                    slot.daemon.last_busy_s += self.loop_s  # a skipped round does not count as an idle round
            self._check_watchdogs()
        self.rounds_to_skip = {kind: max(0, rounds - 1) for kind, rounds in self.rounds_to_skip.items()}
        hardware.now_s = max(hardware.now_s, begin_s + self.loop_s)
        for slots in hardware.slots.values():
            for slot in slots.values():
                slot.clock_s = hardware.now_s

    def _run_round(self, slot: DaemonSlot) -> None:
        assert slot.daemon is not None
        hardware = self.hardware
        slot.clock_s = hardware.now_s
        if slot.new and hardware.can_reach_documents(slot.node):
            slot.new = False
            self._clear_results(slot)
        sleep = hardware.answer_requests(slot, slot.daemon.run_round())
        hardware.violation_log.check_single_owner()
        slot.clock_s += 1
        hardware.now_s = max(hardware.now_s, slot.clock_s)
        if sleep is None:
            hardware.handle_exit(slot)

    def _clear_results(self, slot: DaemonSlot) -> None:
        """Delete the outcomes published by an earlier LRM: an LRM of Proxmox VE HA keeps them in memory only."""
        store, key = self.hardware.store, lrm_key(slot.node)
        if slot.kind == "lrm" and store[key].value:
            own = parse(store[key], LrmStatus, key)
            for sid, report in own.services.items():
                for request_id in report.answers:
                    own = add_report(own, sid, request_id, result="")
            self.hardware.write(key, dump(own))

    def _check_watchdogs(self) -> None:
        for node in self.hardware.slots:
            if self.hardware.has_watchdog_expired(node):
                self.hardware.set_power(node, on=False)
                self.hardware.log_event("hardware", "watchdog_reset", {"node": node})

    # ------------------------------------------------------------------------------- the commands of a scenario

    def _control_machines(self, *words: str) -> None:
        hardware = self.hardware
        match words:
            case "power", node, value:
                hardware.set_power(node, on=value == "on")
            case "network", node, value:
                hardware.hosts[node].connected = value == "on"
            case "cfs", node, aspect, value:
                setattr(hardware.hosts[node], {"rw": "readable", "update": "current"}[aspect], value == "work")
            case "skip-round", kind, *rounds:
                self.rounds_to_skip[kind] = int(rounds[0]) if rounds else 1
            case "reboot" | "shutdown" as how, node:
                hardware.hosts[node].shutdown_kind = how
                self._send_signal(hardware.slots[node]["lrm"], how)
            case "restart-lrm", node:
                self._send_signal(hardware.slots[node]["lrm"], "restart")
            case "crm", node, "stop":
                hardware.slots[node]["crm"].signals.add("shutdown")
            case "crm", node, "start" if not hardware.slots[node]["crm"].daemon:
                hardware.start(hardware.slots[node]["crm"])

    def _send_signal(self, lrm: DaemonSlot, signal: str) -> None:
        """Send a signal to an LRM, and publish its new mode, as an LRM of Proxmox VE HA does in its signal handler."""
        if lrm.daemon is None or lrm.signals:
            return
        lrm.signals.add(signal)
        if not self.hardware.can_reach_documents(lrm.node):
            return
        store = self.hardware.store
        settings = parse(store[SETTINGS], Settings, SETTINGS)
        own = parse(store[lrm_key(lrm.node)], LrmStatus, lrm_key(lrm.node))
        duties = NodeDuties(lrm.node, Status(), {}, own, settings)
        if own.mode == "maintenance" or (signal != "restart" and settings.shutdown_policy == "migrate"):
            mode = "maintenance"
        else:
            mode = "restart" if signal == "restart" or duties.policy_freezes({signal}) else "shutdown"
        generation = own.generation + 1 if mode in RELEASE_MODES else own.generation
        new_status = LrmStatus(mode, generation)
        for sid, report in own.services.items():
            for request_id, answer in report.answers.items():
                new_status = add_report(new_status, sid, request_id, result=answer.result)
        self.hardware.write(lrm_key(lrm.node), dump(new_status))
