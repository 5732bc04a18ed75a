"""The generation of a store: which of two stores with a common past is the one that counts.

`cluster recover` and `cluster restore` continue without machines that are off at that moment. These keep their data,
and their power may return. So both commands raise the generation; nothing else does.
:mod:`hacore.core.membership.generations` has what a machine does about it.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

from msgspec import Struct

from hacore.core.documents.document_codec import read_if_valid
from hacore.core.documents.document_keys import LISTENERS
from hacore.core.protocol.heartbeats import heartbeat_key, is_switched_off
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

GENERATION_KEY = "generation"
LOST_MACHINES = "lost/"
"""Begins the key of the report in which a node lists the machines that have returned unjoined."""
LostMachine: TypeAlias = Literal["powered", "serving"]
GENERATION_FILE = "/etc/hacore/generation"
"""The generation of the store that this machine has joined, or a higher one that it has met since. Absent for 0."""
OUTDATED_FILE = "/etc/etcd/outdated"
"""Exists while the data of this machine's etcd member has a lower generation than a store that it has met."""
MICROSECONDS = 1_000_000


class Generation(Struct, frozen=True, omit_defaults=True):
    """The document. A store that was never recovered or restored has none, which is generation 0."""

    number: int = 0
    lost: dict[str, JSON] = {}
    """By node that a recovery has left behind: where its CRM has listened. That outlasts the node's removal."""
    old_clusters: list[JSON] = []
    """After a restore: the listeners and the keys of the old cluster, and of the machines that it had lost."""


def generation_of(snapshot: Snapshot) -> Generation:
    """Return the store's generation; 0 if its document is absent or invalid."""
    return read_if_valid(snapshot, GENERATION_KEY, Generation) or Generation()


def choose_generation(previous: int, time_of_day_s: float) -> int:
    """Return a higher generation than ``previous``: the time in microseconds, unless the clock is behind.

    Two machines can each be recovered from the same store, while the other is off. With a counter they would be equal,
    and with the time the later recovery counts. A wrong clock can reverse that, but still makes the two differ.
    """
    now = round(time_of_day_s * MICROSECONDS)
    return max(now, previous + 1 + now % MICROSECONDS)


def raise_generation(snapshot: Snapshot, node: str, number: int) -> Generation:
    """Return the document for a recovery on ``node``, with at least this generation."""
    old = generation_of(snapshot)
    lost = dict(old.lost)
    for key, document in snapshot.documents.items():
        if key.startswith(LISTENERS):
            lost[key.removeprefix(LISTENERS)] = document.value
    lost.pop(node, None)
    return Generation(max(number, old.number + 1), lost, old.old_clusters)


def is_left_behind(snapshot: Snapshot, node: str) -> bool:
    """Whether the node's last heartbeat is from before a recovery or a restore. A later takeover does not count."""
    return snapshot[heartbeat_key(node)].revision < snapshot[GENERATION_KEY].revision


def is_missing(snapshot: Snapshot, node: str) -> bool:
    """Whether the node has not run on this store since it was recovered or restored."""
    return is_switched_off(snapshot, node) or not snapshot[heartbeat_key(node)].revision
