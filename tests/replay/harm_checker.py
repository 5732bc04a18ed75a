"""Observe harm in the simulated world: running services, pending writes, watchdogs and the stored records.

The simulator's own checker stops at the first violation, and checks some properties only by their consequences. This
one records all violations, and adds the observations that the other properties of the model need. It never reads the
model's state.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from math import inf

from hacore.core.documents.document_keys import STATUS
from hacore.core.protocol import properties
from hacore.core.protocol.job_requests import Job, Purpose
from hacore.core.protocol.properties import PropertyDeclaration
from hacore.core.protocol.requests import JSON
from hacore.interlock.locks import Lock, agent_lock_key
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator_core import SimulatorCore
from hacore_lab.sim.state_checker import SafetyChecker

NO_WRITE_LEFT_BEHIND = PropertyDeclaration("NoWriteLeftBehind", properties.NO_LATE_WRITE.sentence)
"""NoLateWrite as the models state it. Under that name, the simulator waits until the service starts on another node."""
_STATES_WITHOUT_INSTANCE = frozenset({"stopped", "request_start", "recovery"})
"""From these states, a master may assign a service to any node."""
_OBSERVED_AS = {
    properties.NODE_GUARDED.name: (properties.SERVICES_GUARDED.name, properties.WORKERS_ARMED.name),
    properties.NO_LATE_WRITE.name: (properties.NO_LATE_WRITE.name, NO_WRITE_LEFT_BEHIND.name),
}


def is_observed(violated: str, harms: Container[str]) -> bool:
    """Whether the harms include the violation of a model's property. The simulator has other names for some."""
    return any(name in harms for name in _OBSERVED_AS.get(violated, (violated,)))


class RecordingChecker(SafetyChecker):
    """Records the first violation of each property, and lets the run continue."""

    def __init__(self, sim: SimulatorCore) -> None:
        super().__init__(sim)
        self.harms: dict[str, str] = {}
        """By property: what was observed."""

    def fail(self, broken: PropertyDeclaration, text: str) -> None:
        if broken.name not in self.harms and broken not in self.disabled_properties:
            self.sim.log("", f"VIOLATION {broken.name}: {text}")
            self.harms[broken.name] = text


class ClusterHarmChecker(RecordingChecker):
    """Also compares each service's record with the nodes on which the service runs, or has writes left."""

    def __init__(self, sim: SimulatorCore) -> None:
        super().__init__(sim)
        self.unmanaged: set[tuple[str, str]] = set()
        """Nodes, each with a service that was started there without hacore, and that its record need not name."""
        self._fenced_on: dict[str, str] = {}
        """By service: the node on which it was in the state fence, unless it has been assigned to that node again."""

    def on_service_running(self, node: Node, sid: str) -> None:
        super().on_service_running(node, sid)
        self._check_records()

    def on_commit(self, process: SimProcess | None, writes: Mapping[str, JSON], lock: JSON, token: Lock | None) -> None:
        super().on_commit(process, writes, lock, token)
        if STATUS in writes:
            self._check_records()
        is_fencing = process and process.kind == "crm" and any(key.startswith(agent_lock_key("")) for key in writes)
        if is_fencing and token and lock.get("token") != token.token:
            self.fail(properties.ONE_MASTER, f"{process} takes a node's lock with token {token.token}")

    def on_watchdog_closed(self, node: Node) -> None:
        super().on_watchdog_closed(node)
        for worker in node.workers:
            self._check_worker_is_armed(node, worker.machine.job)

    def on_worker_spawned(self, lrm: SimProcess, job: Job) -> None:
        super().on_worker_spawned(lrm, job)
        self._check_worker_is_armed(lrm.node, job)

    def on_service_action(self, node: Node, sid: str, action: str) -> None:
        super().on_service_action(node, sid, action)
        record = self.read_records().get(sid, {})
        requests = {worker.machine.job.request_id for worker in node.workers}
        if record.get("state") in properties.UNTOUCHED_STATES and record["request_id"] in requests:
            self.fail(properties.UNTOUCHED_STATES[record["state"]], f"{sid}: {action} on {node.name}")

    def on_reset(self, node: Node) -> None:
        """Unlike the simulator, accept no decision of a daemon as the cause."""
        if node.disturbed_s == -inf:
            self.fail(properties.NO_NEEDLESS_RESET, f"{node.name} is reset, although it has had no fault")

    def _check_worker_is_armed(self, node: Node, job: Job) -> None:
        if not node.armed and job.purpose is not Purpose.SHUTDOWN:
            self.fail(properties.WORKERS_ARMED, f"{node.name} has a worker for {job.sid}, and is not guarded")

    def _check_records(self) -> None:
        for sid, record in self.read_records().items():
            if record["state"] == "fence":
                self._fenced_on[sid] = record["node"]
            elif self._fenced_on.get(sid) == record["node"]:
                del self._fenced_on[sid]
            for node in self.nodes.values():
                self._check_place(node, sid, record)
                self._check_writes(node, sid, record)

    def _check_place(self, node: Node, sid: str, record: JSON) -> None:
        if record["node"] == node.name:
            self.unmanaged.discard((node.name, sid))
        if sid not in node.running or (node.name, sid) in self.unmanaged or record.get("handed_over"):
            return
        has_left_fenced_node = self._fenced_on.get(sid) == node.name != record["node"]
        if record["state"] == "recovery" or has_left_fenced_node:
            self.fail(properties.FENCE_BEFORE_RECOVER, f"{sid} is recovered, but runs on {node.name}")
        if node.name not in {record["node"], record.get("target")}:
            self.fail(properties.ONE_PLACE, f"{sid} runs on {node.name}, but its record names {record['node']}")
            if not node.armed:
                self.fail(properties.SERVICES_GUARDED, f"{sid} runs on {node.name}, which is not guarded")

    def has_writes(self, node: Node, sid: str) -> bool:
        """Whether an instance that has ended on the node has left writes."""
        return sid in node.pending_writes | self.sim.services.cached_writes[node.name]

    def _check_writes(self, node: Node, sid: str, record: JSON) -> None:
        may_start_elsewhere = record["node"] != node.name or record["state"] in _STATES_WITHOUT_INSTANCE
        if self.has_writes(node, sid) and may_start_elsewhere:
            text = f"a write of {sid} is pending on {node.name}, but it is {record['state']} on {record['node']}"
            self.fail(NO_WRITE_LEFT_BEHIND, text)
