"""Requests the restart by which a node changes its timing.

The restart is that of `systemctl reload hacore`. It is safe at any time: see :mod:`hacore.core.manager.node_lifecycle`.
"""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.manager.node_lifecycle import TimingChange
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import now_s
from hacore.linux.own_process import own_command
from hacore.node.config.directory import timing_of

CHECK_RETRY_S = 10.0
"""After this time an installation or configuration that has failed its check is checked again."""


RESTART_RETRY_S = 60.0
"""After this time a restart is requested again: the node abandons it if the LRM crashes meanwhile."""


class TimingWatch:
    """Has the node's main process restart all daemons when it is this node's turn in a change of the timing."""

    def __init__(self, directory: Path, node: str, timing: Timing, main_pid: int) -> None:
        self._node, self._timing, self._main_pid = node, timing, main_pid
        self._check_command = own_command(directory, "daemon", "node", node, "--check")
        self._check: subprocess.Popen[bytes] | None = None
        self._documents = DocumentFilter()
        self._unchanged_revision = 0
        """A revision of the settings that has this node's timing."""
        self._next_request_s = 0.0

    def observe(self, snapshot: Snapshot) -> None:
        """Process a read of all documents. Damaged or missing settings change nothing."""
        if self._check and self._check.poll() is None:
            return
        finished_check, self._check = self._check, None
        revision = snapshot[SETTINGS].revision
        if revision in {0, self._unchanged_revision} or now_s() < self._next_request_s:
            return
        self._documents.apply(snapshot)
        if self._documents.invalid_parts:
            return
        with suppress(TimingError):
            if timing_of(settings_of(snapshot)) == self._timing:
                self._unchanged_revision = revision
            elif TimingChange(snapshot).is_restart_due(self._node):
                self._restart_after(finished_check)

    def _restart_after(self, check: subprocess.Popen[bytes] | None) -> None:
        """Restart only after a check, as for a reload: if the main process cannot start again, its services end."""
        if check is None:
            with suppress(OSError):  # the next read tries again
                self._check = subprocess.Popen(self._check_command)
        elif check.returncode:  # it has logged the reason
            self._next_request_s = now_s() + CHECK_RETRY_S
        else:
            self._next_request_s = now_s() + RESTART_RETRY_S
            os.kill(self._main_pid, signal.SIGUSR2)
