"""Check the safety properties of :mod:`hacore.core.protocol.properties` after every simulated event that could break
one.

Details that the names do not express:

- ServicesGuarded: a service arrives at a node by a live move; its record names source and target. A guest that is
  registered with another node than its record's is exempt there, also from FenceBeforeRecover.
- FenceBeforeRecover: checked when a node's lock is taken as evidence that the node is fenced.
- OneMaster: a write of the manager status takes effect only for the owner of the manager lock with its present token,
  and a token belongs to one process.
- AckOnce: retries, probes of running services and the protection of stopped ones are excepted.
- FrozenUntouched, ErrorUntouched: checked for LRMs that have read the present status.
- NoNeedlessReset: in the last ``RESET_GRACE_S`` the LRM or the multiplexer was paused, or a service or a command could
  not be killed. A killed LRM or multiplexer justifies a reset only if it is not restarted, or together with a second
  kill or a failed call to the store; or if the multiplexer has opened the hardware and not yet saved its client.
  Faults of the network, the store or a CRM never do by themselves, unless a service needs a reset instead of a kill.
- NoLateWrite: checked when the service starts on another node.
- RunsWhereRecorded: the target of a live move needs no watchdog while the record still names the source. An instance
  is exempt once it has been left to operators and its record is forgotten, or once the store has lost writes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from hacore.core.daemons.local_service import is_retried
from hacore.core.documents.document_keys import OWNERS, RESOURCES, STATUS
from hacore.core.errors import HacoreError
from hacore.core.protocol.job_requests import Job, Outcome, Purpose
from hacore.core.protocol.properties import (
    ACK_ONCE,
    ACTIONS_GUARDED,
    CALM,
    CONVERGES,
    FENCE_BEFORE_RECOVER,
    NEVER_REFUSED,
    NO_LATE_WRITE,
    NO_NEEDLESS_RESET,
    NO_OUTDATED_PROMOTION,
    NO_SPLIT_BRAIN,
    ONE_MASTER,
    ONLY_COPIES_STOPPED,
    RUNS_WHERE_RECORDED,
    SERVICES_GUARDED,
    SINGLE_OWNER,
    STOP_EXCLUDES_WORKERS,
    UNTOUCHED_STATES,
    PropertyDeclaration,
)
from hacore.core.protocol.requests import JSON
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock
from hacore_lab.sim.mirror import Mirror, Replica
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator_core import SimulatorCore

RESET_GRACE_S = 30.0
"""A reset may be the result of a fault that ended up to this time before."""
MIN_POWER_ON_INTERVAL_S = 86_400.0 - 600.0
"""A day, less the time for which a master may be paused between its decision and its request."""


class ViolationError(AssertionError, HacoreError):
    """A safety property is violated; ``name`` is the property's."""

    def __init__(self, broken: PropertyDeclaration, text: str) -> None:
        super().__init__(f"{broken.name}: {text}")
        self.name = broken.name


class ConvergenceError(AssertionError, HacoreError):
    """After the last fault, the cluster did not converge; ``name`` is the violated liveness property's."""

    name = CONVERGES.name


class SafetyChecker:
    """Raises :class:`ViolationError` from the method for the event that broke a property."""

    disabled_properties: frozenset[PropertyDeclaration] = frozenset()
    """Properties that are not checked."""
    tolerated_faults = 1
    """How many killed daemons and failed calls to the store together must not cause a reset."""

    def __init__(self, sim: SimulatorCore) -> None:
        self.sim = sim
        self.nodes = sim.nodes
        self._masters: dict[int, SimProcess] = {}
        self._outcomes = defaultdict[SimProcess, dict[str, str]](dict)
        """By LRM and request id."""
        self._cut_nodes = set[str]()
        """Those that had power when a device was asked to cut it, since their last power-on."""
        self._powered_on_s: dict[str, float] = {}
        self._started = defaultdict[Node, set[str]](set)
        """The services that hacore has started on each node, or moved there, and that still ran at the last commit."""
        self.ran_before = set[Node]()
        """The nodes on which services ran before hacore did, until it has armed their watchdogs."""

    def fail(self, broken: PropertyDeclaration, text: str) -> None:
        if broken not in self.disabled_properties:
            self.sim.log("", f"VIOLATION {broken.name}: {text}")
            raise ViolationError(broken, f"{text} (at {self.sim.now:.3f} s, seed {self.sim.seed})")

    def on_power_cut(self, node: Node, *, was_on: bool) -> None:
        if was_on:
            self._cut_nodes.add(node.name)

    def on_power_on(self, node: Node) -> None:
        """Check that a master may ask the node's device for a power-on."""
        last_s = self._powered_on_s.get(node.name)
        if node.name not in self._cut_nodes:
            self.fail(CALM, f"{node.name} is switched on, although hacore has not switched it off")
        if last_s is not None and self.sim.now - last_s < MIN_POWER_ON_INTERVAL_S:
            self.fail(CALM, f"{node.name} is switched on twice within a day")
        self._cut_nodes.discard(node.name)
        self._powered_on_s[node.name] = self.sim.now

    def read_records(self) -> Mapping[str, Any]:
        services: Mapping[str, Any] = self.sim.store.get(STATUS).get("services", {})
        return services

    def _may_run_unguarded(self, node: Node, sid: str) -> bool:
        record = self.read_records().get(sid)
        if record is None:
            return True
        arrives = record["state"] in {"migrate", "fence"} and record.get("target") == node.name
        frozen = record["state"] == "freeze" and (record["node"] == node.name or record.get("handed_over", False))
        is_holder = self.sim.services.owners.get(sid) == node.name != record["node"]
        return bool(arrives or frozen or is_holder or record["state"] == "new")

    def find_guarded_services(self, node: Node) -> list[str]:
        """The services that run there and need a watchdog: they are neither frozen, new, arriving nor unmanaged."""
        return [sid for sid in sorted(node.running) if not self._may_run_unguarded(node, sid)]

    def on_service_running(self, node: Node, sid: str) -> None:
        others = [other for other in self.nodes.values() if other is not node]
        if owners := [other.name for other in others if sid in other.running or other.has_remains(sid)]:
            self.fail(SINGLE_OWNER, f"{sid} runs on {node.name} and on {', '.join(owners)}")
        cached = self.sim.services.cached_writes
        if writers := [other.name for other in others if sid in other.pending_writes | cached[other.name]]:
            self.fail(NO_LATE_WRITE, f"{sid} runs on {node.name}, and a write is pending on {writers[0]}")
        for other in self.nodes.values():
            for user in sorted(other.running - {sid}):
                if other.instances.get(user, user) == node.instances.get(sid, sid):
                    self.fail(SINGLE_OWNER, f"{sid} on {node.name} uses the device of {user} on {other.name}")
        self.check_guarded()

    def on_service_started(self, node: Node, sid: str) -> None:
        """Observe that hacore itself has started the service on the node, or has moved it there."""
        self.on_service_running(node, sid)
        self._started[node].add(sid)
        self._check_owner_record(node, sid)

    def _check_owner_records(self) -> None:
        for node, sids in self._started.items():
            for sid in sorted(sids & node.running):
                self._check_owner_record(node, sid)

    def _check_owner_record(self, node: Node, sid: str) -> None:
        match self.sim.store[OWNERS].value:
            case {"awaited": [], "services": dict(records)}:
                record = records.get(sid)
            case _:
                return
        if record is None and self._is_unmanaged(sid):
            self._started[node].discard(sid)
        elif record is None or node.name not in {record.get("node"), record.get("target")}:
            self.fail(RUNS_WHERE_RECORDED, f"{sid} runs on {node.name}, but its owner record is {record}")
        elif record["state"] == "guarded" and record["node"] == node.name and not node.armed:
            self.fail(RUNS_WHERE_RECORDED, f"{sid} has a guarded owner record on {node.name}, which is not guarded")

    def _is_unmanaged(self, sid: str) -> bool:
        match self.sim.store.get(RESOURCES):
            case dict(resources) if isinstance(resources.get(sid), dict):
                return bool(resources[sid].get("state") == "ignored")
        return True

    def on_refusal(self, daemon: SimProcess, request: str) -> None:
        self.fail(NEVER_REFUSED, f"the interlock of {daemon} refuses {request}")

    def on_service_action(self, node: Node, sid: str, action: str) -> None:
        if not node.armed:
            self.fail(ACTIONS_GUARDED, f"{sid}: {action} on {node.name}, which is not guarded")

    def on_copy_stop(self, node: Node, job: Job) -> None:
        sid = job.sid
        if any(worker.machine.job.sid == sid for worker in node.workers):
            self.fail(STOP_EXCLUDES_WORKERS, f"{sid} has a worker on {node.name} while its copy is stopped")
        if sid in node.running and not sid.startswith("guest:"):  # a guest has no other instance than its copy
            self.fail(ONLY_COPIES_STOPPED, f"{sid} is stopped on {node.name}, but is no copy")

    def on_only_instance_stopped(self, node: Node, job: Job) -> None:
        if not job.is_unwatched:
            self.fail(ONLY_COPIES_STOPPED, f"{job.sid} is stopped on {node.name}, but was not read to be stopped")

    def on_promotion(self, replica: Replica) -> None:
        mirror = replica.mirror
        if replica.version < mirror.confirmed:
            text = f"{replica.node.name} promotes {mirror.name} with {replica.version} of {mirror.confirmed} writes"
            self.fail(NO_OUTDATED_PROMOTION, text)

    def on_mirror_changed(self, mirror: Mirror) -> None:
        if all(replica.version < mirror.confirmed for replica in mirror.replicas.values()):
            self.fail(NO_SPLIT_BRAIN, f"no replica of {mirror.name} has all {mirror.confirmed} writes")

    def on_deadline_accepted(self, node: Node, deadline_s: float) -> None:
        """Observe that the node's multiplexer has accepted this deadline, on the node's clock."""

    def on_lease_agreed(self, crm: SimProcess, node: Node) -> None:
        """Observe that the CRM has sent its agreement to extend the node's lease."""

    def on_watchdog_closed(self, node: Node) -> None:
        """Observe that the node's watchdog is closed."""
        self.ran_before.discard(node)
        self.check_guarded()
        self._check_owner_records()

    def check_guarded(self) -> None:
        for node in self.nodes.values():
            if node.armed:
                self.ran_before.discard(node)
            elif node.running and node not in self.ran_before:
                for sid in self.find_guarded_services(node):
                    state = self.read_records()[sid]["state"]
                    self.fail(SERVICES_GUARDED, f"{sid} ({state}) runs on {node.name}, which is not guarded")

    def on_commit(self, process: SimProcess | None, writes: Mapping[str, JSON], lock: JSON, token: Lock | None) -> None:
        for key, value in writes.items():
            if key.startswith("lock/agent/") and value["owner"] == FENCING_OWNER:
                node = self.nodes.get(key.removeprefix("lock/agent/"))  # None if it has left the cluster
                if node and (left := self.find_guarded_services(node)):
                    self.fail(FENCE_BEFORE_RECOVER, f"{node.name} is considered fenced, but runs {', '.join(left)}")
        if STATUS in writes:
            if process and token and (lock.get("owner") != process.node.name or lock.get("token") != token.token):
                self.fail(ONE_MASTER, f"{process} writes as master with token {token.token}, the lock is {lock}")
            self.check_guarded()
        for host, sids in self._started.items():
            sids.intersection_update(host.running)
        if OWNERS in writes:
            self._check_owner_records()
        if process and process.kind == "crm" and MANAGER_LOCK_KEY in writes:
            written = writes[MANAGER_LOCK_KEY]
            if self._masters.setdefault(written["token"], process) is not process and written["owner"]:
                self.fail(ONE_MASTER, f"token {written['token']} is taken by two processes")

    def on_writes_lost(self) -> None:
        """Allow the tokens of the lost writes to be taken again, and the lost power-ons to be repeated."""
        self._masters.clear()
        self._powered_on_s.clear()
        self._started.clear()

    def on_worker_spawned(self, lrm: SimProcess, job: Job) -> None:
        state = self.read_records().get(job.sid, {}).get("state")
        is_current = self.sim.store[STATUS].revision <= lrm.machine.read_revision
        if is_current and state in UNTOUCHED_STATES and job.state != "error" and job.purpose is not Purpose.SHUTDOWN:
            self.fail(UNTOUCHED_STATES[state], f"{lrm} begins {job.state} with {job.sid}")
        protecting = job.state in {"watch", "stopped"} or job.purpose in {Purpose.SHUTDOWN, Purpose.UPKEEP}
        if not protecting and not is_retried(job.state, self._outcomes[lrm].get(job.request_id, "retry")):
            self.fail(ACK_ONCE, f"{lrm} executes request {job.request_id} of {job.sid} again ({job.state})")

    def on_outcome(self, lrm: SimProcess, outcome: Outcome) -> None:
        self.sim.log(lrm, f"outcome of {outcome.sid}, request {outcome.request_id}: {outcome.code}")
        self._outcomes[lrm][outcome.request_id] = outcome.code

    def on_workers_ended(self, lrm: SimProcess) -> None:
        """Allow the requests whose outcomes the LRM has discarded unpublished to be executed again."""
        self._outcomes[lrm].clear()

    def on_reset(self, node: Node) -> None:
        since_s = self.sim.now - RESET_GRACE_S
        kills = sum(killed_s >= since_s for killed_s in node.kills_s)
        faults = kills + 1 if node.failed_call_s >= since_s else kills
        is_not_restarted = kills > 0 and bool(node.shutdown_kind or node.disabled_daemons - {"crm"})
        if not (
            node.reset_reasons or node.disturbed_s >= since_s or is_not_restarted or faults > self.tolerated_faults
        ):
            self.fail(NO_NEEDLESS_RESET, f"{node.name} is reset without a fault that requires a reset")
