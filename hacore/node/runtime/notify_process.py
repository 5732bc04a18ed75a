"""Keeps `hacore daemon notify` running while the machine has recipients of notifications.

It is a process of its own, because the CRM must neither load the libraries for mail and chat, nor wait for them.
"""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

from hacore.linux.own_process import own_command
from hacore.linux.priority import drop_protection
from hacore.linux.tasks import BackgroundTask
from hacore.node.config.machine import URLS_FILE

CHECK_INTERVAL_S = 5.0
FAILURE_PAUSE_S = 60.0


class NotifyProcess:
    """The process ends with its input, which only the CRM holds open."""

    def __init__(self, directory: Path, node: str) -> None:
        self._directory = directory
        self._node = node
        self._task = BackgroundTask(self._run, "send notifications")

    def keep_running(self) -> None:
        """Start the process if it is needed. Does not wait."""
        self._task.start_if_due(CHECK_INTERVAL_S)

    def _run(self) -> None:
        if not (self._directory / URLS_FILE).exists():
            return
        command = own_command(self._directory, "daemon", "notify", self._node)
        with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
            drop_protection(process.pid)
            if process.wait() > 0:  # it has logged its error
                time.sleep(FAILURE_PAUSE_S)
