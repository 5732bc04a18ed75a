"""The interface of every type of service, with its configuration and errors, and the capabilities that some add.

A driver observes and acts. It returns :mod:`hacore.core.evidence.observations`, from which
:mod:`hacore.core.evidence.verdicts` decides whether the service works, and whether it has ended. A driver may use the
same verdicts to choose its next step. Each method may raise :class:`ServiceError`; that never counts as an end. Those
that observe, start, stop and kill, and the checks of starters and containment, may also raise OSError.

A type implements the six abstract methods of :class:`ServiceDriver`. Each capability below it is optional, and its lack
is safe: hacore then resets the node instead of killing the service, stops and starts the service instead of migrating
it, and so on.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from enum import Enum, auto
from pathlib import Path
from typing import Any, ClassVar, TypeGuard

from msgspec import Struct

from hacore.core.documents.replica_records import ReplicaReport
from hacore.core.errors import HacoreError
from hacore.core.evidence.observations import Observations, Software, Unknown
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON, do_nothing
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.service_results import Busy

Config = Mapping[str, JSON]


class Part(Struct, frozen=True):
    """A member of a group, an address or a disk of a service, or a service that is no group."""

    sid: str
    config: Config
    is_attached: bool = False
    """Whether it stems from the key ``ip`` or ``disk``: see :mod:`hacore.core.documents.attachments`."""


def is_duration(value: object) -> TypeGuard[float]:
    """Whether the value is a finite number of seconds that is not negative."""
    return isinstance(value, (int, float)) and not isinstance(value, bool) and 0 <= value < math.inf


def get_duration_s(config: Config, key: str, default_s: float) -> float:
    """Return the configured duration, or ``default_s`` if it is missing or invalid: nothing may prevent a stop."""
    value = config.get(key)
    return float(value) if is_duration(value) else default_s


def split_config(config: Config) -> tuple[dict[str, JSON], dict[str, JSON]]:
    """Return the settings that take effect when a service starts, and those that take effect at once: its timeouts."""
    if "members" in config:  # a group has a section per part
        sections = {key: split_config(value) for key, value in config.items() if isinstance(value, Mapping)}
        at_start = {key: value for key, value in config.items() if key not in sections}
        at_start |= {key: settings for key, (settings, _) in sections.items() if settings}
        return at_start, {key: timeouts for key, (_, timeouts) in sections.items() if timeouts}
    at_once = {key: value for key, value in config.items() if key.endswith("_timeout_s")}
    return {key: value for key, value in config.items() if key not in at_once}, at_once


def with_timeouts_of(config: Config, started: Config | None) -> Config:
    """Return the configuration with which a service was started, with the current timeouts; the current one if none is
    recorded."""
    if started is None:
        return config
    joined = dict(started)
    for key, value in split_config(config)[1].items():
        joined[key] = {**started[key], **value} if isinstance(started.get(key), Mapping) else value
    return joined


def possible_configs(config: Config, started: Config | None) -> list[Config]:
    """Return the configurations with which a service may run: as it was started, and as it is configured now."""
    recorded = with_timeouts_of(config, started)
    return [recorded] if config in ({}, recorded) else [recorded, config]


class ServiceError(HacoreError):
    """An operation on a service failed, or its state could not be determined.

    It takes a finished :class:`Reason`, or the fields of a new one. Its message is that reason in one line.
    """

    def __init__(
        self, text: str | Reason, subject: str = "", *, advice: str = "", output: str = "", code: Cause = Cause.OTHER
    ) -> None:
        self.reason = text if isinstance(text, Reason) else Reason(code, subject, text, output, advice)
        super().__init__(self.reason)
        self._subject = self.reason.subject
        self._without_subject = self.reason.describe_with_advice(self.reason.subject)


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


class DisruptiveMoveError(MoveFailedError):
    """The service may have stood still during the failed migration, so that is not repeated soon."""


class NotProvisionedError(ServiceError):
    """The node lacks something that operators put on each node, such as an image. No shared disk should have it."""


class MissingDeviceError(NotProvisionedError):
    """The node does not see a block device. That is no lack if an earlier part may create it, as DRBD or LVM do."""


class CheckFailedError(ServiceError):
    """The check of the prerequisites has no result, so it shows neither a lack nor that the node is ready."""


@contextmanager
def as_service_error(sid: str) -> Iterator[None]:
    """Turn an OSError into a :class:`ServiceError` about ``sid``."""
    try:
        yield
    except OSError as error:
        raise ServiceError(str(error), sid) from error


def observe_error(sid: str, error: ServiceError | OSError) -> Unknown:
    """Return what stands for the observations of ``sid`` that the error has prevented."""
    if isinstance(error, ServiceError):
        return Unknown(error.reason.describe(sid), error.reason.advice)
    return Unknown(str(error))


class Containment(Struct, frozen=True):
    """Whether the kernel can show that a service has ended."""

    is_contained: bool
    reason: str
    """The evidence, or what could survive a kill unnoticed: a clause for operators, without the service's id."""


class Starters(Struct, frozen=True):
    """The result of a search for anything but hacore that would start a service on this node."""

    found: tuple[str, ...]
    """Each starter, as a clause for operators, without the service's id."""
    stop_commands: tuple[tuple[str, ...], ...] = ()
    """A command for each container or guest that has such a starter, and is running."""
    commands: tuple[str, ...] = ()
    """The shell commands with which an operator removes the starters from a node, after ``advice``."""
    managed: tuple[str, ...] = ()
    """What the service's type starts and stops itself, such as ``unit:nginx.service`` or ``mount:/srv``. These cause no
    warning about other services: see :mod:`hacore.core.evidence.side_effects`."""
    outlasts_stop: bool = False
    """Whether a starter is certain to remain after the service's stop, so that a restart would leave it down."""
    advice: tuple[str, ...] = ()
    """How to disable the starters, as imperatives."""

    @classmethod
    def join(cls, searches: Iterable[Starters]) -> Starters:
        """Return the result of all these searches, without duplicates."""
        results = list(searches)
        found = dict.fromkeys(starter for result in results for starter in result.found)
        stops = dict.fromkeys(command for result in results for command in result.stop_commands)
        commands = dict.fromkeys(command for result in results for command in result.commands)
        managed = tuple(name for result in results for name in result.managed)
        outlasts_stop = any(result.outlasts_stop for result in results)
        advice = dict.fromkeys(step for result in results for step in result.advice)
        return cls(tuple(found), tuple(stops), tuple(commands), managed, outlasts_stop, tuple(advice))

    def explain(self, sid: str, nodes: Collection[str] = ()) -> Reason | None:
        """Return why the service is refused; None if no starter was found. ``nodes``: all nodes, if they are known."""
        if not self.found:
            return None
        place = ", ".join(sorted(nodes)) or "every node"
        steps = list(self.advice)
        if self.commands:
            steps.append(f"on {place}, run `{' && '.join(self.commands)}`")
        advice = "; ".join(steps)
        text = f"only hacore may start it, but {'; '.join(self.found)}"
        return Reason(Cause.OTHER_STARTER, sid, text, advice=advice)


class ServiceLoss(Enum):
    """What a running service may lose."""

    HOLD = auto()
    """A declared hold has ended."""
    DISK = auto()
    """An earlier part, which mounts a disk, has failed."""


class Uses(Struct, frozen=True):
    """What a service manages besides its id."""

    exclusive: Sequence[str] = ()
    """What no other service may manage, such as ``nginx.service``, an address or a disk."""
    probed_names: Sequence[str] = ()
    """What a probe recognizes the service by, unless that is its id and its exclusive uses. A probe cannot tell apart
    services that share such a name."""
    holds: Sequence[str] = ()
    """What it manages, as an operator would declare that, such as ``mount:/srv``. No other service may declare it."""
    joint_holds: Sequence[str] = ()
    """The holds that its own stop may leave, because other parts of its service may use them, such as the volume group
    of a volume. They must have ended when all parts have, and must not be active on another node."""


class ServiceDriver(ABC):
    """Manages the services of one type on one node. Several threads and processes may call it at the same time.

    No answer on which safety depends has a default, so a driver that omits one cannot be loaded.
    """

    usage: ClassVar[tuple[str, ...]]
    """The lines of `hacore add --help`: what a service of this type is, and its settings."""
    settings: ClassVar[tuple[type[Any], ...]] = ()
    """Its subclasses of TypeSettings, one for each form. The keys and the schema of the cluster file follow from
    them; a field that ends in ``_s`` is a duration."""
    is_identified_by_config: ClassVar[bool]
    """Whether the configuration determines which instance is managed. Otherwise the id alone does, and determines the
    exclusive uses, too."""
    stop_timeout_s: ClassVar[float]
    """How long a service may take to stop before it is killed, if neither request nor configuration sets a timeout."""
    works_while_alive: ClassVar[bool] = False
    """Whether :meth:`observe` finds no failure while the main process lives, so that it may be called rarely.

    This is not inherited, because a subclass may observe more."""
    runs_commands: ClassVar[bool] = False
    """Whether a start runs commands that hacore does not know, so that anything may be its side effect."""
    is_restorable: ClassVar[bool] = False
    """Whether the other parts of a service keep running while this one is stopped and started again after a failure."""

    def __init_subclass__(cls) -> None:
        """Refuse a method of a capability that the class lacks. hacore would skip it, such as the check of replicas."""
        cls.works_while_alive = vars(cls).get("works_while_alive", False)
        for capability in ServiceDriver.__subclasses__():
            if capability.__module__ != __name__ or capability in cls.__mro__:
                continue
            if methods := {*vars(capability)} & {*vars(cls)} & capability.__abstractmethods__:
                raise TypeError(f"{cls.__name__} defines {min(methods)}, so it must derive from {capability.__name__}")

    def __init__(self, home: Path, node: str, emit: Callable[[EmitEvent], None] = do_nothing) -> None:
        """Manage the services of ``node``, whose files are below the resolved path ``home``. ``emit`` logs events."""
        self.home = home
        self.node = node
        self.emit = emit

    @staticmethod
    @abstractmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError`, with a one-line message, if the service could never be started.

        Does no input or output, so all machines get the same answer.
        """

    @staticmethod
    @abstractmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return what the service manages. Does no input or output, so all nodes get the same answer."""

    @abstractmethod
    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search for anything else that would start the service here. A start is refused if there is any."""

    @abstractmethod
    def observe(self, sid: str, config: Config) -> Observations:
        """Return what this node shows of the service, without starting or stopping anything.

        Once an observation shows that the service runs, those that only search for its remains may be left out.
        """

    @abstractmethod
    def start(self, sid: str, config: Config) -> None:
        """Start the service unless it is running; return as soon as the start is in progress."""

    @abstractmethod
    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Stop the service, by force after ``timeout_s`` seconds.

        Returns the observations afterwards. They must cover all that the service may have left.
        """

    def observe_unstarted(self, sid: str, config: Config) -> Observations:
        """Like :meth:`observe`, if hacore has not started or found the service here, or has just stopped it.

        Override this only if the program that manages the service must be asked differently then, as OCF agents must.
        """
        return self.observe(sid, config)

    def glance(self, sid: str, config: Config) -> Observations:
        """Return the cheap part of :meth:`observe`, on a node where the service does not belong.

        A service that shows in it is stopped as a second copy. It is never taken as evidence of an end.
        """
        return self.observe(sid, config)

    def record_loss(self, sid: str, config: Config, loss: ServiceLoss) -> None:  # noqa: B027 - optional
        """Note what the running service has lost, because its stop command may fail without that."""

    def set_permission(self, sid: str, config: Config, *, is_granted: bool) -> None:  # noqa: B027 - optional
        """Let the earlier members of its group start the service, or end that, if the type prevents other starts."""


def find_stop_timeout_s(driver: ServiceDriver | type[ServiceDriver], config: Config) -> float:
    """Return how long a service may take to stop before it is killed, unless a request sets another timeout."""
    return get_duration_s(config, "stop_timeout_s", driver.stop_timeout_s)


# ------------------------------------------------------------------------------------------- optional capabilities


class Killable(ServiceDriver):
    """A kill can show the end of the service. Otherwise an isolated node that has the service is reset."""

    can_continue_elsewhere: ClassVar[bool]
    """Whether another daemon or node may complete an interrupted start or migration of a contained service, despite
    :meth:`kill`."""

    @abstractmethod
    def check_containment(self, sid: str, config: Config) -> Containment:
        """Return whether :meth:`kill` can show the end of this service. Otherwise only a reset of the node can.

        Changes nothing, and works whether or not the service runs. An error counts as not contained.
        """

    @abstractmethod
    def kill(self, sid: str, config: Config) -> Observations:
        """Send SIGKILL to the service at once, release what it holds without processes; return like :meth:`stop`."""


class Lockable(ServiceDriver):
    """Operations outside hacore, such as backups, may lock the service. It is left alone meanwhile."""

    @abstractmethod
    def find_lock(self, sid: str, config: Config, released_by: Collection[str]) -> Busy | None:
        """Return the lock, here or where :meth:`Claiming.claim` would take the service from. Changes nothing."""

    def unlock(self, sid: str, config: Config, is_abort: bool) -> None:
        """Remove the lock that an operation on a fenced node has left. Raises :class:`ServiceError` if it must stay.

        With ``is_abort``, end the operation that locks the service here instead, for a shutdown of this node. The
        caller chooses, because an operation may have begun or ended since :meth:`find_lock`.
        """
        if busy := self.find_lock(sid, config, ()):
            raise ServiceError(f"hacore cannot remove its lock '{busy.operation}'", sid)


class Migratable(ServiceDriver):
    """The old node moves the service, or its data, to the new one."""

    can_migrate: ClassVar[bool]
    """Whether :meth:`migrate` moves a service while it runs."""

    @abstractmethod
    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Migrate the service to the node ``target``; True if it is there now, and no longer runs here.

        :class:`MoveFailedError` is like False, with a reason. After any other error the service may be on either node,
        so the migration is repeated until that is known.
        """


class Claiming(ServiceDriver):
    """Another manager, such as systemd or Proxmox VE, needs a record that this node manages the service."""

    @abstractmethod
    def claim(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        """Make that record. Called before each start, and for a service that was found running.

        ``released_by`` are the nodes from which hacore has recovered the service. Raises :class:`ServiceError` if the
        record names any other node.
        """


class NodeTies(Struct, frozen=True):
    """What ties a service to one node outside hacore."""

    holder: str = ""
    """The other node with which the service is registered, and on which it may run."""
    has_local_data: bool = False
    """Whether its data or registration is here, so that even the stopped service needs :meth:`Migratable.migrate`."""
    obstacle: str = ""
    """Why that data cannot be moved: a line for operators."""
    is_left_behind: bool = False
    """Whether it is registered with a node that has released it, and :meth:`Claiming.claim` would lose no data."""


class Registered(ServiceDriver):
    """The service belongs to one node outside hacore, too."""

    @abstractmethod
    def read_registration(self, sid: str, config: Config, released_by: Collection[str]) -> NodeTies:
        """Return its ties. None of the nodes in ``released_by`` holds it, unless it was started there again."""


def is_registered(driver: type[ServiceDriver]) -> bool:
    """Whether a service of this type starts only on the node with which it is registered, as a guest does."""
    return issubclass(driver, Registered) and issubclass(driver, Claiming)


class Replicated(ServiceDriver):
    """The service's data has a replica on each of two nodes. The service's id is also the name of that data."""

    @abstractmethod
    def read_replica(self, sid: str, config: Config) -> ReplicaReport | None:
        """Return this node's view of the data, wherever the service runs; None if it has no replica. Is cheap."""

    @abstractmethod
    def repeat_claim(self, sid: str, config: Config) -> None:
        """Make a device that still waits for a claim request it again, unless it is doing so.

        Called when I/O is suspended although this node has the only current replica.
        """


class Packaged(ServiceDriver):
    """The service may run software from the node's packages. It is left alone while these are upgraded."""

    @abstractmethod
    def observe_software(self, sid: str, config: Config) -> Software:
        """Return that software, whether or not the service runs."""


class Details(Struct, frozen=True):
    """What a node shows of a service besides its state."""

    output: Path | str | None = None
    """Its log file, or the systemd units or FIELD=VALUE of its journal lines."""
    control_group: Path | None = None
    """The directory that shows its usage."""
    size: tuple[float, int] | None = None
    """The processors (0 for all) and bytes of memory that are configured for it outside hacore."""
    health_check: Config = {}
    """The settings of a check that it has brought along, as an image does. A configured check replaces it."""


class DataSources(Struct, frozen=True):
    """What shows where a service keeps its data."""

    places: Sequence[str] = ()
    """The absolute paths that are meant for its data. Any other text names data that each node has for itself."""
    list_pids: Callable[[], Iterable[int]] = tuple
    """Returns its present processes. The files that these have open for writing count, too."""
    containers: Sequence[str] = ()
    """Its containers, as holds. Their volumes count, too."""


class Inspectable(ServiceDriver):
    """Answers for operators, for placement and for health checks. Safety depends on none, so each has a default."""

    brings_health_check: ClassVar[bool] = False
    """Whether :attr:`Details.health_check` may be set. Each probe then calls :meth:`read_details`."""
    logs_own_output: ClassVar[bool] = True
    """Whether :attr:`Details.output` has the output of the service itself, so that its end may explain a failure."""

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` if this node lacks something for a start, such as an image.

        Every node calls this about every 10 s, unless :meth:`list_prerequisite_files` names any files.
        """

    def list_prerequisite_files(self, sid: str, config: Config) -> Sequence[str]:
        """Return the paths that change when a prerequisite goes. A check that has passed is then rarely repeated."""
        return ()

    def check_boot_starters(self, sid: str, config: Config) -> Starters:
        """Search for what would activate the service's storage when this node boots, such as an entry in fstab.

        Commands refuse a new service for these, and `status` warns. Starts go on, because a refusal prevents no boot.
        """
        return Starters(())

    def check_recovery(self, sid: str, config: Config) -> str:
        """Return what prevents a recovery without a loss of data; else "". Only operators' commands call this.

        They refuse a new service if it raises :class:`NoSuchServiceError` or :class:`StartRefusedError`.
        """
        return ""

    def read_data_sources(self, sid: str, config: Config) -> DataSources:
        """Return where the service keeps its data. hacore determines whether that data moves with the service."""
        return DataSources()

    def read_details(self, sid: str, config: Config) -> Details:
        """Return those details that can be read now."""
        return Details()
