"""The fence devices as a CRM uses them: their monitors, and the queries, power-offs and power-ons.

Each query, power-off or power-on runs in a thread of its own, while the CRM's rounds continue. Every CRM monitors the
devices of the other nodes, because it may become master when one of these nodes fails. A BMC or hypervisor that has
changed from on to off shows that its node has lost power, so the master need not wait for the node's lock.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.evidence.reset import DeviceSettings, PowerHistory
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key
from hacore.core.protocol.power_requests import (
    CollectPowerOnOutcomes,
    CollectPowerOutcomes,
    CollectPowerReports,
    PowerOff,
    PowerOn,
    PowerOnOutcome,
    PowerOutcome,
    PowerReport,
    QueryPower,
)
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import now_s
from hacore.linux.file_access import replace_private, sync_directory
from hacore.linux.tasks import BackgroundTask, Task, TaskRunner, map_in_parallel
from hacore.node.fence_agents import PowerError, name_device, power_off, power_on, query_status
from hacore.node.reports.device_problems import record_answer

MONITOR_INTERVAL_S = 60.0
MONITOR_TIMEOUT_S = 20.0
SAVE_INTERVAL_S = 1.0
DEVICES_FILE = "devices-on"


class DeviceMonitor:
    """Keeps the history of one device of the node ``target``: its reports, and the node's signs of life.

    Its errors are recorded in ``home``, this node's state directory.
    """

    def __init__(self, target: str, device: DeviceSettings, home: Path) -> None:
        self.target = target
        self.device = device
        self._home = home
        self.name = name_device(target, device)
        self.history = PowerHistory()
        self._lock = threading.Lock()
        self._heartbeat_revision = 0
        self._read_s = 0.0
        self._task = BackgroundTask(self.query, f"monitor {target}")

    def observe_heartbeat(self, snapshot: Snapshot) -> None:
        """Take a new heartbeat as a sign of life, at the time of the previous snapshot: it may be that old."""
        revision = snapshot[heartbeat_key(self.target)].revision
        if revision != self._heartbeat_revision and not has_departed(snapshot, self.target):
            self.note_alive(self._read_s)
        self._heartbeat_revision = revision
        self._read_s = now_s()

    def note_alive(self, alive_s: float) -> None:
        """Record that the node was alive at this time, or later."""
        with self._lock:
            had_been_on = self.history.has_been_on()
            self.history = replace(self.history, alive_s=max(alive_s, self.history.alive_s))
            if had_been_on and not self.history.has_been_on():  # the node has returned, and may soon fail again
                self._task.start()

    def query_if_due(self, interval_s: float = 0.0) -> None:
        """Query the device in the background, at most once per interval; by default that is MONITOR_INTERVAL_S."""
        self._task.start_if_due(interval_s or MONITOR_INTERVAL_S)

    def query(self) -> str:
        """Return what the device reports now: ``on``, ``off``, or "" if it fails."""
        began_s = now_s()
        try:
            state = query_status(self.device, began_s + MONITOR_TIMEOUT_S)
        except (PowerError, OSError) as error:
            state, problem = "", str(error)
        else:
            with self._lock:
                history = self.history = self.history.add_report(state, began_s, now_s())
            is_refuted = 0 < history.off_s < history.alive_s
            problem = f"{self.device['agent']} has reported off while {self.target} was running" if is_refuted else ""
        record_answer(self._home, self.target, self.device, problem)
        return state


class SavedDevices:
    """Keeps on disk which devices reported on when their nodes were last alive. Only threads wait for that disk.

    A node that boots after the last one has died needs this, because only "already off" can end that node's lock.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._monitors: Sequence[DeviceMonitor] = ()
        self._names: set[str] | None = None
        """The content of the file; None until it was read."""
        self._task = BackgroundTask(self._save, "save the reports of fence devices")

    def follow(self, monitors: Sequence[DeviceMonitor]) -> None:
        """Update the file in the background, so that it has no other devices than these."""
        self._monitors = monitors
        if self._select_names() != self._names:
            self._task.start_if_due(SAVE_INTERVAL_S)

    def has(self, monitor: DeviceMonitor) -> bool:
        """Whether the device belongs in the file, even if a write is still due."""
        return monitor.history.counts_after_boot(is_saved=monitor.name in (self._names or ()))

    def _select_names(self) -> set[str]:
        return {monitor.name for monitor in self._monitors if self.has(monitor)}

    def _save(self) -> None:
        if self._names is None:
            self._names = self._load()
        names = self._select_names()
        if names != self._names:
            replace_private(self._path, "\n".join(sorted(names)).encode())
            sync_directory(self._path.parent)
            self._names = names

    def _load(self) -> set[str]:
        with suppress(FileNotFoundError):
            return {*self._path.read_text(errors="replace").split()}
        return set()


class FencingWorkers:
    """Starts queries, power-offs and power-ons, and collects their outcomes. ``wake`` is set when one needs a round."""

    def __init__(self, wake: threading.Event, home: Path) -> None:
        self._tasks = TaskRunner[PowerOutcome](wake)
        self._home = home
        self._power_ons = TaskRunner[PowerOnOutcome](wake)
        self._queries = TaskRunner[PowerReport](wake, lambda report: "off" in report.states)
        self._monitors: list[DeviceMonitor] = []
        self._saved = SavedDevices(home / DEVICES_FILE)
        self._settings_revision = 0

    def monitor_devices(self, node: str, snapshot: Snapshot) -> None:
        """Query the devices that are due, except those of this ``node``. Does not wait for the answers."""
        settings = snapshot[SETTINGS]
        if settings.revision > self._settings_revision:
            self._settings_revision = settings.revision
            fencing = settings_of(
                SnapshotFilter().require_valid(Snapshot({SETTINGS: settings}, snapshot.revision))
            ).fencing
            self._monitors = [
                self._get_monitor(target, dump(device))
                for target, levels in fencing.items()
                if target != node
                for level in levels
                for device in level
            ]
        for monitor in self._monitors:
            monitor.observe_heartbeat(snapshot)
            monitor.query_if_due()
        self._saved.follow(self._monitors)

    def _get_monitor(self, target: str, device: DeviceSettings) -> DeviceMonitor:
        """Return the device's monitor; a new one if a parameter has changed, because it may name another machine."""
        known = (monitor for monitor in self._monitors if (monitor.target, monitor.device) == (target, device))
        return next(known, DeviceMonitor(target, device, self._home))

    def list_powered(self, since_s: float) -> list[str]:
        """Return the nodes of which a device has last reported on, and has done so after this time."""
        return [
            monitor.target for monitor in self._monitors if monitor.history.on_s > since_s and not monitor.history.off_s
        ]

    def query_power(self, request: QueryPower) -> None:
        """See :class:`QueryPower`."""
        monitors = [self._get_monitor(request.target, device) for device in request.devices]

        def report(states: Sequence[str]) -> PowerReport:
            return PowerReport(request.target, tuple(states), tuple(map(self._has_been_on, monitors)), now_s())

        def query() -> PowerReport:
            return report(map_in_parallel(DeviceMonitor.query, monitors))

        self._queries.prepare(Task, f"query {request.target}", query, lambda _: report([""] * len(monitors))).start()

    def collect_reports(self, _: CollectPowerReports) -> tuple[PowerReport, ...]:
        """See :class:`CollectPowerReports`."""
        return self._queries.collect()

    def _has_been_on(self, monitor: DeviceMonitor) -> bool:
        return monitor.history.has_been_on() or self._saved.has(monitor)

    def power_off(self, request: PowerOff) -> None:
        """See :class:`PowerOff`."""
        self._tasks.prepare(
            Task, f"fence {request.target}", partial(self._switch_off, request), partial(self._fail, request)
        ).start()

    def collect_outcomes(self, _: CollectPowerOutcomes) -> tuple[PowerOutcome, ...]:
        """See :class:`CollectPowerOutcomes`."""
        return self._tasks.collect()

    def power_on(self, request: PowerOn) -> None:
        """See :class:`PowerOn`."""

        def switch_on() -> PowerOnOutcome:
            power_on(request.levels[request.level - 1], request.until_s)
            return PowerOnOutcome(request.target)

        def fail(problem: BaseException) -> PowerOnOutcome:
            return PowerOnOutcome(request.target, _explain_failure(problem))

        self._power_ons.prepare(Task, f"power on {request.target}", switch_on, fail).start()

    def collect_power_ons(self, _: CollectPowerOnOutcomes) -> tuple[PowerOnOutcome, ...]:
        """See :class:`CollectPowerOnOutcomes`."""
        return self._power_ons.collect()

    def _switch_off(self, request: PowerOff) -> PowerOutcome:
        monitors = [monitor for monitor in self._monitors if monitor.target == request.target]
        were_on = [monitor.device for monitor in monitors if self._has_been_on(monitor)]
        finding = power_off(request.levels, request.until_s, were_on)
        return PowerOutcome(request.target, request.revision, off=True, level=finding.level, number=request.number)

    def _fail(self, request: PowerOff, problem: BaseException) -> PowerOutcome:
        reason = _explain_failure(problem)
        return PowerOutcome(request.target, request.revision, off=False, reason=reason, number=request.number)


def _explain_failure(problem: BaseException) -> str:
    return str(problem) if isinstance(problem, PowerError) else repr(problem)
