"""A small simulated cluster for tests, which runs the real daemons or variants of them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from hacore.core.documents.schema import Resource
from hacore.core.protocol import properties
from hacore.core.protocol.properties import PropertyDeclaration
from hacore.core.protocol.requests import Request, RowFired
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import SafetyChecker

SIDS = ("ct:1", "ct:2", "ct:3")
ALL_PROPERTIES = frozenset(value for value in vars(properties).values() if isinstance(value, PropertyDeclaration))


class SimulatedCluster:
    """Three nodes with running services: the first on n1, the second on n2, the third on n3.

    A test of the kill declares them safe to kill, with ``if_isolated="kill"``.
    """

    checker_type: type[SafetyChecker] = SafetyChecker

    def __init__(self, *sids: str, seed: int = 1, if_isolated: str = "default", **options: Any) -> None:
        self.sim = Simulator(seed, **options)
        self.sim.checker = self.checker_type(self.sim)
        self.operator = Operator(self.sim)
        self.start()
        for number, sid in enumerate(sids or SIDS, 1):
            self.operator.configure(sid, Resource(f"n{number}", if_isolated=if_isolated))
        self.wait_until(30, lambda: self.operator.is_running(*(sids or SIDS)))
        self.wait_until(60, lambda: bool(self.operator.find_master()))

    def start(self) -> None:
        self.sim.start_cluster({})

    def wait_until(self, duration_s: float, condition: Callable[[], bool]) -> float:
        """Run until the condition holds, which must happen within ``duration_s``. Returns the time it took."""
        begin_s = self.sim.now
        assert self.sim.run(duration_s, condition), self.sim.format_log()
        return self.sim.now - begin_s

    def assert_never(self, duration_s: float, condition: Callable[[], bool]) -> None:
        assert not self.sim.run(duration_s, condition), self.sim.format_log()

    def on_row(self, actor: str, row: str, action: Callable[[SimProcess], None]) -> None:
        """Call ``action`` once, when the daemon takes this row, before the row's effects."""

        def interfere(process: SimProcess, request: Request[Any]) -> None:
            if f"{process.node.name}/{process.kind}" == actor and isinstance(request, RowFired) and request.row == row:
                self.sim.before_request = lambda _, __: None
                action(process)

        self.sim.before_request = interfere

    def get_daemon(self, name: str, kind: str) -> SimProcess:
        return self.sim.nodes[name].daemons[kind]

    def boot_numbers(self) -> list[int]:
        return [node.boot_number for node in self.sim.nodes.values()]

    def find_service_not_on(self, name: str) -> tuple[str, str]:
        """Return a service that does not run on this node, and the service's node."""
        return next((sid, where) for sid in SIDS for where in self.operator.find_nodes(sid) if where != name)


def pause_former_master(row: str, **options: Any) -> None:
    """A master is paused before a write, during a fencing. Another CRM becomes master, then the first continues."""
    cluster = SimulatedCluster(**options)
    master = cluster.get_daemon(cluster.operator.find_master(), "crm")
    sid, name = cluster.find_service_not_on(master.node.name)
    cluster.sim.power_off(name, "power")
    cluster.on_row(f"{master.node.name}/crm", row, lambda crm: cluster.sim.pause(crm, 30))
    cluster.sim.schedule(20, lambda: cluster.sim.boot(name))
    cluster.sim.schedule(25, lambda: cluster.operator.give_command(f"relocate {sid} {name}"))
    cluster.wait_until(20, lambda: master.paused)
    cluster.wait_until(
        29, lambda: cluster.operator.find_master() != master.node.name and cluster.operator.is_running(*SIDS)
    )
    cluster.wait_until(60, lambda: not master.paused)
    cluster.sim.run(20)
    assert cluster.operator.is_running(*SIDS)


def delay_renewal_answer(seed: int, **options: Any) -> None:
    """An LRM is paused during its renewal, for nearly as long as its watchdog allows, and its node is disconnected.

    Its service cannot be killed.
    """
    cluster = SimulatedCluster(seed=seed, **options)
    timing = cluster.sim.timing
    sid, name = cluster.find_service_not_on(cluster.operator.find_master())
    cluster.sim.services.stuck.add(sid)
    cluster.sim.run(5 + seed / 7)

    def pause_and_cut(lrm: SimProcess) -> None:
        cluster.sim.pause(lrm, timing.watchdog_s - timing.round_s - 0.3)
        cluster.sim.cut(name)

    cluster.on_row(f"{name}/lrm", "lrm.active.confirmed", pause_and_cut)
    cluster.sim.run(30)
