"""A simulated machine, and what systemd does with its unit for etcd.

Like the real one, that unit obeys the drop-in as of the last reload, and etcd obeys its files as of its start.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from urllib.parse import urlsplit

from msgspec import field
from msgspec.structs import replace

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.shape import find_host
from hacore.core.evidence.observations import EtcdMember
from hacore.core.evidence.reset import PowerHistory
from hacore.core.membership.etcd_member import (
    CURRENT_FILE,
    DATA_DIRECTORY,
    DATA_PARENT,
    SETTINGS_FILE,
    UNIT_FILE,
    find_member,
)
from hacore.core.membership.generation_guards import NoticeReceiver
from hacore.core.membership.machine_requests import CLIENT_PORT, MachineConfig
from hacore.core.protocol.heartbeats import is_switched_off
from hacore.core.protocol.job_requests import WORKED_FILE
from hacore.core.protocol.properties import FORCED_IN_PRIVATE, TRUE_CONFIRMATION
from hacore_lab.sim.cluster_state import MemoryStore
from hacore_lab.sim.members.fake_disk import FakeDisk
from hacore_lab.sim.members.fake_etcd import EtcdServer, MemberData, RaftLog, RaftState, change_members, list_members
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.simulator_core import Task

ETCD_START_S = (0.5, 1.7)
ETCD_RESTART_S = 2.0
_BLOCKING_PATH = re.compile("^ConditionPathExists=!(.*)", re.MULTILINE)
NO_CONFIG = MachineConfig("", (), is_pair=False)


class SimMachine(EtcdServer):
    """A node with its disk, its units, and its processes other than the daemons."""

    config: MachineConfig = NO_CONFIG
    """Its hacore.toml. A witness has no node there."""
    disk: FakeDisk = field(default_factory=FakeDisk)
    enabled_units: set[str] = set()
    etcd_drop_in: str = ""
    etcd_job: int = 0
    """The number of the start of etcd that is in progress, or has succeeded; 0 while the unit is stopped."""
    processes: dict[str, SimProcess] = {}
    """By kind: ``takeover``, ``node`` until the daemons start, the CRM's threads, ``departure``, and ``command``."""
    lock_owner: SimProcess | None = None
    log: RaftLog | None = None
    """The store that the daemons of this boot use, unless hacore was stopped since."""
    has_written: bool = False
    """A daemon has written to the store since the node booted."""
    is_confirmed: bool = False
    """An operator has confirmed here that all others are off, and the resulting store is not in use yet."""
    booted_s: float = 0.0
    left_s: float = 0.0
    """When the member was last within reach of the others."""
    firmware_job: int = 0
    """Not 0 during a reboot: nothing runs, but the device reports on."""
    is_switched_off: bool = False
    """A takeover has switched the machine off, and it has not booted since."""
    has_device: bool = True
    """False: the fence device that switches this machine does not answer."""
    peer_history: PowerHistory = field(default_factory=PowerHistory)
    """What the device of the other machine has reported since this one booted."""
    notices: set[int] = set()
    """The generations that wait in the socket of the process ``node``."""
    receiver: NoticeReceiver = field(default_factory=NoticeReceiver)
    """That of the last CRM."""
    daemon_endpoints: Sequence[str] = ()
    """The members that the daemons call after their last read; none before the first one."""
    is_full: bool = False
    """The disk takes no new file."""
    ignores_stops: bool = False
    """etcd ends only by SIGKILL."""

    @property
    def data(self) -> MemberData | None:
        """The data directory of the member."""
        data = self.disk.get(DATA_DIRECTORY)
        return data if isinstance(data, MemberData) else None

    @property
    def is_on(self) -> bool:
        return self.powered or bool(self.firmware_job)

    @property
    def has_working_disk(self) -> bool:
        return not (self.is_stalled or self.is_full)

    @property
    def is_alone(self) -> bool:
        """Whether the member is the only one that votes, according to its data."""
        data = self.data
        return data is not None and [it.id for it in data.state.list_voters()] == [data.id]

    def end_processes(self, *kinds: str) -> None:
        for kind in self.processes.keys() & kinds:
            self.processes.pop(kind).alive = False

    def stop_takeover(self) -> None:
        """Stop hacore-takeover.service, whose directory ends with it."""
        self.end_processes("takeover")
        self.disk.change({CURRENT_FILE: None, WORKED_FILE: None})

    def reload_units(self) -> None:
        self.etcd_drop_in = self.disk.read(UNIT_FILE)

    def stop_etcd(self, now_s: float) -> None:
        data = self.open_data
        self.open_data = None
        self.is_paused = False
        self.etcd_job = 0
        if not data:
            return
        if self.accepts_peers:
            self.left_s = now_s
        state = data.state
        if data.is_voter and (removed := state.unsynced_removal) and len(state.list_voters()) == 1:
            data.log.leave_behind([data])
            state.members = {**state.members, removed.id: removed}
            state.removed -= {removed.id}
            state.unsynced_removal = None


def _parse(text: str) -> dict[str, str]:
    return dict(line.partition("=")[::2] for line in text.splitlines())


class EtcdUnits(Simulator):
    """The part of the simulator that starts etcd on the machines."""

    node_type = SimMachine
    nodes: dict[str, SimMachine]  # type: ignore[assignment] # all nodes are of ``node_type``

    def _start_etcd(self, machine: SimMachine) -> Task:
        """Start the unit until that succeeds, unless it is active, or its condition fails."""
        while not (machine.etcd_job or machine.disk.keys() & _BLOCKING_PATH.findall(machine.etcd_drop_in)):
            job = machine.etcd_job = self.next_number()
            extra_file = _parse(machine.etcd_drop_in).get("EnvironmentFile", "-")[1:]
            settings = _parse(machine.disk.read(SETTINGS_FILE)) | _parse(machine.disk.read(extra_file))
            yield self.rng.uniform(*ETCD_START_S)
            if machine.etcd_job != job or (machine.has_working_disk and self._launch(machine, settings)):
                return
            yield ETCD_RESTART_S
            if machine.etcd_job != job:
                return
            machine.etcd_job = 0
            if _parse(machine.etcd_drop_in).get("Restart") != "always":
                return

    def _launch(self, machine: SimMachine, settings: dict[str, str]) -> bool:
        """Return whether etcd runs now."""
        if find_host(settings.get("ETCD_LISTEN_PEER_URLS", "")) != machine.address:
            return False
        is_forced = settings.get("ETCD_FORCE_NEW_CLUSTER") == "true"
        machine.port = urlsplit(settings["ETCD_LISTEN_CLIENT_URLS"]).port or CLIENT_PORT
        machine.accepts_peers = bool(settings["ETCD_PEER_TRUSTED_CA_FILE"])
        data = machine.data or self._create_data(machine, settings, is_forced=is_forced)
        if not data or data.id in data.state.removed:
            return False
        if is_forced:
            self.log(machine.name, "etcd is FORCED to continue alone")
            self._check_power_off(machine, data.state)
            data.force(has_barriers=bool(data.state.store[PAIR_KEY].value), is_confirmed=machine.is_confirmed)
        if data.log.is_unfinished and (machine.accepts_peers or machine.port == CLIENT_PORT):
            self._check_finished(machine, data.log)
        machine.open_data = data
        return True

    def _check_power_off(self, machine: SimMachine, state: RaftState) -> None:
        names = {*node_names_of(state.store.read()), *(it.name for it in state.list_voters())}
        for other in self.nodes.values():
            is_missed = other is not machine and other.powered and other.booted_s < machine.left_s
            if is_missed and other.name in names and not machine.is_confirmed:
                text = f"{machine.name} takes over, but {other.name} was not off after it could last reach it"
                self.checker.fail(TRUE_CONFIRMATION, text)

    def _check_finished(self, machine: SimMachine, log: RaftLog) -> None:
        snapshot = log.state.store.read()
        name = machine.name
        if not all(is_switched_off(snapshot, other) for other in node_names_of(snapshot) if other != name):
            self.checker.fail(FORCED_IN_PRIVATE, f"the member of {name} is within reach too early")
        log.is_unfinished = False

    def _create_data(self, machine: SimMachine, settings: dict[str, str], *, is_forced: bool) -> MemberData | None:
        """Create a cluster, or join one that has added this member and has never seen it."""
        name = settings["ETCD_NAME"]
        client_url = settings["ETCD_ADVERTISE_CLIENT_URLS"]
        if is_forced or settings["ETCD_INITIAL_CLUSTER_STATE"] == "new":
            own = EtcdMember(
                f"id{self.next_number()}", name, settings["ETCD_LISTEN_PEER_URLS"], client_url, is_learner=False
            )
            log = RaftLog(RaftState(MemoryStore(), {own.id: own}), is_confirmed=machine.is_confirmed)
        else:
            group = machine.find_serving([it.client_url for it in machine.servers])
            added = group and find_member(list_members(group), machine.address)
            if not added or added.name:
                return None
            own = replace(added, name=name, client_url=client_url)
            log = group[0].log
            change_members(group, own)
        data = log.add_follower(MemberData(own.id, log))
        machine.disk.change({DATA_DIRECTORY: data})
        machine.disk.sync(DATA_PARENT)
        return data
