"""Run the replica table as nodes do: before each start, regularly in each LRM, and for the claims of devices.

Each run is a process, so it shares the faults of the store and of its node. A claim can be paused and killed by itself.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeAlias

from hacore.daemons import replica_runs
from hacore.documents.node_reports import ReplicaReport, read_current, record_key
from hacore.errors import RefusedError
from hacore.lab.sim.handlers.drivers import describe_service
from hacore.lab.sim.simulator_core import SimulatorCore
from hacore.lab.sim.state.mirror import Mirror, Replica
from hacore.lab.sim.state.processes import Node, Process
from hacore.protocol.requests import ABSENT, JSON, Document, Request, RequestGenerator, Start, ask
from hacore.protocol.table import Table
from hacore.protocol.timing import CallTimeout

MAX_STEP_S = 0.4
"""The longest time between two steps of a device. In each step, a primary writes once."""
NOTICE_PROBABILITY, RESYNC_PROBABILITY = 0.3, 0.1
"""Per step: that a node notices the loss of the link; that a resynchronisation ends."""
PROMOTION_TRIES = 10
"""How often a start waits for a device that refuses the promotion."""

Handler: TypeAlias = Callable[[Process, Any], tuple[bool, Any]]


@dataclass
class _Client:
    """Takes the place of a daemon in the process of a run: it has a connection to the store, and holds no lock."""

    name: str
    """That of the replicated data."""
    call_timeout: CallTimeout
    lock: Document = ABSENT


class Replicas:
    """The replicated devices of a cluster, and the runs of the replica table."""

    def __init__(self, sim: SimulatorCore, tables: Mapping[str, Table] | None) -> None:
        self.sim, self._tables = sim, tables
        self.mirrors: dict[str, Mirror] = {}
        """By the name of the data. Without a mirror, only the record decides where a service may start."""
        self._checks: dict[Replica, tuple[Process, float]] = {}
        """The last check of each replica, and when it began, without skipped time."""
        self._refusals: dict[tuple[Node, str], str] = {}
        """By node and data: why the table has refused the last start; "" if it has not."""
        self.handlers: dict[type[Request[Any]], Handler] = {
            replica_runs.InspectReplica: self._inspect,
            replica_runs.RepeatClaim: self._repeat_claim,
            replica_runs.AwaitRetry: self._await_retry,
        }

    def add_mirror(self, name: str, first: str, second: str) -> Mirror:
        """Create a device with equal replicas on these two nodes."""
        mirror = self.mirrors[name] = Mirror(name, self.sim.nodes[first], self.sim.nodes[second])
        self._step(mirror)
        return mirror

    def find_problem(self) -> str:
        """Return why the cluster has not converged; "" if all replicas are in sync, and are recorded as current."""
        for name, mirror in self.mirrors.items():
            current = read_current(self.sim.store.read((record_key(name),)), name)
            if not mirror.is_in_sync or current != sorted(mirror.replicas):
                return f"{name} is {'in' if mirror.is_in_sync else 'out of'} sync, and its record names {current}"
        return ""

    # ------------------------------------------------------------------------------------------------------ devices

    def _step(self, mirror: Mirror) -> None:
        rng = self.sim.rng
        mirror.update_link()
        if mirror.is_connected and rng.random() < RESYNC_PROBABILITY:
            mirror.resynchronise()
        for replica in mirror.replicas.values():
            if not mirror.is_connected and rng.random() < NOTICE_PROBABILITY:
                replica.connected_boot = 0
            if mirror.is_suspended(replica) and replica.claim is None:
                self._request_claim(mirror, replica)
            if mirror.is_primary(replica):
                mirror.write(replica)
            self._check_if_due(mirror, replica)
        self.sim.checker.on_mirror_changed(mirror)
        self.sim.schedule(rng.uniform(0, MAX_STEP_S), partial(self._step, mirror))

    def _request_claim(self, mirror: Mirror, replica: Replica) -> None:
        """Start a claim if the device needs one, and has none in progress."""

        def claim() -> RequestGenerator[None]:
            with suppress(RefusedError):
                yield from replica_runs.claim(replica.node.name, mirror.name, self._tables)
                if replica.claim is process:
                    replica.is_alone = True

        is_claiming = replica.claim is not None and replica.claim.alive
        if replica.is_up_to_date and not (replica.sees_peer or replica.is_alone or is_claiming):
            process = replica.claim = self._run(replica.node, mirror.name, claim(), None)

    def _check_if_due(self, mirror: Mirror, replica: Replica) -> None:
        lrm, now_s = replica.node.daemons.get("lrm"), self.sim.unskipped_s
        if lrm is None or not lrm.machine.quorate:
            return
        last, began_s = self._checks.get(replica, (None, -self.sim.timing.monitor_s))
        is_due = now_s >= began_s + self.sim.timing.monitor_s and not (last and last.alive)
        if is_due and any(mirror.name in names for names in lrm.machine.duties.status.replicas.values()):
            check = replica_runs.check(replica.node.name, mirror.name, self._tables)
            self._checks[replica] = self._run(replica.node, mirror.name, check, lrm), now_s

    def _run(self, node: Node, name: str, requests: RequestGenerator[Any], lrm: Process | None) -> Process:
        client = _Client(name, CallTimeout(self.sim.timing))
        process = Process(self.sim.next_number(), "replica", node, client, lrm, requests)
        node.replica_runs.append(process)
        self.sim.schedule(self.sim.rng.uniform(0, 0.02), partial(self.sim.answer, process, None))
        return process

    def _inspect(self, run: Process, _: replica_runs.InspectReplica) -> tuple[bool, ReplicaReport]:
        mirror = self.mirrors[run.machine.name]
        return False, mirror.report(mirror.replicas[run.node.name])

    def _repeat_claim(self, run: Process, _: replica_runs.RepeatClaim) -> tuple[bool, None]:
        mirror = self.mirrors[run.machine.name]
        self._request_claim(mirror, mirror.replicas[run.node.name])
        return False, None

    def _await_retry(self, run: Process, request: replica_runs.AwaitRetry) -> tuple[bool, None]:
        self.sim.schedule(request.duration_s, partial(self.sim.answer, run, None))
        return True, None

    # ------------------------------------------------------------------------------------------------------- starts

    def prepare_start(self, start: Handler, worker: Process, request: Start) -> tuple[bool, Any]:
        """Run the table for the service's replicated data, and wait for its device. Then ``start`` answers, later."""
        names = describe_service(request.sid, request.config).replicas
        if not names:
            return start(worker, request)
        [name] = names

        def prepare() -> RequestGenerator[None]:
            refusal = ""
            try:
                yield from replica_runs.require_current(worker.node.name, name, self._tables)
            except RefusedError as problem:
                refusal = f"{request.sid}: {problem}"
            else:
                yield from self._await_device(worker, name)
            if worker.alive:
                self._refusals[worker.node, name] = refusal
                start(worker, request)

        self._run(worker.node, name, prepare(), worker.root)
        return True, None

    def _await_device(self, worker: Process, name: str) -> RequestGenerator[None]:
        mirror = self.mirrors.get(name)
        if mirror is None or (replica := mirror.replicas.get(worker.node.name)) is None:
            return
        for _ in range(PROMOTION_TRIES):
            if not worker.alive or mirror.can_promote(replica):
                return
            self._request_claim(mirror, replica)
            yield from ask(replica_runs.AwaitRetry(replica_runs.RETRY_S, "the device refuses the promotion"))

    def promote(self, node: Node, sid: str, config: Mapping[str, JSON]) -> str:
        """Promote the service's data at the moment of its start. Returns why the table or the device refuses, or ""."""
        for name in describe_service(sid, config).replicas:
            if refusal := self._refusals[node, name]:
                return refusal
            if mirror := self.mirrors.get(name):
                replica = mirror.replicas.get(node.name)
                if replica is None or not mirror.can_promote(replica):
                    return f"the device refuses to promote {name} on {node.name}"
                self.sim.checker.on_promotion(mirror, replica)
        return ""
