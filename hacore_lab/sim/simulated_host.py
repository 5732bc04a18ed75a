"""A simulated node as the host of :mod:`hacore.core.operations`, with a driver that observes and changes its services.

Only the machine is simulated. The order of the steps, the start records and all verdicts are those of a real node.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons import replica_runs
from hacore.core.daemons.replica_runs import RETRY_S, AwaitRetry
from hacore.core.documents.lrm_status import STALE_LOCKS
from hacore.core.documents.replica_records import read_current
from hacore.core.errors import RefusedError
from hacore.core.evidence import verdicts
from hacore.core.evidence.observations import (
    LinkDown,
    MainProcess,
    Observations,
    PackageActivity,
    PendingWrites,
    Processes,
    Report,
    Software,
    Unit,
    UnitLinks,
    Units,
    Unknown,
)
from hacore.core.evidence.storage import Barriers, find_pending_writes
from hacore.core.evidence.units import is_timer, list_linked, list_own_parts
from hacore.core.evidence.units import list_parts as list_unit_parts
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Containment,
    Killable,
    Lockable,
    Migratable,
    NodeTies,
    Packaged,
    Part,
    Registered,
    ServiceDriver,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
)
from hacore.core.operations.host import ServerPorts, ServiceHost, StartRecords
from hacore.core.operations.unit_starters import StartLinks, find_starters, list_relevant
from hacore.core.protocol.description_requests import ServiceDescription
from hacore.core.protocol.durations import CallTimeout
from hacore.core.protocol.requests import JSON, Handlers, RequestGenerator, ask, run_requests
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.store_requests import Read, Transact, Unavailable
from hacore.core.protocol.worker_requests import Start
from hacore.interlock.holdings import Holdings
from hacore_lab.sim.cluster_state import GUEST_LOCKS, RESTORABLE_ADDRESS, list_parts, name_part
from hacore_lab.sim.mirror import Mirror, Replica
from hacore_lab.sim.node_state import ANSWER_LATER, Node, SimProcess
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, Operation
from hacore_lab.sim.simulator_control import SimulatorControl
from hacore_lab.sim.simulator_core import Task


def describe_service(sid: str, config: Mapping[str, JSON]) -> ServiceDescription:
    """Describe a simulated service. The ``device`` of a ``disk`` is replicated if its name begins with ``mirror:``.

    A ``guest`` moves while it runs if its name begins with ``vm``.
    """
    instance = name_instance(sid, config)
    replicas = (instance,) if instance.startswith("mirror:") else ()
    return ServiceDescription(
        sid.startswith(("vm:", "guest:vm")),
        sid.startswith("disk:"),
        (sid, instance),
        (instance,),
        replicas=replicas,
        is_registered=sid.startswith("guest:"),
    )


def name_instance(sid: str, config: Mapping[str, JSON]) -> str:
    """Return what must not run twice: the ``device`` of a service of type ``disk``, or else the service itself."""
    return str(config.get("device", sid)) if sid.startswith("disk:") else sid


def survives_migration(sid: str) -> bool:
    """Whether the service keeps running if a migration is requested. A container is stopped first."""
    return not sid.startswith(("ct:", "unit:"))


MAX_STEP_S = 0.4
"""The longest time between two steps of a device. In each step, a primary writes once."""
NOTICE_PROBABILITY, RESYNC_PROBABILITY = 0.3, 0.1
"""Per step: that a node notices the loss of the link; that a resynchronisation ends."""
PROMOTION_TRIES = 10
"""How often a start waits for a device that refuses the promotion."""

Handler: TypeAlias = Callable[[SimProcess, Any], object]


class _Client(Struct):
    """Takes the place of a daemon in the process of a run: it has a connection to the store, and holds no lock."""

    name: str
    """That of the replicated data."""
    call_timeout: CallTimeout


class Replicas(SimulatorControl):
    """The part of the simulator with the replicated devices, and the runs of the replica table.

    Each run is a process, so it shares the faults of the store and of its node. A claim can be paused and killed by
    itself.
    """

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.mirrors: dict[str, Mirror] = {}
        """By the name of the data. Without a mirror, only the record decides where a service may start."""
        self._refusals: dict[tuple[Node, str], str] = {}
        """By node and data: why the table has refused the last start; "" if it has not."""

    def add_mirror(self, name: str, *nodes: str) -> Mirror:
        """Create a device with equal replicas on these two nodes."""
        mirror = self.mirrors[name] = Mirror(name)
        mirror.replicas = {node: Replica(mirror, self.nodes[node]) for node in nodes}
        self._step_mirror(mirror)
        return mirror

    def find_replica_problem(self) -> str:
        """Return why the cluster has not converged; "" if all replicas are in sync, and are recorded as current."""
        for name, mirror in self.mirrors.items():
            current = read_current(self.store.read(), name)
            if not mirror.is_in_sync or current != sorted(mirror.replicas):
                sync = "in sync" if mirror.is_in_sync else "out of sync"
                return f"{name} is {sync}, and its record names {current}"
        return ""

    # ------------------------------------------------------------------------------------------------------ devices

    def _step_mirror(self, mirror: Mirror) -> None:
        mirror.update_link()
        if mirror.is_connected and self.rng.random() < RESYNC_PROBABILITY:
            mirror.resynchronise()
        for replica in mirror.replicas.values():
            if not mirror.is_connected and self.rng.random() < NOTICE_PROBABILITY:
                replica.connected_boot = 0
            if replica.is_suspended and replica.claim is None:
                self._request_claim(replica)
            if replica.is_primary:
                replica.write()
            self._check_if_due(replica)
        self.checker.on_mirror_changed(mirror)
        self.schedule(self.rng.uniform(0, MAX_STEP_S), self._step_mirror, mirror)

    def _request_claim(self, replica: Replica) -> None:
        """Start a claim if the device needs one, and has none in progress."""

        def claim() -> RequestGenerator[None]:
            with suppress(RefusedError):
                yield from replica_runs.claim(replica.node.name, replica.mirror.name, self.tables)
                if replica.claim is process:
                    replica.is_alone = True

        is_claiming = replica.claim is not None and replica.claim.alive
        if replica.is_up_to_date and not (replica.sees_peer or replica.is_alone or is_claiming):
            process = replica.claim = self._run_table(replica.node, replica.mirror.name, claim(), None)

    def _check_if_due(self, replica: Replica) -> None:
        node = replica.node
        name = replica.mirror.name
        lrm = node.daemons.get("lrm")
        if not (lrm and lrm.machine.quorate) or (replica.check and replica.check.alive):
            return
        is_due = self.unskipped_s >= replica.checked_s + self.timing.monitor_s
        if is_due and any(name in names for names in lrm.machine.duties.status.replicas.values()):
            replica.check = self._run_table(node, name, replica_runs.check(node.name, name, self.tables), lrm)
            replica.checked_s = self.unskipped_s

    def _run_table(self, node: Node, name: str, requests: RequestGenerator[Any], lrm: SimProcess | None) -> SimProcess:
        client = _Client(name, CallTimeout(self.timing))
        process = SimProcess(self.next_number(), "replica", node, client, lrm, requests)
        node.replica_runs.append(process)
        self.schedule(self.rng.uniform(0, 0.02), self.answer, process)
        return process

    def _get_replica(self, run: SimProcess) -> Replica:
        return self.mirrors[run.machine.name].replicas[run.node.name]

    # ------------------------------------------------------------------------------------------------------- starts

    def _prepare_start(self, start: Handler, worker: SimProcess, request: Start) -> object:
        """Run the table for the service's replicated data, and wait for its device. Then ``start`` answers, later."""
        names = describe_service(request.sid, request.config).replicas
        if not names:
            return start(worker, request)
        [name] = names

        def prepare() -> RequestGenerator[None]:
            refusal = ""
            try:
                yield from replica_runs.require_current(worker.node.name, name, self.tables)
            except RefusedError as problem:
                refusal = f"{request.sid}: {problem}"
            else:
                yield from self._await_device(worker, name)
            if worker.alive:
                self._refusals[worker.node, name] = refusal
                self.answer(worker, start(worker, request))

        self._run_table(worker.node, name, prepare(), worker.root)
        return ANSWER_LATER

    def _await_device(self, worker: SimProcess, name: str) -> RequestGenerator[None]:
        mirror = self.mirrors.get(name)
        if not (mirror and (replica := mirror.replicas.get(worker.node.name))):
            return
        for _ in range(PROMOTION_TRIES):
            if not worker.alive or replica.can_promote:
                return
            self._request_claim(replica)
            yield from ask(AwaitRetry(RETRY_S, "the device refuses the promotion"))

    def promote(self, node: Node, sid: str, config: Mapping[str, JSON]) -> str:
        """Promote the service's data at the moment of its start. Returns why the table or the device refuses, or ""."""
        for name in describe_service(sid, config).replicas:
            if refusal := self._refusals[node, name]:
                return refusal
            if mirror := self.mirrors.get(name):
                replica = mirror.replicas.get(node.name)
                if not (replica and replica.can_promote):
                    return f"the device refuses to promote {name} on {node.name}"
                self.checker.on_promotion(replica)
        return ""


_RUNS = (MainProcess(is_alive=True),)
_HAS_ENDED = (Processes(""),)
_NO_ANSWER = (Unknown("its manager does not answer"),)

# A ``unit`` is an empty, disabled wrapper around an instance, like Debian's PostgreSQL. The instance has a socket.
_WRAPPER = "server.service"
_INSTANCE = "server@1.service"
_SOCKET = "server@1.socket"
_LINKS = {
    _WRAPPER: UnitLinks(consists_of=(_INSTANCE,), pulls_in=(_INSTANCE,)),
    _INSTANCE: UnitLinks(part_of=(_WRAPPER,), started_by=(_WRAPPER, _SOCKET)),
    _SOCKET: UnitLinks(),
}
_START_LINKS = {_WRAPPER: StartLinks(), _INSTANCE: StartLinks(started_by=(_WRAPPER, _SOCKET)), _SOCKET: StartLinks()}
_ENDED_UNITS = {name: Unit(name, "inactive", links=links) for name, links in _LINKS.items()}
_RUNNING_UNITS = {
    _WRAPPER: replace(_ENDED_UNITS[_WRAPPER], state="active", type="oneshot"),
    _INSTANCE: replace(_ENDED_UNITS[_INSTANCE], state="active", pids=frozenset({1}), main_pid=1, is_main_alive=True),
    _SOCKET: replace(_ENDED_UNITS[_SOCKET], state="active"),
}
_CRASHED_UNITS = {**_RUNNING_UNITS, _INSTANCE: replace(_ENDED_UNITS[_INSTANCE], state="failed")}

_IDLE_JOB = Unit("job.service", "inactive", type="oneshot")
_RUNNING_JOB = replace(_IDLE_JOB, state="activating", has_job=True, pids=frozenset({1}))
_JOB_PHASES = (_IDLE_JOB, _RUNNING_JOB, replace(_IDLE_JOB, state="failed"))
"""The job of an active timer is in each of these for one second."""


def _observe_timer(state: str, job: Unit) -> Observations:
    timer = Unit("job.timer", state, links=UnitLinks(jobs=(job.name,)))
    parts = list_own_parts(timer.name, {timer.name: timer.links, job.name: job.links})
    return (Units([unit for unit in (timer, job) if unit.name in parts]),)


def _find_service(sid: str, config: Config) -> str:
    """Return the group of a part, or else the service itself. All groups have parts with the same ids."""
    return str(config.get("part_of", sid))


class SimulatedDriver(Killable, Lockable, Migratable, Packaged, Registered):
    """The driver of all types."""

    def __init__(self, sim: SimulatorControl, node: Node) -> None:
        super().__init__(Path(), node.name)
        self._sim = sim
        self._services = sim.services
        self._machine = node

    stop_timeout_s = 0.0
    can_continue_elsewhere = False
    runs_commands = True

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Accept every configuration."""

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        return Uses(describe_service(sid, config).uses, [name_part(_find_service(sid, config), sid)])

    def check_containment(self, sid: str, config: Config) -> Containment:
        detected = self._services.uncontained - self._services.undetectable
        return Containment(_find_service(sid, config) not in detected, "it would survive a kill")

    def check_starters(self, sid: str, config: Config) -> Starters:
        if not sid.startswith("unit:"):
            return Starters(())
        parts = list_own_parts(_WRAPPER, _LINKS)
        return find_starters(parts, {name: _START_LINKS[name] for name in list_relevant(parts, _START_LINKS)})

    def observe(self, sid: str, config: Config) -> Observations:
        service = _find_service(sid, config)
        if service in self._services.unresponsive:
            raise ServiceError("its manager does not answer", sid)
        if self._is_hidden(service):
            return (Report("stopped"),)
        if symptom := self._services.faults.find_symptom(self.node, service, sid, "monitor"):
            processes = Processes("1" if sid in self._services.running_parts(self.node, service) else "")
            return Report("error" if symptom == "fails" else "silent", "its monitor has no result"), processes
        if sid == RESTORABLE_ADDRESS and self.node in self._services.unplugged:
            is_configured = sid in self._services.running_parts(self.node, service)
            return Report("failed" if is_configured else "stopped", "eth1 has no link"), LinkDown()
        return self._observe_processes(service, sid)

    def _is_hidden(self, service: str) -> bool:
        # Only a recorded service is hidden: hacore assumes that a probe finds a service that it has not started.
        return service in self._services.hidden and service in self._machine.started

    def _try(self, service: str, part: str, operation: Operation) -> None:
        """Count a start or a stop, and raise ServiceError if it has a fault."""
        self._services.driver_calls[operation, self.node, service, part] += 1
        if (self.node, service, part) in self._services.faults.refusals:
            error = StartRefusedError if operation == "start" else ServiceError
            raise error("its agent rejects this node", part)
        if self._services.faults.find_symptom(self.node, service, part, operation):
            raise ServiceError(f"its {operation} has failed", part)

    def _crash_later(self, service: str, part: str) -> Task:
        """Let a part that is in a crash loop crash, unless it has been started again by then."""
        calls = self._services.driver_calls
        key = ("start", self.node, service, part)
        starts = calls[key]
        if (uptime_s := self._services.faults.find_uptime_s(self.node, service, part)) is not None:
            yield uptime_s
            if calls[key] == starts:
                self._services.crash(self.node, service, part)

    def _observe_processes(self, service: str, part: str) -> Observations:
        is_running = part in self._services.running_parts(self.node, service)
        if not part.startswith("unit:"):
            return _RUNS if is_running else _HAS_ENDED
        if is_timer(part):
            if is_running and (self.node, service) not in self._services.stopped_timers:
                return _observe_timer("active", _JOB_PHASES[int(self._sim.unskipped_s) % len(_JOB_PHASES)])
            return _observe_timer("inactive", _RUNNING_JOB if is_running else _IDLE_JOB)
        has_crashed = service in self._services.empty_wrappers[self.node]
        units = _RUNNING_UNITS if is_running else _CRASHED_UNITS if has_crashed else _ENDED_UNITS
        linked = {name: _LINKS[name] for name in list_linked(_WRAPPER, _LINKS)}
        return (Units([units[name] for name in list_unit_parts(_WRAPPER, linked)]),)

    def start(self, sid: str, config: Config) -> None:
        service = _find_service(sid, config)
        self._try(service, sid, "start")
        self._services.start(self.node, service, sid)
        self._sim.run_task(self._crash_later(service, sid))
        effects = self._machine.side_effects
        effects.present |= dict.fromkeys(effects.upcoming, "")
        effects.upcoming.clear()
        if service in self._services.leaking:
            effects.present[self._services.leaking[service]] = service
        self._follow_with_container(service, sid)

    def _follow_with_container(self, service: str, part: str) -> None:
        """Start or stop the service's container with its last part."""
        container = self._services.containers.get(service)
        if container is None or part != list_parts(service)[-1]:
            return
        effects = self._machine.side_effects
        effects.crashed.discard(container)
        if part in self._services.running_parts(self.node, service):
            effects.present[container] = service
        elif container != self._services.leaking.get(service):
            effects.present.pop(container, None)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        service = _find_service(sid, config)
        if self._is_hidden(service):
            return _NO_ANSWER
        self._try(service, sid, "stop")
        self._services.stop(self.node, service, sid)
        if sid not in self._services.running_parts(self.node, service):
            self._follow_with_container(service, sid)
        return self._observe_processes(service, sid)

    def kill(self, sid: str, config: Config) -> Observations:
        return (*self.stop(sid, config, 0), *self.observe(sid, config))

    def observe_software(self, sid: str, config: Config) -> Software:
        return Software((_find_service(sid, config),))

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        return self._services.find_lock(_find_service(sid, config))

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        """Abort the operation, which removes its lock, or remove a stale lock."""
        service = _find_service(sid, config)
        if busy := self._services.find_lock(service):
            if busy.is_in_progress != is_abort or not (is_abort or busy.operation in STALE_LOCKS):
                raise ServiceError("its lock is not known to be stale", sid)
            self._sim.write(GUEST_LOCKS, self._services.change_locks(service, ""))

    def read_registration(self, sid: str, config: Config, released_by: Collection[str]) -> NodeTies:
        has_local_data = sid in self._services.with_local_data
        return NodeTies("", has_local_data, f"{sid}: its data cannot be moved" if sid in self._services.pinned else "")

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        return self._services.move(self.node, sid)


class GuestDriver(SimulatedDriver, Claiming):
    """The type ``guest``, which can be started only on the node with which it is registered."""

    def read_registration(self, sid: str, config: Config, released_by: Collection[str]) -> NodeTies:
        def read_status(name: str) -> str | None:
            owner = self._sim.nodes[name]
            if not (owner.powered and self._machine.can_reach(owner)):
                return None
            return "running" if sid in owner.running else "stopped"

        owner = self._services.owners.get(sid, "")
        ties = super().read_registration(sid, config, released_by)
        holder = verdicts.find_holder(self.node, owner, released_by, read_status)
        is_left_behind = owner in released_by and not (holder or ties.has_local_data)
        return NodeTies(holder, owner == self.node, ties.obstacle, is_left_behind)

    def claim(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        if holder := self.read_registration(sid, config, released_by).holder:
            raise ServiceError(f"it may run on {holder}", sid)
        self._services.owners[sid] = self.node

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        if self._services.owners.get(sid) != self.node or not super().migrate(sid, config, target):
            return False
        self._services.owners[sid] = target
        return True


class AddressDriver(SimulatedDriver):
    """The type ``ip``."""

    is_restorable = True


class CopyDriver(SimulatedDriver):
    """Also observes what something else has started on the node, and stops only that."""

    def _observe_processes(self, service: str, part: str) -> Observations:
        if service in self._machine.copies:
            return _RUNS
        return super()._observe_processes(service, part)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        if (service := _find_service(sid, config)) not in self._services.stuck:
            self._machine.copies.discard(service)
        return self._observe_processes(service, sid)


def _identify(part: Part) -> tuple[str, str]:
    return _find_service(part.sid, part.config), part.sid


@dataclass
class _Records(StartRecords):
    _configs: dict[str, Config]
    _parts: set[tuple[str, str]]

    def read(self, sid: str) -> Config | None:
        return self._configs.get(sid)

    def write(self, sid: str, config: Config) -> None:
        self._configs[sid] = config

    def remove(self, sid: str) -> None:
        self._configs.pop(sid, None)

    def is_saved(self, sid: str) -> bool:
        return True

    def locate(self, sid: str) -> str:
        return f"the record of {sid}"

    def list_sids(self) -> list[str]:
        return [*self._configs]

    def is_part_started(self, part: Part) -> bool:
        return _identify(part) in self._parts

    def write_part(self, part: Part) -> None:
        self._parts.add(_identify(part))

    def remove_part(self, part: Part) -> None:
        self._parts.discard(_identify(part))


class SimulatedHost(ServiceHost):
    """A simulated node. Its operations take no time, because the handler of each request has waited for them."""

    def __init__(self, sim: Replicas, node: Node, driver: type[SimulatedDriver] = SimulatedDriver) -> None:
        self._sim = sim
        self._node = node
        self._driver = driver(sim, node)
        self._guests = GuestDriver(sim, node)
        self._addresses = AddressDriver(sim, node) if driver is SimulatedDriver else self._driver
        self.started = _Records(node.started, node.started_parts)
        self.unflushed = _Records(node.unflushed, set())
        self.side_effects = node.side_effects

    def list_parts(self, sid: str, config: Config) -> list[Part]:
        return [
            Part(part, config) if part == sid else Part(part, {"part_of": sid}, is_attached=part == RESTORABLE_ADDRESS)
            for part in list_parts(sid)
        ]

    def list_exclusive_uses(self, sid: str, config: Config) -> list[str]:
        return [*self._driver.describe_uses(sid, config).exclusive]

    def get_driver(self, sid: str) -> ServiceDriver:
        if sid == RESTORABLE_ADDRESS:
            return self._addresses
        return self._guests if sid.startswith("guest:") else self._driver

    def observe_storage(
        self, sid: str, server_ports: ServerPorts = (), *, is_urgent: bool = False, skips_flush: bool = False
    ) -> Observations:
        silent = []
        cached = self._sim.services.cached_writes[self._node.name]
        if skips_flush:
            cached.add(sid)
        elif self._node.has_hanging_mount:
            silent.append("/mnt/backup")
        else:
            cached.clear()
        # The barriers after a kill miss each write, as real ones may. So only the choice of a reset protects the data.
        is_held = sid in self._node.pending_writes and not is_urgent
        barriers = Barriers((), is_held, can_see_rings=True, silent_storage=silent, writing_disks=(), unsent_to=())
        return find_pending_writes(barriers) or [PendingWrites("")]

    def observe_packages(self, sid: str) -> PackageActivity | None:
        unfinished = [package for node, package in self._sim.services.upgrades if node == self._node.name]
        return PackageActivity(unfinished) if unfinished else None

    def find_packages(self, files: tuple[str, ...]) -> frozenset[str]:
        """Return the same names, because each service has one program and one package, both named after it."""
        return frozenset(files)

    def require_current(self, parts: Iterable[Part]) -> None:
        for part in parts:
            if refusal := self._sim.promote(self._node, part.sid, part.config):
                raise StartRefusedError(refusal)

    def write_holds(self, holdings: Holdings, /) -> None:
        handlers: Handlers = {Read: self._call_store, Transact: self._call_store}
        run_requests(holdings.write_waiting(self._node.name), handlers)

    def _call_store(self, request: Read | Transact) -> object:
        node = self._node
        if node.store_refuses or not self._sim.can_reach_store(node):
            return Unavailable("no answer")
        if isinstance(request, Read):
            return self._sim.find_store(node).read(request.prefixes)
        return Unavailable("no space") if node.store_is_full else self._sim.commit(node.daemons["lrm"], request)

    def read_clock_s(self) -> float:
        return self._sim.read_clock(self._node)

    def read_time_of_day_s(self) -> float:
        return self._sim.now

    def find_start_timeout_s(self, part: Part) -> float:
        return AGENT_TIMEOUT_S

    def pause(self, duration_s: float) -> None:
        """Continue at once."""

    def emit(self, event: EmitEvent) -> None:
        """Discard the event, because the simulator logs its own view of each start and stop."""

    def report_problem(self, sid: str, problem: Exception) -> None:
        """Discard the problem, because the simulator has logged its cause."""
