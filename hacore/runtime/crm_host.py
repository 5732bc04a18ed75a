"""Power fencing on a real node: each power-off runs in a thread of its own, while the CRM's rounds continue.

Every CRM also monitors the BMCs of the other nodes, because it may become master when one of these nodes fails. A BMC
that has changed from on to off shows that its node has lost power, so the master need not wait for the node's lock.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from collections import deque
from contextlib import suppress
from math import inf
from pathlib import Path

from hacore.config.directory import timing_of
from hacore.documents.schema import SETTINGS, dump, settings_of
from hacore.documents.validation import DocumentFilter, leave_out_invalid
from hacore.drivers.fence_agents import FenceDevice, PowerError, is_bmc, power_off, query_status, read_metadata
from hacore.linux.clock import now_s
from hacore.linux.own_process import own_command
from hacore.linux.tasks import drain
from hacore.manager.node_lifecycle import TimingChange
from hacore.protocol.requests import CollectPowerOutcomes, PowerOff, PowerOutcome, Snapshot
from hacore.protocol.timing import Timing, TimingError

MONITOR_INTERVAL_S = 60.0
MONITOR_TIMEOUT_S = 20.0
MAX_ON_AGE_S = 2 * MONITOR_INTERVAL_S + MONITOR_TIMEOUT_S
"""For how long a report of "on" counts: long enough for one query to fail."""


class DeviceMonitor:
    """Records when one device of the node ``target`` last reported on."""

    def __init__(self, target: str, device: FenceDevice) -> None:
        self.target, self.device = target, device
        self._queried_s = self._on_s = -inf

    def is_recently_on(self) -> bool:
        return now_s() - self._on_s <= MAX_ON_AGE_S

    def query_if_due(self) -> None:
        """Query the device in the background, at most once per MONITOR_INTERVAL_S."""
        if now_s() - self._queried_s >= MONITOR_INTERVAL_S:
            self._queried_s = now_s()
            with suppress(RuntimeError):  # no thread can be started; the CRM's rounds must continue
                threading.Thread(target=self._query, name=f"monitor {self.target}", daemon=True).start()

    def _query(self) -> None:
        begin_s = now_s()
        until_s = begin_s + MONITOR_TIMEOUT_S
        with suppress(PowerError, OSError):  # `hacore doctor` reports devices that fail
            read_metadata(self.device["agent"], until_s)  # cached from now on, for the power-off
            if is_bmc(self.device) and query_status(self.device, until_s) == "on":
                self._on_s = begin_s


class FencingWorkers:
    """Starts power-offs and collects their outcomes. ``wake`` is set when one has finished."""

    def __init__(self, wake: threading.Event) -> None:
        self.wake = wake
        self._outcomes: deque[PowerOutcome] = deque()
        self._monitors: list[DeviceMonitor] = []
        self._settings_revision = 0

    def monitor_devices(self, node: str, snapshot: Snapshot) -> None:
        """Query the devices that are due, except those of this ``node``. Does not wait for the answers."""
        settings = snapshot[SETTINGS]
        if settings.revision > self._settings_revision:
            self._settings_revision = settings.revision
            fencing = settings_of(leave_out_invalid(Snapshot({SETTINGS: settings}, snapshot.revision))).fencing
            self._monitors = [
                self._get_monitor(target, dump(device))
                for target, levels in fencing.items()
                if target != node
                for level in levels
                for device in level
            ]
        for monitor in self._monitors:
            monitor.query_if_due()

    def _get_monitor(self, target: str, device: FenceDevice) -> DeviceMonitor:
        """Return the device's monitor; a new one if a parameter has changed, because it may name another machine."""
        known = (monitor for monitor in self._monitors if (monitor.target, monitor.device) == (target, device))
        return next(known, DeviceMonitor(target, device))

    def power_off(self, request: PowerOff) -> None:
        threading.Thread(
            target=self._run_power_off, args=(request,), name=f"fence {request.target}", daemon=True
        ).start()

    def collect_outcomes(self, _: CollectPowerOutcomes) -> tuple[PowerOutcome, ...]:
        return drain(self._outcomes)

    def _run_power_off(self, request: PowerOff) -> None:
        reason = ""
        recently_on = [
            monitor.device
            for monitor in self._monitors
            if monitor.target == request.target and monitor.is_recently_on()
        ]
        try:
            power_off(request.levels, request.until_s, recently_on)
        except Exception as problem:  # after any error the node does not count as off
            reason = str(problem) if isinstance(problem, PowerError) else repr(problem)
        self._outcomes.append(PowerOutcome(request.target, request.revision, not reason, reason))
        self.wake.set()


CHECK_RETRY_S = 10.0
"""After this time an installation or configuration that has failed its check is checked again."""
RESTART_RETRY_S = 60.0
"""After this time a restart is requested again: the node abandons it if the LRM crashes meanwhile."""


class TimingWatch:
    """Has the node's main process restart all daemons when it is this node's turn in a change of the timing."""

    def __init__(self, directory: Path, node: str, timing: Timing, main_pid: int) -> None:
        self._node, self._timing, self._main_pid = node, timing, main_pid
        self._check_command = own_command(directory, "node", node, "--check")
        self._check: subprocess.Popen[bytes] | None = None
        self._documents = DocumentFilter()
        self._unchanged_revision = 0
        """A revision of the settings that has this node's timing."""
        self._next_request_s = 0.0

    def observe(self, snapshot: Snapshot) -> None:
        """Process a read of all documents. Damaged or missing settings change nothing."""
        if self._check and self._check.poll() is None:
            return
        finished_check, self._check = self._check, None
        revision = snapshot[SETTINGS].revision
        if revision in {0, self._unchanged_revision} or now_s() < self._next_request_s:
            return
        self._documents.apply(snapshot)
        if self._documents.invalid_parts:
            return
        with suppress(TimingError):
            if timing_of(settings_of(snapshot)) == self._timing:
                self._unchanged_revision = revision
            elif TimingChange(snapshot).is_restart_due(self._node):
                self._restart_after(finished_check)

    def _restart_after(self, check: subprocess.Popen[bytes] | None) -> None:
        """Restart only after a check, as for a reload: if the main process cannot start again, its services end."""
        if check is None:
            with suppress(OSError):  # the next read tries again
                self._check = subprocess.Popen(self._check_command)
        elif check.returncode:  # it has logged the reason
            self._next_request_s = now_s() + CHECK_RETRY_S
        else:
            self._next_request_s = now_s() + RESTART_RETRY_S
            os.kill(self._main_pid, signal.SIGUSR2)
