"""Replay the counterexamples of the gate's model on one node, whose daemons run without turns.

That model sets facts at will. Here each obstacle gets a real cause, and then the job becomes due.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck, StartOrder
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing, start_pause_s
from hacore.core.protocol.job_requests import Spawn
from hacore.core.protocol.requests import Request
from hacore.core.protocol.table import Table
from hacore.core.protocol.worker_requests import Migrate, Start
from hacore_lab.sim.cluster_state import list_parts
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.operators import Operator
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import TURN_S, SteppedSimulator

EARLIER_SID = "ct:0"
HERE = "n1"
ELSEWHERE = "n2"
CHECK = "mount"
RESTART_DELAY_S = 60.0
TIMING = Timing(monitor_s=1.0)
"""Checks and searches are frequent."""


class _GatedCluster(Operator):
    sim: SteppedSimulator

    def __init__(self, tables: Mapping[str, Table], sid: str) -> None:
        sim = SteppedSimulator([HERE, ELSEWHERE], TIMING, tables)
        super().__init__(sim)
        sim.free = {f"{name}/{kind}" for name in sim.nodes for kind in ("lrm", "crm")}
        sim.before_request = self._check_request
        self.node = sim.nodes[HERE]
        self.sid = sid
        self.obstacle = ""
        self.ends_s = 0.0
        """Until when the obstacle forbids a start."""
        self.failed_starts = 0
        sim.start_cluster({})
        self.configure(self.sid, Resource(HERE, "stopped", restart_delay_s=RESTART_DELAY_S, max_restart=5))
        sim.run(TURN_S)

    def run_with(self, obstacle: str, *, is_running: bool) -> None:
        sim = self.sim
        if is_running:
            self.request(self.sid, "started")
            sim.run(TURN_S)
        sim.log("replay", obstacle)
        sim.faults.append(obstacle)
        self.obstacle = obstacle
        self._cause(obstacle)
        self.request(self.sid, "started")
        sim.run(3 * TURN_S, lambda: bool(sim.checker.harms))

    def _cause(self, obstacle: str) -> None:
        sim = self.sim
        match obstacle:
            case "job_running":
                sim.services.hanging.add(self.sid)
            case "copy_stopping":
                self.configure(self.sid, Resource(ELSEWHERE, "stopped"))
                sim.services.hanging.add(self.sid)
                self.node.copies.add(self.sid)
                sim.run(TIMING.search_s + TURN_S, self._is_copy_stopping)
                self.configure(self.sid, Resource(HERE, "stopped"))
                sim.run(3 * TIMING.monitor_s)
            case "early_move":
                sim.free.discard(f"{ELSEWHERE}/lrm")
                self.give_command(f"migrate {self.sid} {ELSEWHERE}")
            case "crash_pause":
                self.ends_s = sim.now + RESTART_DELAY_S
                sim.services.crash(HERE, self.sid, list_parts(self.sid)[-1])
                sim.notify_exit(self.node, self.sid)
            case "awaits_earlier":
                self.ends_s = float("inf")
                sim.services.failing.add(EARLIER_SID)
                self.configure(EARLIER_SID, Resource(ELSEWHERE))
                sim.write(RULES, dump({"order": StartOrder([self.sid], [EARLIER_SID])}))
            case "retry_pause":
                sim.services.failing.add(self.sid)
            case "checks_failing":
                self.ends_s = float("inf")
                sim.services.check_outcomes |= {(name, CHECK): "failed" for name in sim.nodes}
                sim.write(RULES, dump({CHECK: NodeCheck([self.sid], CheckOfNode(command="true"))}))
                sim.run(TURN_S)

    def _is_copy_stopping(self) -> bool:
        return bool(self.node.daemons["lrm"].machine.services[self.sid].is_copy_stopping)

    def _check_request(self, process: SimProcess, request: Request[Any]) -> None:
        sim = self.sim
        if process.node is not self.node:
            return
        match request:
            case Spawn(job) if job.sid == self.sid:
                has_worker = any(worker.machine.job.sid == self.sid for worker in self.node.workers)
                if has_worker or (self.sid in self.node.copies and self._is_copy_stopping()):
                    sim.checker.fail(properties.ONE_JOB_PER_SERVICE, f"{self.sid} gets a job during {self.obstacle}")
            case Migrate() if not sim.nodes[request.target].armed:
                sim.checker.fail(
                    properties.NO_EARLY_MOVE, f"{self.sid} moves to {request.target}, which is not guarded"
                )
            case Start(sid) if sid == self.sid:
                if sim.now < self.ends_s:
                    sim.checker.fail(properties.NO_EARLY_START, f"{self.sid} is started during {self.obstacle}")
                if self.sid in sim.services.failing:
                    self.failed_starts += 1
                    self.ends_s = sim.now + start_pause_s(TIMING, self.failed_starts) / 2  # it counts from the round


class GateReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        events = [step.event for step in self.steps]
        [job] = [event.removesuffix("_is_due") for event in events if event.endswith("_is_due")]
        obstacle = next((event.removesuffix("_begins") for event in events if event.endswith("_begins")), job)
        # Only a guest moves while it runs, and only a group is repaired without a new request.
        cluster = _GatedCluster(tables, "group:1" if job == "repair" else "vm:1")
        cluster.run_with(obstacle, is_running=job != "start")
        return cluster.sim.get_history()
