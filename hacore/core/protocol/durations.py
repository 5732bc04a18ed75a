"""Every duration, derived from a few settings; the safety inequality; the timeline of a failover.

The inequality guarantees that a lock outlives its owner's services. A node's services end at the latest

    watchdog_s + reset_s     after its last confirmed renewal was *sent*, on the node's clock,

because the deadline handed to the multiplexer is that moment plus ``watchdog_s``, and ``reset_s`` is the longest time
from a passed deadline to the reset: twice the hardware's timeout (the multiplexer may be paused between reading the
clock and its last feeding, see the watchdog table) plus a margin. Another node takes the lock no sooner than
``lock_ttl_s`` after that renewal was sent, on its own clock. With a clock error of at most ``drift``, the order is kept
if

    lock_ttl_s * (1 - drift)  >=  (watchdog_s + reset_s) * (1 + drift)

No time daemon changes the rate of a node's clock, so its error is that of the hardware. The default drift is 500 ppm,
the largest error that the kernel's NTP discipline can correct (man 2 adjtimex). Only softdog's timer is slewed, by at
most a tenth, which is within the lateness that any watchdog may have.

The formulas are at the top, each written once. They accept any object with the attributes of :class:`Timing` that
supports arithmetic: numbers, exact fractions, or a solver's terms (``hacore cluster timing --synthesise``).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from math import inf
from typing import Any

from msgspec.structs import force_setattr

from hacore.core.errors import InvalidInputError
from hacore.core.protocol.immutable import Immutable

CALLS_PER_ROUND = 6
"""Store calls of an LRM from one renewal to the next, in addition to those within its time for work: renew and read
before that time; publish, read, heartbeat and read after it. That time is round_s, and begins with the
round's first work, so a slow store cannot use it up (row lrm.active.round_late)."""
CALLS_PER_EXTENSION = 3
"""Store calls that may delay an extension after that: a CRM answers at the end of its round."""
KILL_SHARE = 0.25
"""The last part of watchdog_s, without what it has for outage_s, which is reserved for killing services."""
CHECKS_PER_SEARCH = 6
"""How many times a node checks its own services between two searches for those of other nodes."""
SLOW_PROBE_S = 10.0
"""How long a probe may take without making its service unknown. It does not shrink with monitor_s."""
MAX_FAILBACK_DOUBLINGS = 6
"""How many further failures of a node double the time until services return to it."""
COUNTS = frozenset({"missed_rounds", "crash_limit", "idle_rounds", "master_idle_rounds"})
"""The settings that are whole numbers of at least 1. All others are times in seconds."""
MAX_VALUE = 1e6
"""Upper limit of every duration and count."""
MIN_ROUND_S = 0.01
"""With shorter rounds, the daemons would flood the store."""
MAX_ROUND_S = 600.0
"""With longer rounds, a failover could take hours."""
PRESETS: Mapping[str, Mapping[str, float]] = {
    "default": {"outage_s": 8.0, "pause_s": 3.0},
    "fast": {"outage_s": 0.0, "pause_s": 0.0},
    "switch-reboot": {"outage_s": 60.0, "pause_s": 3.0},
}
"""What a cluster must survive, by name. Each second of an outage adds one to a failover."""
MIN_FEED_SLACK_S = 0.5
"""How much longer than pause_s the hardware's long timeout is at least: a pause may begin just before a feeding."""
HEARTBEATS_PER_OUTAGE = 4
MAX_DERIVED_HEARTBEAT_S = 2.0
"""A cluster that tolerates outages can afford fewer heartbeats, up to this interval. They make up its idle cost."""


# ------------------------------------------------------------------------------------------------------- formulas


def reset_s(timing: Any) -> Any:
    """From a passed deadline to the reset of the node, at most: a paused multiplexer may feed once more."""
    return 2 * timing.hardware_s + timing.margin_s


def long_lead_s(timing: Any) -> Any:
    """How far ahead all deadlines must lie for a feeding with the long timeout; 0 if there is no such timeout.

    That feeding may be late by one long timeout, and then lasts for another. Both end in time for the short timeout.
    """
    return 2 * timing.long_hardware_s - timing.hardware_s if timing.long_hardware_s > timing.hardware_s else 0


def guarded_round_s(timing: Any) -> Any:
    """From sending one renewal to sending the next, at most."""
    return timing.heartbeat_s + CALLS_PER_ROUND * timing.call_timeout_s


def min_watchdog_s(timing: Any) -> Any:
    """The duration of one round, plus one for each renewal that may be missed, plus an outage."""
    retry_s = timing.round_s + CALLS_PER_ROUND * timing.call_timeout_s
    return timing.outage_s + guarded_round_s(timing) + timing.missed_rounds * retry_s


def min_pause_watchdog_s(timing: Any) -> Any:
    """The shortest watchdog_s with which a healthy node always has the hardware's long timeout."""
    return timing.long_lead_s + guarded_round_s(timing)


def min_offline_s(timing: Any) -> Any:
    """The longest time between two heartbeats of a healthy node."""
    return timing.heartbeat_s + timing.call_timeout_s


def start_pause_s(timing: Any, failures: int) -> float:
    """The pause after this many failed starts, stops or moves: 1, 2, 4 ... max_start_pause_s."""
    return float(min(2.0 ** min(failures - 1, 20), timing.max_start_pause_s)) if failures else 0.0


REQUIREMENTS: dict[str, Callable[[Any], Any]] = {
    "lock_ttl_s * (1 - drift) >= (watchdog_s + reset_s) * (1 + drift)": lambda timing: (
        timing.lock_ttl_s * (1 - timing.drift) >= (timing.watchdog_s + timing.reset_s) * (1 + timing.drift)
    ),
    "watchdog_s >= outage_s + heartbeat_s + missed_rounds * round_s + "
    f"(missed_rounds + 1) * {CALLS_PER_ROUND} * call_timeout_s": lambda timing: (
        timing.watchdog_s >= min_watchdog_s(timing)
    ),
    f"watchdog_s >= long_lead_s + heartbeat_s + {CALLS_PER_ROUND} * call_timeout_s": lambda timing: (
        timing.watchdog_s >= min_pause_watchdog_s(timing)
    ),
    "offline_s >= heartbeat_s + call_timeout_s": lambda timing: timing.offline_s >= min_offline_s(timing),
    "offline_delay_s >= offline_s + outage_s": lambda timing: (
        timing.offline_delay_s >= timing.offline_s + timing.outage_s
    ),
}
"""The requirements for any timing, as text and as a formula. The first prevents services from running twice; the
others prevent healthy nodes from being reset or considered lost."""
SAFETY_INEQUALITY, WATCHDOG_INEQUALITY, PAUSE_INEQUALITY, OFFLINE_INEQUALITY, OFFLINE_DELAY_INEQUALITY = REQUIREMENTS


def failover_waits_s(timing: Any) -> tuple[Any, Any]:
    """The two waits of a failover, counted from when every CRM has seen the last renewal; the longer one counts."""
    return timing.lock_ttl_s, timing.offline_delay_s + timing.heartbeat_s


def power_fencing_wait_s(timing: Any, power_s: Any) -> Any:
    """The wait of a failover if fencing devices verify within ``power_s`` that the node is off.

    Before that the mark is written, with four calls: renew, read, write, read.
    """
    return timing.offline_delay_s + timing.heartbeat_s + 4 * timing.call_timeout_s + power_s


def failover_s(timing: Any, wait_s: Any) -> Any:
    """From a node's failure to the start of its services elsewhere: worst case, if the master runs on another node.

    The master wakes up when the lock expires. The new node's LRM may notice the decision only at its next heartbeat.
    """
    begin = timing.heartbeat_s + timing.call_timeout_s + wait_s
    return begin + timing.round_s + 4 * timing.call_timeout_s + timing.heartbeat_s + 5 * timing.call_timeout_s


def failover_with_master_s(timing: Any, wait_s: Any) -> Any:
    """The same if the failed node's CRM was master. Only the election is added, as all CRMs watch both locks."""
    return failover_s(timing, wait_s) + timing.heartbeat_s + 4 * timing.call_timeout_s


# ------------------------------------------------------------------------------------------------------- settings


class TimingError(InvalidInputError):
    """A configuration that is unsafe or cannot work; the message has the numbers."""


DERIVABLE_NAMES = ("heartbeat_s", "watchdog_s", "lock_ttl_s", "offline_s", "offline_delay_s")
"""The settings that are derived from the others if they are 0."""
DERIVED_NAMES = ("kill_s", "reset_s", "feed_s", "long_hardware_s", "long_lead_s", "max_call_s")
"""The values that are no settings: they are always derived, whatever is given for them."""
_MAY_BE_ZERO = {*DERIVABLE_NAMES, "outage_s", "pause_s", "election_s", "failback_delay_s", "margin_s", "drift"}


def check_timing_value(name: str, value: object, label: str = "") -> None:
    """Raise TimingError if a setting is out of its range. With ``label``, the message calls it that."""
    label = label or name
    if isinstance(value, bool) or not isinstance(value, int | float) or not -MAX_VALUE < value < MAX_VALUE:
        raise TimingError(f"{label} is {value!r}, but must be a number, and less than {MAX_VALUE:g}")
    if name in COUNTS and (not isinstance(value, int) or value < 1):
        raise TimingError(f"{label} is {value!r}, but must be a whole number of at least 1")
    if name in _MAY_BE_ZERO and value < 0:
        raise TimingError(f"{label} is {value:g}, but must be at least 0")
    if name not in _MAY_BE_ZERO and value <= 0:
        raise TimingError(f"{label} is {value:g}, but must be more than 0")
    if name == "round_s" and not MIN_ROUND_S <= value <= MAX_ROUND_S:
        raise TimingError(f"round_s is {value:g}, but must be from {MIN_ROUND_S:g} to {MAX_ROUND_S:g}")
    if name == "drift" and value >= 0.1:  # noqa: PLR2004 - a clock that wrong is broken
        raise TimingError(f"drift is {value:g}: a clock that runs wrong by a tenth cannot be used")


class Timing(Immutable):
    """The settings, followed by the values derived from them. Times are in seconds.

    Raises :class:`TimingError` if the settings violate one of :data:`REQUIREMENTS`.
    """

    outage_s: float = 0.0
    """Services survive an outage of the network that lasts this long, also of one node's; at least pause_s."""
    pause_s: float = 0.0
    """A node survives a pause of all its processes that lasts this long, as during a snapshot of a virtual machine."""
    round_s: float = 1.0
    """Time between the rounds of a daemon while the store does not answer, and the length of a busy round."""
    heartbeat_s: float = 0.0
    """Time between the rounds of an idle daemon; at least round_s. 0: a quarter of outage_s, up to 2, unless
    watchdog_s, offline_s or offline_delay_s is set."""
    call_timeout_s: float = 0.3
    """Timeout of a call to the store. While etcd is slow, the timeout grows up to max_call_s."""
    hardware_s: float = 1.5
    """The hardware watchdog's timeout. While all deadlines are far, a longer one is used if pause_s requires that."""
    margin_s: float = 0.5
    """Added for the scheduling of the multiplexer and the hardware's own latency."""
    drift: float = 500e-6
    """Largest error of a clock's rate, as a fraction."""
    missed_rounds: int = 1
    """How many renewals in a row may fail before the watchdog's deadline passes."""
    election_s: float = 0.0
    """How long the store may be unavailable after the loss of a node; derived timeouts are long enough for that."""
    monitor_s: float = 5.0
    """Time between checks of a running service. Other nodes search for a second copy once per six checks."""
    max_start_pause_s: float = 60.0
    """The longest pause before a failed start, stop or move is tried again."""
    crash_limit: int = 3
    """This many unexpected exits of a service in a row count as a failed start on its node."""
    crash_window_s: float = 300.0
    """After a run of this length, earlier exits no longer count. A crash loop with short runs ends sooner."""
    idle_rounds: int = 60
    """After this many rounds with nothing to do an LRM releases its lock and watchdog."""
    master_idle_rounds: int = 90
    """After this many rounds with nothing configured a master releases its lock."""
    watchdog_s: float = 0.0
    """How far ahead of a renewal the watchdog's deadline lies; 0: derived."""
    lock_ttl_s: float = 0.0
    """The lifetime of a lock; 0: derived, the shortest that is safe."""
    offline_s: float = 0.0
    """A node whose heartbeat has not changed for this long is no longer online; 0: derived."""
    offline_delay_s: float = 0.0
    """A service waits this long for its lost node before fencing begins; 0: derived."""
    failback_delay_s: float = 60.0
    """Services return to a node that has failed when it has been online for this long; doubles with each new failure,
    up to six times."""

    reboot_s: float = 180.0
    """After an orderly reboot, a node may take this long to return. Then its services start elsewhere."""

    isolation_s: float = 20.0
    """For how long after outage_s peers extend the lease of a node that cannot reach the store, while they can."""

    kill_s: float = 0.0
    """An LRM that can neither renew nor extend its lease kills its services this long before its deadline."""
    reset_s: float = 0.0
    """From a passed deadline to the reset of the node, at most."""
    feed_s: float = 0.0
    """Time between two feedings of the hardware watchdog, with the timeout hardware_s."""
    long_hardware_s: float = 0.0
    """The timeout of the hardware watchdog that outlasts pause_s: hardware_s, or a whole number of seconds."""
    long_lead_s: float = 0.0
    """The long timeout is used while all deadlines lie further ahead than this; 0 if it equals hardware_s."""
    max_call_s: float = 0.0
    """The longest timeout of a call, with which a round and an extension end before services are killed."""

    def __post_init__(self) -> None:
        for name, value in self.settings().items():
            check_timing_value(name, value)
        put = force_setattr
        put(self, "outage_s", max(self.outage_s, self.pause_s))
        put(self, "heartbeat_s", max(self.round_s, self.heartbeat_s or self._derive_heartbeat_s()))
        pause_timeout_s = float(math.ceil(self.pause_s + MIN_FEED_SLACK_S)) if self.pause_s else 0.0
        put(self, "long_hardware_s", max(self.hardware_s, pause_timeout_s))
        put(self, "long_lead_s", float(long_lead_s(self)))
        put(self, "reset_s", reset_s(self))
        put(self, "feed_s", self.feed_interval_s(self.hardware_s))
        tolerance_s = self.outage_s + (self.heartbeat_s - self.round_s)
        # The lost node extends no lease, so the others must renew theirs before they would kill their services.
        after_election_s = round((self.round_s + self.election_s) / (1 - KILL_SHARE), 2) if self.election_s else 0.0
        least_s = max(min_watchdog_s(self), min_pause_watchdog_s(self), tolerance_s + after_election_s)
        put(self, "watchdog_s", self.watchdog_s or least_s)
        put(self, "kill_s", (self.watchdog_s - tolerance_s) * KILL_SHARE)
        lease_s = self.watchdog_s - self.kill_s
        calls = CALLS_PER_ROUND + CALLS_PER_EXTENSION
        put(self, "max_call_s", max(self.call_timeout_s, (lease_s - self.heartbeat_s) / calls))
        put(self, "lock_ttl_s", self.lock_ttl_s or self.min_lock_ttl_s())
        put(self, "offline_s", self.offline_s or max(2 * self.heartbeat_s + self.call_timeout_s, self.election_s))
        # A node that returns before it would kill its services must not be marked for fencing.
        delay_s = max(self.offline_s + self.outage_s, lease_s if self.outage_s else 0.0)
        put(self, "offline_delay_s", self.offline_delay_s or delay_s)
        self._refuse_unsafe()

    def _derive_heartbeat_s(self) -> float:
        """Return the time between heartbeats, if it is not set."""
        if self.watchdog_s or self.offline_s or self.offline_delay_s:  # these may have room only for round_s
            return self.round_s
        return min(self.outage_s / HEARTBEATS_PER_OUTAGE, MAX_DERIVED_HEARTBEAT_S)

    @classmethod
    def from_settings(cls, settings: Mapping[str, Any]) -> Timing:
        """Return the timing with these settings. Unknown names are ignored: a newer version may have written them."""
        return cls(**{name: value for name, value in settings.items() if name in SETTING_NAMES})

    def settings(self) -> dict[str, int | float]:
        """Return the settings, without the values that are always derived."""
        return {name: getattr(self, name) for name in SETTING_NAMES}

    def _refuse_unsafe(self) -> None:
        if not self.is_safe():
            raise TimingError(
                f"unsafe: {SAFETY_INEQUALITY} does not hold: "
                f"{self.lock_ttl_s:g} * {1 - self.drift:g} < "
                f"({self.watchdog_s:g} + {self.reset_s:g}) * {1 + self.drift:g}; a lock could be taken "
                f"while its owner's services still run. Set lock_ttl_s to at least {self.min_lock_ttl_s():g}"
            )
        if not REQUIREMENTS[WATCHDOG_INEQUALITY](self):
            raise TimingError(
                f"watchdog_s is {self.watchdog_s:g}, but with {self.missed_rounds} missed round(s), rounds of "
                f"{self.heartbeat_s:g} s, calls of {self.call_timeout_s:g} s and an outage of {self.outage_s:g} s a "
                f"renewal may take {min_watchdog_s(self):g} s: healthy nodes would be reset"
            )
        if not REQUIREMENTS[PAUSE_INEQUALITY](self):
            raise TimingError(
                f"watchdog_s is {self.watchdog_s:g}, but must be at least {min_pause_watchdog_s(self):g}: "
                f"otherwise a pause of {self.pause_s:g} s could reset a healthy node"
            )
        if not REQUIREMENTS[OFFLINE_INEQUALITY](self):
            raise TimingError(
                f"offline_s is {self.offline_s:g}, but a healthy node's heartbeats may lie "
                f"{min_offline_s(self):g} s apart (heartbeat_s + call_timeout_s)"
            )
        if not REQUIREMENTS[OFFLINE_DELAY_INEQUALITY](self):
            raise TimingError(
                f"offline_delay_s is {self.offline_delay_s:g}, less than offline_s + outage_s "
                f"({self.offline_s + self.outage_s:g})"
            )

    def feed_interval_s(self, timeout_s: float) -> float:
        """Return the time between two feedings with this timeout. The long one must outlast a pause after that time."""
        if timeout_s == self.long_hardware_s:
            return min(timeout_s / 4, (timeout_s - self.pause_s) / 2)
        return timeout_s / 4

    def failback_wait_s(self, failures: int) -> float:
        """How long a node must be online after this many failures before services return to it."""
        return self.failback_delay_s * 2.0 ** min(failures - 1, MAX_FAILBACK_DOUBLINGS)

    @property
    def failure_memory_s(self) -> float:
        """How long a node must be online until its failures no longer count: twice the longest such time."""
        return 2 * self.failback_wait_s(MAX_FAILBACK_DOUBLINGS + 1)

    @property
    def search_s(self) -> float:
        """The time between two searches for second copies, and between two probes of a self-reporting service."""
        return CHECKS_PER_SEARCH * self.monitor_s

    @property
    def fresh_heartbeat_s(self) -> float:
        """For how long after its LRM's heartbeat a CRM writes none.

        If the LRM stops then, the node's next heartbeat is late by that time, which must not make the node offline.
        """
        slack_s = self.offline_s - float(min_offline_s(self))
        return min(self.round_s, slack_s / 2)

    @property
    def max_online_s(self) -> float:
        """For how long an LRM's heartbeat shows its node as online. The CRM may have left out a later one."""
        return self.offline_s + self.fresh_heartbeat_s

    @property
    def overdue_s(self) -> float:
        """How late the result of a probe, or the end of a round, may be until the previous one no longer counts."""
        return SLOW_PROBE_S + self.offline_s

    def is_safe(self) -> bool:
        """Whether the safety inequality holds."""
        return bool(REQUIREMENTS[SAFETY_INEQUALITY](self))

    def min_lock_ttl_s(self) -> float:
        """The shortest lifetime for which the safety inequality holds, rounded up to a hundredth of a second."""
        exact = (self.watchdog_s + self.reset_s) * (1 + self.drift) / (1 - self.drift)
        return (math.floor(exact * 100) + 1) / 100

    def timeline(self) -> list[tuple[float, str]]:
        """The worst case of a failover, moment by moment: (seconds since the node failed, what happens)."""
        seen = self.heartbeat_s + self.call_timeout_s
        expires = seen + self.lock_ttl_s
        decide = expires + self.round_s
        return sorted(
            [
                (0.0, "the node fails, just after its last renewal was sent"),
                (seen, "every CRM has seen that renewal, and begins to count"),
                (seen + self.offline_s, "the master no longer considers the node online"),
                (self.watchdog_s - self.kill_s, "a node that is alive but cut off kills its services"),
                (self.watchdog_s, "the watchdog's deadline passes, unless the kill may replace the reset"),
                (self.watchdog_s + self.reset_s, "the watchdog has reset the node: none of its services runs any more"),
                (seen + self.offline_delay_s + self.heartbeat_s, "its services enter state fence"),
                (expires, "the node's lock has expired"),
                (decide, "the master notices, in its next round at the latest"),
                (decide + 4 * self.call_timeout_s, "lock taken, recovery decided and written: at most four calls"),
                (self.failover_s, "the new node's LRM reads the decision, is guarded, and starts the services"),
            ]
        )

    @property
    def failover_s(self) -> float:
        """From a node failure to the start of its services elsewhere: worst case, with the master on another node."""
        return float(failover_s(self, max(failover_waits_s(self))))

    def failover_with_power_fencing_s(self, power_s: float) -> float:
        """The same with power fencing that takes ``power_s``; never longer than without power fencing."""
        return float(failover_s(self, min(max(failover_waits_s(self)), power_fencing_wait_s(self, power_s))))

    @property
    def failover_with_master_s(self) -> float:
        """The same if the failed node's CRM was master. Only the election is added, as all CRMs watch both locks."""
        return float(failover_with_master_s(self, max(failover_waits_s(self))))


SETTING_NAMES = tuple(name for name in Timing.__struct_fields__ if name not in DERIVED_NAMES)


# --------------------------------------------------------------------------- the timeout of a call to the store
#
# A fixed timeout is either too short for a slow disk, so that no call succeeds, or so long that a lost request uses up
# the lease. So the timeout follows the durations of recent calls, as TCP's does (RFC 6298). Safety does not depend on
# it.


HEADROOM = 4
"""How many times as long as the slowest recent call a call may take. A read may use half of that for its first try."""
MEMORY_ROUNDS = 10
"""For how many rounds a slow call counts."""


class CallTimeout:
    """A timeout between ``call_timeout_s`` and ``max_call_s``. Its methods may be called from any thread.

    ``get_limit_s`` returns the time of the clock at which the daemon has something more urgent to do than to wait.
    """

    def __init__(self, timing: Timing, get_limit_s: Callable[[], float] = lambda: inf) -> None:
        self._timing = timing
        self._get_limit_s = get_limit_s
        self.shortest_s = timing.call_timeout_s
        self._slow_calls: tuple[tuple[float, float], ...] = ()
        """The end and the duration of each. Replaced as a whole, so that threads need no lock."""
        self._unanswered_s = 0.0

    def choose_s(self, now_s: float) -> float:
        """Return the timeout of a call that begins now."""
        slowest_s = max((took_s for _, took_s in self._find_recent(now_s)), default=0.0)
        allowed_s = min(HEADROOM * slowest_s, self._timing.max_call_s, self._get_limit_s() - now_s)
        return max(self.shortest_s, allowed_s)

    def record(self, began_s: float, ended_s: float, *, is_answered: bool) -> None:
        """Record a call. One without an answer counts only when another gets one: an outage is not slowness."""
        if not is_answered:
            self._unanswered_s = ended_s - began_s
            return
        took_s = max(ended_s - began_s, self._unanswered_s)
        self._unanswered_s = 0.0
        if HEADROOM * took_s > self.shortest_s:
            self._slow_calls = (*self._find_recent(ended_s), (ended_s, took_s))

    def _find_recent(self, now_s: float) -> list[tuple[float, float]]:
        return [call for call in self._slow_calls if now_s - call[0] < MEMORY_ROUNDS * self._timing.round_s]
