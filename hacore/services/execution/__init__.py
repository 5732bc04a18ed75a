"""Threads that operate on services, and that can be cancelled.

Drivers need no argument for that: each command and each pause checks whether its thread was cancelled. In any other
thread, the checks do nothing. Each check also shows that the thread does not hang in a system call.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

from hacore.linux.clock import now_s
from hacore.linux.tasks import ErrorHandler, Task

if TYPE_CHECKING:
    from hacore.core.operations.part_stop import PartStop

current_stop: ContextVar[PartStop | None] = ContextVar("stop", default=None)
"""The stop that the calling thread runs."""


class CancelledError(BaseException):
    """Ends a cancelled thread. It is no Exception, so that no driver takes it for a failure and tries again."""


class OperationThread(Task):
    """Runs ``operate`` for the service ``sid`` of the node whose files are below ``home``."""

    def __init__(self, home: Path, sid: str, operate: Callable[[], None], on_error: ErrorHandler | None = None) -> None:
        super().__init__(sid, operate, on_error)
        self.home, self.sid = home, sid
        self.cancelled = threading.Event()
        """Once this is set, the thread kills its command, and ends when nothing of that command is left."""
        self.seen_s = now_s()
        """When the thread last checked whether it is cancelled, or when its pause ends."""
        self.is_move_cancelled = False
        """Whether the driver should abort a migration. The thread continues, and reports where the service is."""
        self.is_start_aborted: Callable[[], bool] = lambda: False
        """Whether the driver should treat the timeout of its start as expired. The thread continues, too."""

    def run(self) -> None:
        with suppress(CancelledError):
            super().run()


def current_operation() -> OperationThread | None:
    """Return the calling thread, if it can be cancelled."""
    thread = threading.current_thread()
    return thread if isinstance(thread, OperationThread) else None


def raise_if_cancelled() -> None:
    """Raise :class:`CancelledError` if the calling thread was cancelled."""
    if thread := current_operation():
        thread.seen_s = now_s()
        if thread.cancelled.is_set():
            raise CancelledError


def is_move_cancelled() -> bool:
    """Whether the migration of the calling thread should be aborted."""
    thread = current_operation()
    return thread is not None and thread.is_move_cancelled


def is_start_aborted() -> bool:
    """Whether the calling thread runs a start that an operator's stop or move has aborted."""
    thread = current_operation()
    return thread is not None and thread.is_start_aborted()


def pause(duration_s: float) -> None:
    """Sleep; raise :class:`CancelledError` as soon as the calling thread is cancelled."""
    if (thread := current_operation()) is None:
        time.sleep(duration_s)
        return
    thread.seen_s = now_s() + duration_s
    if thread.cancelled.wait(duration_s):
        raise CancelledError


@contextmanager
def await_turn(lock: AbstractContextManager[object]) -> Iterator[None]:
    """Hold a lock that other operations may hold for long. The wait for them does not count as a hang."""
    if thread := current_operation():
        thread.seen_s = inf
    with lock:
        raise_if_cancelled()
        yield


def poll(timeout_s: float, interval_s: float) -> Iterator[None]:
    """Yield at once, and again after each :func:`pause`. Ends after the first turn that outlasts ``timeout_s``."""
    give_up_s = now_s() + timeout_s
    yield
    while now_s() < give_up_s:
        pause(interval_s)
        yield


def wait_until(condition: Callable[[], bool], timeout_s: float, interval_s: float) -> bool:
    """Return whether the condition holds within ``timeout_s``."""
    return any(condition() for _ in poll(timeout_s, interval_s))


@contextmanager
def enter_stop(stop: PartStop) -> Iterator[None]:
    """See :meth:`ServiceHost.enter_stop`."""
    token = current_stop.set(stop)
    try:
        yield
    finally:
        current_stop.reset(token)


def record_kill(cause: str) -> None:
    """Report that the current stop has used force. ``cause`` is a clause about the part that follows "because"."""
    stop = current_stop.get()
    if stop and cause not in stop.kills:
        stop.kills.append(cause)
