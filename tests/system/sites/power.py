"""The power of a site's machine, which needs the mains as well as its switch."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.support.machine import Machine
from tests.support.power_supply import PowerSupply

FIRMWARE_S = 5.0
"""How long a machine stays down after a reset, by default. A short time exposes whatever its boot starts."""


class Power(PowerSupply):
    """A power supply whose mains can fail."""

    def __init__(self, machine: Machine, cut: Callable[[], None]) -> None:
        super().__init__(machine, cut, FIRMWARE_S)
        self._has_mains = True

    def is_switched_on(self) -> bool:
        return super().is_switched_on() and self._has_mains

    @contextmanager
    def interrupt(self) -> Iterator[None]:
        """Take the power away until the context ends. Meanwhile, not even a fence device can switch the machine on."""
        with self._lock:
            self._has_mains = False
            self._cut()
        yield
        self._has_mains = True
        self.switch_on()
