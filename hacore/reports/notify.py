"""Notifications: daemons' events for a command of the operator, which may send mail or call a web hook.

The command runs in the background, and gets all events since its last run. So daemons never wait for it, and a burst of
events does not cause a burst of mails.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections import deque
from contextlib import suppress
from typing import Any

from hacore.linux.background_writer import MAX_QUEUED, BackgroundWriter
from hacore.linux.clock import now_s
from hacore.linux.realtime import ordinary_priority_prefix
from hacore.protocol.requests import EmitEvent

COMMAND_TIMEOUT_S = 30.0
"""How long the command may take. After that its process group is killed."""
FLUSH_TIMEOUT_S = 2.0
"""How long a daemon's exit waits for pending notifications."""


class Notifier:
    """Passes each event of a daemon to ``command`` as a JSON line; without a command it does nothing."""

    def __init__(self, command: str, node: str, daemon: str) -> None:
        self._command, self._source = command, {"node": node, "daemon": daemon}
        self._background = BackgroundWriter() if command else None
        self._events: deque[dict[str, Any]] = deque(maxlen=MAX_QUEUED)

    def notify(self, event: EmitEvent) -> None:
        """Queue an event, with its time in seconds since boot, as in traces. Never waits."""
        if self._background:
            self._events.append({"t": now_s(), **self._source, "event": event.event, "about": event.fields})
            self._background.submit(self._run)

    def finish(self) -> None:
        if self._background:
            self._background.finish(FLUSH_TIMEOUT_S)

    def _run(self) -> None:
        lines = [json.dumps(self._events.popleft()) + "\n" for _ in range(len(self._events))]
        if not lines:
            return
        command = [*ordinary_priority_prefix(), "/bin/sh", "-c", self._command]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, text=True, start_new_session=True)
        with process:
            try:
                process.communicate("".join(lines), timeout=COMMAND_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
