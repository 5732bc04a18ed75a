"""The power supply and the firmware of a machine."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.support.machine import Machine

FIRMWARE_S = 5.0
"""How long a machine stays down after a reset, by default. A short time exposes whatever its boot starts."""


class Power:
    """Boots a machine whenever it has power but is down, as after a reset or a reboot.

    ``cut`` ends the machine at once, with all that it has not written.
    """

    def __init__(self, machine: Machine, cut: Callable[[], None]) -> None:
        self.firmware_s = FIRMWARE_S
        self._machine = machine
        self._cut = cut
        self._is_switched_on = True
        self._has_mains = True
        self._lock = threading.Lock()

    def is_switched_on(self) -> bool:
        return self._is_switched_on and self._has_mains

    def is_up(self) -> bool:
        """Whether the machine has booted. During a boot, this waits for its end."""
        with self._lock:
            return self._machine.is_on()

    def switch_off(self) -> None:
        with self._lock:
            self._is_switched_on = False
            self._cut()

    def switch_on(self) -> None:
        self._is_switched_on = True

    @contextmanager
    def interrupt(self) -> Iterator[None]:
        """Take the power away until the context ends. Meanwhile, not even a fence device can switch the machine on."""
        with self._lock:
            self._has_mains = False
            self._cut()
        yield
        self._has_mains = True
        self.switch_on()

    def run_firmware(self, stopped: threading.Event) -> None:
        """Keep booting the machine until ``stopped`` is set."""
        while not stopped.wait(0.1):
            with self._lock:
                if self._machine.is_on() or not self.is_switched_on():
                    continue
                self._cut()
            if stopped.wait(self.firmware_s):
                return
            with self._lock:
                if self.is_switched_on():
                    self._machine.boot("basic.target")  # the default target would wait for etcd's quorum
