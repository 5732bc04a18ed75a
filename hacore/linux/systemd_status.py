"""Shows the state of this process in `systemctl status` (man 3 sd_notify)."""

from __future__ import annotations

import os
import socket
from contextlib import suppress


class SystemdNotifier:
    """Does nothing if systemd did not start the process. Removes systemd's variable, so that children do not use it."""

    def __init__(self) -> None:
        address = os.environ.pop("NOTIFY_SOCKET", "")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        self._status = ""

    def notify(self, status: str) -> None:
        """Report that the process is ready, and its status if that has changed. What cannot be sent at once is lost."""
        if self._address and status != self._status:
            self._status = status
            with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
                systemd.sendto(f"READY=1\nSTATUS={status}".encode(), socket.MSG_DONTWAIT, self._address)
