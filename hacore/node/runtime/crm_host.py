"""The CRM's process on a real node: power fencing, the answers to peers, and the restart for a new timing.

Each power-off runs in a thread of its own, while the CRM's rounds continue. Every CRM also monitors the BMCs of the
other nodes, because it may become master when one of these nodes fails. A BMC that has changed from on to off shows
that its node has lost power, so the master need not wait for the node's lock.
"""

from __future__ import annotations

import os
import signal
import subprocess
import threading
from contextlib import suppress
from functools import partial
from math import inf
from pathlib import Path

from hacore.core.daemons.crm import Crm
from hacore.core.documents.schema import SETTINGS, dump, settings_of
from hacore.core.documents.service_facts import collect_facts
from hacore.core.documents.validation import DocumentFilter, leave_out_invalid
from hacore.core.manager.node_lifecycle import TimingChange
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.locks import Lock
from hacore.core.protocol.requests import CollectPowerOutcomes, DescribeServices, PowerOff, PowerOutcome, Snapshot
from hacore.linux.clock import boot_id, now_s
from hacore.linux.own_process import own_command
from hacore.linux.tasks import BackgroundTask, TaskRunner
from hacore.node.config.directory import timing_of
from hacore.node.fence_agents import FenceDevice, PowerError, is_bmc, power_off, query_status, read_metadata
from hacore.node.history.observer import DaemonObserver
from hacore.node.runtime.daemon_host import DaemonHost, become_daemon
from hacore.node.runtime.lease_messages import LeaseServer
from hacore.services import describe_service

MONITOR_INTERVAL_S = 60.0
MONITOR_TIMEOUT_S = 20.0
MAX_ON_AGE_S = 2 * MONITOR_INTERVAL_S + MONITOR_TIMEOUT_S
"""For how long a report of "on" counts: long enough for one query to fail."""
GATHER_S = 1.0
"""For how long a CRM that is not needed as master lets changes of the documents accumulate."""


def run_crm(directory: Path, node: str, init_pid: int = 0) -> None:
    """Run a node's CRM until it exits. It dies with ``init_pid``, unless that is 0."""
    with become_daemon("crm", directory, node, init_pid) as timing:
        CrmHost(Crm(node, timing), directory, init_pid).run()


class CrmHost(DaemonHost[Crm]):
    """Runs a CRM on real devices. It exits after an unexpected exception, so that its lock can pass to another CRM."""

    def __init__(self, crm: Crm, directory: Path, init_pid: int) -> None:
        super().__init__(crm, directory, init_pid, DaemonObserver(crm.node, boot_id()))
        self.fencing = FencingWorkers(self.wake)
        self.peers = LeaseServer(
            crm.node, self.config, self.home, self.store, wake=self.wake, watchdog_s=crm.timing.watchdog_s
        )
        self.timing_watch = TimingWatch(directory, crm.node, crm.timing, init_pid) if init_pid else None
        self.handlers |= self.peers.handlers
        self.handlers |= {
            DescribeServices: lambda request: collect_facts(request.snapshot, describe_service),
            PowerOff: self.fencing.power_off,
            CollectPowerOutcomes: self.fencing.collect_outcomes,
        }

    def observe_documents(self, snapshot: Snapshot) -> None:
        self.peers.observe(snapshot)
        self.fencing.monitor_devices(self.daemon.node, snapshot)
        if self.timing_watch:
            self.timing_watch.observe(snapshot)

    def follow_round(self) -> None:
        master = Lock.from_document(self.daemon.mastership.lock).owner
        is_standby = master != self.daemon.node and master in self.daemon.watch.observations.online
        self.gather_until_s = now_s() + GATHER_S if is_standby and not self.daemon.signals else 0.0


class DeviceMonitor:
    """Records when one device of the node ``target`` last reported on."""

    def __init__(self, target: str, device: FenceDevice) -> None:
        self.target, self.device = target, device
        self._on_s = -inf
        self._task = BackgroundTask(self._query, f"monitor {target}")

    def is_recently_on(self) -> bool:
        return now_s() - self._on_s <= MAX_ON_AGE_S

    def has_missed_report(self) -> bool:
        """Whether the device has not reported on for longer than the usual interval between queries."""
        return now_s() - self._on_s > MONITOR_INTERVAL_S

    def query_if_due(self, interval_s: float = 0.0) -> None:
        """Query the device in the background, at most once per interval; by default that is MONITOR_INTERVAL_S."""
        self._task.start_if_due(interval_s or MONITOR_INTERVAL_S)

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
        self._tasks = TaskRunner[PowerOutcome](wake)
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
        """See :class:`PowerOff`."""
        self._tasks.start(f"fence {request.target}", partial(self._switch_off, request), partial(self._fail, request))

    def collect_outcomes(self, _: CollectPowerOutcomes) -> tuple[PowerOutcome, ...]:
        """See :class:`CollectPowerOutcomes`."""
        return self._tasks.collect()

    def _switch_off(self, request: PowerOff) -> PowerOutcome:
        recently_on = [
            monitor.device
            for monitor in self._monitors
            if monitor.target == request.target and monitor.is_recently_on()
        ]
        power_off(request.levels, request.until_s, recently_on)
        return PowerOutcome(request.target, request.revision, off=True)

    def _fail(self, request: PowerOff, problem: BaseException) -> PowerOutcome:
        reason = str(problem) if isinstance(problem, PowerError) else repr(problem)
        return PowerOutcome(request.target, request.revision, off=False, reason=reason)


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
