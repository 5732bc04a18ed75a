"""The moments at which the idle daemons of all nodes begin their rounds: in turns, by the time of day.

A CRM counts a lock's lifetime from when it has seen the last renewal. If it reads just after the renewals, it sees each
one at once instead of up to ``heartbeat_s`` later, and a failover begins that much sooner. Simultaneous writes also
share their flushes in etcd.

A turn can only shorten a sleep. So with clocks that differ or jump, the gain is lost, and all bounds still hold.
"""

from __future__ import annotations

from hacore.daemons.base import Daemon

TURNS_PER_HEARTBEAT = 4
"""A turn lasts as long as a call may take, but at most one of this many parts of ``heartbeat_s``."""


def time_to_turn_s(daemon: Daemon, now_s: float, time_of_day_s: float) -> float:
    """Return the time until the daemon's next turn, which is at most ``heartbeat_s``."""
    heartbeat_s = daemon.timing.heartbeat_s
    turn_s = min(daemon.call_timeout.choose_s(now_s), heartbeat_s / TURNS_PER_HEARTBEAT)
    return (daemon.turn * turn_s - time_of_day_s) % heartbeat_s
