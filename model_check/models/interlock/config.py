"""What may happen in a model of the interlock, and the configurations that are proved, explored and refined."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, Flag, auto


class Event(Flag):
    """What may happen besides the opening, renewal and feeding of a lease, transactions on the records, and starts."""

    TIME = auto()
    """Time passes, so watchdogs reset their nodes and locks expire."""
    CRASH = auto()
    RESTART = auto()
    """The LRM ends, and a new process follows."""
    FENCE = auto()
    """A master asks to take a lock for fencing, or to free it."""
    POWER_OFF = auto()
    STOP = auto()
    """The service ends, and the interlock verifies that."""
    WRITES = auto()
    """The end of the service leaves pending writes."""
    KILL = auto()
    CLOSE = auto()
    """The LRM asks to close the watchdog."""
    RELEASE = auto()
    """The LRM asks to release its lock."""
    FREEZE = auto()
    MOVE = auto()
    OPERATOR = auto()
    """Operators unmanage the service, start it by hand, and hand it back."""
    LATE_RECORD = auto()
    """A write of the records is refused, or gets no answer."""
    LATE_LOCK = auto()
    """A renewal of a lock gets no answer."""
    EXTEND = auto()
    JOIN = auto()
    """Peers join and leave."""
    NONSENSE = auto()
    """The LRM wants a move to its own node, or asks its peers although it does not guard."""


NOTHING = Event(0)
EVERYTHING = ~NOTHING


class Weakness(Enum):
    """A rule that the code might break, although it follows the tables."""

    MOVE_WITH_START_PERMIT = "A move gets a permit while a start has one."
    KILL_DESPITE_ORPHAN = "A kill is verified although a start of an earlier process may be left."
    TARGET_NOT_AT_RISK = "A new process does not count a service as at risk that is moving to its node."
    UNFLUSHED_END = "A verification does not flush the writes."
    EARLY_START_BY_HAND = "An operator starts an unmanaged service while it still has a record."


@dataclass(frozen=True)
class InterlockConfig:
    """A small cluster. The service is configured on node 0 at first, and has neither a record nor a process."""

    name: str
    sentence: str
    events: Event
    """What may happen to node 0, and to the whole cluster."""
    other_events: Event = NOTHING
    """What may happen to the other nodes."""
    nodes: int = 1
    peers: int = 1
    watchdog: int = 1
    reset: int = 0
    """In ticks, as ``watchdog``. A lock lasts as long as both together."""
    reaches: tuple[str, ...] = ()
    """What must be possible: see :func:`model_check.models.interlock.invariants.list_goals`."""
    weakness: Weakness | None = None

    @property
    def title(self) -> str:
        return f"interlock {self.name}"


PROOF_CONFIG = InterlockConfig("proof", "Everything may happen to each node.", EVERYTHING, EVERYTHING, nodes=2)
"""The proof ignores the numbers."""

FAILOVER = InterlockConfig(
    "failover",
    "A node is reset and fenced, and another takes its service.",
    Event.TIME | Event.FENCE,
    nodes=2,
    reaches=("failover",),
)
LIVE_MOVE = InterlockConfig(
    "live move",
    "A service moves live, also while its source is frozen or powered off.",
    Event.MOVE | Event.STOP | Event.FREEZE | Event.POWER_OFF,
    nodes=2,
    reaches=("live move",),
)
UPDATE = InterlockConfig(
    "update",
    "A service is frozen, while its LRM is restarted or its node is powered off.",
    Event.FREEZE | Event.CLOSE | Event.RELEASE | Event.RESTART | Event.FENCE | Event.POWER_OFF,
    reaches=("freeze", "recovery after a power-off"),
)
KILL = InterlockConfig(
    "kill",
    "An LRM kills its service or is restarted, while writes of the records and of the service are pending.",
    Event.KILL | Event.CLOSE | Event.RESTART | Event.LATE_RECORD | Event.WRITES | Event.STOP,
)
ADOPTION = InterlockConfig(
    "adoption",
    "Operators take a service from hacore, start it by hand, and hand it back.",
    Event.OPERATOR | Event.STOP | Event.POWER_OFF | Event.FENCE,
    reaches=("adoption",),
)
EXTENSION = InterlockConfig(
    "extension",
    "Two peers extend a lease, while a renewal is delayed.",
    Event.TIME | Event.FENCE | Event.EXTEND | Event.LATE_LOCK,
    peers=2,
    watchdog=2,
    reset=1,
    reaches=("extension",),
)
SMALL_CONFIGS = (FAILOVER, LIVE_MOVE, UPDATE, KILL, ADOPTION, EXTENSION)
"""These are explored at each level, and compared with the specification by ``--long``."""
DEFAULT_REFINEMENTS = (FAILOVER, LIVE_MOVE, UPDATE)
