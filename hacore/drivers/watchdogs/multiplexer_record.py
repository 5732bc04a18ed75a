"""What a killed multiplexer leaves to the next one: deadlines, the open watchdog, and its clients' connections.

So clients notice at most that an answer is missing. The record is kept by the node's main process, see
:mod:`hacore.linux.handover`. If that is killed as well, the hardware resets the machine.
"""

from __future__ import annotations

import stat
from collections.abc import Mapping, Sequence
from os import fstat
from typing import NamedTuple

import msgspec

from hacore.drivers.watchdogs import HardwareWatchdog
from hacore.drivers.watchdogs.emulated import EmulatedWatchdogClient
from hacore.drivers.watchdogs.linux import LinuxWatchdog
from hacore.linux.handover import SurvivingRecord
from hacore.protocol.timing import Timing


class LeftClients(NamedTuple):
    """What a killed multiplexer has left."""

    timing: Timing
    deadlines: dict[int, float]
    connections: dict[int, int]
    """The descriptor of each client that was connected."""
    watchdog: HardwareWatchdog


class _Content(msgspec.Struct):
    timing: dict[str, int | float]
    deadlines: dict[int, float]
    connected: tuple[int, ...]
    """The clients whose connections are the record's last files. The first ones are the watchdog's."""


class MultiplexerRecord:
    """The record of one node's multiplexer. Raises OSError if a watchdog that was left open does not answer."""

    def __init__(self, record: SurvivingRecord) -> None:
        self._record = record
        self.left = self._read()
        """What a killed multiplexer has left, if it had clients."""

    def _read(self) -> LeftClients | None:
        data, files = self._record.read()
        if not data:
            return None
        content = msgspec.json.decode(data, type=_Content)
        first = len(files) - len(content.connected)
        connections = dict(zip(content.connected, files[first:], strict=True))
        return LeftClients(
            Timing.from_settings(content.timing),
            content.deadlines,
            connections,
            _resume_watchdog(files[:first]),
        )

    def write(
        self, timing: Timing, deadlines: Mapping[int, float], connections: Mapping[int, int], watchdog: HardwareWatchdog
    ) -> None:
        """Save these values and open files. Raises OSError if that fails; the record is empty then."""
        connected = tuple(number for number in deadlines if number in connections)
        content = _Content(timing.settings(), dict(deadlines), connected)
        files = (*watchdog.files, *(connections[number] for number in connected))
        self._record.write(msgspec.json.encode(content), files)

    def clear(self) -> None:
        """Leave nothing. This must come before the watchdog is closed, because only the last close disarms it."""
        self._record.clear()


def _resume_watchdog(files: Sequence[int]) -> HardwareWatchdog:
    is_emulated = stat.S_ISSOCK(fstat(files[0]).st_mode)
    return EmulatedWatchdogClient.resume(files) if is_emulated else LinuxWatchdog.resume(files)
