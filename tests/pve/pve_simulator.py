"""The daemons of Proxmox VE HA in hacore's simulator, where calls take time and faults are injected."""

from __future__ import annotations

from collections.abc import Collection
from functools import cache, partial
from typing import Any

from hacore.core.operations.driver import Config
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.store_requests import Committed, Conflict, Document, Transact
from hacore.core.protocol.worker_requests import Migrate
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulated_host import SimulatedDriver, SimulatedHost
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import SafetyChecker
from tests.pve.pve_daemons import PveCrm, PveLrm, PveMux, PveWorker
from tests.pve.pve_variant import PVE_TABLES

SIMULATOR_OPTIONS = {"tables": PVE_TABLES, "crm": PveCrm, "lrm": PveLrm, "mux": PveMux, "worker": PveWorker}


class PveDriver(SimulatedDriver):
    """Reports neither the lock of a service, nor that its data is local."""

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        return None

    def has_local_data(self, sid: str, config: Config) -> bool:
        return False


class PveSafetyChecker(SafetyChecker):
    """One killed daemon, or one failed call to the store, justifies a reset."""

    tolerated_faults = 0


class PveSimulator(Simulator):
    """Its store frees a lock that was not written for its lifetime, as the cluster file system of Proxmox VE does."""

    def __init__(self, seed: int, **options: Any) -> None:
        super().__init__(seed, **{**options, **SIMULATOR_OPTIONS})
        self.checker = PveSafetyChecker(self)
        self._get_host = cache(partial(SimulatedHost, self, driver=PveDriver))

    def commit(self, process: SimProcess | None, request: Transact, token: Any = None) -> Committed | Conflict:
        answer = super().commit(process, request, token)
        if isinstance(answer, Committed):
            for key, value in request.writes.items():
                if key.startswith("lock/"):
                    self.schedule(value["lifetime_s"], partial(self._expire_lock, key, answer.revision))
        return answer

    def _expire_lock(self, key: str, revision: int) -> None:
        if self.store[key].revision == revision:
            self.store.documents[key] = Document({**self.store[key].value, "owner": ""}, revision)

    def _move(self, worker: SimProcess, request: Migrate) -> bool:
        """A move that is not live stops the service, which may also be down. A group moves as a whole."""
        if request.live and request.sid not in worker.node.running:
            return False
        if not request.sid.startswith("group:"):
            has_moved = self._get_operations(worker).migrate(request)
        elif has_moved := self.services.move(worker.node.name, request.sid):
            # Proxmox VE HA has no groups, so their late writes must not count against its tables.
            self.services.cached_writes[worker.node.name].discard(request.sid)
            self._get_host(worker.node).started.remove(request.sid)
            records = worker.node.started_parts
            records -= {record for record in records if request.sid in record}
            worker.root.supervision.forget(request.sid)
        if has_moved:
            self._arrive(worker, request, is_running=request.live)
        return has_moved
