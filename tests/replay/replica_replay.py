"""Replay the counterexamples of the replicas' model with real runs of the table, on the simulator's mirror."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.daemons.replica_runs import ReplicaRun
from hacore.core.documents.replica_records import record_key
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import replica_table
from hacore_lab.sim.mirror import Mirror, Replica
from hacore_lab.sim.node_state import SimProcess
from tests.replay.model_steps import ModelStep
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import SteppedMachine, SteppedSimulator, Turn, name_actor

DATA = "mirror:data"
SID = "disk:data"
_PURPOSES = {"start_begins": replica_table.FOR_START, "claim_begins": replica_table.FOR_CLAIM, "check_begins": None}


class _SteppedRun(SteppedMachine, ReplicaRun):
    pass


class _MirrorSimulator(SteppedSimulator):
    """Two nodes without daemons. Their devices change only by the events of the counterexample."""

    def __init__(self, tables: Mapping[str, Table]) -> None:
        super().__init__(["n1", "n2"], Timing(), tables)
        self.daemon_factories.clear()
        self.runs: dict[int, tuple[SimProcess, ReplicaRun]] = {}
        """By their numbers in the model."""
        self.mirror = self.mirrors[DATA] = Mirror(DATA)
        self.mirror.replicas = {name: Replica(self.mirror, node) for name, node in self.nodes.items()}
        for name in self.nodes:
            self.boot(name)
        self.mirror.update_link()

    def perform(self, step: ModelStep) -> None:
        self.log("replay", step)
        replica = self.mirror.replicas[f"n{step.parameters.get('n', 0) + 1}"]
        if step.row:
            self._take_step(step)
        elif step.event in _PURPOSES:
            run = _SteppedRun(replica.node.name, DATA, _PURPOSES[step.event], self.tables)
            self.runs[step.parameters["p"]] = self._run_table(replica.node, DATA, run.run(), None), run
            self.run(1.0)
        elif self._inject_fault(step.event, replica):
            self.faults.append(step.event)
        else:
            self._change_device(step, replica)
        self.checker.on_mirror_changed(self.mirror)

    def _take_step(self, step: ModelStep) -> None:
        """Let the run fire one row, with the store as the step needs it."""
        process, _ = self.runs[step.parameters["p"]]
        node = process.node
        node.store_refuses = step.outcome == "refused" or step.row == "replica.begin.unread"
        node.loses_answers = step.outcome == "unanswered"
        if process.alive and (node.store_refuses or node.loses_answers):
            self.faults.append(f"the store fails at {step.row}")
        self.take_turn(Turn(name_actor(process), lambda *_: True))
        node.store_refuses = node.loses_answers = False

    def _is_granted(self, step: ModelStep) -> bool:
        process, run = self.runs[step.parameters["p"]]
        self.take_turn(Turn(name_actor(process), lambda *_: False))
        return run.state == "done"

    def _change_device(self, step: ModelStep, replica: Replica) -> None:
        """Do what a device does on a granted run, or by itself."""
        node = replica.node
        match step.event:
            case "node_is_promoted" if self._is_granted(step) and replica.can_promote:
                self.checker.on_promotion(replica)
                node.instances[SID] = DATA
                node.running.add(SID)
            case "device_gets_claim" if self._is_granted(step):
                replica.is_alone = True
            case "node_is_demoted" if replica.is_primary:
                node.running.discard(SID)
            case "write_is_confirmed_alone" if replica.is_primary and replica.is_alone:
                replica.write()
            case "device_notices_link" if not self.mirror.is_connected:
                replica.connected_boot = 0
            case "peer_leaves_in_order" if replica.is_primary:
                self._cut_link()
                replica.peer.is_up_to_date = False
                replica.is_alone = True

    def _cut_link(self) -> None:
        self.mirror.is_cut = True
        self.mirror.update_link()

    def _inject_fault(self, event: str, replica: Replica) -> bool:
        mirror = self.mirror
        match event:
            case "node_crashes_and_boots":  # its runs stand for transactions that are on their way
                replica.node.running.clear()
                replica.connected_boot = 0
                self._cut_link()
            case "node_connects_without_disk":
                is_peer_up_to_date = replica.peer.is_up_to_date
                mirror.is_cut = False
                mirror.update_link()
                replica.is_up_to_date = False
                replica.peer.is_up_to_date = is_peer_up_to_date  # without the other disk, it cannot find that it lags
            case "disk_fails":
                replica.is_up_to_date = False
            case "operator_accepts_loss":  # from now on, the writes of this replica are the confirmed ones
                mirror.confirmed += 1
                replica.version = mirror.confirmed
                replica.is_up_to_date = True
                self.write(record_key(DATA), {"current": [replica.node.name]})
            case _:
                return False
        return True


class ReplicaReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        sim = _MirrorSimulator(tables)
        for step in self.steps:
            sim.perform(step)
        return sim.get_history()
