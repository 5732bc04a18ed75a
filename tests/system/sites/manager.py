"""What the cells ask of the software that keeps a site available. benchmarks/comparison has hacore's rivals."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.reasons import Cause
from tests.support.cluster_operator import CommandError, Operator


class Manager(ABC):
    """A high-availability manager, as its operator uses it."""

    @abstractmethod
    def locate(self, sid: str) -> str:
        """Return the node of a running service."""

    @abstractmethod
    def move(self, sid: str, node: str) -> None:
        """Move a service, and wait for that."""

    @abstractmethod
    def find_standby(self, sid: str) -> str:
        """Return the node that would take the service over."""

    @abstractmethod
    def are_nodes_online(self) -> bool: ...

    @abstractmethod
    def is_healthy(self) -> bool:
        """Whether it shows that all services run."""

    @abstractmethod
    def restart(self) -> None:
        """Stop and start all services."""

    @abstractmethod
    def forget_failures(self) -> None:
        """Keep the failures of one cell from counting in the next one."""

    def list_doubted_services(self) -> list[str]:
        """Return the services that need a :meth:`drill` before they can fail over again."""
        return []

    def drill(self, sid: str) -> None:
        """Try a service on its standbys."""
        raise NotImplementedError

    def claims_failover(self) -> bool:
        """Whether it shows that the cluster can lose a node."""
        return False

    def count_exits(self) -> int:
        """Return how many unexpected exits of services it has counted."""
        return 0


class HacoreManager(Manager):
    """hacore, with the services that an operator moves."""

    def __init__(self, operator: Operator, services: Sequence[str]) -> None:
        self._operator = operator
        self._services = services
        self._forgotten_exits = 0

    def locate(self, sid: str) -> str:
        return self._operator.status().services[sid].node

    def move(self, sid: str, node: str) -> None:
        self._operator.move(sid, node)

    def find_standby(self, sid: str) -> str:
        return self._operator.plan_node_down(self.locate(sid)).nodes[sid]

    def are_nodes_online(self) -> bool:
        status = self._operator.try_status()
        if not status or status.outdated:
            return False
        return set(status.node_states.values()) == {NodeState.ONLINE}

    def is_healthy(self) -> bool:
        """Whether `status` shows that all services run, and could fail over after a drill."""
        status = self._operator.try_status()
        if not status or not (status.summary.can_lose_node or _list_failed_starts(status)):
            return False
        if any(check.state != "passing" for node in status.nodes.values() for check in node.checks.values()):
            return False
        unready = {warning.subject for warning in status.warnings if warning.code is WarningCode.STANDBY_NOT_READY}
        if unready.difference(_list_failed_starts(status)):  # a node has not noticed a repair yet
            return False
        return all(shows_running(status, sid) for sid in status.services)

    def restart(self) -> None:
        for sid in reversed(self._services):
            self._operator.stop(sid)
        for sid in self._services:
            with suppress(CommandError):  # the first attempt may fail where the last one has
                self._operator.start(sid)

    def forget_failures(self) -> None:
        if self.count_exits() != self._forgotten_exits:
            self.restart()  # otherwise the crashes of several cells would add up to a crash loop
            self._forgotten_exits = self.count_exits()

    def list_doubted_services(self) -> list[str]:
        return _list_failed_starts(self._operator.status())

    def drill(self, sid: str) -> None:
        assert all(report.passed for report in self._operator.drill(sid))

    def claims_failover(self) -> bool:
        return bool(self._operator.status().summary.can_lose_node)

    def count_exits(self) -> int:
        return sum(service.exits for service in self._operator.status().services.values())


def shows_running(status: ClusterStatus, sid: str) -> bool:
    return status.service_states.get(sid) is ServiceState.RUNNING and not status.outdated


def _list_failed_starts(status: ClusterStatus) -> list[str]:
    """Return the services with a standby on which an event has made their last start fail."""
    return [
        warning.subject
        for warning in status.warnings
        if warning.code in {WarningCode.NO_STANDBY, WarningCode.STANDBY_NOT_READY}
        if warning.failure and warning.failure.code is Cause.START_FAILED
    ]
