"""The watchdog multiplexer's process on a real node.

If it stops feeding the watchdog, the machine is reset. So its loop waits only for clients and the hardware: not for a
CPU or memory (:mod:`hacore.linux.priority`), not for the disk of its trace (:mod:`hacore.node.trace.writer`), and
not for the reader of its output (:mod:`hacore.linux.background_writer`).
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

from hacore.core.errors import HacoreError
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Handlers, Request, run_requests
from hacore.core.protocol.round_requests import Clock, EmitEvent, RowFired
from hacore.core.protocol.watchdog_requests import (
    CloseHardware,
    FeedHardware,
    OpenHardware,
    Receive,
    Reply,
    SaveDeadlines,
    ShortenTimeout,
)
from hacore.interlock.multiplexer import WatchdogMux
from hacore.linux.background_writer import BackgroundWriter
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.linux.error_log import ErrorLog
from hacore.linux.file_access import make_private_directory
from hacore.linux.file_locks import ProcessLock
from hacore.linux.own_process import SurvivingRecord
from hacore.linux.priority import protect_process
from hacore.linux.procfs import die_with_parent
from hacore.node.config.machine import WatchdogDevice, load_watchdog, read_timing, state_path
from hacore.node.history.event_types import ERROR, INFO, WARNING
from hacore.node.history.reset_record import make_reset_entry, save_entry
from hacore.node.reports.log import Log
from hacore.node.runtime.spare_process import wait_until_needed
from hacore.node.trace.format import is_routine
from hacore.node.trace.writer import PlainTrace
from hacore.node.watchdogs import HardwareWatchdog
from hacore.node.watchdogs.multiplexer_socket import MultiplexerRecord, WatchdogServer

STACK_BYTES = 512 * 1024
"""The stack of each further thread. Locked memory is resident even if it is never used, and the default is 8 MiB."""


class _Hardware:
    """The hardware watchdog, open or closed.

    ``record`` keeps it open even if this process is killed. Otherwise the kernel would feed it then.
    """

    def __init__(self, configured: WatchdogDevice, record: MultiplexerRecord, log: Log) -> None:
        self._configured, self._record, self._log = configured, record, log
        self._last_message = ""
        self.device = record.watchdog
        self._timeout_s: float | None = None
        """The timeout that the device has; None if it is unknown."""

    def open(self, home: Path, timing: Timing) -> bool:
        self._timeout_s = timing.hardware_s
        try:
            self.device = self._configured.open(home, timing.hardware_s)
            for timeout_s in (timing.long_hardware_s, timing.hardware_s):  # a later refusal would reset the node
                self._set_timeout(self.device, timeout_s)
        except OSError as problem:
            with suppress(OSError):
                self.close()
            self._log_once(f"cannot open the watchdog {problem.filename}: {problem.strerror}", ERROR)
            return False
        self._log_once(f"the watchdog is {self.device.description}", INFO)
        return True

    def feed(self, timeout_s: float) -> None:
        if self.device:
            with suppress(OSError):  # it then resets the node, which is the safe outcome
                if not self._set_timeout(self.device, timeout_s):
                    self.device.feed()

    def _set_timeout(self, device: HardwareWatchdog, timeout_s: float) -> bool:
        """Set the timeout unless the device has it, and return whether that has fed the device."""
        if timeout_s == self._timeout_s:
            return False
        self._timeout_s = None
        device.set_timeout(timeout_s)
        self._timeout_s = timeout_s
        return True

    def save(self, timing: Timing, deadlines: Mapping[int, float], connections: Mapping[int, int]) -> None:
        """Save what the next multiplexer needs to continue with these clients."""
        if self.device:
            try:
                self._record.write(timing, deadlines, connections, self.device)
            except OSError as problem:
                self._log_once(f"if it is killed, this machine is reset: cannot save its state: {problem}", WARNING)

    def shorten_timeout(self) -> None:
        if self.device:
            with suppress(OSError):  # the old timeout continues
                self.device.shorten_timeout()

    def close(self) -> None:
        if self.device:
            self._record.clear()
            device, self.device = self.device, None
            device.close()

    def _log_once(self, message: str, level: int) -> None:
        """Log a message unless it repeats the last one: an LRM tries to open the watchdog every second."""
        if message != self._last_message:
            self._last_message = message
            self._log.log(message, level)


def run_watchdog_mux(
    directory: Path, node: str, init_pid: int = 0, *, descriptors: tuple[int, int] | None = None, is_spare: bool = False
) -> None:
    """Run the node's multiplexer until SIGTERM, which stops it only while no client is registered.

    It dies with ``init_pid``, unless that is 0. ``descriptors`` are those of the record that the parent keeps. A spare
    first waits until it is needed. By then pip may be replacing the files, so nothing may be imported from here on.
    """
    if is_spare:
        with suppress(HacoreError):  # reported below, if the file is still wrong then
            load_watchdog(directory)  # imports the emulated one, if that is used
        if not wait_until_needed():
            return
    if init_pid:
        die_with_parent(init_pid)
    threading.stack_size(STACK_BYTES)
    home = state_path(directory, node)
    make_private_directory(home)
    watchdog = load_watchdog(directory)
    kept = SurvivingRecord.inherit(descriptors) if descriptors else SurvivingRecord.create()
    record = MultiplexerRecord(kept, watchdog.resume)
    timing = record.timing or read_timing()  # the deadlines of the clients that are left rely on their timing
    with ProcessLock(home / "watchdog.lock"):
        _serve_clients(home, node, timing, watchdog, record)


def _serve_clients(home: Path, node: str, timing: Timing, watchdog: WatchdogDevice, record: MultiplexerRecord) -> None:
    """Run the multiplexer's loop. If a killed multiplexer has left clients in ``record``, it continues with them."""
    warnings = list(protect_process())  # before the thread starts, which must inherit the priority
    background = BackgroundWriter()
    log = Log("watchdog", background)
    ErrorLog.write_line = partial(log.log, level=WARNING)
    for warning in warnings:
        log.log(f"the watchdog multiplexer runs {warning}", WARNING)
    hardware = _Hardware(watchdog, record, log)
    server = WatchdogServer(home / "mux.sock", record.connections)
    stop_signals: list[int] = []
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1):
        signal.signal(number, lambda number, _: stop_signals.append(number))
    mux = WatchdogMux(timing, record.deadlines)
    trace = PlainTrace(home / "trace" / "watchdog.jsonl", node, mux.name)
    trace.write_start(timing)

    def write_unless_routine(request: Request[Any], answer: object) -> None:
        if not is_routine(request, answer):
            trace.write_request(request, answer)

    handlers: Handlers = {
        Clock: lambda _: now_s(),
        Receive: lambda request: server.receive(request.until_s),
        Reply: lambda request: server.reply(request.client, request.answer),
        SaveDeadlines: lambda request: hardware.save(timing, request.deadlines, server.connections),
        OpenHardware: lambda _: hardware.open(home, timing),
        FeedHardware: lambda request: hardware.feed(request.timeout_s),
        ShortenTimeout: lambda _: hardware.shorten_timeout(),
        CloseHardware: lambda _: hardware.close(),
        RowFired: lambda _: None,
        EmitEvent: log.log_event,
    }
    while not mux.is_finished and not (stop_signals and not mux.deadlines):
        run_requests(mux.run_round(), handlers, write_unless_routine)
    if mux.is_finished:
        _await_reset(home, node, has_lrm_ended=bool(mux.vanished_clients))
    server.close()
    trace.close()
    background.finish()


def _await_reset(home: Path, node: str, *, has_lrm_ended: bool) -> NoReturn:
    """Save the reason for the reset, and wait. The watchdog is never fed again, so a disk that hangs delays nothing."""
    with suppress(OSError):
        save_entry(home, make_reset_entry(node, boot_id(), time_of_day_s(), has_lrm_ended=has_lrm_ended))
    while True:
        signal.pause()
