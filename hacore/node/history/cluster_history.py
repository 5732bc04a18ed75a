"""The cluster's history: a bounded record of decisions, events and changes in the store, which every node can read.

No decision depends on the history. Each kind of entry has a document of its own, so that frequent kinds cannot displace
rare ones. An invalid entry is left out, and is gone after the next write.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from typing import Annotated, TypeAlias

import msgspec
from msgspec import Struct

from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.reasons import Cause, make_printable
from hacore.core.protocol.store_requests import HISTORY, Snapshot

FAILOVERS, CHANGES, MOVES, NODES, SERVICES = (
    f"{HISTORY}{name}" for name in ("failovers", "changes", "moves", "nodes", "services")
)
MAX_BYTES = {FAILOVERS: 128_000, CHANGES: 128_000, MOVES: 64_000, NODES: 48_000, SERVICES: 64_000}
"""By document, the most important first. Together they fit into one file of pmxcfs, which may have 1 MiB."""
MAX_TEXT_LENGTH = 300
MAX_SERVICES = 100
"""How many services share an entry."""
DAY_S = 86_400
PROTECTED_DAYS = 40
"""A full document drops older entries first."""

DOCUMENT_BY_EVENT = {
    event: key
    for key, events in {
        FAILOVERS: "fencing_requested powered_off power_off_failed recovery_blocked services_killed reset_needed "
        "evacuation_started kill_failed node_reset takeover "
        "found_off power_cut power_on_withheld power_on_asked powered_on power_on_failed",
        CHANGES: "added changed removed command",
        MOVES: "rebalance move_failed move_cancelled",
        NODES: "node_state node_started master_changed lease_extended lrm_resumed lock_renewed store_unavailable "
        "node_check disarmed disarm_withdrawn rearmed cluster_shutdown cluster_resumed store_migrated",
        SERVICES: "service_state service_started service_exited service_crash_looping service_removed start_failed "
        "service_held_back already_running stop_failed operation_failed member_failed second_copy command_refused "
        "service_unlocked operation_aborted start_aborted replica_state node_spared stop_forced "
        "stopped_for_shutdown service_paused service_unobserved outage_reported",
    }.items()
    for event in events.split()
}
"""The events that are recorded. Changes of states that belong to a failover or a move go to those documents."""
RESET_EVENT = "node_reset"
"""Recorded after the boot: see :mod:`hacore.node.history.reset_record`."""
SHUTDOWN_STOP_EVENT = "stopped_for_shutdown"
"""Any other stop follows a decision or a failure, which has an entry of its own."""
PAUSE_EVENT = "service_paused"
"""The service is down while the operation ``lock``, such as a package upgrade, keeps hacore from starting it."""
UNOBSERVED_EVENT = "service_unobserved"
"""It is unknown whether the services run, because of the hang in ``problem``."""
REPORTED_OUTAGE_EVENT = "outage_reported"
"""``host`` has queued a notification that the services are down, or may be, because of ``problem``."""
TAKEOVER_EVENT = "takeover"
"""``host`` has continued the store without ``node``. Its time is that of the power-off, or of the confirmation."""
FENCING_STATES = frozenset({"fence", "recovery"})
MOVING_STATES = frozenset({"migrate", "relocate", "request_start_balance", *FENCING_STATES})
"""States in which a service is about to get another node."""

TimeOfDay: TypeAlias = Annotated[float, msgspec.Meta(ge=0, lt=1e11)]


class Entry(Struct, frozen=True, omit_defaults=True):
    """A decision of a master, an event on a node, or a change by an operator."""

    at_s: TimeOfDay
    """Seconds since 1970, by the clock of ``host``."""
    host: str
    """The node whose daemon has recorded the entry, or the host name of the operator's machine."""
    event: str
    revision: int = 0
    """That of the decision or change; for an event, that of the daemon's last read. It orders what clocks cannot."""
    services: list[str] = []
    """For an entry about a node: the services that it may have interrupted."""
    node: str = ""
    """The node that the entry is about; for services, the node that they had before."""
    about: dict[str, str] = {}
    rows: list[tuple[str, list[str]]] = []
    """The rows that led to a decision, each with the facts that held."""
    since_s: TimeOfDay = 0.0
    """When the node last wrote its heartbeat before a decision, or renewed its lock before an outage; by its clock."""
    user: str = ""
    """The login name of the operator."""
    values: dict[str, list[str]] = {}
    """The old and the new side of each changed value that ``about`` names."""
    code: Cause = Cause.OTHER
    """The kind of its cause, for readers that word some kinds differently."""

    @property
    def states(self) -> list[str]:
        """The states through which a decision has led, the first and the last one included."""
        return " ".join(self.about.get(name, "") for name in ("from", "via", "to")).split()

    @property
    def new_state(self) -> str:
        """The state to which a decision has led, or that an event reports; "" for other entries."""
        return self.about.get("to", "")

    @property
    def moved_to(self) -> str:
        """The new node of the services; "" unless the decision has completed a move."""
        return self.about.get("moved_to", "")

    @property
    def cause(self) -> str:
        """The recorded reason for a decision; "" if there is none."""
        return self.about.get("cause", "")

    @property
    def boot(self) -> str:
        """The boot id of the node at its start, its reset or its mark for fencing; "" if that is unknown."""
        return self.about.get("boot", "")

    @property
    def document(self) -> str:
        """The key of the document to which the entry belongs."""
        if not FENCING_STATES.isdisjoint(self.states):
            return FAILOVERS
        return MOVES if self.moved_to or MOVING_STATES.intersection(self.states) else DOCUMENT_BY_EVENT[self.event]


def shorten(value: object, max_length: int = MAX_TEXT_LENGTH) -> str:
    """Return a value as a short line of printable text."""
    text = ", ".join(map(str, value)) if isinstance(value, list | tuple) else str(value)
    text = text if len(text) <= max_length else f"{text[: max_length - 3]}..."
    return make_printable(text)


def read_heartbeat_s(snapshot: Snapshot, node: str) -> float:
    """Return the time of day of the node's last heartbeat; 0 if that is unknown."""
    with suppress(msgspec.ValidationError, LookupError, TypeError):
        return float(msgspec.convert(snapshot[heartbeat_key(node)].value["at_s"], TimeOfDay))
    return 0.0


def select_dropped(entries: Sequence[Entry], sizes: Sequence[int], max_bytes: int) -> set[int]:
    """Return the indexes of the entries without which the others fit into ``max_bytes``. The newest is the last.

    Entries older than PROTECTED_DAYS go first. Then goes the oldest entry of the busiest subject of the busiest day, so
    a storm displaces its own entries. The newest quarter of the document always stays.
    """
    excess, dropped = sum(sizes) - max_bytes, set[int]()
    day_bytes, later_bytes = Counter[int](), sum(sizes)
    subject_bytes = defaultdict[int, Counter[str]](Counter)
    indexes = defaultdict[tuple[int, str], deque[int]](deque)
    for index, entry in enumerate(entries):
        if excess <= 0 or later_bytes <= max_bytes // 4:
            break
        later_bytes -= sizes[index]
        if entry.at_s < entries[-1].at_s - PROTECTED_DAYS * DAY_S:
            dropped.add(index)
            excess -= sizes[index]
        else:
            day, subject = int(entry.at_s // DAY_S), " ".join(entry.services) or entry.node
            day_bytes[day] += sizes[index]
            subject_bytes[day][subject] += sizes[index]
            indexes[day, subject].append(index)
    while excess > 0:
        ((day, _),) = day_bytes.most_common(1)
        ((subject, _),) = subject_bytes[day].most_common(1)
        index = indexes[day, subject].popleft()
        dropped.add(index)
        excess -= sizes[index]
        day_bytes[day] -= sizes[index]
        subject_bytes[day][subject] -= sizes[index]
    return dropped


class ClusterHistory(Struct, frozen=True, dict=True):
    """All entries, the oldest first."""

    entries: Sequence[Entry] = ()
    dropped_until_s: Mapping[str, float] = {}
    """By document that has been full: the time of the latest entry that it has dropped."""

    def find(self, subject: str, *events: str) -> list[Entry]:
        """Return these events of a service or a node, in the order of their revisions."""
        return [entry for entry in self._by_subject.get(subject, ()) if entry.event in events]

    @cached_property
    def _by_subject(self) -> dict[str, list[Entry]]:
        found = defaultdict(list)
        for entry in sorted(self.entries, key=lambda entry: entry.revision):
            for subject in (*entry.services, entry.node):
                found[subject].append(entry)
        return found
