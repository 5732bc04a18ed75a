"""What operators have been notified of. No decision depends on this document."""

from __future__ import annotations

from typing import Literal, TypeAlias

from msgspec import Struct

NOTICES = "notices"

NoticeLevel: TypeAlias = Literal["critical", "warning", "resolved"]


class Notice(Struct, frozen=True, omit_defaults=True):
    """The last that was reported of one problem."""

    level: NoticeLevel
    headline: str
    services: list[str] = []
    """The services that it has interrupted."""
    improved_at_s: float = 0.0
    """The time of day at which its end, or a lower level, was reported; 0 if it has become worse since."""
    is_flapping: bool = False
    """Whether it has returned soon after such a report."""
    absence: int = 0
    """For a lost node whose failover was reported as complete: the revision of its last heartbeat."""
    is_from_inspection: bool = True
    """Whether only a node's reporter can show its end. A stored notice without this field needs that evidence, too."""


class Notification(Struct, frozen=True):
    """One notification."""

    level: NoticeLevel | Literal["info"]
    title: str
    body: str
    has_no_output: bool = False
    """Whether the body is known to quote no service. A sender of release 0.4.0 queues messages that may."""


class Notices(Struct, frozen=True, omit_defaults=True):
    """The document. A node that becomes the sender continues from it, so nothing is lost or repeated."""

    sender: str = ""
    """The one node that watches the problems; "" if any node may take that on."""
    renewed_at_s: float = 0.0
    """The sender's time of day. Other nodes only observe that it changes."""
    nodes: list[str] = []
    """The nodes that have had recipients."""
    by_problem: dict[str, Notice] = {}
    outbox: list[Notification] = []
    """The messages that no recipient has accepted yet, the oldest first."""
