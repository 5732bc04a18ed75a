"""This machine as the host of operations on services."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

from hacore.drivers.services import registry
from hacore.drivers.services.effects.pending_writes import observe_storage
from hacore.drivers.services.execution.operation import pause
from hacore.drivers.services.started_configs import StartedConfigs
from hacore.evidence.observations import Observations, PendingWrites
from hacore.linux.clock import now_s
from hacore.linux.orphaned_connections import list_server_ports
from hacore.operations.driver import Config, Member, ServiceDriver
from hacore.operations.host import ServiceHost
from hacore.operations.service import Service
from hacore.protocol.requests import EmitEvent


class LocalHost(ServiceHost):
    """The node ``node``, whose files are below ``home``. It has no log and no store; an LRM adds both."""

    started: StartedConfigs

    def __init__(self, home: Path, node: str) -> None:
        self.home, self.node = home.resolve(), node
        self.started = StartedConfigs(self.home)

    def list_members(self, sid: str, config: Config) -> list[Member]:
        return registry.list_members(sid, config)

    def list_exclusive_uses(self, sid: str, config: Config) -> list[str]:
        return registry.list_exclusive_uses(sid, config)

    def get_driver(self, sid: str) -> ServiceDriver:
        return registry.find_driver(sid)(self.home, self.node, self.emit)

    def list_server_ports(self) -> Collection[int]:
        with suppress(OSError):  # the answers of servers then count as writes
            return list_server_ports()
        return ()

    def observe_storage(self, sid: str, server_ports: Collection[int] = (), *, is_urgent: bool = False) -> Observations:
        return observe_storage(sid, server_ports, is_urgent=is_urgent) or [PendingWrites("")]

    def require_current(self, members: Iterable[Member]) -> None:
        """Check nothing, because only the store shows which replica is current."""

    def read_clock_s(self) -> float:
        return now_s()

    def pause(self, duration_s: float) -> None:
        pause(duration_s)

    def emit(self, event: EmitEvent) -> None:
        """Discard the event."""

    def report_problem(self, sid: str, problem: Exception) -> None:
        """Discard the problem."""


def open_service(sid: str, config: Config, home: Path, node: str) -> Service:
    """Return a service of the node whose files are below ``home``. Raises :class:`ServiceError`."""
    return Service(LocalHost(home, node), sid, config)
