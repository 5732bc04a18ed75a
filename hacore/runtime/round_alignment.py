"""The moments at which the idle daemons of all nodes begin their rounds: in turns, by the time of day.

A CRM counts a lock's lifetime from when it has seen the last renewal. If it reads just after the renewals, it sees each
one at once instead of up to ``heartbeat_s`` later, and a failover begins that much sooner. Simultaneous writes also
share their flushes in etcd.

A turn can only shorten a sleep. So with clocks that differ or jump, the gain is lost, and all bounds still hold.
"""

from __future__ import annotations

from hacore.daemons.base import Daemon
from hacore.daemons.lrm import Lrm


def time_to_turn_s(daemon: Daemon, time_of_day_s: float) -> float:
    """Return the time until the daemon's next turn, which is at most ``heartbeat_s``.

    The LRMs renew their locks first. The master reads these, and renews its own lock. The other CRMs read last.
    """
    turn = 0 if isinstance(daemon, Lrm) else 1 if daemon.public_state == "master" else 2
    return (turn * daemon.timing.call_timeout_s - time_of_day_s) % daemon.timing.heartbeat_s
