"""Wait for the end of units whose stop is requested, kill them when their time is over, and record each kill."""

from __future__ import annotations

import os
import signal
from collections.abc import Collection, Sequence
from math import inf

from hacore.core.evidence.observations import Unit
from hacore.core.evidence.units import is_abandoned, is_down, lacks_stop_request, record_stop_progress
from hacore.linux import procfs
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.control_group import find_root
from hacore.services import engines, systemd
from hacore.services.execution import pause, record_kill
from hacore.services.held_processes import HeldProcesses
from hacore.services.stop_timer import READ_INTERVAL_S, StopTimer, get_stop
from hacore.services.unit import unit_hold
from hacore.services.unit.unit_reader import UnitReader, list_cgroups

KILL_WAIT_S = 10.0
"""How long to wait for the unit to be down after SIGKILL: processes may be in an uninterruptible sleep."""
POLL_INTERVAL_S = 0.1

_INFINITY_US = 2**64 - 1
_ENDS_BY_SIGKILL = {(os.CLD_KILLED, signal.SIGKILL), (os.CLD_EXITED, engines.KILLED_EXIT_CODE)}


class UnitStop:
    """One stop. ``units`` is the reading from before its request, and ``holds`` are the containers of Quadlets.

    All methods raise OSError and :class:`ServiceError`.
    """

    def __init__(self, reader: UnitReader, units: Sequence[Unit], timeout_s: float, holds: Collection[str]) -> None:
        self._reader = reader
        self._units = list(units)
        self._timeout_s = timeout_s
        self._held = HeldProcesses([*holds, *get_stop().holds])
        self._containers: Sequence[engines.ListedContainer] = ()
        """The held containers, from before the stop has removed them."""
        self._timer = StopTimer(timeout_s, self._list_stopping_pids)
        self._began_at_s = time_of_day_s()
        self._unreported = {unit.name for unit in units if not is_down(unit) and unit.result in {"", "success"}}
        """The units of which a failure would be the result of this stop, and whose kill is not recorded."""

    def await_end(self) -> list[Unit]:
        """Return the units when all are down, or when some have survived their kill."""
        give_up_s = inf
        while self._read() and now_s() < give_up_s:
            self._reader.remember(self._units, record_stop_progress)
            self._push_jobs()
            if self._timer.elapsed_s >= READ_INTERVAL_S:  # no grace period is shorter
                self._containers = self._held.containers
            self._timer.update(self._find_own_limit_s())
            if self._timer.is_over:
                give_up_s = min(give_up_s, now_s() + KILL_WAIT_S)
            self._kill_due_units()
            pause(POLL_INTERVAL_S)
        self._record_kills_by_engines()
        return self._units

    def _read(self) -> bool:
        """Read the units, and return whether any is left."""
        self._units = self._reader.read_with_shared()
        self._record_kills_by_systemd()
        return not all(map(is_down, self._units))

    def _push_jobs(self) -> None:
        """Request the missing stops, and after half the timeout begin those that wait, unless for a working unit."""
        sid = self._reader.sid
        systemd.queue_stops(sid, [unit.name for unit in self._units if lacks_stop_request(unit)])
        is_awaited_working = self._is_deactivating() and self._timer.is_working()
        if self._timer.elapsed_s >= self._timeout_s / 2 and not is_awaited_working:  # a job may wait for hacore's stop
            unit_hold.stop_at_once(sid, [unit.name for unit in self._units if unit.state == "active"])

    def _is_deactivating(self) -> bool:
        return any(unit.state == "deactivating" for unit in self._units)

    def _list_stopping_pids(self) -> set[int]:
        """Return the processes that do the work of the stop. A unit that is still active only does its usual work."""
        own = {pid for unit in self._units if unit.state != "active" for pid in unit.pids}
        return own | self._held.list_pids()

    def _find_own_limit_s(self) -> float:
        """Return the longest ``TimeoutStopSec=`` of the remaining units, such as the instances behind a wrapper."""
        limits_us = [self._reader.properties[unit.name].stop_limit_us for unit in self._units if not is_down(unit)]
        limit_s = inf if _INFINITY_US in limits_us else max(limits_us) / 1e6
        # systemd grants that time to each step of a stop, and more on request, as to MariaDB. Then it kills the unit.
        is_left_to_systemd = self._timer.elapsed_s + READ_INTERVAL_S >= limit_s and self._is_deactivating()
        return inf if is_left_to_systemd else limit_s

    def _kill_due_units(self) -> None:
        for unit in self._units:
            if not (self._timer.is_over or is_abandoned(unit)):
                continue
            if unit.pids and not get_stop().kills:
                record_kill(self._timer.explain_kill() if self._timer.is_over else "its stop had left processes")
            self._unreported.discard(unit.name)
            if root := find_root():
                for cgroup in list_cgroups(self._reader.properties[unit.name], root):
                    cgroup.kill()
            else:
                procfs.signal_all(procfs.read_processes(unit.pids), signal.SIGKILL)

    def _record_kills_by_systemd(self) -> None:
        """Record the units that have reached their own limit, or whose main process shows a kill by its engine."""
        for name in sorted(self._unreported):
            properties = self._reader.properties[name]
            if properties.result == "timeout":
                record_kill(f"{name} had reached its TimeoutStopSec=")
            elif (properties.main_code, properties.main_status) in _ENDS_BY_SIGKILL:
                record_kill(f"its stop had sent SIGKILL to the main process of {name}")
            else:
                continue
            self._unreported.remove(name)

    def _record_kills_by_engines(self) -> None:
        """Record the held containers that a stop command has killed, as `compose down` does after a grace period."""
        if get_stop().kills:  # that of a Quadlet shows in its unit, too
            return
        for container in self._containers:
            if engines.was_killed(container, self._began_at_s):
                record_kill(f"the container {container.name} had not ended within its grace period")
