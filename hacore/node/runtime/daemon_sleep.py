"""The sleep of a CRM or an LRM between two rounds, and what ends it early: its turn, news and signals.

Signals: SIGHUP requests a restart that leaves services running (package update), SIGTERM a shutdown, SIGUSR1 a shutdown
that will be followed by a start (reboot). The tables accept these requests, and the next round, at any time.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable
from math import inf
from queue import SimpleQueue

from hacore.core.daemons.base import Daemon
from hacore.core.daemons.turns import time_to_turn_s
from hacore.core.protocol.round_requests import PendingSignals, Sleep
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.tasks import Task
from hacore.node.config.store_backends import StoreBackend
from hacore.node.runtime.supervisor import REQUEST_VARIABLE, SIGNALS

POLL_INTERVAL_S = 0.05
"""How often a sleeping daemon checks a store for changes that it does not report."""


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


class Sleeper:
    """Lets a daemon sleep. ``has_news`` returns whether something has happened that ends a sleep."""

    def __init__(self, daemon: Daemon, backend: StoreBackend, has_news: Callable[[Sleep], bool]) -> None:
        self._daemon, self._backend, self._has_news = daemon, backend, has_news
        self._current: Sleep | None = None
        self.wake = threading.Event()
        """Any thread may set this to end the current sleep, or else the next one."""
        self.signals = SignalInbox(self.wake)
        self.gather_until_s = 0.0
        """Until then, news does not end the sleep, so that one round handles more of it."""

    def sleep(self, sleep: Sleep) -> None:
        """Return when the next round should begin."""
        self._current = sleep
        until_s = sleep.until_s
        if self._backend.aligns_rounds:
            began_s = now_s()
            until_s = min(until_s, began_s + time_to_turn_s(self._daemon, began_s, time_of_day_s()))
        poll_interval_s = inf if self._backend.reports_changes else POLL_INTERVAL_S
        while (left_s := until_s - now_s()) > 0 and self.signals.pending == self.signals.delivered:
            if (gathering_s := self.gather_until_s - now_s()) > 0:
                left_s = min(left_s, gathering_s)
            self.check_news()
            if self.wake.wait(min(poll_interval_s, left_s)):
                break
        self._current = None
        self.wake.clear()

    def check_news(self) -> None:
        """Wake the daemon if it sleeps and has news. Any thread may call this."""
        if (sleep := self._current) and now_s() >= self.gather_until_s and self._has_news(sleep):
            self.wake.set()
