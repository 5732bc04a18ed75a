"""The daemons' events for operators: the log, and notifications. The log has one line per event:

    crm: service_state sid=proc:web node=beta from=recovery to=started

In systemd's journal each line has a severity (man 3 sd-daemon), so `journalctl -u hacore -p warning` shows the events
that may need action.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Unavailable
from hacore.linux.background_writer import MAX_QUEUED, BackgroundWriter
from hacore.linux.clock import now_s
from hacore.linux.priority import ordinary_priority_prefix
from hacore.linux.tasks import drain
from hacore.node.history.event_types import INFO, format_event, severity

COMMAND_TIMEOUT_S = 30.0
"""How long the command may take. After that its process group is killed."""
FLUSH_TIMEOUT_S = 2.0
"""How long a daemon's exit waits for pending notifications."""


class Notifier:
    """Passes each event of a daemon to ``command`` as a JSON line; without a command it does nothing.

    The command runs in the background, and gets all events since its last run. So daemons never wait for it, and a
    burst of events does not cause a burst of mails.
    """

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
        lines = "".join(f"{json.dumps(event)}\n" for event in drain(self._events))
        if not lines:
            return
        command = [*ordinary_priority_prefix(), "/bin/sh", "-c", self._command]
        with subprocess.Popen(command, stdin=subprocess.PIPE, text=True, start_new_session=True) as process:
            try:
                process.communicate(lines, timeout=COMMAND_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


LASTING_ROUNDS = 6
"""For how many rounds a problem must last until it is reported, and must be absent until its end is."""


class StoreHealth:
    """Emits an event if the store is slow or unavailable for a while: each kind once, until the store has recovered.

    Single calls that fail are normal, and are not reported.
    """

    def __init__(self, timing: Timing, emit: Callable[[EmitEvent], None]) -> None:
        self._timing, self._emit = timing, emit
        self._problems: dict[str, tuple[float, float]] = {}
        """By event: when the first call with that problem began, and when the last one ended."""
        self._reported: set[str] = set()

    def observe(self, answer: object, began_s: float, ended_s: float) -> None:
        """Record the answer to a call. Reads may succeed while writes fail, so one success ends no problem."""
        lasting_s = LASTING_ROUNDS * self._timing.round_s
        self._problems = {event: span for event, span in self._problems.items() if began_s - span[1] < lasting_s}
        if isinstance(answer, Unavailable):
            problem = EmitEvent("store_unavailable", {"reason": answer.reason})
        elif ended_s - began_s > self._timing.call_timeout_s:
            problem = EmitEvent("store_slow", {"took_s": round(ended_s - began_s, 2)})
        else:
            if self._reported and not self._problems:
                self._reported.clear()
                self._emit(EmitEvent("store_recovered", {}))
            return
        first_s, _ = self._problems.get(problem.event, (began_s, ended_s))
        self._problems[problem.event] = first_s, ended_s
        if ended_s - first_s >= lasting_s and problem.event not in self._reported:
            self._reported.add(problem.event)
            self._emit(problem)


class Log:
    """A daemon's log on stderr. It is written in the background, because daemons must not wait for the journal."""

    def __init__(self, daemon: str, background: BackgroundWriter) -> None:
        self._daemon, self._background, self._to_journal = daemon, background, _is_journal()

    def log_event(self, event: EmitEvent) -> None:
        self.log(format_event(event.event, event.fields), severity(event.event, event.fields))

    def log(self, message: str, level: int = INFO) -> None:
        prefix = f"<{level}>" if self._to_journal else ""
        self._background.print_line(f"{prefix}{self._daemon}: {message}")


def _is_journal() -> bool:
    """Whether stderr is connected to the journal (man 5 systemd.exec, JOURNAL_STREAM)."""
    stderr = os.fstat(2)
    return os.environ.get("JOURNAL_STREAM") == f"{stderr.st_dev}:{stderr.st_ino}"
