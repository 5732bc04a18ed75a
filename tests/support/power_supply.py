"""The power switch and the firmware of a machine."""

from __future__ import annotations

import threading
from collections.abc import Callable

from tests.support.machine import Machine


class PowerSupply:
    """Boots a machine whenever it has power but has been down for ``firmware_s``, as after a reset or a reboot.

    ``cut`` ends the machine at once, with all that it has not written.
    """

    def __init__(self, machine: Machine, cut: Callable[[], None], firmware_s: float) -> None:
        self.firmware_s = firmware_s
        self._machine = machine
        self._cut = cut
        self._is_switched_on = True
        self._lock = threading.Lock()

    def is_switched_on(self) -> bool:
        return self._is_switched_on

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

    def prevent_boot(self) -> None:
        """Let the machine run, but keep it off once it has gone down, until it is switched on."""
        self._is_switched_on = False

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
