"""The simulated cluster that corresponds to a configuration of the cluster's model.

Node ``i`` of the model is the node ``n{i+1}``. Its CRM is a *bystander*: it writes heartbeats and extends leases, but
never becomes master. The model's CRMs belong to no node, so CRM ``i`` gets the node ``m{i+1}``, which has no services.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import force_setattr

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import OWNERS, RULES, STATUS
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import QUORATE
from hacore.interlock.owners import Owners
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.operators import Operator
from model_check.models.configs import ANY_POLICY, ModelConfig
from tests.replay.faulty_calls import FaultyCallSimulator
from tests.replay.harm_checker import ClusterHarmChecker
from tests.replay.model_steps import ModelStep
from tests.replay.stepped_simulator import MAX_ROUNDS, Turn

TICK_S = 60.0
"""One tick of the model. Steps take no time there, so a tick is much longer than a round."""
ROUND_S = 4.0
SILENCE_S = 4 * ROUND_S
"""After this time, a master presumes a silent node lost."""
HARDWARE_S = 8.0
"""The hardware's timeout. A long one saves the simulator many feedings."""


def make_timing(reset_ticks: int, lock_ticks: int) -> Timing:
    """Return the timing whose reset and expiry come these ticks after a renewal, even if that is unsafe."""
    timing = Timing(round_s=ROUND_S, hardware_s=HARDWARE_S, monitor_s=TICK_S, isolation_s=lock_ticks * TICK_S)
    watchdog_s = reset_ticks * TICK_S * (1 - 3 * timing.drift) - timing.reset_s
    timing = Timing.from_settings(timing.settings() | {"watchdog_s": watchdog_s, "lock_ttl_s": 0})
    force_setattr(timing, "lock_ttl_s", lock_ticks * TICK_S)
    return timing


def _choose_service_type(config: ModelConfig) -> str:
    is_live = config.has("live_migration")
    if config.has("outside_move"):
        return "guest:vm" if is_live else "guest:ct"
    return "vm:" if is_live else "ct:"


class ReplayedCluster(Operator):
    """The model's initial state: the services have records, and no daemon has taken a step."""

    sim: FaultyCallSimulator

    def __init__(self, config: ModelConfig, tables: Mapping[str, Table], *, has_interlock: bool) -> None:
        self.config = config
        self.hosts = [f"n{number + 1}" for number in range(config.nodes)]
        self.masters = [f"m{number + 1}" for number in range(config.managers)]
        self.sids = [f"{_choose_service_type(config)}{number + 1}" for number in range(config.services)]
        timing = make_timing(config.watchdog + config.reset, config.lock)
        sim = FaultyCallSimulator([*self.hosts, *self.masters], timing, tables)
        super().__init__(sim)
        sim.checker = self.checker = ClusterHarmChecker(sim)
        sim.extends_leases = config.has("lease_extension")
        sim.fence_devices.behaviours = ("works",)
        sim.bystanders = {f"{name}/crm" for name in self.hosts}
        sim.free = sim.bystanders | {f"{name}/lrm" for name in self.masters}
        sim.start_cluster({}, **self._make_settings())
        self._add_services()
        if has_interlock:
            sim.write(OWNERS, dump(Owners([], {})))
        if not config.fault_episodes:  # there, a paused LRM is no fault
            for node in sim.nodes.values():
                sim.disturb(node, float("inf"))
        self._let_standbys_read([f"{name}/crm" for name in self.masters], 1.5 * ROUND_S)

    def _let_standbys_read(self, crms: Collection[str], duration_s: float) -> None:
        """Let these CRMs run as bystanders, and then wait at the beginning of a round."""
        sim = self.sim
        sim.bystanders.update(crms)
        sim.free.update(crms)
        sim.release_waiting()
        sim.run(duration_s)
        sim.free.difference_update(crms)
        for crm in crms:
            sim.take_turn(Turn(crm, lambda *_: False, rounds=MAX_ROUNDS))
        sim.bystanders.difference_update(crms)

    def let_masters_read(self) -> None:
        """Let each CRM without a plan read. It counts a node's silence and a lock's lifetime only from a read."""

        def has_read(_: SimProcess, fired: RowFired) -> bool:
            return QUORATE.name in fired.facts

        for name in self.masters:
            crm = self.sim.nodes[name].daemons["crm"]
            if crm.machine.state == "standby":
                self._let_standbys_read([crm.actor], ROUND_S)
            elif crm.machine.public_state == "master" and crm.actor not in self.sim.plans:
                self.sim.take_turn(Turn(crm.actor, has_read))
                self._lose_plan(crm.actor)

    def _lose_plan(self, crm: str) -> None:
        """Lose the write of what the master has just decided, which the counterexample does not have at this point."""
        if crm in self.sim.plans:
            with self.sim.giving_outcome("lost"):
                self.sim.take_turn(Turn(crm, lambda *_: True))

    def _make_settings(self) -> dict[str, JSON]:
        settings: dict[str, JSON] = {}
        if self.config.policy != ANY_POLICY:
            settings["shutdown_policy"] = self.config.policy
        if not self.config.defects:
            settings["hang_limit_s"] = 0
        if self.config.has("power_fencing"):
            settings["fencing"] = fencing_setting(self.hosts)
        return settings

    def _add_services(self) -> None:
        home = self.hosts[0]
        state = "started" if self.config.services_running else "new"
        records = {sid: ServiceRecord(state, home, str(number)) for number, sid in enumerate(self.sids, 1)}
        nodes = dict.fromkeys(self.sim.nodes, "online" if self.config.services_running else "unknown")
        for sid in self.sids:
            self.configure(sid, Resource(home, if_isolated="kill"))
            if sid.startswith("guest:"):
                self.sim.services.owners[sid] = home
        self.allow_nodes(self.hosts)
        self.sim.write(STATUS, dump(Status(nodes=nodes, services=records, last_request_id=len(records))))

    def allow_nodes(self, names: Iterable[str], preferred: str = "") -> None:
        """Let placement choose only among these nodes."""
        priorities = dict.fromkeys(names, 1)
        if preferred:
            priorities[preferred] = 2
        self.sim.write(RULES, dump({"nodes": NodeAffinity(self.sids, priorities, strict=True)}))

    def silence(self, name: str) -> None:
        """Pause the node's bystander for good, and wait until a master would presume the node lost."""
        self.sim.free.discard(f"{name}/crm")
        self.make_unreachable(name)
        self.let_masters_read()
        self.sim.run(SILENCE_S)

    def make_unreachable(self, name: str) -> None:
        """Let no message of another node reach this one."""
        for node in self.sim.nodes.values():
            node.unreachable_peers.add(name)

    def get_sid(self, step: ModelStep) -> str:
        return self.sids[step.parameters.get("s", 0)]

    def find_node(self, step: ModelStep) -> Node:
        """Return the node that the step names, or else that of its service."""
        if "n" in step.parameters:
            return self.sim.nodes[self.hosts[step.parameters["n"]]]
        return self.sim.nodes[self.records.get(self.get_sid(step), {}).get("node", self.hosts[0])]

    def get_destination(self, step: ModelStep) -> str:
        """Return the node to which the step moves its service."""
        return self.hosts[step.parameters.get("d", -1)]

    def name_actor(self, step: ModelStep) -> str:
        """Return the process that fires the step's row."""
        if step.table == "crm":
            return f"{self.masters[step.parameters['m']]}/crm"
        node = self.find_node(step).name
        return f"{node}/worker/{self.get_sid(step)}" if step.table == "worker" else f"{node}/{step.table}"

    def release_all(self) -> None:
        """Let the model's daemons and all workers run without turns."""
        self.sim.free |= {f"{name}/lrm" for name in self.sim.nodes} | {f"{name}/crm" for name in self.masters}
        self.release_workers()

    def release_workers(self) -> None:
        self.sim.holds_workers = False
        self.sim.held_workers.clear()
        self.sim.release_waiting()
