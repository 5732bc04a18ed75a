"""Commands; and processes, threads, loop devices and mounts that last as long as a block of a test."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any


def run_command(*command: str | Path, **options: Any) -> None:
    """Run a command, which must succeed."""
    subprocess.run(command, check=True, **options)


def read_output(*command: str | Path) -> str:
    """Run a command, which must succeed, and return its output without the surrounding white space."""
    return subprocess.check_output(command, text=True).strip()


def try_command(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a command that may fail, and return its exit code and its output."""
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


def compile_library(*arguments: str | Path, **options: Any) -> None:
    run_command("cc", "-shared", "-fPIC", *arguments, **options)


def signal_all(pids: Iterable[int], number: int) -> None:
    """Send a signal to those of the processes that still exist."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


@contextmanager
def mount(point: Path, *arguments: str | Path) -> Iterator[None]:
    run_command("mount", *arguments, point)
    try:
        yield
    finally:
        run_command("umount", "--lazy", point)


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
def run_with_title(title: str) -> Iterator[int]:
    """Yield the pid of an idle process whose command line is ``title``, and kill it after the block."""
    with run_process(title, executable="yes") as process:  # it prints without an argument, until its pipe is full
        yield process.pid


@contextmanager
def attach_loop(file: Path | str) -> Iterator[str]:
    """Yield a loop device for the file."""
    device = read_output("losetup", "--find", "--show", file)
    try:
        yield device
    finally:
        run_command("losetup", "--detach", device)


@contextmanager
def run_in_background(stopped: threading.Event, *loops: Callable[[], object]) -> Iterator[None]:
    """Run functions that loop until ``stopped`` is set. Their errors are raised after the block."""
    stopped.clear()
    with ThreadPoolExecutor(len(loops)) as pool:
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
