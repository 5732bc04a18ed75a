"""The parts of a node that operations on services use. A real node and the simulator each provide them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import TypeAlias

from hacore.core.documents.disk_names import UnstableName
from hacore.core.evidence.observations import Observations, PackageActivity
from hacore.core.operations.driver import Config, Part, ServiceDriver, ServiceError
from hacore.core.operations.footprints import SideEffectHost
from hacore.core.operations.part_stop import PartStop
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.round_requests import EmitEvent
from hacore.interlock.holdings import Holdings

ServerPorts: TypeAlias = Collection[tuple[bytes, int]]
"""The packed IP addresses and the ports on which TCP sockets listen."""


class StartRecords(ABC):
    """The configuration with which each service of a node was started, and the started parts of its groups.

    Services must be probed, stopped and moved with the configuration with which they were started. An OCF agent that
    gets another address or data directory reports that nothing runs, while the old instance does. So the record is
    written before the start, and is removed only after a stop, kill or migration that succeeded, or a start that was
    refused. While it exists, the service does not count as stopped on this node.

    Records are valid for one boot, because nothing survives a reboot.
    """

    @abstractmethod
    def read(self, sid: str) -> Config | None:
        """Return the recorded configuration; None if there is none of this boot. Raises :class:`ServiceError`."""

    def has(self, sid: str) -> bool:
        """Whether the service has a record of this boot, or one that cannot be read."""
        with suppress(ServiceError):
            return self.read(sid) is not None
        return True

    @abstractmethod
    def write(self, sid: str, config: Config) -> None:
        """Replace the record. Raises :class:`ServiceError`; the record counts all the same until this process ends."""

    @abstractmethod
    def remove(self, sid: str) -> None:
        """Remove the record, if there is one."""

    @abstractmethod
    def is_saved(self, sid: str) -> bool:
        """Whether the next LRM would read the same record."""

    @abstractmethod
    def locate(self, sid: str) -> str:
        """Return the place of the record, for an operator who must delete it."""

    @abstractmethod
    def list_sids(self) -> list[str]:
        """Return the services that have a record, which may be one of an earlier boot."""

    @abstractmethod
    def is_part_started(self, part: Part) -> bool:
        """Whether the part was started or found in this boot, and was not stopped since; True in doubt."""

    @abstractmethod
    def write_part(self, part: Part) -> None:
        """Record the start of a part. Raises :class:`ServiceError`."""

    @abstractmethod
    def remove_part(self, part: Part) -> None:
        """Record the end of a part."""


class ServiceHost(ABC):
    """A node, as far as operations on its services depend on it."""

    started: StartRecords
    unflushed: StartRecords
    """The records of instances that have ended without a flush: see :mod:`hacore.core.operations.write_barrier`."""
    side_effects: SideEffectHost

    @abstractmethod
    def list_parts(self, sid: str, config: Config) -> list[Part]:
        """Return the parts of a group in start order, or else the service itself. Raises :class:`ServiceError`."""

    @abstractmethod
    def list_exclusive_uses(self, sid: str, config: Config) -> list[str]:
        """Return the id of the service, and what no other service may manage."""

    @abstractmethod
    def get_driver(self, sid: str) -> ServiceDriver:
        """Return the driver of a service that is no group. Raises :class:`ServiceError`."""

    @abstractmethod
    def observe_storage(
        self, sid: str, server_ports: ServerPorts = (), *, is_urgent: bool = False, skips_flush: bool = False
    ) -> Observations:
        """Wait for the writes that a stopped service may have left; return those that may still be pending.

        ``server_ports`` is the result of :meth:`list_server_ports` before the stop.
        With ``is_urgent``, data that can be discarded gets no time to be delivered.
        With ``skips_flush``, no request is sent to disks and file servers.
        """

    @abstractmethod
    def observe_packages(self, sid: str) -> PackageActivity | None:
        """Return what the package manager is doing, on behalf of a service; None if it is not active."""

    @abstractmethod
    def find_packages(self, files: tuple[str, ...]) -> frozenset[str]:
        """Return the packages that have installed any of these files or programs."""

    @abstractmethod
    def require_current(self, parts: Iterable[Part]) -> None:
        """Raise :class:`StartRefusedError` if parts must not start here, because their data may be outdated."""

    def write_holds(self, _holdings: Holdings, /) -> None:  # noqa: B027 - only an LRM has a store
        """Answer the requests of :meth:`Holdings.write_waiting`, after those of any other thread."""

    @abstractmethod
    def read_clock_s(self) -> float:
        """Return the time of the node's clock."""

    @abstractmethod
    def read_time_of_day_s(self) -> float:
        """Return the node's time of day, which is for display only."""

    @abstractmethod
    def find_start_timeout_s(self, part: Part) -> float | None:
        """Return how long the start of a part may take; None if its type has no such setting."""

    @abstractmethod
    def pause(self, duration_s: float) -> None:
        """Wait, unless the operation is cancelled."""

    @abstractmethod
    def emit(self, event: EmitEvent) -> None:
        """Log an event."""

    @abstractmethod
    def report_problem(self, sid: str, problem: Exception) -> None:
        """Show operators an error that is part of an answer."""

    def make_public(self, reason: Reason) -> Reason:
        """Return the reason as others may see it: short, and without secrets. Does no input or output."""
        return reason.shorten()

    def examine_failure(self, _job: Job, _config: Config, _part: Part, reason: Reason, /) -> Reason:
        """Return the reason with what this node shows of its cause, before a cleanup removes that. Raises nothing."""
        return reason

    def enter_stop(self, _stop: PartStop, /) -> AbstractContextManager[None]:
        """Return a context in which the drivers of this thread may extend the stop, and record their kills in it."""
        return nullcontext()

    def is_disk_in_use(self, _found: UnstableName, _name: str, /) -> bool:
        """Whether the name is known to mean the disk that a service which runs here uses by that unstable name."""
        return False

    def set_mount_permission(  # noqa: B027 - only a machine with systemd has mount units
        self, sid: str, config: Config, holds: Collection[str], *, is_granted: bool
    ) -> None:
        """Let the units start that would mount the service's disks, or end that. Raises OSError."""

    def require_storage(  # noqa: B027 - only an LRM has the documents for that
        self, sid: str, config: Config, holds: Collection[str], part: Part, *, is_started: bool
    ) -> None:
        """Raise :class:`ServiceError` if a share is not mounted before the part's start, or a dataset after it."""

    def list_server_ports(self) -> ServerPorts:
        """Return the ports that listen. Unsent data on their connections is an answer to a client, and no write."""
        return ()
