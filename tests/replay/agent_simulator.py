"""A node whose real workers and supervisors get single jobs, for a service whose agent fails as a replay wants."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Mapping
from functools import cache, partial

from hacore.core.evidence.observations import Observations, Report
from hacore.core.operations.driver import Config, ServiceDriver, ServiceError
from hacore.core.protocol import properties
from hacore.core.protocol.job_requests import Job, Outcome, Permit
from hacore.core.protocol.table import Table
from hacore_lab.sim.cluster_state import RESTORABLE_ADDRESS
from hacore_lab.sim.node_state import Node
from hacore_lab.sim.simulated_host import SimulatedDriver, SimulatedHost
from tests.replay.commanded_nodes import CommandedSimulator
from tests.replay.replayed_cluster import make_timing
from tests.replay.stepped_simulator import TURN_S

HERE = "n1"
TARGET = "n2"
BROKEN = (Report("failed", "injected fault"),)
"""The answer of a monitor that finds a part broken."""


class AgentSimulator(CommandedSimulator):
    def __init__(self, tables: Mapping[str, Table], sid: str) -> None:
        super().__init__([HERE, TARGET], make_timing(1, 1), tables)
        self.checker.disabled_properties = frozenset({properties.ACTIONS_GUARDED})  # no LRM opens a watchdog
        self._get_host = cache(partial(_AgentHost, self))
        self.sid = sid
        self.node = self.nodes[HERE]
        self.answers: dict[str, Observations] = {}
        """By part: what its monitor answers, whether or not the part runs."""
        for name in self.nodes:
            self.boot(name)
        self.run(1.0)

    def list_running(self) -> list[str]:
        return self.services.running_parts(HERE, self.sid)

    def run_job(self, job: Job) -> Outcome | None:
        """Run a worker with a permit for anything, and return its outcome; None if it has none."""
        lrm = self.node.daemons["lrm"]
        lrm.outcomes.clear()
        self.spawn(lrm, job, Permit(self.sid, self.next_number(), may_start=True, target=job.target))
        try:
            self.finish_workers()
            self.run(TURN_S)
        except KeyError as problem:  # a wrong table can lead to a state that the code does not provide for
            self.checker.fail(properties.TABLE_CONFORMANCE, f"the worker has crashed: {problem!r}")
        return next((news for news in lrm.outcomes if isinstance(news, Outcome)), None)

    @abstractmethod
    def act(self, action: str, part: str, perform: Callable[[], object]) -> None:
        """Carry out the agent's ``start``, ``stop``, ``move`` or ``unlock`` by ``perform``, or raise ServiceError."""


class _AgentDriver(SimulatedDriver):
    _sim: AgentSimulator

    def observe(self, sid: str, config: Config) -> Observations:
        return self._sim.answers.get(sid) or super().observe(sid, config)

    def start(self, sid: str, config: Config) -> None:
        self._sim.act("start", sid, partial(super().start, sid, config))

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        self._sim.act("stop", sid, partial(super().stop, sid, config, timeout_s))
        return self.observe(sid, config)

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        try:
            self._sim.act("move", sid, partial(super().migrate, sid, config, target))
        except ServiceError:
            return False
        return True

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        self._sim.act("unlock", sid, partial(super().unlock, sid, config, is_abort))


class _AddressAgentDriver(_AgentDriver):
    is_restorable = True


class _AgentHost(SimulatedHost):
    def __init__(self, sim: AgentSimulator, node: Node) -> None:
        super().__init__(sim, node, _AgentDriver)
        self._address_driver = _AddressAgentDriver(sim, node)

    def get_driver(self, sid: str) -> ServiceDriver:
        return self._address_driver if sid == RESTORABLE_ADDRESS else super().get_driver(sid)
