"""The interface that every type of service implements."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, NamedTuple

from hacore.documents.replicas import ReplicaReport
from hacore.errors import HacoreError
from hacore.protocol.requests import JSON, Busy, EmitEvent

Config = Mapping[str, JSON]


def split_config(config: Config) -> tuple[dict[str, JSON], dict[str, JSON]]:
    """Return the settings that take effect when a service starts, and those that take effect at once: its timeouts."""
    if "members" in config:  # a group has a section per member
        sections = {key: split_config(value) for key, value in config.items() if isinstance(value, Mapping)}
        at_start = {key: value for key, value in config.items() if key not in sections}
        at_start |= {key: settings for key, (settings, _) in sections.items() if settings}
        return at_start, {key: timeouts for key, (_, timeouts) in sections.items() if timeouts}
    at_once = {key: value for key, value in config.items() if key.endswith("_timeout_s")}
    return {key: value for key, value in config.items() if key not in at_once}, at_once


def join_config(at_start: Config, at_once: Config) -> dict[str, JSON]:
    """Return the configuration that :func:`split_config` splits into these parts."""
    sections = {key: value for key, value in at_start.items() if isinstance(value, Mapping)}
    return {
        **at_start,
        **{key: {**sections[key], **value} if key in sections else value for key, value in at_once.items()},
    }


class ServiceError(HacoreError):
    """An operation on a service failed, or its state could not be determined. The message is one line, for
    operators."""


class NotInstalledError(ServiceError):
    """The software that manages the service is not installed on this node."""


class DriverUnavailableError(ServiceError):
    """The plug-in of the service's type cannot be loaded. The service may run all the same, so this proves nothing."""


class StartRefusedError(ServiceError):
    """A check before the start has failed, so no part of the service was started."""


class NoSuchServiceError(ServiceError):
    """No node has what the service's id names, such as a guest."""


class MoveFailedError(ServiceError):
    """A migration has ended without effect: the service is still only on this node."""


class ServiceBrokenError(ServiceError):
    """The service has failed, and whether any part of it still runs can be determined only after stopping it."""


class MemberFailedError(ServiceBrokenError):
    """Some members of a group run. ``member`` is the first that does not, and ``position`` its index."""

    def __init__(self, message: str, member: str, position: int, running: Iterable[str], *, was_started: bool) -> None:
        super().__init__(message)
        self.member, self.position, self.running, self.was_started = member, position, tuple(running), was_started


class MonitorTimeoutError(ServiceError):
    """The service itself, not its manager, has not answered a probe. If that is repeated, it has failed."""

    def __init__(self, failure: ServiceBrokenError) -> None:
        super().__init__(str(failure))
        self.failure = failure


@contextmanager
def as_service_error(sid: str) -> Iterator[None]:
    """Turn an OSError into a :class:`ServiceError` about ``sid``."""
    try:
        yield
    except OSError as error:
        raise ServiceError(f"{sid}: {error}") from error


class Member(NamedTuple):
    """A member of a group, or a service that is no group."""

    sid: str
    config: Config


@dataclass(frozen=True)
class Containment:
    """Whether the kernel can show that a service has ended."""

    is_contained: bool
    reason: str
    """The evidence, or what could survive a kill unnoticed: a clause for operators, without the service's id."""


@dataclass(frozen=True)
class Starters:
    """The result of a search for anything but hacore that would start a service on this node."""

    checked: tuple[str, ...]
    """What was searched, such as "systemd's dependencies". Nothing is known about other starters."""
    found: tuple[str, ...]
    """Each starter, and how to disable it: clauses for operators, without the service's id."""
    stop_commands: tuple[tuple[str, ...], ...] = ()
    """A command for each container or guest that has such a starter, and is running."""

    @classmethod
    def join(cls, searches: Iterable[Starters]) -> Starters:
        """Return the result of all these searches, without duplicates."""
        results = list(searches)
        checked = dict.fromkeys(place for result in results for place in result.checked)
        found = dict.fromkeys(starter for result in results for starter in result.found)
        commands = dict.fromkeys(command for result in results for command in result.stop_commands)
        return cls(tuple(checked), tuple(found), tuple(commands))

    def explain(self, sid: str) -> str:
        """Return why the service is refused; "" if no starter was found."""
        return f"{sid}: only hacore may start it, but {'; '.join(self.found)}" if self.found else ""


class ServiceDriver(ABC):
    """Manages the services of one type on one node. Several threads and processes may call it at the same time.

    No answer on which safety depends has a default, so a driver that omits one cannot be loaded.
    """

    usage: ClassVar[tuple[str, ...]]
    """The lines of `hacore add --help`: what a service of this type is, and its settings."""
    stop_timeout_s: ClassVar[float]
    """How long a service may take to stop before it is killed, if neither request nor configuration sets a timeout."""
    can_migrate: ClassVar[bool]
    """Whether :meth:`migrate` moves a service while it runs."""
    is_identified_by_config: ClassVar[bool]
    """Whether the configuration determines which instance is managed. Otherwise the id alone does, and determines the
    exclusive uses, too."""

    def __init__(self, home: Path, node: str, emit: Callable[[EmitEvent], None] = lambda _: None) -> None:
        """Manage the services of ``node``, whose files are below ``home``. ``emit`` receives events for the log."""
        self.home, self.node, self.emit = home.resolve(), node, emit

    @staticmethod
    def list_members(sid: str, config: Config) -> list[Member]:
        """Return the services that this one consists of, in start order. Raises :class:`ServiceError`."""
        return [Member(sid, config)]

    @staticmethod
    @abstractmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError`, with a one-line message, if the service could never be started."""

    @staticmethod
    @abstractmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        """Return what no other service may manage, such as ``nginx.service``, an address or a disk.

        Does no input or output, so all nodes get the same answer. Raises :class:`ServiceError` for an invalid
        configuration.
        """

    @staticmethod
    @abstractmethod
    def can_continue_elsewhere(sid: str, config: Config) -> bool:
        """Whether another daemon or node may complete an interrupted start or migration, despite :meth:`kill`."""

    @abstractmethod
    def check_containment(self, sid: str, config: Config) -> Containment:
        """Return whether :meth:`kill` can show the end of the service. Otherwise only a reset of the node can.

        Changes nothing, and works whether or not the service runs. Raises :class:`ServiceError`, which counts as not
        contained.
        """

    @abstractmethod
    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search for anything else that would start the service here. Raises :class:`ServiceError`."""

    @contextmanager
    def refusing_starters(self, sid: str, config: Config) -> Iterator[None]:
        """Guard a start: raise :class:`StartRefusedError` before it if the service has another starter.

        A starter may show only afterwards, such as the restart policy of a container that a program has created. The
        service is then stopped again, and :class:`ServiceError` is raised.
        """
        try:
            refusal = self.check_starters(sid, config).explain(sid)
        except ServiceError as problem:
            refusal = str(problem)
        if refusal:
            raise StartRefusedError(refusal)
        yield
        with suppress(ServiceError):  # the start has succeeded, even if the second search fails
            refusal = self.check_starters(sid, config).explain(sid)
        if refusal:
            try:
                self.stop(sid, config, None)
            except ServiceError as problem:
                refusal += f"; {problem}"
            raise ServiceError(refusal)

    def find_output(self, sid: str, config: Config) -> Path | str | None:
        """Return the service's log file, or the systemd unit or FIELD=VALUE of its lines in the journal; else None."""
        return None

    def check_prerequisites(self, sid: str, config: Config) -> None:  # noqa: B027 - optional
        """Raise :class:`ServiceError` if this node lacks something for a start, such as an image. Changes nothing."""

    def find_health_check(self, sid: str, config: Config) -> Config:
        """Return the settings of a health check that the running service has brought along; {} if it has none.

        A configured check replaces it. Called at each probe. Raises :class:`ServiceError`.
        """
        return {}

    @abstractmethod
    def probe(self, sid: str, config: Config) -> bool:
        """Whether any part of the service runs on this node, or may still come up because a start is in progress.

        Raises :class:`ServiceError` if that cannot be determined, :class:`ServiceBrokenError` if it can be after a
        stop.
        """

    def list_main_pids(self, sid: str, config: Config) -> list[int]:
        """Return processes of a running service whose exit makes a :meth:`probe` due at once. Changes nothing.

        Without any, a crash is found within ``monitor_s``. Raises :class:`ServiceError`.
        """
        return []

    def find_control_group(self, sid: str, config: Config) -> Path | None:
        """Return the directory of the control group that shows the service's usage. Raises :class:`ServiceError`."""
        return None

    def read_size(self, sid: str, config: Config) -> tuple[float, int] | None:
        """Return the processors (0 for all) and bytes of memory that are configured for the service outside hacore.

        Raises :class:`ServiceError`.
        """
        return None

    def probe_copy(self, sid: str, config: Config) -> bool:
        """A cheap :meth:`probe` where the service does not belong. True leads to :meth:`stop`; False proves nothing."""
        return self.probe(sid, config)

    def list_probed_names(self, sid: str, config: Config) -> list[str]:
        """Return what a probe recognizes the service by. It cannot tell apart services that share one of these."""
        return [sid, *self.list_exclusive_uses(sid, config)]

    def find_holder(self, sid: str, config: Config, released_by: Collection[str]) -> str:
        """Return the other node with which the service is registered outside hacore, and on which it may run; else "".

        ``released_by``: the nodes on which hacore has ended it. Changes nothing. Raises :class:`ServiceError`.
        """
        return ""

    def take_over(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        """Register the service with this node, before its start. Raises :class:`ServiceError` if it has a holder."""
        return

    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """Return the lock of an operation outside hacore, here or where :meth:`take_over` would take the service from.

        Changes nothing. Raises :class:`ServiceError`.
        """
        return None

    def abort_operation(self, sid: str, config: Config) -> None:
        """End the operations on the service, for a shutdown of this node. Raises :class:`ServiceError`."""
        return

    def remove_lock(self, sid: str, config: Config) -> None:
        """Remove a lock that no operation holds, after fencing. Raises :class:`ServiceError` if a lock remains."""
        if busy := self.find_lock(sid, config, ()):
            raise ServiceError(f"{sid}: hacore cannot remove its lock '{busy.operation}'")

    def has_local_data(self, sid: str, config: Config) -> bool:
        """Whether the stopped service must be moved with :meth:`migrate`, because its data is on this node only.

        Raises :class:`MoveFailedError` if that data cannot be moved, and :class:`ServiceError`.
        """
        return False

    @staticmethod
    def list_replicas(sid: str, config: Config) -> list[str]:
        """Return the exclusive uses that have a replica on each of two nodes. Like :meth:`list_exclusive_uses`."""
        return []

    def read_replica(self, sid: str, config: Config) -> ReplicaReport | None:
        """Return this node's view of the replicated data, wherever the service runs; None if it has no replica.

        Is cheap, and changes nothing. Raises :class:`ServiceError`.
        """
        return None

    def repeat_claim(self, sid: str, config: Config) -> None:  # noqa: B027 - optional
        """Make a device that still waits for a claim request it again, unless it is doing so.

        Called when I/O is suspended although this node has the only current replica. Raises :class:`ServiceError`.
        """

    def check_recovery(self, sid: str, config: Config) -> str:
        """Return what prevents a recovery of the service without a loss of data, for operators; "" if nothing does.

        Raises :class:`NoSuchServiceError`, or :class:`ServiceError` if that cannot be determined.
        """
        return ""

    @abstractmethod
    def start(self, sid: str, config: Config) -> None:
        """Start the service unless it is running; return as soon as the start is in progress.

        Raises :class:`ServiceError` if it could not be started.
        """

    @abstractmethod
    def stop(self, sid: str, config: Config, timeout_s: float | None) -> None:
        """Stop the service, by force after ``timeout_s`` seconds (None: the timeout in the service's configuration).

        When this returns, no part of the service runs on this node. Raises :class:`ServiceError` if that could not be
        achieved or verified.
        """

    @abstractmethod
    def kill(self, sid: str, config: Config) -> None:
        """Send SIGKILL to the service at once, and then release what it holds without processes.

        Returns and raises like :meth:`stop`.
        """

    @abstractmethod
    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Migrate the running service to the node ``target``; True if it now runs there and no longer here.

        :class:`MoveFailedError` is like False, with a reason. After any other error the service may be on either node,
        so the migration is repeated until that is known.
        """

    def probe_without_prerequisites(self, sid: str, config: Config) -> bool:
        """Like :meth:`probe`, for a member of a group that was not started here, while an earlier member is stopped."""
        return self.probe(sid, config)

    def wait_for_start(self, sid: str, config: Config, within_s: float) -> bool:
        """Wait until a start that continues after :meth:`start` has succeeded or failed; False after ``within_s``."""
        return True

    def adopt(self, sid: str, config: Config) -> None:  # noqa: B027 - most drivers record nothing
        """Record what :meth:`start` records, for a service that was found running. Raises :class:`ServiceError`."""

    def start_until(self, sid: str, config: Config, last: str) -> None:
        """Like :meth:`start`, but start no member after ``last``, or after one with :meth:`find_health_check`."""
        self.start(sid, config)

    def add_running_members(self, sid: str, started: Config, current: Config) -> Config:
        """Return the configuration with which the service was started, with later members that run all the same."""
        return started

    def restart_members(self, sid: str, config: Config, member: str, last: str = "") -> None:
        """Stop ``member`` and those after it, and start them like :meth:`start_until`. Raises :class:`ServiceError`."""
        raise ServiceError(f"{sid}: it has no member {member}")
