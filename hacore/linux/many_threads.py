"""Make hundreds of short threads cheap.

Only one Python thread runs at a time. Threads on several cores pass the interpreter's lock between the cores at each
system call, which doubles their CPU time. And threads that begin one by one cannot share their calls
(:mod:`hacore.linux.shared_call`).
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress


@contextmanager
def gather_threads() -> Iterator[Callable[[], None]]:
    """Yield a function for new threads: it moves them to one core, and returns at the end of the block."""
    all_started = threading.Event()

    def wait_for_others() -> None:
        with suppress(OSError):
            cores = sorted(os.sched_getaffinity(os.getpid()))
            os.sched_setaffinity(0, [cores[os.getpid() % len(cores)]])
        all_started.wait()

    try:
        yield wait_for_others
    finally:
        all_started.set()


def use_all_cores() -> None:
    """Give the calling thread the cores of the main thread again."""
    with suppress(OSError):
        os.sched_setaffinity(0, os.sched_getaffinity(os.getpid()))
