"""The LRM's process on a real node: its watchdog, workers and searches, and the kill of its services."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.document_keys import MEMBERS
from hacore.core.documents.findings_report import REPORTER_PURPOSE
from hacore.core.operations.driver import Part
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import (
    CheckEnds,
    CollectCheckResults,
    CollectOutcomes,
    EndOrphans,
    Facility,
    FindCopies,
    FindResetReasons,
    FindServices,
    HangingJob,
    HangNotice,
    HangSubject,
    KillServices,
    ListStarted,
    Notice,
    Outcome,
    RunCheck,
    Spawn,
    StopCopy,
)
from hacore.core.protocol.requests import run_requests
from hacore.core.protocol.round_requests import RowsDecided, Sleep
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.watchdog_requests import CloseWatchdog, KeepAlive, OpenWatchdog, ResumeWatchdog
from hacore.linux.tasks import BackgroundTask
from hacore.node.history.observer import DaemonObserver
from hacore.node.reports.collectors import Collector, DeviceCollector, ReportPublisher
from hacore.node.reports.data_watch import LocalDataCollector
from hacore.node.reports.monitoring import CheckRunner
from hacore.node.reports.mount_watch import LateMountCollector, SeenDiskCollector
from hacore.node.reports.prerequisites import PrerequisiteCollector
from hacore.node.reports.state_disk import StateDiskWatch
from hacore.node.runtime.condition_keeper import ConditionKeeper
from hacore.node.runtime.daemon_host import DaemonHost, become_daemon
from hacore.node.runtime.hold_keeper import HoldKeeper, HoldWriter
from hacore.node.runtime.identity_keeper import IdentityKeeper
from hacore.node.runtime.lease_messages import LeaseClient
from hacore.node.runtime.mount_keeper import MountKeeper
from hacore.node.runtime.network_watch import ReachCollector
from hacore.node.runtime.replica_collector import ReplicaCollector
from hacore.node.runtime.replica_keeper import ReplicaKeeper
from hacore.node.runtime.reporter_process import Pulse, ReporterWatch
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.node.runtime.service_searches import CopyFinder, EndFinder, ServiceFinder
from hacore.node.runtime.timer_keeper import TimerKeeper
from hacore.node.runtime.workers import Workers
from hacore.node.watchdogs.multiplexer_socket import WatchdogClient
from hacore.services import old_logs
from hacore.services.systemd import has_systemd


def run_lrm(directory: Path, node: str, init_pid: int) -> None:
    """Run a node's LRM until it exits. It dies with ``init_pid``."""
    with become_daemon("lrm", directory, node, init_pid) as timing:
        LrmHost(Lrm(node, timing), directory, init_pid).run()


class LrmHost(DaemonHost[Lrm]):
    """Runs an LRM on real devices."""

    def __init__(self, lrm: Lrm, directory: Path, init_pid: int) -> None:
        super().__init__(lrm, directory, init_pid, DaemonObserver(lrm.node))
        node, timing, home = lrm.node, lrm.timing, self.home
        self.watchdog = WatchdogClient(home / "mux.sock", timing.call_timeout_s)
        self.peers = LeaseClient(node, self.config, self.warn)
        self.replicas = ReplicaKeeper(home, node, self.connect_as_operator, self.emit)
        self.timers = TimerKeeper(node, timing.monitor_s, self.connect_as_operator)
        self.mounts = MountKeeper(home, node, lambda: self.daemon.snapshot, self.connect_as_node)
        self.workers = Workers(
            node,
            home,
            self.trace,
            self.emit,
            self.sleeper.check_news,
            require_current=self._require_current,
            finish_job=self.timers.finish_job,
            write_holds=HoldWriter(node, self.connect_as_node).write,
            mounts=self.mounts,
        )
        self.workers.supervision.outage_s = timing.outage_s
        self.identities = IdentityKeeper(lrm, self.workers, self.workers.permits, self.instance, self.connect_as_node)
        self.holds = HoldKeeper(self.workers, self.workers.permits)
        self.safety_tasks["record what its services hold"] = self.holds.task
        self.workers.disk_guard = self.identities
        killer = self.killer = ServiceKiller(self.workers)
        self.safety_tasks |= killer.safety_tasks | self.timers.safety_tasks | self.mounts.safety_tasks
        self.conditions: ConditionKeeper | None = None
        if has_systemd() and not self.config.is_local:  # the nodes of a local cluster share one systemd
            is_forbidden = lrm.interlock.ownership.forbids_units
            self.conditions = ConditionKeeper(self.workers, self._get_current_duties, is_forbidden)
            self.safety_tasks |= self.conditions.safety_tasks
        service_finder = ServiceFinder(self.workers, self.wake)
        copy_finder = CopyFinder(self.workers, self.wake, shares_machine=self.config.is_local)
        checks = self.checks = CheckRunner(node, self.sleeper.check_news)
        self.cleanup = BackgroundTask(self._delete_old_logs, "cleanup")
        self.disk = StateDiskWatch(home)
        self.reporter = ReporterWatch(Pulse.inherit())
        self.safety_tasks[REPORTER_PURPOSE] = self.reporter
        self.publishers: list[ReportPublisher[Any]] = []
        self._add_collectors(timing)
        self.handlers |= self.peers.handlers
        self.handlers |= {
            OpenWatchdog: lambda request: self.watchdog.open(request.deadline_s),
            ResumeWatchdog: lambda _: self.watchdog.resume(),
            KeepAlive: lambda request: self.watchdog.keepalive(request.deadline_s),
            CloseWatchdog: lambda _: self.watchdog.close(),
            Spawn: self.workers.spawn,
            CollectOutcomes: self._collect_outcomes,
            ListStarted: lambda _: self.workers.started.list_started(),
            FindResetReasons: killer.find_reset_reasons,
            KillServices: killer.kill,
            EndOrphans: killer.end_orphans,
            FindServices: service_finder.find,
            CheckEnds: EndFinder(self.workers, self.wake).check,
            FindCopies: copy_finder.find,
            StopCopy: copy_finder.stop,
            RowsDecided: lambda _: None,
            RunCheck: checks.prepare,
            CollectCheckResults: checks.collect_results,
        }

    def _add_collectors(self, timing: Timing) -> None:
        """Add the collectors that cannot run in the reporter, each with its reason."""
        home = self.home
        reach = ReachCollector(home, timing.outage_s, lambda: self.daemon.snapshot)
        # It checks disks with the identities in this process's memory, and addresses with the last pings.
        self._add_collector(PrerequisiteCollector(home, self.identities, reach.list_lost_networks))
        if not self.config.is_local:  # the nodes of a local cluster have no network
            self._add_collector(reach)
        # It also claims replicas, without which their writes would stay suspended.
        self._add_collector(ReplicaCollector(self.replicas, timing.monitor_s))
        # Leases and takeovers depend on it, so an outdated report could reset a node.
        self._add_collector(DeviceCollector(home))
        # Only these hold back a move that loses data. Their readers cannot tell an outdated report from a current one.
        self._add_collector(LocalDataCollector(home), "search for data that a move would leave behind")
        self._add_collector(LateMountCollector(home), "search for disks that its services have mounted")
        self._add_collector(SeenDiskCollector(home), "search for the disks that other nodes have mounted")

    def _add_collector(self, collector: Collector[Any], safety_purpose: str = "") -> None:
        publisher = ReportPublisher(collector, self.connect_as_node)
        self.publishers.append(publisher)
        if safety_purpose:
            self.safety_tasks[safety_purpose] = publisher

    def _require_current(self, parts: Iterable[Part]) -> None:
        starting = list(parts)
        self.replicas.require_current(starting)
        self.timers.require_current(starting)

    def _get_current_duties(self) -> NodeDuties | None:
        """Return the duties, unless they may be outdated, or the LRM may end its services despite them."""
        lrm = self.daemon
        is_ending = lrm.is_shutting_down or lrm.public_state == "lost_agent_lock"
        return lrm.duties if lrm.quorate and not is_ending else None

    def _delete_old_logs(self) -> None:
        duties = self.daemon.duties
        sids = {*duties.configured, *duties.status.services}
        old_logs.delete_old_logs(self.workers, {sid: duties.resource_or_default(sid).config for sid in sids})

    def _collect_outcomes(self, request: CollectOutcomes) -> tuple[Outcome | Notice, ...]:
        hanging: list[HangSubject] = [HangingJob(sid) for sid in self.workers.list_hanging()]
        if self.disk.is_hanging:
            hanging.append(Facility.STATE_DISK)
        if self.has_lost_thread:
            hanging.append(Facility.THREAD)
        return (*self.workers.collect_outcomes(request), *map(HangNotice, hanging))

    def observe_documents(self, snapshot: Snapshot) -> None:
        self.peers.observe(snapshot)

    def run_round(self) -> Sleep | None:
        """Run one round. While it guards services, the LRM continues after an unexpected exception.

        If it exited, the watchdog would reset the node, and the LRMs of all nodes may meet the same exception. An LRM
        that guards nothing exits instead, and starts afresh.
        """
        try:
            return super().run_round()
        except Exception as problem:
            if self.can_start_afresh():
                raise
            return run_requests(self.daemon.abandon_round(problem), self.handlers, self.trace.write_request)

    def can_start_afresh(self) -> bool:
        return not self.watchdog.is_open

    def follow_round(self) -> None:
        self.checks.start_prepared()
        self.reporter.observe(has_store=self.daemon.quorate)
        if self.daemon.quorate:
            duties = self.daemon.duties
            self.workers.follow(duties)
            self.workers.exempt_mounts = duties.settings.list_exempt_mounts()
            self.killer.record_storage(duties)
            self.mounts.observe(duties)
            self.timers.observe(duties)
            self.identities.observe()
            self.holds.observe()
            if self.conditions:
                self.conditions.observe()
            self.cleanup.start_if_due(old_logs.INTERVAL_S)
            self.disk.probe_if_due()
            for publisher in self.publishers:
                publisher.observe(duties, self.daemon.snapshot[MEMBERS].revision)

    def has_news(self, sleep: Sleep) -> bool:
        has_outcome = any(map(sleep.is_ended_by, self.workers.peek_outcomes()))
        return has_outcome or self.checks.has_news(sleep) or super().has_news(sleep)
