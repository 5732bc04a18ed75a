"""What the processes of a CRM and an LRM have in common: the store, the records of events, signals and the main loop.

Signals: SIGHUP requests a restart that leaves services running (package update), SIGTERM a shutdown, SIGUSR1 a shutdown
that will be followed by a start (reboot).
"""

from __future__ import annotations

import os
import signal
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from math import inf
from pathlib import Path
from queue import SimpleQueue
from typing import Generic, TypeVar

from hacore.core.daemons.base import Daemon
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import (
    Clock,
    EmitEvent,
    Handlers,
    PendingSignals,
    Read,
    RowFired,
    Sleep,
    Snapshot,
    Transact,
    Unavailable,
    WallClock,
    run_requests,
)
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.file_access import make_private_directory
from hacore.linux.file_locks import ProcessLock
from hacore.linux.procfs import die_with_parent
from hacore.linux.tasks import BackgroundWriter, Task
from hacore.node.config.directory import OPERATOR_TIMEOUT_S, read_timing
from hacore.node.config.machine import load_config, open_store, state_path
from hacore.node.history.event_types import WARNING
from hacore.node.history.observer import DaemonObserver
from hacore.node.reports.history_writer import HistoryWriter
from hacore.node.reports.log import Log, Notifier, StoreHealth
from hacore.node.runtime.joining import NodeStore, identify_machine
from hacore.node.runtime.supervisor import INSTANCE_VARIABLE, REQUEST_VARIABLE, SIGNALS
from hacore.node.stores import Store, StoreError
from hacore.node.trace.recorder import Trace
from hacore.services.registry import SERVICE_TYPES

TURNS_PER_HEARTBEAT = 4
"""A turn lasts as long as a call may take, but at most one of this many parts of ``heartbeat_s``."""


def time_to_turn_s(daemon: Daemon, now_s: float, time_of_day_s: float) -> float:
    """Return the time until the daemon's next turn, which is at most ``heartbeat_s``."""
    heartbeat_s = daemon.timing.heartbeat_s
    turn_s = min(daemon.call_timeout.choose_s(now_s), heartbeat_s / TURNS_PER_HEARTBEAT)
    return (daemon.turn * turn_s - time_of_day_s) % heartbeat_s


A = TypeVar("A")
D = TypeVar("D", bound=Daemon)

POLL_INTERVAL_S = 0.05
"""How often a sleeping daemon checks a store for changes that it does not report."""


@contextmanager
def become_daemon(name: str, directory: Path, node: str, init_pid: int) -> Iterator[Timing]:
    """Hold the lock of the node's ``crm`` or ``lrm``, and yield its timing. Raises AlreadyRunningError.

    The process dies with ``init_pid``, the node's main process.
    """
    die_with_parent(init_pid)
    home = state_path(directory, node)
    make_private_directory(home)
    SERVICE_TYPES.load_all()  # a broken type is reported for each service that has it
    timing = read_timing(directory)
    with ProcessLock(home / f"{name}.lock"):
        yield timing


class SignalInbox:
    """The requests that signals have brought. ``wake`` is set after each signal."""

    def __init__(self, wake: threading.Event) -> None:
        self.pending = {os.environ.pop(REQUEST_VARIABLE, "")} - {""}
        self.delivered = frozenset[str]()
        """Those that the daemon has received. It may postpone them."""
        self._wake = wake
        self._notices = SimpleQueue[None]()

    def deliver(self, _: PendingSignals) -> frozenset[str]:
        self.delivered = frozenset(self.pending)
        return self.delivered

    def open(self) -> None:
        """Handle the signals from now on."""
        Task("signals", self._forward_notices).start()
        for number in SIGNALS:
            signal.signal(number, self._on_signal)

    def close(self) -> None:
        """Ignore the signals from now on."""
        # Python restores the default action before it exits. A repeated request would then look like a crash.
        for number in SIGNALS:
            signal.signal(number, signal.SIG_IGN)

    def _on_signal(self, number: int, _: object) -> None:
        # This must not set `wake`: the interrupted code may hold the lock of that event. A SimpleQueue is safe.
        self.pending.add(SIGNALS[signal.Signals(number)])
        self._notices.put(None)

    def _forward_notices(self) -> None:
        while True:
            self._notices.get()
            self._wake.set()


class DaemonHost(ABC, Generic[D]):
    """Runs a daemon on real devices. A subclass builds the parts that only its daemon needs."""

    def __init__(self, daemon: D, directory: Path, init_pid: int, observer: DaemonObserver) -> None:
        self.daemon, self.directory, self.init_pid = daemon, directory, init_pid
        self.home = state_path(directory, daemon.node)
        self.config = load_config(directory)
        self.instance = os.environ.pop(INSTANCE_VARIABLE, "") or identify_machine(directory, daemon.node).instance
        self.wake = threading.Event()
        self.current_sleep: Sleep | None = None
        self.gather_until_s = 0.0
        """Until then, news does not end the sleep, so that one round handles more of it."""
        self.signals = SignalInbox(self.wake)
        self.store = self.connect(self.check_sleep)
        self.store_health = StoreHealth(daemon.timing, self.emit)
        self.background = BackgroundWriter()
        self.notifier = Notifier(self.config.notify, daemon.node, daemon.name)
        self.log = Log(daemon.name, self.background)
        self.trace = Trace(self.home / "trace" / f"{daemon.name}.jsonl", daemon.node, daemon.name)
        self.trace.write_start(daemon.timing, self.instance)
        self.history = HistoryWriter(observer, self.home, self.connect_as_operator, self.warn)
        self.handlers: Handlers = {
            Clock: lambda _: now_s(),
            WallClock: lambda _: time_of_day_s(),
            PendingSignals: self.signals.deliver,
            Read: self._read,
            Transact: self._transact,
            RowFired: lambda request: self.history.observe(request, None),
            EmitEvent: self.emit,
        }

    @abstractmethod
    def observe_documents(self, snapshot: Snapshot) -> None:
        """Pass documents that the daemon has read to the parts that follow them. This must not wait."""

    def run_round(self) -> Sleep | None:
        """Run one round; None if the daemon has ended."""
        return run_requests(self.daemon.run_round(), self.handlers, self.trace.write_request)

    def follow_round(self) -> None:
        """Begin the background work that is due after a round. This must not wait."""

    def has_news(self, sleep: Sleep) -> bool:
        """Whether something has happened that ends the sleep."""
        return self.store.has_changed(sleep.since, sleep.wake_on)

    def connect(self, on_change: Callable[[], None] = lambda: None) -> NodeStore:
        """Open a connection to the store with the daemon's timeouts, and bind it to the node's registration."""
        store = load_config(self.directory).store.open_for_daemon(self.directory, self.daemon.call_timeout, on_change)
        return NodeStore(store, self.daemon.node, self.instance)

    def connect_as_operator(self) -> Store:
        """Open a connection to the store as a command does."""
        return open_store(self.directory, OPERATOR_TIMEOUT_S)

    def run(self) -> None:
        """Run rounds until the daemon ends."""
        self.signals.open()
        while sleep := self.run_round():
            self.follow_round()
            if self.store.is_replaced and not self.signals.pending:
                os.kill(self.init_pid, signal.SIGUSR2)  # after that restart, the machine is refused and reported
            self._sleep(sleep)
        self.signals.close()
        self.history.finish()
        self.trace.close()
        self.store.close()
        self.notifier.finish()
        self.background.finish()

    def _sleep(self, sleep: Sleep) -> None:
        self.current_sleep = sleep
        until_s = sleep.until_s
        if self.config.store.aligns_rounds:
            began_s = now_s()
            until_s = min(until_s, began_s + time_to_turn_s(self.daemon, began_s, time_of_day_s()))
        poll_interval_s = inf if self.config.store.reports_changes else POLL_INTERVAL_S
        while (left_s := until_s - now_s()) > 0 and self.signals.pending == self.signals.delivered:
            if (gathering_s := self.gather_until_s - now_s()) > 0:
                left_s = min(left_s, gathering_s)
            self.check_sleep()
            if self.wake.wait(min(poll_interval_s, left_s)):
                break
        self.current_sleep = None
        self.wake.clear()

    def check_sleep(self) -> None:
        """Wake the daemon if it sleeps and :meth:`has_news`. Any thread may call this."""
        if (sleep := self.current_sleep) and now_s() >= self.gather_until_s and self.has_news(sleep):
            self.wake.set()

    def emit(self, event: EmitEvent) -> None:
        """Log and record an event, and notify the operator, without waiting."""
        self.log.log_event(event)
        self.notifier.notify(event)
        self.history.observe(event, None)

    def warn(self, message: str) -> None:
        """Log a problem of the host that is no event, without waiting."""
        self.log.log(message, WARNING)

    def _transact(self, request: Transact) -> object:
        answer = self._call_store(partial(self.store.transact, request.checks, request.writes))
        self.history.observe(request, answer)
        return answer

    def _read(self, request: Read) -> Snapshot | Unavailable:
        answer = self._call_store(partial(self.store.read, request.prefixes))
        if isinstance(answer, Snapshot):
            self.observe_documents(answer)
            self.history.observe(request, answer)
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
