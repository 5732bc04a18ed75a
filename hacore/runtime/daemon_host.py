"""The process of a CRM or an LRM on a real node: its devices, signals, trace and main loop.

Signals: SIGHUP requests a restart that leaves services running (package update), SIGTERM a shutdown, SIGUSR1 a shutdown
that will be followed by a start (reboot).
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from functools import partial
from math import inf
from pathlib import Path
from queue import SimpleQueue
from typing import TypeVar

from hacore.config.directory import OPERATOR_TIMEOUT_S, read_timing
from hacore.config.machine import load_config, open_store, state_path
from hacore.daemons.base import Daemon
from hacore.daemons.crm import Crm
from hacore.daemons.lrm import Lrm
from hacore.documents.service_facts import collect_facts
from hacore.drivers.services import describe_service
from hacore.drivers.services.registry import SERVICE_TYPES
from hacore.drivers.stores import StoreError
from hacore.drivers.watchdogs.multiplexer_socket import WatchdogClient
from hacore.explain.event_types import WARNING
from hacore.explain.observer import DaemonObserver
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.linux.file_access import make_private_directory
from hacore.linux.file_locks import ProcessLock
from hacore.linux.own_process import SystemdNotifier
from hacore.linux.procfs import die_with_parent
from hacore.linux.tasks import BackgroundWriter
from hacore.protocol.requests import (
    Clock,
    CloseWatchdog,
    CollectCheckResults,
    CollectOutcomes,
    CollectPowerOutcomes,
    DescribeServices,
    EmitEvent,
    EndOrphans,
    FindCopies,
    FindResetReasons,
    FindServices,
    KeepAlive,
    KillServices,
    ListStarted,
    OpenWatchdog,
    PendingSignals,
    PowerOff,
    Read,
    ResumeWatchdog,
    RowFired,
    RowsDecided,
    RunCheck,
    Sleep,
    Snapshot,
    Spawn,
    StopCopy,
    Transact,
    Unavailable,
    WallClock,
)
from hacore.reports.collectors import LoadReporter, PrerequisiteReporter
from hacore.reports.history_writer import HistoryWriter, IncidentKeeper
from hacore.reports.log import Log, Notifier, StoreHealth
from hacore.reports.monitoring import CheckRunner
from hacore.runtime.crm_host import FencingWorkers, TimingWatch
from hacore.runtime.joining import NodeStore, identify_machine
from hacore.runtime.lease_messages import LeaseClient, LeaseServer
from hacore.runtime.replica_keeper import ReplicaKeeper
from hacore.runtime.request_loop import Handlers, run_requests
from hacore.runtime.service_killer import ContainmentReporter, ServiceKiller
from hacore.runtime.service_searches import CopyFinder, ServiceFinder
from hacore.runtime.supervisor import INSTANCE_VARIABLE, REQUEST_VARIABLE, SIGNALS
from hacore.runtime.workers import Workers
from hacore.trace.recorder import Trace

TURNS_PER_HEARTBEAT = 4
"""A turn lasts as long as a call may take, but at most one of this many parts of ``heartbeat_s``."""


def time_to_turn_s(daemon: Daemon, now_s: float, time_of_day_s: float) -> float:
    """Return the time until the daemon's next turn, which is at most ``heartbeat_s``."""
    heartbeat_s = daemon.timing.heartbeat_s
    turn_s = min(daemon.call_timeout.choose_s(now_s), heartbeat_s / TURNS_PER_HEARTBEAT)
    return (daemon.turn * turn_s - time_of_day_s) % heartbeat_s


A = TypeVar("A")

POLL_INTERVAL_S = 0.05
"""How often a sleeping daemon checks a store for changes that it does not report."""


def run_daemon(daemon_name: str, directory: Path, node: str, init_pid: int = 0) -> None:
    """Run a node's ``crm`` or ``lrm`` until it exits. It dies with ``init_pid``, unless that is 0."""
    if init_pid:
        die_with_parent(init_pid)
    home = state_path(directory, node)
    make_private_directory(home)
    SERVICE_TYPES.load_all()  # a broken type is reported for each service that has it
    timing = read_timing(directory)
    with ProcessLock(home / f"{daemon_name}.lock"):
        daemon: Daemon = Crm(node, timing) if daemon_name == "crm" else Lrm(node, timing)
        watch = TimingWatch(directory, node, timing, init_pid) if init_pid else None
        instance = os.environ.pop(INSTANCE_VARIABLE, "") or identify_machine(directory, node).instance

        def connect(on_change: Callable[[], None] = lambda: None) -> NodeStore:
            store = load_config(directory).store.open_for_daemon(directory, daemon.call_timeout, on_change)
            return NodeStore(store, node, instance)

        _DaemonHost(daemon, connect, directory, watch).run(init_pid)


class _DaemonHost:
    """Runs a daemon on real devices."""

    def __init__(
        self, daemon: Daemon, connect: Callable[..., NodeStore], directory: Path, watch: TimingWatch | None
    ) -> None:
        home, config = state_path(directory, daemon.node), load_config(directory)
        self.daemon, self.store, self.background = daemon, connect(self._check_sleep), BackgroundWriter()
        self.poll_interval_s = inf if config.store.reports_changes else POLL_INTERVAL_S
        self.aligns_rounds = config.store.aligns_rounds
        self.current_sleep: Sleep | None = None
        self.notifier = Notifier(config.notify, daemon.node, daemon.name)
        self.log = Log(daemon.name, self.background)
        self.trace = Trace(home / "trace" / f"{daemon.name}.jsonl", daemon.node, daemon.name)
        self.trace.write_start(daemon.timing, self.store.instance)
        connect_plainly = partial(open_store, directory, OPERATOR_TIMEOUT_S)
        self.history = HistoryWriter(
            DaemonObserver(daemon.node, boot_id() if isinstance(daemon, Crm) else ""),
            connect_plainly,
            partial(self.log.log, level=WARNING),
        )
        self.incidents = IncidentKeeper(daemon.node, home, 2 * daemon.timing.failover_with_master_s)
        self.store_health = StoreHealth(daemon.timing, self.emit)
        self.wake = threading.Event()
        self.pending_signals = {os.environ.pop(REQUEST_VARIABLE, "")} - {""}
        self.watchdog = WatchdogClient(home / "mux.sock", daemon.timing.call_timeout_s)
        self.fencing = FencingWorkers(self.wake)
        self.replicas = ReplicaKeeper(home, daemon.node, daemon.timing.monitor_s, connect_plainly, self.emit)
        self.workers = Workers(
            daemon.node, home, self.trace, self.emit, self._check_sleep, require_current=self.replicas.require_current
        )
        self.service_killer = ServiceKiller(self.workers)
        self.containment = ContainmentReporter(self.service_killer.examiner, connect)
        self.load = LoadReporter(home, daemon.timing.monitor_s, connect, shares_machine=config.is_local)
        self.prerequisites = PrerequisiteReporter(home, daemon.node, connect)
        self.service_finder = ServiceFinder(self.workers, self.wake)
        self.copy_finder = CopyFinder(self.workers, self.wake, shares_machine=config.is_local)
        self.check_runner = CheckRunner(daemon.node, self.wake)
        self.peers = (
            LeaseServer(daemon.node, config, home, self.store, wake=self.wake, watchdog_s=daemon.timing.watchdog_s)
            if isinstance(daemon, Crm)
            else LeaseClient(daemon.node, config)
        )
        self.timing_watch = watch
        self.handlers = {**self._handlers(), **self.peers.handlers}
        self.signal_notices = SimpleQueue[None]()
        threading.Thread(target=self._wake_on_signals, daemon=True).start()
        for number in SIGNALS:
            signal.signal(number, self._on_signal)

    def _on_signal(self, number: int, _: object) -> None:
        """This must not set ``wake``: the interrupted code may hold the lock of that event. A SimpleQueue is safe."""
        self.pending_signals.add(SIGNALS[signal.Signals(number)])
        self.signal_notices.put(None)

    def _wake_on_signals(self) -> None:
        while True:
            self.signal_notices.get()
            self.wake.set()

    def run(self, init_pid: int) -> None:
        """Run rounds until the daemon ends."""
        systemd = SystemdNotifier()
        systemd.notify(READY=1)
        while sleep := self._run_round():
            systemd.feed_watchdog()
            systemd.notify(STATUS=f"{self.daemon.public_state}.")
            if isinstance(self.daemon, Lrm) and self.daemon.quorate:
                self.containment.observe(self.daemon.duties)
                self.workers.follow(self.daemon.duties)
                self.load.observe(self.daemon.duties)
                self.replicas.observe(self.daemon.duties)
                self.prerequisites.observe(self.daemon.duties)
            if self.store.is_replaced and init_pid and not self.pending_signals:
                os.kill(init_pid, signal.SIGUSR2)  # after that restart, the machine is refused and reported
            self._sleep(sleep)
        # Python restores the default action before it exits. A repeated request would then look like a crash.
        for number in SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        self.history.finish()
        self.trace.close()
        self.store.close()
        self.notifier.finish()
        self.background.finish()

    def _run_round(self) -> Sleep | None:
        """Run one round. An LRM that guards services continues after an unexpected exception.

        If it exited, the watchdog would reset the node, and the LRMs of all nodes may meet the same exception. Whatever
        guards nothing exits instead, and starts afresh: a CRM's lock then passes to another one.
        """
        try:
            return run_requests(self.daemon.run_round(), self.handlers, self.trace)
        except Exception as problem:
            if not (isinstance(self.daemon, Lrm) and self.watchdog.is_open):
                raise
            return run_requests(self.daemon.abandon_round(problem), self.handlers, self.trace)

    def _sleep(self, sleep: Sleep) -> None:
        self.current_sleep, until_s = sleep, sleep.until_s
        if self.aligns_rounds:
            began_s = now_s()
            until_s = min(until_s, began_s + time_to_turn_s(self.daemon, began_s, time_of_day_s()))
        while (left_s := until_s - now_s()) > 0 and self.pending_signals == self.daemon.signals:
            self._check_sleep()
            if self.wake.wait(min(self.poll_interval_s, left_s)):
                break
        self.current_sleep = None
        self.wake.clear()

    def _check_sleep(self) -> None:
        """Wake the daemon if it sleeps, and a worker or the store has something new. Any thread may call this."""
        if (sleep := self.current_sleep) and (
            any(map(sleep.is_ended_by, self.workers.peek_outcomes()))
            or self.store.has_changed(sleep.since, sleep.wake_on)
        ):
            self.wake.set()

    def _handlers(self) -> Handlers:
        return {
            Clock: lambda _: now_s(),
            WallClock: lambda _: time_of_day_s(),
            PendingSignals: lambda _: frozenset(self.pending_signals),
            Read: self._read,
            Transact: self._transact,
            OpenWatchdog: lambda request: self.watchdog.open(request.deadline_s),
            ResumeWatchdog: lambda _: self.watchdog.resume(),
            KeepAlive: lambda request: self.watchdog.keepalive(request.deadline_s),
            CloseWatchdog: lambda _: self.watchdog.close(),
            Spawn: self.workers.spawn,
            CollectOutcomes: self.workers.collect_outcomes,
            FindResetReasons: self.service_killer.find_reset_reasons,
            KillServices: self.service_killer.kill,
            EndOrphans: self.service_killer.end_orphans,
            ListStarted: lambda _: self.workers.started.list_started(),
            FindServices: self.service_finder.find,
            DescribeServices: lambda request: collect_facts(request.snapshot, describe_service),
            FindCopies: self.copy_finder.find,
            StopCopy: self.copy_finder.stop,
            RunCheck: self.check_runner.start,
            CollectCheckResults: self.check_runner.collect_results,
            RowsDecided: lambda _: None,
            PowerOff: self.fencing.power_off,
            CollectPowerOutcomes: self.fencing.collect_outcomes,
            RowFired: lambda request: self.history.observe(request, None),
            EmitEvent: self.emit,
        }

    def emit(self, event: EmitEvent) -> None:
        """Log and record an event, and notify the operator, without waiting."""
        self.log.log_event(event)
        self.notifier.notify(event)
        self.history.observe(event, None)
        self.incidents.observe(event, None)

    def _transact(self, request: Transact) -> object:
        answer = self._call_store(partial(self.store.transact, request.checks, request.writes))
        self.history.observe(request, answer)
        return answer

    def _read(self, request: Read) -> Snapshot | Unavailable:
        answer = self._call_store(partial(self.store.read, request.prefixes))
        if isinstance(answer, Snapshot):
            self.peers.observe(answer)
            self.history.observe(request, answer)
            if isinstance(self.daemon, Crm):
                self.incidents.observe(request, answer)
                self.fencing.monitor_devices(self.daemon.node, answer)
                if self.timing_watch:
                    self.timing_watch.observe(answer)
        return answer

    def _call_store(self, call: Callable[[], A]) -> A | Unavailable:
        answer: A | Unavailable
        began_s = now_s()
        try:
            answer = call()
        except StoreError as problem:
            answer = Unavailable(str(problem))
        self.store_health.observe(answer, began_s, now_s())
        return answer
