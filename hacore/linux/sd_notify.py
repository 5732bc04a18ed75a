"""Notifies systemd of this process's state (man 3 sd_notify), and feeds its watchdog (man 3 sd_watchdog_enabled).

Does nothing if systemd did not start the process. Never waits.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from contextlib import suppress

from hacore.linux.clock import now_s


class SystemdNotifier:
    """Sends notifications to systemd. Removes its variables from the environment, so that children do not use them."""

    def __init__(self) -> None:
        address = os.environ.pop("NOTIFY_SOCKET", "")
        timeout_us, pid = os.environ.pop("WATCHDOG_USEC", "0"), os.environ.pop("WATCHDOG_PID", "")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._feed_interval_s = int(timeout_us) / 4e6 if pid in {"", str(os.getpid())} else 0.0
        self._due_s = 0.0
        self._sent: dict[str, object] = {}

    def notify(self, **fields: object) -> None:
        """Send fields such as ``READY=1`` or ``STATUS=...`` if they have changed. What cannot be sent at once is
        lost."""
        changed = {key: value for key, value in fields.items() if self._sent.get(key) != value}
        self._sent.update(changed)
        self._send(changed)

    def feed_watchdog(self) -> None:
        """Feed systemd's watchdog if that is due. Must be called in every iteration of the main loop, and only
        there."""
        if self._feed_interval_s and now_s() >= self._due_s:
            self._due_s = now_s() + self._feed_interval_s
            self._send({"WATCHDOG": 1})

    def _send(self, fields: Mapping[str, object]) -> None:
        if self._address and fields:
            with suppress(OSError):
                self._socket.sendto(
                    "\n".join(f"{key}={value}" for key, value in fields.items()).encode(), self._address
                )
