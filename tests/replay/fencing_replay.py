"""Replay the counterexamples of the chosen fencing's model in a cluster of three, whose daemons run without turns.

That model lets any fact that it does not follow have any value, so its rows are no schedule. Its events become faults,
and a row that takes a command to move the service becomes that command.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.resources import Resource
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.table import Table
from hacore.interlock.locks import Lock
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.part_faults import ANY
from tests.replay.harm_checker import RecordingChecker
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import TURN_S, SteppedSimulator

SID = "ct:1"
HOME = "n1"
OTHER = "n2"
MASTER = "m1"
TIMING = Timing(outage_s=4.0)
"""It has time between a late heartbeat and the loss of a node."""


class _FencingChecker(RecordingChecker):
    def on_commit(self, process: SimProcess | None, writes: Mapping[str, JSON], lock: JSON, token: Lock | None) -> None:
        super().on_commit(process, writes, lock, token)
        if STATUS not in writes:
            return
        live = self.sim.list_networked()
        for name in live:
            if writes[STATUS].get("nodes", {}).get(name) == "fence":
                self._check_fencing(name, len(live) - 1)

    def _check_fencing(self, name: str, other_votes: int) -> None:
        if 2 * other_votes <= len(self.nodes):
            self.fail(properties.FENCING_KEEPS_QUORUM, f"{name} is fenced, although the store needs its vote")
        services = self.sim.services
        if not (SID in services.stuck and services.driver_calls["stop", name, SID, SID]):
            self.fail(properties.NO_NEEDLESS_FENCING, f"{name} is fenced, although no stop has failed there")


class _ThreeNodes(Operator):
    sim: SteppedSimulator

    def __init__(self, tables: Mapping[str, Table]) -> None:
        sim = SteppedSimulator([HOME, OTHER, MASTER], TIMING, tables)
        super().__init__(sim)
        sim.checker = _FencingChecker(sim)
        sim.needs_majority = True
        sim.free = {f"{MASTER}/crm", *(f"{name}/lrm" for name in sim.nodes)}
        sim.start_cluster({})
        self.configure(SID, Resource(HOME, fence_if_stuck=True))
        sim.run(TURN_S)

    def inject(self, event: str) -> None:
        sim = self.sim
        sim.log("replay", event)
        sim.faults.append(event)
        match event:
            case "another_node_fails_or_is_fenced":
                sim.power_off(OTHER)
                sim.run(TURN_S)
            case "the_node_is_lost":
                sim.power_off(HOME)
            case "the_heartbeat_of_the_node_is_late":
                lrm = sim.nodes[HOME].daemons["lrm"]
                sim.pause(lrm, (TIMING.offline_s + TIMING.offline_delay_s) / 2)
            case "the_node_cannot_stop_or_move_the_service":
                sim.services.stuck.add(SID)
            case "the_node_gives_another_answer":  # to a restart, whose stop fails
                sim.services.stuck.add(SID)
                self.configure(SID, replace(self.resources[SID], version=1, restart_version=1))
            case "the_node_cannot_determine_whether_the_service_runs":
                sim.services.faults.operations[HOME, SID, ANY, "monitor"] = "fails"


class FencingReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        cluster = _ThreeNodes(tables)
        for step in self.steps:
            if step.event:
                cluster.inject(step.event)
        if any(step.row == "service.started.relocate" for step in self.steps):
            cluster.give_command(f"relocate {SID} {MASTER}")
        cluster.sim.run(TIMING.failover_s + TURN_S, lambda: bool(cluster.sim.checker.harms))
        return cluster.sim.get_history()
