"""Answers the requests of :mod:`hacore.core.membership` on a simulated machine, as the real host does.

A handler that takes time is a generator, and waits with :class:`Wait`. An effect that would outlast its process, such
as a job of systemd or a power-off, is scheduled as an event.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Collection, Generator
from functools import partial
from math import inf
from typing import Any, TypeAlias, TypeVar

from msgspec.structs import replace

from hacore.core.daemons.takeover import QueryPeerPower
from hacore.core.documents.shape import find_host
from hacore.core.errors import HacoreError, OperationFailedError, StoreError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.evidence.reset import PowerFinding, PowerHistory, explain_doubtful_switch
from hacore.core.membership.etcd_member import FORCED_PORT, find_member, format_url
from hacore.core.membership.generation_guards import RunLocked
from hacore.core.membership.machine_requests import (
    AddLearner,
    AskEtcdMembers,
    AskRevision,
    CallStore,
    CopyPath,
    FindListening,
    HasCarrier,
    HasPath,
    ListEtcdMembers,
    ListForcedEtcdMembers,
    LoadConfig,
    MachineRequest,
    MakeDirectory,
    MonitorDevices,
    MoveLeader,
    Pause,
    PingNodes,
    PromoteLearner,
    QueryDevices,
    ReadFile,
    RecordCommand,
    RecordTakeover,
    RemoveEtcdMember,
    RemovePath,
    RenamePath,
    ReportStep,
    ResetMachine,
    SaveShape,
    SwitchOff,
    SyncDirectory,
    Systemctl,
    WriteFile,
)
from hacore.core.membership.takeover_steps import ROUND_S
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key
from hacore.core.protocol.job_requests import WORKED_FILE
from hacore.core.protocol.properties import CALM
from hacore.core.protocol.requests import Handlers, RequestGenerator
from hacore.core.protocol.round_requests import Clock, RowFired, WallClock
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Transact
from hacore_lab.sim.members.fake_disk import VOLATILE
from hacore_lab.sim.members.fake_etcd import MemberData, Quorum, change_members, list_members
from hacore_lab.sim.members.fake_systemd import EtcdUnits, SimMachine
from hacore_lab.sim.node_links import MAX_LATE_S, MAX_STATUS_S, MAX_SWITCH_S, QUERY_TIMEOUT_S
from hacore_lab.sim.node_state import STORE_TIMEOUT
from hacore_lab.sim.state_checker import ViolationError

A = TypeVar("A")
Steps: TypeAlias = RequestGenerator[None]

POLL_INTERVAL_S = 0.25
SYNC_S = 0.01
STOP_S = 0.1
COPY_S = (0.1, 6.0)
MONITOR_INTERVAL_S = 60.0
RETRY_INTERVAL_S = 10.0
PING_TIMEOUT_S = 0.5
CONNECT_TIMEOUT_S = 2.0
ADMIN_TIMEOUT_S = 60.0
UNIT_TIMEOUT_S = 90.0


class Wait(MachineRequest[None], frozen=True):
    """Time passes within a call."""

    duration_s: float


class MachineControl(EtcdUnits):
    """The simulator, as far as the handlers depend on it."""

    are_devices_cut = False
    """Whether the network of the fence devices is down."""
    power_lag_s = 0.0, MAX_SWITCH_S
    """The shortest and the longest time from a device's command to the loss of power."""

    @abstractmethod
    def start_unit(self, machine: SimMachine, unit: str) -> None:
        """Begin the start of a unit, unless it is active."""

    def stop_daemons(self, machine: SimMachine) -> bool:
        """Continue the stop of hacore.service, and return whether it has ended."""
        machine.end_processes("node")
        for kind in ("lrm", "crm"):
            if kind in machine.daemons:
                if kind not in machine.disabled_daemons:
                    self.disable_daemon(machine.name, kind)
                return False
        if mux := machine.daemons.get("mux"):
            if mux.machine.deadlines:
                return False
            self._remove_process(mux)
        machine.log = None
        machine.daemon_endpoints = ()
        return True

    def switch_off(self, machine: SimMachine) -> None:
        """Cut the power, as a fence device does."""
        if machine.is_on:
            self.power_off(machine.name, "fencing device")
            machine.is_switched_off = True
            if all(it.is_switched_off for it in self.nodes.values()):
                self.checker.fail(CALM, "the machines have switched each other off")
            self.power_on_later(machine.name)

    def switch_on(self, name: str) -> None:
        self.nodes[name].is_switched_off = False
        super().switch_on(name)

    @abstractmethod
    def write_through(self, group: Quorum, request: Transact) -> Committed | Conflict:
        """Apply a transaction of the steps, with this quorum."""


class MachineHandlers:
    """Answers the requests of one process."""

    ping_authority: int | None = None
    """The cluster whose key for pings the process has, if that is not the machine's."""
    _target: SimMachine | None = None
    """The machine whose device is monitored."""
    _last_row = ""
    _heartbeat_revision = 0
    _monitored_s = -inf

    def __init__(self, sim: MachineControl, machine: SimMachine, kind: str) -> None:
        self._sim = sim
        self.machine = machine
        self._kind = kind
        self.handlers: Handlers = {
            ReadFile: lambda it: machine.disk.read(it.path),
            HasPath: lambda it: it.path.removesuffix("/member/wal") in machine.disk,
            WriteFile: lambda it: self._change_files({it.path: it.text}),
            RemovePath: lambda it: self._change_files({it.path: None}),
            RenamePath: self._rename,
            CopyPath: self._copy_data,
            MakeDirectory: lambda _: None,
            SyncDirectory: self._sync,
            LoadConfig: lambda _: machine.config,
            SaveShape: self._save_shape,
            Systemctl: self._run_systemctl,
            ResetMachine: self._reset_machine,
            Pause: lambda it: iter(Wait(it.duration_s)),
            ReportStep: lambda it: sim.log(machine.name, it.text),
            CallStore: self._call_store,
            RecordCommand: lambda _: self._call_store(CallStore(Transact())),
            RecordTakeover: lambda it: self._call_store(CallStore(Transact(), it.address, it.port)),
            AskEtcdMembers: self._ask_members,
            AskRevision: self._ask_revision,
            ListForcedEtcdMembers: lambda it: self._administer([format_url(it.address, FORCED_PORT)], list_members),
            ListEtcdMembers: lambda it: self._administer(it.endpoints, list_members),
            AddLearner: lambda it: self._administer(it.endpoints, partial(self._add_learner, it.peer_url)),
            PromoteLearner: lambda it: self._administer(it.endpoints, partial(_promote, it.peer_url)),
            MoveLeader: lambda it: self._administer(it.endpoints, bool),  # any current member leads here
            RemoveEtcdMember: lambda it: self._administer(it.endpoints, partial(_remove, it.member_id)),
            FindListening: self._find_listening,
            PingNodes: self._ping_nodes,
            HasCarrier: lambda _: not machine.cut_off,
            MonitorDevices: self._monitor_devices,
            QueryPeerPower: self._query_power,
            QueryDevices: self._query_devices,
            SwitchOff: self._switch_off,
            RunLocked: self._try_lock,
        }

    def run(self, steps: RequestGenerator[Any]) -> Steps:
        """Answer all requests of the steps. The simulator sees each request first, and may end the process there."""
        resume: Callable[[Any], Any] = steps.send
        answer: Any = None
        while True:
            try:
                request = resume(answer)
            except StopIteration:
                return
            resume = steps.send
            answer = None
            if isinstance(request, RowFired):
                is_new = request.row != self._last_row
                self._last_row = request.row
                if is_new:  # an idle round would fill the log
                    yield request
            elif isinstance(request, Clock | WallClock | Wait):
                answer = yield request
            else:
                yield request
                try:
                    answer = self.handlers[type(request)](request)
                    if isinstance(answer, Generator):
                        answer = yield from answer
                except ViolationError:  # it ends the run, not the step
                    raise
                except (HacoreError, OSError) as problem:
                    resume = steps.throw
                    answer = problem

    def run_locked(self, steps: Steps) -> Steps:
        """Run the steps while the process has the member's lock. The wait fits into the gap between rounds."""
        machine = self.machine
        while machine.lock_owner and machine.lock_owner.alive:
            yield Wait(ROUND_S / 20)
        machine.lock_owner = machine.processes[self._kind]
        try:
            yield from steps
        except (HacoreError, OSError):
            machine.lock_owner = None
            raise
        machine.lock_owner = None

    def _try_lock(self, request: RunLocked) -> Steps:
        if self.machine.lock_owner and self.machine.lock_owner.alive:
            raise BlockingIOError("the member is locked")
        return self.run(self.run_locked(request.steps))

    def wait_for(self, find: Callable[[], A], timeout_s: float = inf) -> RequestGenerator[A]:
        """Return the first result that is true; after the timeout, the last one."""
        give_up_s = self._sim.unskipped_s + timeout_s
        while not (found := find()) and self._sim.unskipped_s < give_up_s:
            yield Wait(min(POLL_INTERVAL_S, give_up_s - self._sim.unskipped_s + SYNC_S))
        return found

    # --------------------------------------------------------------------------------------------- files and units

    def _change_files(self, contents: dict[str, object]) -> Steps:
        if not all(path.startswith(VOLATILE) for path in contents):
            yield from self._wait_for_disk()
            if self.machine.is_full and any(isinstance(content, str) for content in contents.values()):
                raise OSError("No space left on device")
        self.machine.disk.change(contents)

    def _wait_for_disk(self) -> Steps:
        yield Wait(SYNC_S)
        yield from self.wait_for(lambda: not self.machine.is_stalled)

    def _rename(self, request: RenamePath) -> Steps:
        files = self.machine.disk
        if request.path not in files or request.new_path in files:
            raise OSError(f"cannot rename {request.path}")
        yield from self._change_files({request.path: None, request.new_path: files[request.path]})

    def _copy_data(self, request: CopyPath) -> RequestGenerator[bool]:
        machine = self.machine
        data = machine.disk[request.path]
        assert isinstance(data, MemberData)
        assert machine.is_paused or not machine.open_data, "the copy of a running member may be inconsistent"
        yield Wait(request.timeout_s if machine.is_stalled else self._sim.rng.uniform(*COPY_S))
        if machine.has_working_disk:
            machine.disk.change({request.new_path: data.clone()})
        return machine.has_working_disk

    def _sync(self, request: SyncDirectory) -> Steps:
        yield from self._wait_for_disk()
        self.machine.disk.sync(request.path)

    def _save_shape(self, request: SaveShape) -> None:
        self.machine.config = replace(self.machine.config, endpoints=request.endpoints, is_pair=request.is_pair)

    def _reset_machine(self, _: ResetMachine) -> Steps:
        self._sim.power_off(self.machine.name, "reset")
        self._sim.reboot(self.machine.name)
        yield Wait(0.0)  # the process has ended

    def _run_systemctl(self, request: Systemctl) -> RequestGenerator[bool]:
        sim = self._sim
        machine = self.machine
        match request.words:
            case ["daemon-reload"]:
                machine.reload_units()
            case ["enable", unit]:
                machine.enabled_units.add(unit)
            case ["disable", "--now", "hacore-takeover" as unit]:
                machine.enabled_units.discard(unit)
                machine.stop_takeover()
            case ["stop", "hacore"]:
                return (yield from self.wait_for(partial(sim.stop_daemons, machine)))
            case ["stop", "etcd"]:
                return (yield from self._stop_etcd(request.timeout_s or inf))
            case ["kill", "--signal=KILL", "etcd"]:
                machine.stop_etcd(sim.now)  # systemd still has the stop that has timed out, and now completes it
            case ["kill", "--signal=STOP" | "--signal=CONT" as option, "etcd"]:
                machine.is_paused = option.endswith("STOP") and bool(machine.open_data)
            case ["start" | "restart" as verb, "etcd"]:
                if verb == "restart":
                    yield from self._stop_etcd(inf)
                sim.start_unit(machine, "etcd")
                # etcd is ready once it has a leader. A start whose condition has failed succeeds at once.
                is_ready = yield from self.wait_for(
                    lambda: not machine.etcd_job or machine.find_quorum(), UNIT_TIMEOUT_S
                )
                return bool(is_ready)
            case ["start", *_, unit]:
                sim.start_unit(machine, unit)
            case _:
                raise NotImplementedError(f"systemctl {request.words} is not simulated")
        return True

    def _stop_etcd(self, timeout_s: float) -> RequestGenerator[bool]:
        machine = self.machine
        yield Wait(STOP_S)
        can_end = yield from self.wait_for(
            lambda: not (machine.open_data and (machine.ignores_stops or machine.is_stalled)), timeout_s
        )
        if can_end:
            machine.stop_etcd(self._sim.now)
        return can_end

    # -------------------------------------------------------------------------------------------------------- etcd

    def _find_serving(self, endpoints: Collection[str]) -> Quorum:
        machine = self.machine
        is_disturbed = machine.store_fails or machine.store_refuses or machine.loses_answers
        return [] if is_disturbed else machine.find_serving(endpoints)

    def _call_store(self, request: CallStore[Any]) -> RequestGenerator[object]:
        yield Wait(self._sim.latency_s)
        endpoints = [format_url(request.address, request.port)] if request.address else self.machine.config.endpoints
        if not (group := self._find_serving(endpoints)):
            is_refused = request.address == self.machine.address and not self.machine.find_data()
            yield Wait(0.0 if is_refused else request.timeout_s)
            return STORE_TIMEOUT
        if isinstance(request.call, Read):
            return group[0].state.store.read(request.call.prefixes)
        assert isinstance(request.call, Transact)
        return self._sim.write_through(group, request.call)

    def _ask_members(self, request: AskEtcdMembers) -> RequestGenerator[list[EtcdMember]]:
        data = yield from self._ask_as_peer(request.address)
        return list_members([data]) if data else []

    def _ask_revision(self, request: AskRevision) -> RequestGenerator[int]:
        data = yield from self._ask_as_peer(request.address)
        return data.state.store.revision if data else 0

    def _ask_as_peer(self, address: str) -> RequestGenerator[MemberData | None]:
        for server in self._sim.nodes.values():
            if server.address == address:
                is_reached = server.powered and self.machine.is_linked(server)
                yield Wait(self._sim.latency_s if is_reached else CONNECT_TIMEOUT_S)
                # A forced member has no authority for its peers, but still shows its list.
                return server.find_data() if is_reached and self.machine.can_call(server) else None
        return None

    def _administer(self, endpoints: list[str], work: Callable[[Quorum], A | None]) -> RequestGenerator[A]:
        """Try the work again and again, until it returns something."""

        def attempt() -> A | None:
            for url in endpoints:
                if group := self._find_serving([url]):
                    return work(group)
            return None

        yield Wait(self._sim.latency_s)
        if not (result := (yield from self.wait_for(attempt, ADMIN_TIMEOUT_S))):
            raise StoreError("cannot list or change etcd's members")
        return result

    def _add_learner(self, peer_url: str, group: Quorum) -> list[EtcdMember]:
        if not find_member(list_members(group), find_host(peer_url)):
            for abandoned in [member for member in list_members(group) if member.is_learner]:
                change_members(group, abandoned, is_removal=True)
            change_members(group, EtcdMember(f"id{self._sim.next_number()}", "", peer_url, "", is_learner=True))
        return list_members(group)

    # ---------------------------------------------------------------------------------------------- other machines

    def list_reached(self) -> list[SimMachine]:
        return [
            it
            for it in self._sim.nodes.values()
            if it is not self.machine and it.powered and self.machine.is_linked(it)
        ]

    def _find_listening(self, request: FindListening) -> RequestGenerator[list[str]]:
        listening = [it.address for it in self.list_reached() if it.open_data and it.address in request.addresses]
        yield Wait(CONNECT_TIMEOUT_S)
        return listening

    def _ping_nodes(self, _: PingNodes) -> RequestGenerator[dict[str, float]]:
        authority = self.machine.authority if self.ping_authority is None else self.ping_authority
        answering = {}
        for other in self.list_reached():
            if (crm := other.daemons.get("crm")) and not crm.paused and other.authority == authority:
                now_s = self._sim.read_clock(other)
                answering[other.name] = now_s - float(other.disk.read(WORKED_FILE) or now_s)
        yield Wait(self._sim.latency_s if answering else PING_TIMEOUT_S)
        return answering

    # ----------------------------------------------------------------------------------------------- fence devices

    def _is_device_reached(self, target: SimMachine) -> bool:
        return target.has_device and not self._sim.are_devices_cut

    def _reach_device(self, target: SimMachine) -> RequestGenerator[str]:
        """Return the behaviour of the device; "" if it fails. An agent's call hangs until the network returns."""
        behaviour = self._sim.rng.choice(self._sim.fence_devices.behaviours)
        yield Wait(self._sim.rng.uniform(0, MAX_STATUS_S))
        if behaviour == "fails":
            return ""
        is_reached = yield from self.wait_for(
            lambda: behaviour != "hangs" and self._is_device_reached(target), QUERY_TIMEOUT_S
        )
        return behaviour if is_reached else ""

    def _monitor_devices(self, request: MonitorDevices) -> list[PowerHistory]:
        """Note the peer's signs of life, and query its device when that is due. This query takes no time."""
        machine = self.machine
        now_s = self._sim.read_clock(machine)
        self._target = self._sim.nodes.get(request.target) if request.levels else None
        had_been_on = machine.peer_history.has_been_on()
        alive_s = max(machine.peer_history.alive_s, request.answered_s)
        if request.snapshot and not has_departed(request.snapshot, request.target):
            revision = request.snapshot[heartbeat_key(request.target)].revision
            alive_s = now_s if revision != self._heartbeat_revision else alive_s
            self._heartbeat_revision = revision
        machine.peer_history = replace(machine.peer_history, alive_s=alive_s)
        is_credible = machine.peer_history.has_been_on()
        interval_s = MONITOR_INTERVAL_S if is_credible else RETRY_INTERVAL_S
        if self._target and (had_been_on != is_credible or now_s >= self._monitored_s + interval_s):
            self._monitored_s = now_s
            if self._is_device_reached(self._target):
                self._add_report("on" if self._target.is_on else "off")
        return [machine.peer_history for level in request.levels for _ in level]

    def _add_report(self, state: str) -> None:
        machine = self.machine
        now_s = self._sim.read_clock(machine)
        machine.peer_history = machine.peer_history.add_report(state, now_s, now_s)

    def _explain_doubt(self, *, was_off: bool) -> str:
        if was_off and not self.machine.peer_history.has_been_on():
            return "the device has not reported on"
        return explain_doubtful_switch(self._sim.fence_devices.device, was_off=was_off)

    def _query(self, target: SimMachine | None) -> RequestGenerator[str]:
        if not target or not (yield from self._reach_device(target)):
            return ""
        state = "on" if target.is_on else "off"
        yield Wait(self._sim.rng.uniform(0, MAX_STATUS_S))
        return state

    def _query_devices(self, request: QueryDevices) -> RequestGenerator[list[str]]:
        states = []
        for device in request.devices:
            state = yield from self._query(self._sim.nodes.get(str(device.parameters.get("ip"))))
            states.append(state)
        return states

    def _query_power(self, _: QueryPeerPower) -> RequestGenerator[frozenset[str]]:
        if state := (yield from self._query(self._target)):
            self._add_report(state)
        return frozenset([state] if state and not self._explain_doubt(was_off=state == "off") else [])

    def _switch_off(self, request: SwitchOff) -> RequestGenerator[PowerFinding]:
        sim = self._sim
        target = self._target
        if not target or not (behaviour := (yield from self._reach_device(target))):
            raise OperationFailedError("the fence device does not answer")
        if doubt := self._explain_doubt(was_off=not target.is_on):
            raise OperationFailedError(doubt)
        was_on = target.is_on
        sim.checker.on_power_cut(target, was_on=was_on)
        if was_on:
            sim.log(self.machine.name, f"sends the command to switch {target.name} off")
            lag_s = sim.rng.uniform(0, MAX_LATE_S) if behaviour == "late" else sim.rng.uniform(*sim.power_lag_s)
            sim.schedule(lag_s, sim.switch_off, target)
        is_off = yield from self.wait_for(
            lambda: self._is_device_reached(target) and not target.is_on, request.timeout_s
        )
        if not is_off:
            raise OperationFailedError("switched off, but the status is on")
        yield Wait(sim.rng.uniform(0, MAX_STATUS_S))
        return PowerFinding("its device switched it off", 1) if was_on else PowerFinding("its device found it off", 0)


def _promote(peer_url: str, group: Quorum) -> bool:
    member = find_member(list_members(group), find_host(peer_url))
    if member is None or member.id not in {data.id for data in group}:
        return member is not None and not member.is_learner
    change_members(group, replace(member, is_learner=False))
    return True


def _remove(member_id: str, group: Quorum) -> bool:
    if member := group[0].state.members.get(member_id):
        change_members(group, member, is_removal=True)
    return True
