"""Makes a directory read-only for root, too, as the kernel does after an error of its disk."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.processes import mount, run_command


@contextmanager
def make_read_only(directory: Path) -> Iterator[None]:
    """Mount the directory onto itself, read-only. Files that are open for writing remain so."""
    with mount(directory, "--bind", directory):
        run_command("mount", "-o", "remount,bind,ro", directory)
        yield
