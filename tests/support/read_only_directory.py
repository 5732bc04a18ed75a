"""Makes a directory read-only for root, too, as the kernel does after an error of its disk."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def make_read_only(directory: Path) -> Iterator[None]:
    """Mount the directory onto itself, read-only. Files that are open for writing remain so."""
    subprocess.run(["mount", "--bind", directory, directory], check=True)
    try:
        subprocess.run(["mount", "-o", "remount,bind,ro", directory], check=True)
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)
