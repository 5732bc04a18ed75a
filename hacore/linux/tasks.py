"""Run functions in threads, because they may block for longer than their callers can wait.

Each such thread is a :class:`Task`, for which a failed start is a failure like any other. The other classes decide
when a task starts:

    TaskRunner          any number at a time; each has exactly one result, which the caller collects later
    map_in_parallel     one per item, and the caller waits for all
    BackgroundTask      one function, at most once at a time, on demand or at intervals
"""

from __future__ import annotations

import errno
import threading
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial, wraps
from math import inf
from typing import Generic, ParamSpec, TypeVar

from hacore.linux.clock import now_s
from hacore.linux.error_log import ErrorLog, ErrorTypes

P = ParamSpec("P")
A = TypeVar("A")
B = TypeVar("B")
T = TypeVar("T", bound="Task")

ErrorHandler = Callable[[BaseException], object]
_ANY_TIME = nullcontext()


class Task(threading.Thread):
    """Calls a function once, in a thread that does not delay the exit of the process.

    ``on_error`` gets what the function raises, or an OSError if no thread can be started. Without ``on_error``, the
    function's exception is printed, and :meth:`start` raises RuntimeError.
    """

    def __init__(self, name: str, function: Callable[[], object], on_error: ErrorHandler | None = None) -> None:
        super().__init__(name=name, target=function, daemon=True)
        self._on_error = on_error

    @property
    def has_started(self) -> bool:
        return self.ident is not None

    def start(self) -> None:
        try:
            super().start()
        except RuntimeError as problem:
            if self._on_error is None:
                raise
            self._on_error(OSError(errno.EAGAIN, str(problem)))

    def run(self) -> None:
        try:
            super().run()
        except BaseException as problem:
            if self._on_error is None:
                raise
            self._on_error(problem)

    def wait(self, until_s: float | None) -> bool:
        """Wait for the end of the task, at most until ``until_s`` unless that is None; False if it still runs."""
        if self.is_alive():
            self.join(None if until_s is None else until_s - now_s())  # a negative timeout counts as 0
        return not self.is_alive()


class TaskRunner(Generic[A]):
    """Makes tasks, and keeps their results. Only one thread may call its methods.

    ``wake`` is set after each result for which ``is_urgent`` holds.
    """

    def __init__(self, wake: threading.Event, is_urgent: Callable[[A], bool] = lambda _: True) -> None:
        self._wake, self._is_urgent = wake, is_urgent
        self._pending: list[str] = []
        self._results: deque[tuple[str, A]] = deque()

    def prepare(
        self,
        make_task: Callable[[str, Callable[[], None], ErrorHandler], T],
        name: str,
        work: Callable[[], A],
        on_error: Callable[[BaseException], A],
    ) -> T:
        """Return a task for the caller to start. If ``work`` raises or gets no thread, ``on_error`` has the result."""

        def add_result(result: A) -> None:
            self._results.append((name, result))
            if self._is_urgent(result):
                self._wake.set()

        self._pending.append(name)
        return make_task(name, lambda: add_result(work()), lambda problem: add_result(on_error(problem)))

    def is_pending(self, name: str) -> bool:
        """Whether a task of this name was started, and its result is not collected yet."""
        return name in self._pending

    def collect(self) -> tuple[A, ...]:
        """Return the results since the last call, each once."""
        ended = drain(self._results)
        for name, _ in ended:
            self._pending.remove(name)
        return tuple(result for _, result in ended)


def start_all(tasks: Sequence[Task], turns: AbstractContextManager[object] = _ANY_TIME) -> None:
    """Start the tasks in the background, each when one of the ``turns`` is free. Each task needs an ``on_error``."""

    def start_each(pace: AbstractContextManager[object]) -> None:
        for task in tasks:
            with pace:
                task.start()

    # A start waits until the new thread runs. On a busy node that has taken 0.1 s, and an LRM must renew its lock.
    if tasks:
        Task("starter", partial(start_each, turns), lambda _: start_each(_ANY_TIME)).start()


def map_in_parallel(function: Callable[[B], A], items: Iterable[B]) -> list[A]:
    """Call the function for all items at once. When all calls have ended, raises the error of the first that failed."""
    results: dict[int, A] = {}
    problems: dict[int, BaseException] = {}

    def call(index: int, item: B) -> None:
        results[index] = function(item)

    tasks = [Task("call", partial(call, *it), partial(problems.__setitem__, it[0])) for it in enumerate(items)]
    for task in tasks:
        task.start()
    for task in tasks:
        task.wait(None)
    if problems:
        raise problems[min(problems)]
    return [results[index] for index in sorted(results)]


class BackgroundTask:
    """Runs a function in a thread, at most once at a time. Its methods may be called from any thread.

    Each exception that is new since the last success is logged, and so is a lack of threads. Only the ``expected``
    ones are left out: name those that the caller of :meth:`finish`, or other code, reports.
    """

    def __init__(self, function: Callable[[], object], name: str = "background", expected: ErrorTypes = ()) -> None:
        self._function = function
        self._name = name
        self._log = ErrorLog(name, expected)
        self._lock = threading.Lock()
        self._task = Task(name, function)
        self._problems: list[BaseException] = []
        """What the last task has raised."""
        self._started_s = -inf

    def start(self) -> None:
        """Start the function, unless it is running."""
        with self._lock:
            if not self._task.is_alive():
                self._problems = []
                self._task = Task(self._name, self._run, self._record_problem)
                self._task.start()
                if self._task.has_started:
                    self._started_s = now_s()

    def _run(self) -> None:
        self._function()
        self._log.clear()

    def _record_problem(self, problem: BaseException) -> None:
        self._problems.append(problem)
        self._log.add(problem)

    @property
    def failure(self) -> str:
        """The name of the type of the last unexpected exception; "" if a run has succeeded since."""
        return self._log.last_type

    @property
    def has_started(self) -> bool:
        """Whether the last start has got a thread."""
        return self._task.has_started

    def start_if_due(self, interval_s: float) -> None:
        """Call :meth:`start` if the last run began at least ``interval_s`` ago. A failed start is no run."""
        if now_s() - self._started_s >= interval_s:
            self.start()

    def report_if_overdue(self, limit_s: float) -> None:
        """Count a run that has not ended after ``limit_s`` as a failure, until a run succeeds."""
        with self._lock:
            if self._task.is_alive() and now_s() - self._started_s > limit_s:
                self._log.add(TimeoutError(f"it has not ended after {limit_s:g} s"))

    def finish(self, until_s: float) -> bool:
        """Start the function unless it is running, and return whether it has ended by ``until_s``.

        Raises what the function has raised, or OSError without a thread. After ``until_s`` it continues.
        """
        self.start()
        with self._lock:
            task, problems = self._task, self._problems
        if not task.wait(until_s):
            return False
        if problems:
            raise problems[0]
        return True


def share_calls(function: Callable[P, A]) -> Callable[P, A]:
    """Decorate a function: all threads that arrive during one call get the result of the next, and must not change it.

    The arguments must be hashable. If a call raises an exception, each thread that has waited for it tries on its own.
    """
    turn, joining = threading.Lock(), threading.Lock()
    # Unlike an event, a lock wakes the waiting threads one by one, so that they do not compete for the interpreter.
    next_calls: dict[Hashable, tuple[threading.Lock, list[A]]] = {}

    @wraps(function)
    def share(*arguments: P.args, **options: P.kwargs) -> A:
        key, own = (arguments, *options.items()), threading.Lock()
        with own:
            with joining:
                unfinished, results = next_calls.setdefault(key, (own, []))
            if unfinished is own:
                with turn:
                    with joining:
                        del next_calls[key]
                    results.append(function(*arguments, **options))
        with unfinished:
            if results:
                return results[0]
        return function(*arguments, **options)

    return share


def drain(queue: deque[A]) -> tuple[A, ...]:
    """Remove and return the items of a queue, to which other threads may append meanwhile."""
    return tuple(queue.popleft() for _ in range(len(queue)))
