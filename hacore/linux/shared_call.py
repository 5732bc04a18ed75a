"""Let threads share a call that reads the whole machine, so that its cost does not grow with the number of services.

This is no cache: each thread gets the result of a call that began after the thread asked for it. So the result is as
good a piece of evidence as that of a call of its own.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import ParamSpec, TypeVar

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
