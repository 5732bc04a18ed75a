"""Worker processes that use the processors' idle time, and end as soon as their results are no longer needed."""

from __future__ import annotations

import atexit
import gc
import os
import signal
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import Pipe, get_context
from multiprocessing.connection import Connection, wait
from threading import Thread

NICENESS = 10


@contextmanager
def background_pool(workers: int) -> Iterator[ProcessPoolExecutor]:
    """Yield a pool. At the end of the context, its calls are killed with their programs and temporary files."""
    ended, running = Pipe(duplex=False)
    with (
        ended,
        tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory,
        ProcessPoolExecutor(workers, get_context("spawn"), _init_worker, (ended, directory)) as pool,
        running,
    ):
        yield pool


def _init_worker(ended: Connection, directory: str) -> None:
    tempfile.tempdir = directory
    run_in_background([ended])


def run_in_background(pipes: list[Connection]) -> None:
    """Lower the priority of this worker process, and kill it and its children when the other end of a pipe is closed.

    A pool cannot cancel running calls, and some take minutes.
    """

    def kill_when_closed() -> None:
        wait(pipes)
        os.killpg(0, signal.SIGKILL)

    os.setpgid(0, 0)
    os.nice(NICENESS)
    collect_garbage_rarely()
    Thread(target=kill_when_closed, daemon=True).start()


def collect_garbage_rarely() -> None:
    """Save most collections in this process. Formulas are never garbage, so collections find little."""
    gc.set_threshold(200_000)
    atexit.register(gc.freeze)  # the last collection would take a tenth of a quick check
