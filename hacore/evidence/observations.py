"""The things that a driver can observe of a service. :mod:`hacore.evidence.verdicts` decides what they mean.

Each ``text`` is a clause for operators, without the id of the service.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, TypeAlias


@dataclass(frozen=True, slots=True)
class Report:
    """The answer of the program that manages the service, such as a resource agent, systemd or libvirt.

    ``failed``: parts of the service may run until it is stopped. ``error``: the program could not find out.
    ``silent``: the service itself has not answered the program in time. ``missing``: the program is not installed.
    """

    state: Literal["running", "stopped", "failed", "error", "silent", "missing"]
    text: str = ""


@dataclass(frozen=True, slots=True)
class PendingStart:
    """A start that is in progress or queued, so that the service may come up without any further request."""


@dataclass(frozen=True, slots=True)
class MainProcess:
    """A process without which the service does not work."""

    is_alive: bool
    pid: int = 0
    """If it is known, the exit of the process makes the next probe due at once."""
    text: str = "its main process has ended"


@dataclass(frozen=True, slots=True)
class Processes:
    """The result of a search for all processes of the service, as in its control groups."""

    found: str
    """Such as ``812 (postgres), 813 (postgres)``; "" if there is none."""


@dataclass(frozen=True, slots=True)
class HeldResource:
    """The kernel's answer about something that the service holds without any process, such as an address or a disk."""

    holder: str
    """How it is held; "" if it is not."""
    is_exact: bool = False
    """Whether the resource is all of the service, and the kernel cannot miss it."""


@dataclass(frozen=True, slots=True)
class Leftover:
    """Something outside the service's processes that belongs to it, such as a container that it has requested."""

    text: str


@dataclass(frozen=True, slots=True)
class PendingWrites:
    """Writes that may still reach shared storage, although their processes have ended."""

    text: str
    """Where they wait; "" if the barriers have shown that there is none."""


@dataclass(frozen=True, slots=True)
class Unknown:
    """Stands for any observation that could not be made."""

    text: str


Evidence: TypeAlias = (
    Report | PendingStart | MainProcess | Processes | HeldResource | Leftover | PendingWrites | Unknown
)
Observations: TypeAlias = Sequence[Evidence]
