"""Idle daemons take turns by the time of day, so that each CRM reads just after the renewals whose age it counts."""

from __future__ import annotations

from hacore.core.daemons.base import Daemon

TURNS_PER_HEARTBEAT = 4
"""A turn lasts as long as a call may take, but at most one of this many parts of ``heartbeat_s``."""


def time_to_turn_s(daemon: Daemon, now_s: float, time_of_day_s: float) -> float:
    """Return the time until the daemon's next turn, which is at most ``heartbeat_s``."""
    heartbeat_s = daemon.timing.heartbeat_s
    turn_s = min(daemon.call_timeout.choose_s(now_s), heartbeat_s / TURNS_PER_HEARTBEAT)
    return (daemon.turn * turn_s - time_of_day_s) % heartbeat_s
