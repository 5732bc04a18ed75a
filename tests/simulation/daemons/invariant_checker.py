"""Check the invariants of the proof in a simulated run."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from math import inf

from hacore.core.documents.document_keys import STATUS, lrm_key
from hacore.core.documents.lrm_status import RELEASE_MODES
from hacore.core.protocol import properties
from hacore.core.protocol.job_requests import Purpose
from hacore.core.protocol.requests import JSON
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator_core import SimulatorCore
from hacore_lab.sim.state_checker import SafetyChecker

NOT_RUNNING_STATES = frozenset({"stopped", "request_start", "recovery"})
"""States of services that run on no node."""


class InvariantChecker(SafetyChecker):
    """Checks the safety properties and the invariants.

    An invariant fails where a bug begins; the safety property that depends on it is broken only if more coincides. They
    are checked where faults are targeted at a row (:mod:`tests.simulation.daemons.targeted_faults`), together with all
    safety properties. Each is declared in :mod:`hacore.core.protocol.properties`, and the proof is in
    :mod:`model_check.proof.invariants`.
    """

    def __init__(self, sim: SimulatorCore) -> None:
        super().__init__(sim)
        self._deadlines_s: defaultdict[str, float] = defaultdict(float)
        """The deadline that a node's multiplexer accepted last. All times are without skipped time."""
        self._lock_written_s: defaultdict[str, float] = defaultdict(float)
        """When a node's lock was last written."""
        self._agreed_s: defaultdict[tuple[str, str], float] = defaultdict(float)
        """By node and peer: when the peer's CRM collected the last request of that node to which it has agreed."""
        self._resets_s: dict[tuple[str, int], float] = {}
        """By node and boot: the latest time of a reset for the last deadline that has guarded a service."""

    def on_service_running(self, node: Node, sid: str) -> None:
        super().on_service_running(node, sid)
        self._check_placement()

    def on_service_action(self, node: Node, sid: str, action: str) -> None:
        """Except for a frozen service: a killed LRM has left its command, which the next LRM or a reset ends."""
        super().on_service_action(node, sid, action)
        record = self.read_records().get(sid)
        if record is None or (record["state"], record["node"]) != ("freeze", node.name):
            self._check_shield(node, f"{sid}: {action}")

    def on_deadline_accepted(self, node: Node, deadline_s: float) -> None:
        self._deadlines_s[node.name] = self.sim.unskipped_s + (deadline_s - self.sim.read_clock(node)) / node.clock_rate
        self._check_shields(node)

    def on_lease_agreed(self, crm: SimProcess, node: Node) -> None:
        self._agreed_s[node.name, crm.node.name] = crm.collected_s

    def _lease_start_s(self, node: Node, lock: Lock) -> float:
        """Return the earliest time from which a CRM may count the lifetime of the stored lock."""
        extended_s = min((self._agreed_s[node.name, peer] for peer in lock.peers), default=0.0)
        written_s = self._lock_written_s[node.name]
        return min(max(written_s, extended_s), written_s + (lock.grace_s or inf) * (1 - self.sim.timing.drift))

    def _check_shields(self, node: Node) -> None:
        if left := self.find_guarded_services(node):
            self._check_shield(node, f"{left} must be guarded")

    def _check_shield(self, node: Node, what: str) -> None:
        timing, lock = self.sim.timing, Lock.from_document(self.sim.store[agent_lock_key(node.name)])
        reset_s = self._deadlines_s[node.name] - self._lease_start_s(node, lock) + timing.reset_s
        self._resets_s[node.name, node.boot_number] = self._deadlines_s[node.name] + timing.reset_s
        free_s = timing.lock_ttl_s * (1 - timing.drift)
        if lock.owner != node.name:
            self.fail(properties.RESET_BEFORE_TAKEOVER, f"{what} on {node.name}, whose lock is owned by '{lock.owner}'")
        if reset_s > free_s:
            when = f"is reset {reset_s:.3f} s after its lease began, which others may end after {free_s:.3f} s"
            self.fail(properties.RESET_BEFORE_TAKEOVER, f"{what} on {node.name}, which {when}")

    def _check_takeover(self, node: Node, owner: str) -> None:
        """Fail if a lock is taken for fencing before the time of the reset."""
        # A master must wait for the time of the reset even if the LRM has killed its services, which can fail.
        if owner != node.name:
            early_s = self._resets_s.pop((node.name, node.boot_number), 0.0) - self.sim.unskipped_s
            if owner == FENCING_OWNER and node.powered and early_s > 0:
                text = f"the lock of {node.name} is taken {early_s:.3f} s before its watchdog must have reset it"
                self.fail(properties.RESET_BEFORE_TAKEOVER, text)

    def on_watchdog_closed(self, node: Node) -> None:
        published, records = self.sim.store[lrm_key(node.name)].value or {}, self.read_records()
        requested = published.get("generation", 0) if published.get("mode") in RELEASE_MODES else None
        guarded = Lock.from_document(self.sim.store[agent_lock_key(node.name)]).owner == node.name
        released = sorted(node.running & records.keys()) if guarded else []
        for sid in released:
            if records[sid]["state"] == "freeze" and records[sid].get("generation", 0) != requested:
                self.fail(
                    properties.FREEZE_ANSWERS_RELEASE,
                    f"{node.name} releases {sid}, which was frozen for an earlier request of its LRM",
                )
        super().on_watchdog_closed(node)

    def check_guarded(self) -> None:
        super().check_guarded()
        for node in self.sim.nodes.values():
            if node.armed:
                continue
            for job in (worker.machine.job for worker in node.workers):
                if job.purpose is not Purpose.SHUTDOWN:
                    self.fail(properties.WORKERS_ARMED, f"{job.sid} has a worker on {node.name}, which is not guarded")

    def on_commit(self, process: SimProcess | None, writes: Mapping[str, JSON], lock: JSON, token: Lock | None) -> None:
        super().on_commit(process, writes, lock, token)
        for name, node in self.sim.nodes.items():
            if agent_lock_key(name) in writes:
                self._lock_written_s[name] = self.sim.unskipped_s
                self._check_takeover(node, writes[agent_lock_key(name)]["owner"])
                if not writes[agent_lock_key(name)]["owner"] and (left := self.find_guarded_services(node)):
                    self.fail(
                        properties.FREE_LOCK_GUARDS_NOTHING,
                        f"{name} has a free lock, but runs {left}",
                    )
                if process and process.kind == "crm" and token and (lock or {}).get("token") != token.token:
                    self.fail(
                        properties.NO_STALE_WRITE, f"{process} writes the lock of {name} with token {token.token}"
                    )
        if STATUS in writes:
            self._check_placement()
            for node in self.sim.nodes.values():
                self._check_shields(node)

    def _check_placement(self) -> None:
        records = self.read_records()
        for sid, record in records.items():
            if record["state"] == "freeze" and record.get("target"):
                self.fail(properties.FROZEN_STAYS, f"{sid} is frozen, and about to move to {record['target']}")
        for node in self.sim.nodes.values():
            for sid in sorted(node.running & records.keys()):
                state, home = records[sid]["state"], records[sid]["node"]
                if node.name not in {home, records[sid].get("target")} and state != "new":
                    self.fail(properties.ONE_PLACE, f"{sid} ({state}) runs on {node.name}, and belongs on {home}")
                if state in NOT_RUNNING_STATES:
                    self.fail(properties.STOPPED_RUNS_NOWHERE, f"{sid} ({state}) runs on {node.name}")
