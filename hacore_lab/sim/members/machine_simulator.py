"""Simulate machines that each have a member of the store: a pair, or more machines after a disaster.

Takeover, departure, the guards of generations, `cluster recover`, `cluster restore` and `node join` run their real
steps, over a fake systemd, disk and etcd. The daemons use whichever store answers at their endpoints. The run fails if

- they use a store that another one has superseded (OneStore);
- they use a store that lacks confirmed writes, unless an operator has accepted that, they have started since, and no
  replica counts as current (NoLostWrite);
- a forced member is within reach before its confirmations are written (ForcedInPrivate);
- a node is confirmed to be off that has used the store since it booted, or a member is forced without an operator
  although its peer was not off after it last ran (TrueConfirmation).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.takeover import QueryPeerPower, Takeover
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS, STATUS
from hacore.core.documents.generation import GENERATION_KEY, Generation, choose_generation, generation_of, is_missing
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.documents.replica_records import read_current, record_key
from hacore.core.documents.shape import ETCD_KEY, endpoints_of, etcd_urls_of, list_daemon_endpoints
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.errors import HacoreError, StoreError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.evidence.reset import PowerHistory
from hacore.core.manager.dry_run import check_change, with_documents
from hacore.core.membership import departure, etcd_member, generations, recovery, shape_changes
from hacore.core.membership import generation_guards as guards
from hacore.core.membership.etcd_member import (
    CURRENT_FILE,
    DATA_DIRECTORY,
    DATA_PARENT,
    HEADING,
    SETTINGS_FILE,
    UNIT_FILE,
    UNIT_SETTINGS,
)
from hacore.core.membership.generation_guards import (
    NOTICE_INTERVAL_S,
    NoticeReceiver,
    ReadAnyStore,
    RunInBackground,
    SendNotices,
    StartGuard,
)
from hacore.core.membership.machine_requests import (
    CallStore,
    FindListening,
    ListEtcdMembers,
    MachineConfig,
    MachineRequest,
)
from hacore.core.membership.manual_takeover import ManualTakeover, take_over_from
from hacore.core.membership.takeover_steps import ROUND_S, TakeoverSteps
from hacore.core.membership.unit_control import start_unit
from hacore.core.protocol.heartbeats import SWITCHED_OFF, heartbeat_key
from hacore.core.protocol.properties import NO_LOST_WRITE, ONE_STORE, TRUE_CONFIRMATION
from hacore.core.protocol.requests import JSON, RequestGenerator
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Snapshot, Transact, Votes
from hacore_lab.sim.cluster_state import MemoryStore
from hacore_lab.sim.members.fake_disk import FakeDisk
from hacore_lab.sim.members.fake_etcd import MemberData, Quorum, RaftLog, RaftState, change_members
from hacore_lab.sim.members.fake_systemd import NO_CONFIG, SimMachine
from hacore_lab.sim.members.machine_handlers import MachineControl, MachineHandlers, Steps, Wait
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulated_host import describe_service
from hacore_lab.sim.simulator import RESTART_DELAY_S
from hacore_lab.sim.state_checker import ViolationError
from hacore_lab.table_stepper import use_table_stepper

RETRY_INTERVAL_S, REGISTRATION_S = 0.5, 2.0
"""How often a node asks its guard, and for how long the guard must agree after a boot until the daemons start."""

Program = Callable[[MachineHandlers], RequestGenerator[Any]]


class OperatorCommand(Struct):
    """A command that an operator has typed. It has neither succeeded nor failed if its process was killed."""

    process: SimProcess
    has_succeeded: bool = False
    error: str = ""


class SimBackup(Struct):
    """The documents of `hacore cluster backup`, and the number of their cluster's certificate authority."""

    documents: Mapping[str, JSON]
    authority: int
    generation: int


class MachineSimulator(MachineControl):
    """A simulator whose nodes hold the store. Two nodes, the default, are a pair with fence devices."""

    unsynced_loss_probability = 0.7
    accepts_old_stores = False
    """Whether a superseded store may serve again, while no other one does. That can follow a pair's recovery."""

    def __init__(self, seed: int, nodes: int = PAIR_SIZE, **options: Any) -> None:
        super().__init__(seed, nodes=nodes, **options)
        self.is_pair = nodes == PAIR_SIZE
        self.newest_log = self._create_members()
        """The last store that daemons have begun to use."""
        self._last_joins: dict[str, OperatorCommand] = {}
        if self.is_pair:
            self.require_devices()
        self.handlers |= dict.fromkeys([*MachineRequest.__subclasses__(), QueryPeerPower], lambda *_: None)
        self.handlers[Wait] = self.wait

    def require_devices(self, *names: str) -> None:
        """Give these machines a fence device, by default all, before the cluster is started."""
        names = names or tuple(self.nodes)
        devices = {name: [[{"agent": "fence_ipmilan", "parameters": {"ip": name}}]] for name in names}
        self.required_settings = {"fencing": devices}

    def _create_members(self) -> RaftLog:
        """Set the machines up as `hacore cluster create` and `hacore node join` leave them."""
        log = RaftLog(RaftState(self.store, {}), is_used=True)
        for number, machine in enumerate(self.nodes.values(), 1):
            machine.address = f"10.0.0.{number}"
            machine.servers = self.nodes.values()
        for name, machine in self.nodes.items():
            log.state.members[name] = EtcdMember(name, name, machine.peer_url, machine.client_url, is_learner=False)
            settings = etcd_member.format_settings(name, machine.address, dict.fromkeys(self.nodes, machine.peer_url))
            data = log.add_follower(MemberData(name, log))
            machine.disk.change({SETTINGS_FILE: HEADING + settings, UNIT_FILE: UNIT_SETTINGS, DATA_DIRECTORY: data})
            machine.disk.sync(DATA_PARENT)  # and with it the whole change
            machine.config = MachineConfig(name, [*self._list_client_urls().values()], self.is_pair)
            machine.enabled_units = {"etcd", *_list_own_units(machine)}
        return log

    def _list_client_urls(self) -> dict[str, str]:
        return {name: machine.client_url for name, machine in self.nodes.items()}

    def start_cluster(self, services: Mapping[str, str], **settings: JSON) -> None:
        self.write(ETCD_KEY, self._list_client_urls())
        if self.is_pair:
            self.write(PAIR_KEY, True)
        super().start_cluster(services, **self.required_settings | settings)

    def find_store_problem(self) -> str:
        lagging = [name for name in etcd_urls_of(self.store.read()) if not self.is_current(name)]
        return f"the members of {lagging} are not current" if lagging else ""

    def is_current(self, name: str) -> bool:
        """Whether the member confirms calls to the newest store; in a pair, also whether that is noted."""
        machine = self.nodes[name]
        group = machine.find_own_serving()
        is_noted = CURRENT_FILE in machine.disk or not self.store[PAIR_KEY].value
        return is_noted and bool(group) and group[0].state.store is self.store

    def needs_join(self, node: Node) -> bool:
        """Whether the machine is no node, or its join has not started hacore, or a recovery has left it behind.

        In a pair, a machine that was left behind rejoins by itself.
        """
        join = self._last_joins.get(node.name)
        if join and not (join.has_succeeded or node.daemons):
            return True
        snapshot = self.store.read()
        is_left_behind = generation_of(snapshot).number > 0 and is_missing(snapshot, node.name)
        return node.name not in node_names_of(snapshot) or (is_left_behind and not snapshot[PAIR_KEY].value)

    def describe_store(self) -> object:
        """Return the state of the members; or the time, while a daemon counts the silence of its peer."""
        is_armed = not self.store.get(STATUS).get("disarm")
        for machine in self.nodes.values():
            if is_armed and CURRENT_FILE in machine.disk and not self.is_current(machine.name):
                return self.now
        return [(it.is_alone, it.open_data, {*it.disk}) for it in self.nodes.values()]

    # ------------------------------------------------------------------------------------------------------- store

    def _find_group(self, node: Node) -> Quorum:
        """Return the quorum that confirms the calls of the node's daemons."""
        if isinstance(node, SimMachine):
            return [] if node.store_fails else node.find_serving(node.daemon_endpoints or node.config.endpoints)
        return next(filter(None, map(self._find_group, self.nodes.values())), [])  # for a clone

    def can_reach_store(self, node: Node) -> bool:
        return bool(self._find_group(node))

    def can_reach_newest_store(self, node: Node) -> bool:
        group = self._find_group(node)
        return bool(group) and group[0].state.store is self.store

    def find_store(self, node: Node) -> MemoryStore:
        if not (group := self._find_group(node)):
            return self.store
        store = group[0].state.store
        if isinstance(node, SimMachine):  # as the driver does at each read
            endpoints = list_daemon_endpoints(Snapshot(store.documents, 0), [node.client_url])
            node.daemon_endpoints = endpoints or node.daemon_endpoints
        return store

    def count_votes(self) -> Votes:
        voters = [member.name for member in self.newest_log.state.list_voters()]
        return Votes(len(voters), {name: 1 for name in voters if self.nodes[name].find_quorum()})

    def commit(self, process: SimProcess | None, request: Transact, token: Any = None) -> Committed | Conflict:
        if process is None:
            return super().commit(process, request, token)
        machine = self.nodes[process.node.name]
        group = self._find_group(process.node)
        if group and process.alive:
            self._use_log(machine, group[0].log)
            machine.has_written = True
        elif not group:  # the transaction was on its way when the quorum ended
            if machine.log is None or machine.log.state.store is not self.store:
                return Conflict("")
            group = machine.log.followers
        return self._apply(group, request, process, token)

    def write_through(self, group: Quorum, request: Transact) -> Committed | Conflict:
        log = group[0].log
        for name, machine in self.nodes.items():
            has_rival_store = self.accepts_old_stores and machine.log not in {log, log.origin and log.origin[0]}
            is_confirmed_off = SWITCHED_OFF in (request.writes.get(heartbeat_key(name)) or ())
            if is_confirmed_off and machine.has_written and not has_rival_store:
                self.checker.fail(TRUE_CONFIRMATION, f"{name} runs, and has used the store")
        return self._apply(group, request, None, None)

    def _apply(self, group: Quorum, request: Transact, process: SimProcess | None, token: Any) -> Committed | Conflict:
        """Apply a transaction. The checker and the operator see only those of the newest store."""
        log = group[0].log
        log.leave_behind(group)
        state = log.state
        state.overwritten = {key: state.store[key] for key in request.writes}
        state.unsynced_removal = None
        state.writes += 1
        if state.store is self.store:
            return super().commit(process, request, token)
        return state.store.transact(request.checks, request.writes)

    def _use_log(self, machine: SimMachine, log: RaftLog) -> None:
        """Check that the machine's daemons may use this store."""
        name = machine.name
        newest = self.newest_log
        if log is not newest:
            rivals = [other.name for other in self.nodes.values() if other is not machine and other.log]
            if log.is_used and not self.accepts_old_stores:
                self.checker.fail(ONE_STORE, f"{name} serves a store that another one has superseded")
            if rivals:
                self.checker.fail(ONE_STORE, f"{name} serves another store than {rivals[0]}")
            if log.is_used or log.origin != (newest, newest.state.writes):
                self.checker.on_writes_lost()
                if not self.accepts_old_stores and (problem := self._explain_loss(machine, log)):
                    self.checker.fail(NO_LOST_WRITE, f"the store of {name} lacks writes, but {problem}")
            self.newest_log = log
            log.is_used = True
            self.store = self.services.store = log.state.store
            machine.is_confirmed = False
        machine.log = log

    def _explain_loss(self, machine: SimMachine, log: RaftLog) -> str:
        snapshot = log.state.store.read((record_key(""),))
        if not log.is_confirmed:
            return "no operator has accepted that"
        if machine.log:
            return "its daemons have used the lost ones"
        if any(read_current(snapshot, key.removeprefix(record_key(""))) for key in snapshot.documents):
            return "a replica still counts as current"
        return ""

    # ---------------------------------------------------------------------------------------------------- machines

    def boot(self, name: str) -> None:
        machine = self.nodes[name]
        if not (machine.powered or machine.is_defective):
            machine.firmware_job = 0
            machine.booted_s = self.now
            machine.is_switched_off = False
            machine.reload_units()
            super().boot(name)
            for unit in sorted(machine.enabled_units - {"hacore"}):
                self.start_unit(machine, unit)

    def reboot(self, name: str) -> None:
        machine = self.nodes[name]
        job = machine.firmware_job = self.next_number()
        self.schedule(self.boot_s, lambda: self.boot(name) if machine.firmware_job == job else None)

    def power_off(self, name: str, reason: str = "power") -> None:
        machine = self.nodes[name]
        super().power_off(name, reason)
        machine.end_processes(*machine.processes)
        machine.stop_etcd(self.now)
        machine.log = None
        machine.firmware_job = 0
        machine.daemon_endpoints = ()
        machine.has_written = False
        machine.peer_history = PowerHistory()
        is_orderly = reason in {"reboot", "shutdown"}
        machine.disk.lose_power(lambda: is_orderly or self.rng.random() >= self.unsynced_loss_probability)

    def shut_down(self, name: str, how: str) -> None:
        """Stop the units. That of the takeover daemon waits for no other, and its directory ends with it."""
        machine = self.nodes[name]
        machine.end_processes("command", "node")
        machine.stop_takeover()
        super().shut_down(name, how)

    def _end_shutdown(self, node: Node) -> None:
        """Run `hacore daemon takeover --leave`, whose end continues the shutdown."""
        machine = self.nodes[node.name]
        steps = departure.leave_pair(self._make_takeover())
        if machine.config.is_pair:
            self._spawn(machine, "departure", lambda host: host.run_locked(steps))
        else:
            super()._end_shutdown(node)

    def cut_switch(self, duration_s: float) -> None:
        """Cut all machines off from each other and from the fence devices, for this time."""

        def set_cut(is_cut: bool) -> None:
            self.are_devices_cut = is_cut
            for node in self.nodes.values():
                node.cut_off = is_cut

        set_cut(True)
        self.schedule(duration_s, set_cut, False)

    def replace_machine(self, name: str) -> None:
        """Put an empty machine in the place of this one, and boot it."""
        self.power_off(name)
        machine = self.nodes[name]
        machine.disk = FakeDisk()
        machine.enabled_units = set()
        machine.authority = -self.next_number()
        machine.config = NO_CONFIG
        machine.is_confirmed = False
        self.boot(name)

    def start_unit(self, machine: SimMachine, unit: str) -> None:
        if machine.shutdown_kind:
            return
        if unit == "etcd":
            self.run_task(self._start_etcd(machine))
        elif unit == "hacore-takeover":
            self._spawn(machine, "takeover", self._watch_peer)
        elif not machine.daemons:
            self._spawn(machine, "node", self._start_node)

    def _start_daemons(self, node: Node) -> None:
        machine = self.nodes[node.name]
        if "hacore" in machine.enabled_units:
            self.start_unit(machine, "hacore")

    # --------------------------------------------------------------------------------------------------- processes

    def _spawn(self, machine: SimMachine, kind: str, program: Program) -> None:
        if machine.powered and kind not in machine.processes:
            handlers = MachineHandlers(self, machine, kind)
            handlers.handlers |= {
                ReadAnyStore: partial(self._read_any_store, machine),
                SendNotices: lambda it: self._send_notices(handlers, it.snapshot),
                RunInBackground: partial(self._run_in_background, handlers),
            }
            process = machine.processes[kind] = SimProcess(self.next_number(), kind, machine, None)
            process.generator = handlers.run(program(handlers))
            self.schedule(self.latency_s, self.answer, process)

    def kill(self, process: SimProcess) -> None:
        machine = self.nodes[process.node.name]
        if process not in machine.processes.values():
            super().kill(process)
            return
        self.log(process, "KILLED")
        self.finish(process, None)
        if process.kind == "notices":
            self._spawn(machine, "notices", self._watch_generation)
        elif unit := {"takeover": "hacore-takeover", "node": "hacore"}.get(process.kind):
            self.schedule_in_boot(machine, RESTART_DELAY_S, self._restart_unit, machine, unit)

    def _restart_unit(self, machine: SimMachine, unit: str) -> None:
        if unit == "hacore-takeover":  # it has Wants=etcd.service
            self.start_unit(machine, "etcd")
        self.start_unit(machine, unit)

    def finish(self, process: SimProcess, result: Any) -> None:
        if process in (processes := self.nodes[process.node.name].processes).values():
            processes.pop(process.kind).alive = False
            if process.kind == "departure":
                self.schedule_in_boot(process.node, 0.0, super()._end_shutdown, process.node)
        else:
            super().finish(process, result)

    def _make_takeover(self) -> Takeover:
        return use_table_stepper(Takeover(self.tables))

    def _watch_peer(self, host: MachineHandlers) -> Steps:
        """Run `hacore daemon takeover`."""
        steps = TakeoverSteps(host.machine.name, self._make_takeover())
        while True:
            began_s = self.unskipped_s
            yield from host.run_locked(steps.run_round())
            yield Wait(max(ROUND_S / 10, began_s + ROUND_S - self.unskipped_s))

    # ------------------------------------------------------------------------------------------------- generations

    def _start_node(self, host: MachineHandlers) -> Steps:
        """Run `hacore daemon node` up to the start of the daemons."""
        machine = host.machine
        guard = StartGuard()
        ready_s = self.unskipped_s + REGISTRATION_S
        machine.notices.clear()
        while True:
            notices = machine.notices
            machine.notices = set()
            problem = yield from guard.explain_wait(notices)
            group = self._find_group(machine)
            if problem or not group or machine.name not in node_names_of(group[0].state.store.read()):
                ready_s = self.unskipped_s + REGISTRATION_S
            elif self.unskipped_s >= ready_s:
                break
            yield Wait(RETRY_INTERVAL_S)
        self._use_log(machine, group[0].log)
        machine.disabled_daemons.clear()
        super()._start_daemons(machine)

    def _end_reload(self, node: Node) -> None:
        machine = self.nodes[node.name]
        machine.daemon_endpoints = ()
        self._spawn(machine, "node", self._reload_node)

    def _reload_node(self, host: MachineHandlers) -> Steps:
        while True:
            with suppress(StoreError):
                if not (yield from guards.explain_reload_wait()):
                    break
            yield Wait(RETRY_INTERVAL_S)
        super()._end_reload(host.machine)

    def start(self, node: Node, kind: str) -> None:
        super().start(node, kind)
        if kind == "crm":
            machine = self.nodes[node.name]
            machine.receiver = NoticeReceiver()
            self._spawn(machine, "notices", self._watch_generation)

    def _remove_process(self, process: SimProcess) -> None:
        super()._remove_process(process)
        if process.kind == "crm":
            self.nodes[process.node.name].end_processes("notices", "outdated", "generation")

    def _watch_generation(self, host: MachineHandlers) -> Steps:
        """Run the steps that a CRM has in its background."""
        machine = host.machine
        crm = machine.daemons["crm"]
        snapshot = Snapshot({}, 0)
        saved_revision = 0
        yield from machine.receiver.load()
        while True:
            if not crm.paused:
                snapshot = crm.machine.snapshot if crm.machine.snapshot.revision else snapshot
                if snapshot[GENERATION_KEY].revision:
                    change = yield from guards.watch_lost_machines(snapshot, machine.name, ())
                    if change and (group := self._find_group(machine)):
                        self.write_through(group, change)
                yield from _follow_shape(snapshot)
                if snapshot[SETTINGS].revision != saved_revision:
                    with suppress(OSError):
                        yield from generations.save_devices(leave_out_invalid(snapshot))
                        saved_revision = snapshot[SETTINGS].revision
            yield Wait(NOTICE_INTERVAL_S)

    def _read_any_store(self, machine: SimMachine, request: ReadAnyStore) -> Snapshot:
        if not (group := self._find_group(machine)):
            raise StoreError("the store does not answer")
        return group[0].state.store.read((request.prefix,))

    def _run_in_background(self, host: MachineHandlers, request: RunInBackground) -> RequestGenerator[bool]:
        self._spawn(host.machine, "generation", lambda _: request.steps)
        return (yield from host.wait_for(lambda: "generation" not in host.machine.processes, request.timeout_s))

    def _send_notices(self, host: MachineHandlers, snapshot: Snapshot) -> list[str]:
        number = generation_of(snapshot).number
        missing = [it for it in host.list_reached() if number and is_missing(snapshot, it.name)]
        return [it.name for it in missing if self._deliver_notice(it, number)]

    def _deliver_notice(self, machine: SimMachine, number: int) -> bool:
        """Return whether the machine answers."""
        machine.notices.add(number)
        crm = machine.daemons.get("crm")
        if not crm or crm.paused or not machine.receiver.accept(number):
            return False
        self._spawn(machine, "outdated", self._leave_store)
        return True

    def _leave_store(self, host: MachineHandlers) -> Steps:
        with suppress(HacoreError, OSError):  # a real CRM logs them, and the notice is repeated
            yield from host.machine.receiver.leave()

    # ----------------------------------------------------------------------------------------- operators' commands

    def _run_command(self, name: str, text: str, program: Program) -> OperatorCommand:
        """Run a command that ends with the start of hacore."""
        machine = self.nodes[name]
        assert "command" not in machine.processes

        def run(host: MachineHandlers) -> Steps:
            try:
                yield from program(host)
                for unit in _list_own_units(machine):
                    yield from start_unit(unit)
            except ViolationError:
                raise
            except (HacoreError, OSError) as problem:
                command.error = str(problem)
            command.has_succeeded = not command.error
            self.log(name, f"`hacore {text}` has ended. {command.error}")

        self.log(name, f"an operator runs `hacore {text}`")
        self._spawn(machine, "command", run)
        command = OperatorCommand(machine.processes["command"])
        return command

    def recover(self, name: str) -> OperatorCommand:
        """Run `hacore cluster recover --yes`, with --address if the machine has a new one."""
        machine = self.nodes[name]
        address = machine.address
        machine.is_confirmed = True

        def recover_etcd_member() -> Steps:
            if (yield from etcd_member.read_own_address()) not in {"", address}:
                yield from recovery.change_address(address)
            yield from recovery.recover_etcd_member(self._make_takeover())

        def run(host: MachineHandlers) -> Steps:
            host.handlers[recovery.ConfirmOldCopy] = lambda _: self.log(name, "the operator accepts the old copy")
            yield from host.run_locked(recover_etcd_member())
            self._announce_address(machine)
            yield from shape_changes.enter_voter(name, address)
            yield from _settle_shape(machine)

        if machine.config.is_pair:
            self.start_unit(machine, "hacore-takeover")
        return self._run_command(name, "recover", run)

    def _announce_address(self, machine: SimMachine) -> None:
        peer_url = machine.peer_url
        client_url = machine.client_url
        machine.config = replace(machine.config, endpoints=sorted({client_url, *machine.config.endpoints}))
        if (group := machine.find_quorum()) and (data := machine.open_data):
            change_members(group, replace(data.state.members[data.id], peer_url=peer_url, client_url=client_url))

    def fence_peer(self, name: str, peer: str) -> OperatorCommand:
        """Run `hacore node fence --yes` while the store is down."""
        steps = take_over_from(peer, use_table_stepper(ManualTakeover(self.tables)))
        return self._run_command(name, "node fence", lambda host: host.run_locked(steps))

    def save_backup(self) -> SimBackup:
        """Run `hacore cluster backup`."""
        documents = recovery.select_documents(self.store.read()) | {MEMBERS: list(self.nodes)}
        authority = max(it.authority for it in self.nodes.values())
        return SimBackup(documents, authority, generation_of(self.store.read()).number)

    def restore(self, name: str, backup: SimBackup) -> OperatorCommand:
        """Run `hacore cluster restore --yes` on a machine that was empty before the first attempt."""
        machine = self.nodes[name]
        machine.is_confirmed = True

        def create_store(host: MachineHandlers, _: recovery.CreateStore) -> RequestGenerator[list[str]]:
            machine.authority = backup.authority + 1
            machine.config = MachineConfig(name, [*self._list_client_urls().values()], is_pair=False)
            peer_urls = {name: machine.peer_url}
            yield from host.run(etcd_member.start_etcd_member(name, machine.address, peer_urls))
            return [name]

        def run(host: MachineHandlers) -> Steps:
            host.ping_authority = backup.authority
            host.handlers[recovery.CreateStore] = partial(create_store, host)
            addresses = [it.address for it in self.nodes.values()]
            is_repeated = machine.authority > backup.authority
            documents = {
                ETCD_KEY: self._list_client_urls(),
                **backup.documents,
                GENERATION_KEY: dump(Generation(choose_generation(backup.generation, self.now))),
            }
            yield from recovery.restore_store(addresses, documents, "restore", is_repeated=is_repeated)
            yield from _settle_shape(machine)

        return self._run_command(name, "restore", run)

    def join(self, name: str, inviter: str, *, is_witness: bool = False) -> OperatorCommand:
        """Run `hacore node join INVITER --replace`."""
        machine = self.nodes[name]
        other = self.nodes[inviter]

        def run(host: MachineHandlers) -> Steps:
            machine.authority = other.authority
            members = yield from ListEtcdMembers([other.client_url])
            endpoints = [member.client_url for member in members if member.client_url and not member.is_learner]
            machine.config = MachineConfig("" if is_witness else name, endpoints, machine.config.is_pair)
            if is_witness:
                machine.enabled_units.discard("hacore")
                yield from host.wait_for(partial(self.stop_daemons, machine))
                steps = _join_witness(endpoints, name, machine.address)
            else:
                steps = shape_changes.join_etcd_member(endpoints, name, machine.address, replaces=True)
            yield from host.run_locked(steps)
            if not is_witness:
                yield from _change_nodes(lambda nodes: nodes | {name})
            yield from _settle_shape(machine)

        self._last_joins[name] = self._run_command(name, "join --witness" if is_witness else "join", run)
        return self._last_joins[name]

    def remove_member(self, name: str, removed: str) -> OperatorCommand:
        """Run `hacore node remove REMOVED`."""
        machine = self.nodes[name]

        def run(_: MachineHandlers) -> Steps:
            yield from _change_nodes(lambda nodes: nodes - {removed})
            yield from _settle_shape(machine)
            if not (yield from FindListening([self.nodes[removed].address])):
                yield from shape_changes.remove_voter(machine.config.endpoints, removed)
                yield from _settle_shape(machine)

        return self._run_command(name, f"node remove {removed}", run)


def _settle_shape(machine: SimMachine) -> Steps:
    yield from shape_changes.settle_pair(machine.config.endpoints)
    snapshot = yield from _read_store()
    yield from _follow_shape(snapshot)


def _follow_shape(snapshot: Snapshot) -> Steps:
    if endpoints := endpoints_of(snapshot):
        yield from shape_changes.adopt_shape(endpoints, is_pair=bool(snapshot[PAIR_KEY].value))


def _list_own_units(machine: SimMachine) -> list[str]:
    if machine.config.is_pair:
        return ["hacore-takeover", "hacore"]
    return ["hacore"] if machine.config.node else []


def _read_store() -> RequestGenerator[Snapshot]:
    snapshot = yield from CallStore(Read(("",)))
    if not isinstance(snapshot, Snapshot):
        raise StoreError("the store does not answer")
    return snapshot


def _join_witness(endpoints: list[str], name: str, address: str) -> Steps:
    """Run the steps of the inviting node and those of the witness in their real order, but all on the witness."""
    offer = yield from shape_changes.offer_vote(endpoints, name, address)
    if (yield from shape_changes.has_other_data(offer)):
        yield from etcd_member.put_data_aside()
    yield from shape_changes.accept_vote(name, offer)
    yield from shape_changes.grant_vote(endpoints, name, address)


def _change_nodes(change: Callable[[set[str]], set[str]]) -> Steps:
    snapshot = yield from _read_store()
    nodes = sorted(change({*node_names_of(snapshot)}))
    if nodes != sorted(node_names_of(snapshot)):
        check_change(snapshot, with_documents(snapshot, {MEMBERS: nodes}), describe_service)
        write = Transact({key: snapshot[key].revision for key in shape_changes.SHAPE_KEYS}, {MEMBERS: nodes})
        if not isinstance((yield from CallStore(write)), Committed):
            raise StoreError("the store has not confirmed the new nodes")
