"""Replay the counterexamples of the power table's model with a real master and the simulator's fence devices.

The master runs only in the model's rounds, and while it fences the machine. The service's start on the other node
hangs until a round switches the machine on, so the failover is not done before.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, SETTINGS
from hacore.core.documents.generation import GENERATION_KEY
from hacore.core.documents.node_reports import BOOT_STARTERS_REPORT
from hacore.core.documents.power_cuts import PowerCut, power_cut_key
from hacore.core.manager.power_steps import POWER_ON_INTERVAL_S
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.properties import PropertyDeclaration
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.round_requests import WallClock
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import power_table
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.node_state import Node
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator_core import SimulatorCore
from tests.replay.harm_checker import RecordingChecker
from tests.replay.model_steps import ModelStep
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import TURN_S, SteppedSimulator, Turn

SID = "ct:1"
VICTIM = "n1"
MASTER = "m1"
_CRM = f"{MASTER}/crm"
_UNFINISHED_FAILOVER = "services_have_yet_to_start_elsewhere"
_OBSTACLES = {
    "another_starter_is_found": properties.NO_RISKY_POWER_ON,
    "cluster_is_paused": properties.NO_RISKY_POWER_ON,
    _UNFINISHED_FAILOVER: properties.NO_RISKY_POWER_ON,
    "node_is_removed": properties.OLD_MACHINE_STAYS_OFF,
    "store_is_recovered_without_the_node": properties.OLD_MACHINE_STAYS_OFF,
    "power_on_is_set_to_false": properties.NO_UNWANTED_POWER_ON,
}
"""By event: the property that a power-on then violates."""


class _PowerOnChecker(RecordingChecker):
    """Compares each request to a fence device with what has happened to the machine."""

    def __init__(self, sim: SimulatorCore) -> None:
        super().__init__(sim)
        self.objections: dict[PropertyDeclaration, str] = {}
        """The events that forbid a power-on, by the property that says so."""

    def on_power_cut(self, node: Node, *, was_on: bool) -> None:
        if was_on:
            self.objections.pop(properties.ONE_POWER_ON_PER_CUT, None)

    def on_power_on(self, node: Node) -> None:
        for violated, event in self.objections.items():
            self.fail(violated, f"{node.name} is switched on after {event}")
        self.objections[properties.ONE_POWER_ON_PER_CUT] = "an earlier power-on"
        self.objections[properties.ONE_POWER_ON_PER_DAY] = "a power-on of the same day"


class _FencedCluster(Operator):
    sim: SteppedSimulator

    def __init__(self, tables: Mapping[str, Table]) -> None:
        sim = SteppedSimulator([VICTIM, MASTER], Timing(), tables)
        super().__init__(sim)
        sim.checker = self.checker = _PowerOnChecker(sim)
        sim.fence_devices.behaviours = ("works",)
        sim.handlers[WallClock] = lambda *_: sim.now + self.days * POWER_ON_INTERVAL_S
        self.days = 0
        self.victim = sim.nodes[VICTIM]
        self.settings = {"fencing": fencing_setting([VICTIM]), "power_on": True, "hang_limit_s": 0}
        self.due_obstacles: list[str] = []
        """Those that begin with the next round. Any earlier, they would also keep the master from the power cut."""
        sim.free = {f"{name}/lrm" for name in sim.nodes}
        sim.start_cluster({SID: VICTIM}, **self.settings)
        self._run_master()

    def _run_master(self) -> None:
        self.sim.free.add(_CRM)
        self.sim.release_waiting()
        self.sim.run(2 * TURN_S)
        self.sim.free.discard(_CRM)

    def perform(self, event: str, *, switches_on: bool) -> None:
        """``switches_on``: whether the rows that follow this event in the model switch the machine on."""
        self.sim.log("replay", event)
        self.sim.faults.append(event)
        match event:
            case "master_begins_a_round":
                self._run_round(switches_on=switches_on)
            case "operator_confirms_that_the_machine_is_off":
                self.checker.objections[properties.OPERATOR_KEEPS_OFF] = event
                self.confirm_off(VICTIM)
                self._run_round(switches_on=switches_on)
            case "operator_fences_the_machine_from_its_peer":
                self.checker.objections[properties.OPERATOR_KEEPS_OFF] = event
                self.sim.power_off(VICTIM, "fencing device")
                self.sim.write(power_cut_key(VICTIM), dump(PowerCut(MASTER, self.sim.now, 1, is_commanded=True)))
            case "hacore_cuts_the_power":
                self._let_master_cut_power()
            case "node_goes_offline":
                self.sim.cut(VICTIM)
            case "machine_gets_power":
                self.checker.objections.pop(properties.OPERATOR_KEEPS_OFF, None)
                self.sim.boot(VICTIM)
            case "node_writes_a_heartbeat":
                self.checker.objections[properties.ONE_POWER_ON_PER_CUT] = event
                self.sim.heal(VICTIM)
                self.sim.run(TURN_S)
            case "a_day_passes":
                self.checker.objections.pop(properties.ONE_POWER_ON_PER_DAY, None)
                self.days += 1
            case obstacle if obstacle in _OBSTACLES:
                self.due_obstacles.append(obstacle)

    def _let_master_cut_power(self) -> None:
        sim = self.sim
        if SID not in self.victim.running:  # a master fences only a node with a service
            sim.heal(VICTIM)
            self._run_master()
            self.give_command(f"relocate {SID} {VICTIM}")
            self._run_master()
        sim.nodes[MASTER].hanging.add(SID)
        sim.cut(VICTIM)
        sim.take_turn(Turn(_CRM, lambda _, fired: fired.row == "crm.master.power_off", 2 * TURN_S))
        self.sim.run(TURN_S)

    def _run_round(self, *, switches_on: bool) -> None:
        for obstacle in self.due_obstacles:
            self.checker.objections[_OBSTACLES[obstacle]] = obstacle
            self._begin_obstacle(obstacle)
        self.due_obstacles.clear()
        if switches_on and _UNFINISHED_FAILOVER not in self.checker.objections.values():
            self.sim.nodes[MASTER].hanging.discard(SID)
        self._run_master()

    def _begin_obstacle(self, event: str) -> None:
        match event:
            case "another_starter_is_found":
                starters = {SID: Reason(Cause.OTHER, SID, "fstab mounts its disk")}
                self.sim.write(BOOT_STARTERS_REPORT.key(VICTIM), dump(starters))
            case "cluster_is_paused":
                self.give_command("shutdown-cluster")
            case "node_is_removed":
                self.sim.write(MEMBERS, [MASTER])
            case "store_is_recovered_without_the_node":
                self.sim.write(GENERATION_KEY, {})
            case "power_on_is_set_to_false":
                self.sim.write(SETTINGS, {**self.settings, "power_on": False})


class PowerReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        cluster = _FencedCluster(tables)
        for number, step in enumerate(self.steps):
            if step.event:
                cluster.perform(step.event, switches_on=self._switches_on(self.steps[number + 1 :]))
        return cluster.sim.get_history()

    def _switches_on(self, later: Sequence[ModelStep]) -> bool:
        for step in later:
            if step.event:
                break
            if power_table.RECORD_POWER_ON in self.wrong_tables["power"].by_id[step.row].do:
                return True
        return False
