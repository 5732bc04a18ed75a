"""A function that may block for longer than its callers can wait."""

from __future__ import annotations

import errno
import threading
from collections.abc import Callable

from hacore.linux.clock import now_s


class _Run(threading.Thread):
    def __init__(self, function: Callable[[], object]) -> None:
        super().__init__(daemon=True)
        self._function = function
        self.problem: Exception | None = None

    def run(self) -> None:
        try:
            self._function()
        except Exception as problem:  # raised in the threads that wait
            self.problem = problem


class BackgroundTask:
    """Runs a function in a thread, at most once at a time. Its methods may be called from any thread."""

    def __init__(self, function: Callable[[], object]) -> None:
        self._function, self._lock, self._run = function, threading.Lock(), _Run(function)

    def start(self) -> None:
        """Start the function, unless it is running. Its exceptions are ignored, and so is a lack of threads."""
        with self._lock:
            if not self._run.is_alive():
                self._run = _Run(self._function)
                try:
                    self._run.start()
                except RuntimeError as problem:
                    self._run.problem = OSError(errno.EAGAIN, str(problem))

    def finish(self, until_s: float) -> bool:
        """Start the function unless it is running, and return whether it has ended by ``until_s``.

        Raises what the function has raised, or OSError without a thread. After ``until_s`` it continues.
        """
        self.start()
        with self._lock:
            run = self._run
        if run.is_alive():
            run.join(max(until_s - now_s(), 0.0))
        if run.is_alive():
            return False
        if run.problem:
            raise run.problem
        return True
