"""A function that may block for longer than its callers can wait."""

from __future__ import annotations

import errno
import sys
import threading
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from functools import wraps
from queue import SimpleQueue
from typing import ParamSpec, TypeVar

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


MAX_QUEUED = 10_000
"""Further tasks are dropped: the disk hangs, and the queue must not fill the memory."""


class BackgroundWriter:
    """Runs tasks one after the other in a thread.

    Create it after the process has set its real-time priority, because the thread must inherit that: with a lower
    priority it could be preempted while it holds the interpreter lock, and the event loop would wait for it.
    """

    def __init__(self) -> None:
        self._tasks: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="background writer", daemon=True)
        self._thread.start()

    def submit(self, task: Callable[[], object]) -> None:
        """Queue a task. Never waits. The task is dropped if the disk hangs, and an OSError that it raises is
        ignored."""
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
        while task := self._tasks.get():
            with suppress(OSError):
                task()


P = ParamSpec("P")
A = TypeVar("A")


def share_calls(function: Callable[P, A]) -> Callable[P, A]:
    """Decorate a function: all threads that arrive during one call get the result of the next, and must not change it.

    The arguments must be hashable. If a call raises an exception, each thread that has waited for it tries on its own.
    """
    turn, joining = threading.Lock(), threading.Lock()
    next_calls: dict[Hashable, tuple[threading.Event, list[A]]] = {}

    @wraps(function)
    def call(*arguments: P.args, **options: P.kwargs) -> A:
        key, own = (arguments, *options.items()), (threading.Event(), list[A]())
        with joining:
            has_ended, results = next_calls.setdefault(key, own)
        if has_ended is own[0]:
            try:
                with turn:
                    with joining:
                        del next_calls[key]
                    results.append(function(*arguments, **options))
            finally:
                has_ended.set()
        has_ended.wait()
        return results[0] if results else function(*arguments, **options)

    return call


@contextmanager
def gather_threads() -> Iterator[Callable[[], object]]:
    """Yield a function with which new threads wait for the end of the block, so that they can share their calls."""
    all_started = threading.Event()
    try:
        yield all_started.wait
    finally:
        all_started.set()


def drain(queue: deque[A]) -> tuple[A, ...]:
    """Remove and return the items of a queue, to which other threads may append meanwhile."""
    return tuple(queue.popleft() for _ in range(len(queue)))
