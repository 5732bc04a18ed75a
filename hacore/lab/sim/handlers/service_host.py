"""A simulated node as the host of :mod:`hacore.operations`, with a driver that observes and changes its services.

Only the machine is simulated. The order of the steps, the start records and all verdicts are those of a real node.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from pathlib import Path

from hacore.documents.schema import RESOURCES, STALE_LOCKS
from hacore.evidence import verdicts
from hacore.evidence.observations import (
    Leftover,
    MainProcess,
    Observations,
    PendingWrites,
    Processes,
    Report,
    Unit,
    UnitLinks,
    Units,
    Unknown,
)
from hacore.evidence.side_effects import SideEffect
from hacore.evidence.storage import Barriers, find_pending_writes
from hacore.evidence.units import StartLinks, find_starters, list_own_parts, list_relevant
from hacore.lab.sim.handlers.drivers import describe_service
from hacore.lab.sim.handlers.replicas import Replicas
from hacore.lab.sim.simulator_core import SimulatorCore
from hacore.lab.sim.state.processes import Node
from hacore.lab.sim.state.services import list_members, name_part
from hacore.operations.driver import (
    Config,
    Containment,
    Lockable,
    Member,
    Migratable,
    MoveFailedError,
    Registered,
    ServiceDriver,
    ServiceError,
    Starters,
    StartRefusedError,
)
from hacore.operations.host import ServiceHost, StartRecords
from hacore.protocol.requests import Busy, EmitEvent, Transact

_NO_HOME = Path()
_NO_STARTERS = Starters((), ())
_RUNS = (MainProcess(is_alive=True),)
_HAS_ENDED = (Processes(""),)
_NO_ANSWER = (Unknown("its manager does not answer"),)

# A ``unit`` is an empty, disabled wrapper around an instance, like Debian's PostgreSQL. The instance has a socket.
_WRAPPER, _INSTANCE, _SOCKET = "server.service", "server@1.service", "server@1.socket"
_LINKS = {
    _WRAPPER: UnitLinks(consists_of=(_INSTANCE,), pulls_in=(_INSTANCE,)),
    _INSTANCE: UnitLinks(part_of=(_WRAPPER,), triggered_by=(_SOCKET,)),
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


def _find_service(sid: str, config: Config) -> str:
    """Return the group of a member, or else the service itself. All groups have members with the same ids."""
    return str(config.get("member_of", sid))


def _report_remains(remains: Iterable[SideEffect]) -> Observations:
    """Return the observations of a service whose own processes have ended."""
    return (*_HAS_ENDED, *(Leftover(f"it has left {found}") for found in sorted(remains)))


class SimulatedDriver(Lockable, Migratable):
    """The driver of all types."""

    def __init__(self, sim: SimulatorCore, node: Node) -> None:
        super().__init__(_NO_HOME, node.name)
        self._sim, self._services, self._machine = sim, sim.services, node
        self._engine = node.engine

    stop_timeout_s = 0.0

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Accept every configuration."""

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        return [*describe_service(sid, config).uses]

    def list_probed_names(self, sid: str, config: Config) -> list[str]:
        return [name_part(_find_service(sid, config), sid)]

    @staticmethod
    def can_continue_elsewhere(sid: str, config: Config) -> bool:
        return False

    def check_containment(self, sid: str, config: Config) -> Containment:
        detected = self._services.uncontained - self._services.undetectable
        return Containment(_find_service(sid, config) not in detected, "it would survive a kill")

    def check_starters(self, sid: str, config: Config) -> Starters:
        if not sid.startswith("unit:"):
            return _NO_STARTERS
        parts = list_own_parts(_WRAPPER, _LINKS)
        advice = find_starters(parts, {name: _START_LINKS[name] for name in list_relevant(parts, _START_LINKS)})
        return Starters((), advice.found, commands=advice.commands)

    def observe(self, sid: str, config: Config) -> Observations:
        service = _find_service(sid, config)
        if service in self._services.unresponsive:
            return _NO_ANSWER
        if self._services.is_hidden(self.node, service):
            if self._engine.has_container(service):
                return _report_remains(self._engine.find_remains(service))
            return (Report("stopped"),)
        return self._observe_processes(service, sid)

    def _observe_processes(self, service: str, member: str) -> Observations:
        is_running = member in self._services.running_members(self.node, service)
        if not member.startswith("unit:"):
            return _RUNS if is_running else _HAS_ENDED
        has_crashed = service in self._services.empty_wrappers[self.node]
        units = _RUNNING_UNITS if is_running else _CRASHED_UNITS if has_crashed else _ENDED_UNITS
        return (Units([units[name] for name in list_own_parts(_WRAPPER, _LINKS)]),)

    def start(self, sid: str, config: Config) -> None:
        service = _find_service(sid, config)
        was_running = self._services.is_running(self.node, service)
        self._services.start(self.node, service, sid)
        if not was_running:
            self._engine.record_start(service)

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> Observations:
        service = _find_service(sid, config)
        if self._services.is_hidden(self.node, service):
            if not self._engine.has_container(service):
                return _NO_ANSWER
            if remains := self._engine.find_remains_of_kill(service):
                return _report_remains(remains)
            self._machine.survivors.add(service)  # hacore has overlooked its container
        self._services.stop(self.node, service, sid)
        return self._observe_processes(service, sid)

    def kill(self, sid: str, config: Config) -> Observations:
        return (*self.stop(sid, config, None), *self.observe(sid, config))

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        return self._services.find_lock(_find_service(sid, config)) if self._sim.finds_locks else None

    def abort_operation(self, sid: str, config: Config) -> None:
        """An operation that is aborted removes its lock."""
        service, resources = _find_service(sid, config), self._sim.store[RESOURCES].value
        if self._services.is_locked(service):
            self._sim.commit(
                None, Transact({}, {RESOURCES: {**resources, service: {**resources[service], "lock": ""}}})
            )

    def remove_lock(self, sid: str, config: Config) -> None:
        if (busy := self._services.find_lock(_find_service(sid, config))) and busy.operation not in STALE_LOCKS:
            raise ServiceError(f"{sid}: its lock is not known to be stale")
        self.abort_operation(sid, config)

    def has_local_data(self, sid: str, config: Config) -> bool:
        if sid in self._services.pinned:
            raise MoveFailedError(f"{sid}: its data cannot be moved")
        return self._sim.finds_locks and sid in self._services.with_local_data

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        return self._services.move(self.node, sid)


class GuestDriver(SimulatedDriver, Registered):
    """The type ``guest``, which can be started only on the node with which it is registered."""

    def find_holder(self, sid: str, config: Config, released_by: Collection[str]) -> str:
        def read_status(name: str) -> str | None:
            owner = self._sim.nodes[name]
            if not (owner.powered and self._machine.can_reach(owner)):
                return None
            return "running" if sid in owner.running else "stopped"

        return verdicts.find_holder(self.node, self._services.owners.get(sid, ""), released_by, read_status)

    def take_over(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        if holder := self.find_holder(sid, config, released_by):
            raise ServiceError(f"{sid}: it may run on {holder}")
        self._services.owners[sid] = self.node


class CopyDriver(SimulatedDriver):
    """Also observes what something else has started on the node, and stops only that."""

    def _observe_processes(self, service: str, member: str) -> Observations:
        return _RUNS if service in self._machine.copies else super()._observe_processes(service, member)

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> Observations:
        if (service := _find_service(sid, config)) not in self._services.stuck:
            self._machine.copies.discard(service)
        return self._observe_processes(service, sid)


class _Records(StartRecords):
    def __init__(self, sim: SimulatorCore, node: str) -> None:
        self._configs, self._members = sim.services.started[node], sim.services.started_members[node]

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

    def is_member_started(self, member: Member) -> bool:
        return (_find_service(*member), member.sid) in self._members

    def write_member(self, member: Member) -> None:
        self._members.add((_find_service(*member), member.sid))

    def remove_member(self, member: Member) -> None:
        self._members.discard((_find_service(*member), member.sid))


class SimulatedHost(ServiceHost):
    """A simulated node. Its operations take no time, because the handler of each request has waited for them."""

    def __init__(
        self, sim: SimulatorCore, replicas: Replicas, node: Node, driver: type[SimulatedDriver] = SimulatedDriver
    ) -> None:
        self._sim, self._node, self._driver = sim, node, driver(sim, node)
        self._replicas = replicas
        self._guests = GuestDriver(sim, node) if driver is SimulatedDriver else self._driver
        self.started = _Records(sim, node.name)

    def list_members(self, sid: str, config: Config) -> list[Member]:
        if (members := list_members(sid)) == (sid,):
            return [Member(sid, config)]
        return [Member(member, {"member_of": sid}) for member in members]

    def list_exclusive_uses(self, sid: str, config: Config) -> list[str]:
        return self._driver.list_exclusive_uses(sid, config)

    def get_driver(self, sid: str) -> ServiceDriver:
        return self._guests if sid.startswith("guest:") else self._driver

    def observe_storage(self, sid: str, server_ports: Collection[int] = (), *, is_urgent: bool = False) -> Observations:
        # The barriers after a kill miss each write, as real ones may. So only the choice of a reset protects the data.
        is_held = sid in self._node.pending_writes and not is_urgent
        barriers = Barriers((), is_held, can_see_rings=True, silent_storage=(), writing_disks=(), unsent_to=())
        return find_pending_writes(barriers) or [PendingWrites("")]

    def require_current(self, members: Iterable[Member]) -> None:
        for member in members:
            if refusal := self._replicas.promote(self._node, *member):
                raise StartRefusedError(refusal)

    def read_clock_s(self) -> float:
        return self._sim.read_clock(self._node)

    def pause(self, duration_s: float) -> None:
        """Continue at once."""

    def emit(self, event: EmitEvent) -> None:
        """Discard the event, because the simulator logs its own view of each start and stop."""

    def report_problem(self, sid: str, problem: Exception) -> None:
        """Discard the problem, because the simulator has logged its cause."""
