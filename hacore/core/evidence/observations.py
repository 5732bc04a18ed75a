"""The things that a driver can observe of a service, and of etcd.

:mod:`hacore.core.evidence.verdicts` decides what they mean for a service. Each ``text`` is a clause for operators,
without the id of the service.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from enum import StrEnum, auto
from typing import Literal, TypeAlias

from msgspec import Struct


def abbreviate(names: Sequence[object], limit: int = 5) -> str:
    """Return the first names for the text of an observation, and the number of the others."""
    first = ", ".join(map(str, names[:limit]))
    return f"{first} and {len(names) - limit} more" if len(names) > limit else first


class Report(Struct, frozen=True):
    """The answer of the program that manages the service, such as a resource agent, systemd or libvirt.

    ``failed``: parts of the service may run until it is stopped. ``error``: the program could not find out.
    ``silent``: the service itself has not answered the program in time. ``missing``: the program is not installed.
    """

    state: Literal["running", "stopped", "failed", "error", "silent", "missing"]
    text: str = ""
    advice: str = ""
    output: str = ""
    """The last lines that the program has printed."""


class PendingStart(Struct, frozen=True):
    """A start that is in progress or queued, so that the service may come up without any further request."""


class MainProcess(Struct, frozen=True):
    """A process without which the service does not work."""

    is_alive: bool
    pid: int = 0
    """If it is known, the exit of the process makes the next probe due at once."""
    text: str = "its main process has ended"


class Processes(Struct, frozen=True):
    """The result of a search for all processes of the service, as in its control groups."""

    found: str
    """Such as ``812 (postgres), 813 (postgres)``; "" if there is none."""


class HeldResource(Struct, frozen=True):
    """The kernel's answer about something that the service holds without any process, such as an address or a disk."""

    holder: str
    """How it is held; "" if it is not."""
    is_exact: bool = False
    """Whether the resource is all of the service, and the kernel cannot miss it."""


class Leftover(Struct, frozen=True):
    """Something outside the service's processes that belongs to it, such as a container that it has requested."""

    text: str


class PendingWrites(Struct, frozen=True):
    """Writes that may still reach shared storage, although their processes have ended."""

    text: str
    """Where they wait; "" if the barriers have shown that there is none."""


class Unmonitored(Struct, frozen=True):
    """The service is up without any process, so only a health check can notice its failure."""


class LinkDown(Struct, frozen=True):
    """The failure that the other observations show is one of the node's network link, which may be back soon."""


class Unknown(Struct, frozen=True):
    """Stands for any observation that could not be made."""

    text: str
    advice: str = ""


# --------------------------------------------------------------------------------------------------- systemd units


class UnitLinks(Struct, frozen=True):
    """The dependencies of a unit that show what belongs to it. systemd lists only loaded units as dependents."""

    consists_of: tuple[str, ...] = ()
    part_of: tuple[str, ...] = ()
    required_by: tuple[str, ...] = ()
    """The units that require it or are bound to it."""
    started_by: tuple[str, ...] = ()
    """The units that want, require, uphold or trigger it, are bound to it, or start it when they end."""
    pulls_in: tuple[str, ...] = ()
    """The units that it wants, requires, upholds or is bound to."""
    jobs: tuple[str, ...] = ()
    """Only for the timer that a service names: the unit that it activates, and the configured one if that differs."""


class TopProcess(Struct, frozen=True):
    """A process of a unit whose parent is outside the unit."""

    pid: int
    session: int


class FailedCommand(Struct, frozen=True):
    """A command of a unit that has failed, and has no prefix that allows that."""

    setting: str
    """Such as ``ExecStop``."""
    program: str
    status: str
    was_killed: bool


class UnitMemory(Struct, frozen=True):
    """What a node has seen earlier, during the start of a unit that systemd identifies as ``invocation``."""

    invocation: str = ""
    main_pids: tuple[int, ...] = ()
    reload_pid: int = 0
    had_processes: bool = False
    is_stopping: bool = False
    """Whether hacore has begun to stop the unit while it worked."""
    was_slow: bool = False
    """Whether its daemon has kept its stop command waiting."""
    stop_failure: str = ""
    """Kept here because systemd may drop the status of commands when it reloads."""
    starting_since_s: float = 0.0
    """When its pending start was first seen; 0 if it has none. systemd does not show the age of a queued start."""
    has_lost_hold: bool = False
    """Whether a declared hold has ended while the unit was active."""
    has_lost_disk: bool = False
    """Whether a disk of its service had failed when an attempt to stop it began."""


class Unit(Struct, frozen=True):
    """A unit as systemd and the kernel show it. ``state`` is its ``ActiveState``."""

    name: str
    state: str
    sub_state: str = ""
    result: str = "success"
    has_job: bool = False
    links: UnitLinks = UnitLinks()
    type: str = "simple"
    remains_after_exit: bool = False
    was_skipped: bool = False
    """Whether a condition or a mask has prevented its start."""
    has_just_restarted: bool = False
    """Whether ``Restart=`` has started it recently."""
    is_restarting: bool = False
    """Whether it is being stopped for a restart that was requested, as by `systemctl restart`."""
    invocation: str = ""
    reload_pid: int = 0
    """The process of its last reload command; 0 if systemd shows none."""
    pids: frozenset[int] = frozenset()
    """The processes in its control group."""
    main_pid: int = 0
    """As systemd reports it. That process may have left the control group."""
    is_main_alive: bool = False
    top_processes: tuple[TopProcess, ...] = ()
    """The candidates for a main process, the oldest first, if systemd reports none."""
    command_pids: frozenset[int] = frozenset()
    """The processes of its start and reload commands. systemd has made each the leader of a session."""
    read_s: float = 0.0
    """When it was read."""
    state_age_s: float = 0.0
    """For how long it has been in its ``sub_state``."""
    has_stop_command: bool = False
    failed_stop_commands: tuple[FailedCommand, ...] = ()
    memory: UnitMemory = UnitMemory()


class Units(Struct, frozen=True):
    """A unit, followed by its parts. :mod:`hacore.core.evidence.units` turns them into the observations above."""

    units: Sequence[Unit]
    start_timeout_s: float = math.inf


Evidence: TypeAlias = (
    Report
    | PendingStart
    | MainProcess
    | Processes
    | HeldResource
    | Leftover
    | PendingWrites
    | Unmonitored
    | LinkDown
    | Unknown
)
Observations: TypeAlias = Sequence[Evidence | Units]


class PackageActivity(Struct, frozen=True):
    """The node's package manager, while it holds a lock or has just finished."""

    unfinished: Collection[str] = ()
    """The packages whose installation or removal it has begun, and not completed."""
    dependencies: Collection[str] = ()
    """The packages on which these depend directly."""
    has_just_worked: bool = False
    """Whether one of its runs has ended within the last seconds. Another one may follow."""
    may_wait_for_hacore: bool = False
    """Whether it removes hacore, or the machine shuts down. Its scripts may then wait until hacore has stopped."""


class Software(Struct, frozen=True):
    """The installed files and units of a service, through which an upgrade or another service can affect it."""

    programs: tuple[str, ...]
    """Their paths or names."""
    unit_files: tuple[str, ...] = ()
    units: Sequence[Unit] = ()
    coupled_uses: Collection[str] = ()
    """What these units start or stop with the service, or what makes it do so, named like exclusive uses."""


class EtcdContact(StrEnum):
    """How a request to one etcd member has ended. :mod:`hacore.core.evidence.etcd_verdicts` decides what that means."""

    HAS_LEADER = auto()
    NO_LEADER = auto()
    NEVER_STARTED = auto()
    """The member has no address for clients yet."""
    NO_CONNECTION = auto()
    REFUSED = auto()
    STALLED = auto()
    """The TCP connection was opened, but the answer was not complete in time."""
    DATE_REJECTED_HERE = auto()
    """The member's certificate has expired or is not valid yet, by this machine's clock."""
    DATE_REJECTED_THERE = auto()
    """The member reports the same of this machine's certificate."""
    CERTIFICATE_REJECTED = auto()
    """Either side has rejected a certificate for another reason, or without giving one."""
    OTHER_ERROR = auto()


class EtcdMember(Struct, frozen=True, array_like=True):
    """An etcd member. Until its first start, it has neither a name nor a client URL."""

    id: str
    name: str
    peer_url: str
    client_url: str
    is_learner: bool


class EtcdMemberHealth(Struct, frozen=True):
    """An etcd member with a vote."""

    name: str
    url: str
    problem: str
    """Why it does not count for the quorum; "" if it does."""
    contact: EtcdContact = EtcdContact.OTHER_ERROR
    answers_in_small_packets: bool = False
    """Whether the same request was answered in small packets, between two stalls with packets of the usual size."""
    clock_offset_s: float | None = None
    """How far its clock is ahead of this machine's; None if unknown."""


class EtcdHealth(Struct, frozen=True):
    """An etcd cluster as this machine sees it."""

    members: Sequence[EtcdMemberHealth]
    """Empty if etcd does not list them."""
    expiry_s: Mapping[str, float]
    """When each certificate expires, in seconds since 1970; by the name of its etcd member, or the client's file."""
    is_listed_by_etcd: bool = True
    """False if the store does not answer. The members are then the endpoints in hacore.toml."""
    endpoint_count: int = 1
    """How many endpoints hacore.toml lists."""
    is_own_certificate_valid: bool = True
    """By this machine's clock. Also true without a certificate."""
    has_space_alarm: bool = False
    """Whether etcd has reported the alarm NOSPACE."""
    learners: Mapping[str, str] = {}
    """By the peer URL of each member that has no vote yet: its name, or "" if it has never started."""

    def has_quorum_without(self, names: Collection[str]) -> bool:
        left = [voter for voter in self.members if not voter.problem and voter.name not in names]
        return 2 * len(left) > len(self.members)
