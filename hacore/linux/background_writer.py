"""Writes logs, notifications and copies in a thread, so that no daemon waits for a disk or for a reader."""

from __future__ import annotations

import sys
from collections.abc import Callable
from queue import SimpleQueue

from hacore.linux.error_log import ErrorLog
from hacore.linux.tasks import Task

MAX_QUEUED = 10_000
"""Further tasks are dropped: the disk hangs, and the queue must not fill the memory."""


class BackgroundWriter:
    """Runs tasks one after the other in a thread.

    Create it after the process has set its real-time priority, because the thread must inherit that: with a lower
    priority it could be preempted while it holds the interpreter lock, and the event loop would wait for it.
    """

    def __init__(self) -> None:
        self._tasks: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread = Task("background writer", self._run)
        self._thread.start()

    def submit(self, task: Callable[[], object]) -> None:
        """Queue a task. Never waits. The task is dropped if the disk hangs, and new exceptions are logged."""
        if self._tasks.qsize() < MAX_QUEUED:
            self._tasks.put(task)

    def print_line(self, line: str) -> None:
        """Print a line for the operator."""
        self.submit(lambda: print(line, file=sys.stderr, flush=True))

    def finish(self, timeout_s: float = 1.0) -> None:
        """Wait up to ``timeout_s`` until all queued tasks are done."""
        self._tasks.put(None)
        self._thread.join(timeout_s)

    def _run(self) -> None:
        errors = ErrorLog(self._thread.name)
        while task := self._tasks.get():
            with errors.catch():  # a lost line is no reason to fence the node
                task()
