"""Processes, threads and loop devices that last as long as a block of a test."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any


@contextmanager
def run_process(*command: str | Path, **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command that prints a line once it is ready, and kill it after the block. Its input stays open."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **options) as process:
        try:
            assert process.stdout
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()


@contextmanager
def attach_loop(file: Path | str) -> Iterator[str]:
    """Yield a loop device for the file."""
    device = subprocess.check_output(["losetup", "--find", "--show", file], text=True).strip()
    try:
        yield device
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)


@contextmanager
def run_in_background(stopped: threading.Event, *loops: Callable[[], object]) -> Iterator[None]:
    """Run functions that loop until ``stopped`` is set. Their errors are raised after the block."""
    stopped.clear()
    with ThreadPoolExecutor() as pool:
        tasks = [*map(pool.submit, loops)]
        try:
            yield
        finally:
            stopped.set()
            for task in tasks:
                task.result()


def python_words(source: str, *arguments: object) -> list[str]:
    """Return the command that runs a Python program."""
    return [sys.executable, "-c", source, *map(str, arguments)]


run_captured = partial(subprocess.run, capture_output=True, text=True, check=False)
