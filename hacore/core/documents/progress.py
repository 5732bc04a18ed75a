"""Whether the daemons of a node still get their work done.

A heartbeat only shows that one of the node's daemons reaches the store. An LRM that failed in every round kept writing
heartbeats, and its dead service was shown as running. So each daemon adds to some of its heartbeats when it has last
completed a round:

    heartbeat/NODE/crm, heartbeat/NODE/lrm

A daemon is *stalled* when that time falls behind the node's heartbeat. The cause does not matter, and the daemon need
not report anything. Both times are from the node's own clock, so the reader's clock may be wrong. If the heartbeat
stops, too, the master notices that on its own clock.
"""

from __future__ import annotations

from math import inf

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump, read_if_valid
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

REFRESH_S = 4.0
"""A newer time alone is written only this often, because each document adds to the idle cost of the store."""


class LastRound(Struct, frozen=True, omit_defaults=True):
    """The last complete round of a daemon."""

    at_s: float
    """By the node's time of day."""
    unconfirmed: list[str] = []
    """Of an LRM: the request ids of the services that it has reported as running, but has not seen running lately."""
    is_leaving: bool = False
    """Of a CRM: whether it was asked to shut down, so that the end of its rounds is no defect."""
    format: int = field(default=0, name="schema_level")
    """The stored format of the daemon's version. Each version rewrites this document, so a rollback lowers it again."""


def progress_key(node: str, daemon: str) -> str:
    return heartbeat_key(f"{node}/{daemon}")


def mark_key(node: str) -> str:
    """Return the key that a CRM rewrites while the node is marked for fencing, and its LRM is stalled."""
    return heartbeat_key(f"{node}/mark")


def read_progress(snapshot: Snapshot, key: str) -> LastRound | None:
    """Return a daemon's progress, or the time of a heartbeat; None if the document is absent or invalid."""
    return read_if_valid(snapshot, key, LastRound)


def read_lrm_heartbeat_s(snapshot: Snapshot, node: str) -> float:
    """Return the node's time of day at its last heartbeat, if its LRM has written that; otherwise -inf."""
    heartbeat = read_progress(snapshot, heartbeat_key(node))
    if heartbeat is None or snapshot[heartbeat_key(node)].value.get("by") != "lrm":
        return -inf
    return heartbeat.at_s


def make_progress_writes(snapshot: Snapshot, key: str, progress: LastRound) -> dict[str, JSON]:
    """Return the write that publishes the progress; none if the published one is good enough."""
    old = read_progress(snapshot, key)
    if old and replace(old, at_s=progress.at_s) == progress and abs(progress.at_s - old.at_s) < REFRESH_S:
        return {}
    return {key: dump(progress)}


def is_stalled(snapshot: Snapshot, node: str, daemon: str, timing: Timing) -> bool:
    """Whether the node has written a heartbeat without a recent complete round of its ``crm`` or ``lrm``."""
    heartbeat = read_progress(snapshot, heartbeat_key(node))
    if heartbeat is None:
        return False
    progress = read_progress(snapshot, progress_key(node, daemon))
    # The time of day may have been set back.
    return progress is None or abs(heartbeat.at_s - progress.at_s) > timing.overdue_s


def name_stall(daemon: str) -> str:
    """Return the key of the daemon's stall in a node's report of defects."""
    return f"stalled {daemon}"


def describe_stall(daemon: str) -> str:
    """Return that a daemon is stalled, as a clause about its node."""
    task = "runs services" if daemon == "lrm" else "manages the cluster"
    return f"the part of hacore that {task} is stuck there"
