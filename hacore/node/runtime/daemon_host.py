"""What the processes of a CRM and an LRM have in common: the store, the records of events, and the main loop."""

from __future__ import annotations

import faulthandler
import gc
import os
import signal
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Generic, TypeVar

from hacore.core.daemons.base import Daemon
from hacore.core.documents.decoders import prepare_decoders
from hacore.core.documents.node_reports import TASK_REPORTS
from hacore.core.documents.own_causes import drop_event_output
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Handlers, run_requests
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, RowFired, Sleep, WallClock
from hacore.core.protocol.store_requests import Read, Snapshot, Transact
from hacore.linux.background_writer import BackgroundWriter
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.error_log import ErrorLog
from hacore.linux.file_access import make_private_directory
from hacore.linux.file_locks import ProcessLock
from hacore.linux.procfs import die_with_parent
from hacore.linux.tasks import Task
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import load_config, open_store, read_timing, state_path
from hacore.node.history.event_types import WARNING
from hacore.node.history.observer import DaemonObserver
from hacore.node.reports.history_writer import HistoryWriter
from hacore.node.reports.log import Log, Notifier, StoreHealth
from hacore.node.reports.task_failures import FallibleTask, TaskFailurePublisher
from hacore.node.runtime.daemon_memory import use_one_arena
from hacore.node.runtime.daemon_sleep import Sleeper
from hacore.node.runtime.node_store import NodeStore
from hacore.node.runtime.supervisor import INSTANCE_VARIABLE
from hacore.node.stores import Store, call_store
from hacore.node.trace.recorder import Trace
from hacore.services.registry import SERVICE_TYPES

D = TypeVar("D", bound=Daemon)


@contextmanager
def become_daemon(name: str, directory: Path, node: str, init_pid: int) -> Iterator[Timing]:
    """Hold the lock of the node's ``crm`` or ``lrm``, and yield its timing. Raises AlreadyRunningError.

    The process dies with ``init_pid``, the node's main process.
    """
    faulthandler.enable()  # otherwise a crash in a library leaves no line in the journal
    die_with_parent(init_pid)
    use_one_arena()
    home = state_path(directory, node)
    make_private_directory(home)
    SERVICE_TYPES.load_all()  # a broken type is reported for each service that has it
    timing = read_timing()
    prepare_decoders()
    gc.freeze()  # the program lasts as long as the process, so no search for garbage needs to visit it
    with ProcessLock(home / f"{name}.lock"):
        yield timing


class DaemonHost(ABC, Generic[D]):
    """Runs a daemon on real devices. A subclass builds the parts that only its daemon needs."""

    def __init__(self, daemon: D, directory: Path, init_pid: int, observer: DaemonObserver) -> None:
        self.daemon, self.directory, self.init_pid = daemon, directory, init_pid
        self.home = state_path(directory, daemon.node)
        self.config = load_config(directory)
        self.instance = os.environ.pop(INSTANCE_VARIABLE)
        self.sleeper = Sleeper(daemon, self.config.store, self.has_news)
        self.wake, self.signals = self.sleeper.wake, self.sleeper.signals
        store = self.config.store.open_for_daemon(directory, daemon.call_timeout, self.sleeper.check_news)
        self.store = NodeStore(store, daemon.node, self.instance)
        self.store_health = StoreHealth(daemon.timing, self.emit)
        self.background = BackgroundWriter()
        self.notifier = Notifier(self.config.notify, daemon.node, daemon.name)
        self.log = Log(daemon.name, self.background)
        ErrorLog.write_line = self.warn
        self.trace = Trace(self.home / "trace" / f"{daemon.name}.jsonl", daemon.node, daemon.name)
        self.trace.write_start(daemon.timing, self.instance)
        self.history = HistoryWriter(observer, self.home, self.connect_as_operator, self.warn)
        self.safety_tasks: dict[str, FallibleTask] = {}
        """The tasks whose failure is a warning, by their purpose: the words that follow "the node fails to"."""
        self._task_failures = TaskFailurePublisher(TASK_REPORTS[daemon.name].key(daemon.node), self.connect_as_node)
        self.has_lost_thread = False
        """Whether an unexpected exception has ended a task whose failure no caller handles."""
        self.handlers: Handlers = {
            Clock: lambda _: now_s(),
            WallClock: lambda _: time_of_day_s(),
            PendingSignals: self.signals.deliver,
            Read: self._call_store,
            Transact: self._call_store,
            RowFired: lambda request: self.history.observe(request, None),
            EmitEvent: self.emit,
        }

    @abstractmethod
    def observe_documents(self, snapshot: Snapshot) -> None:
        """Pass documents that the daemon has read to the parts that follow them. This must not wait."""

    def run_round(self) -> Sleep | None:
        """Run one round; None if the daemon has ended."""
        return run_requests(self.daemon.run_round(), self.handlers, self.trace.write_request)

    def can_start_afresh(self) -> bool:
        """Whether the daemon may exit at any time, to be started again."""
        return True

    def follow_round(self) -> None:
        """Begin the background work that is due after a round. This must not wait."""

    def has_news(self, sleep: Sleep) -> bool:
        """Whether something has happened that ends the sleep."""
        return self.store.has_changed(sleep.since, sleep.wake_on)

    def connect_as_node(self) -> NodeStore:
        """Open a connection for work in the background, and bind it to the node's registration."""
        # The daemon's own timeout is too short for a TLS handshake and a login, so each attempt would repeat both.
        return NodeStore(self.connect_as_operator(), self.daemon.node, self.instance)

    def connect_as_operator(self) -> Store:
        """Open a connection to the store as a command does."""
        return open_store(self.directory, OPERATOR_TIMEOUT_S)

    def run(self) -> None:
        """Run rounds until the daemon ends."""
        threading.excepthook = self._record_lost_thread
        self.signals.open()
        while sleep := self.run_round():
            if self.has_lost_thread and self.can_start_afresh():
                raise RuntimeError("a necessary thread has ended")
            self.follow_round()
            self._task_failures.observe(self.safety_tasks)
            if self.store.is_replaced and not self.signals.pending:
                os.kill(self.init_pid, signal.SIGUSR2)  # after that restart, the machine is refused and reported
            self.sleeper.sleep(sleep)
        self.signals.close()
        self.history.finish()
        self.trace.close()
        self.store.close()
        self.notifier.finish()
        self.background.finish()

    def _record_lost_thread(self, arguments: threading.ExceptHookArgs) -> None:
        if isinstance(arguments.thread, Task):  # the watch of the store is none, because it only saves time
            self.has_lost_thread = True
        threading.__excepthook__(arguments)

    def emit(self, event: EmitEvent) -> None:
        """Log and record an event, and notify the operator, without waiting."""
        self.log.log_event(event)
        self.notifier.notify(EmitEvent(event.event, drop_event_output(event.event, event.fields)))
        self.history.observe(event, None)

    def warn(self, message: str) -> None:
        """Log a problem of the host that is no event, without waiting."""
        self.log.log(message, WARNING)

    def _call_store(self, request: Read | Transact) -> object:
        began_s = now_s()
        answer = call_store(self.store, request)
        self.store_health.observe(answer, began_s, now_s())
        if isinstance(answer, Snapshot):
            self.observe_documents(answer)
        if isinstance(answer, Snapshot) or isinstance(request, Transact):
            self.history.observe(request, answer)
        return answer
