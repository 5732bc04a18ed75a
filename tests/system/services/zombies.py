"""Children of this process that have exited but were not reaped."""

from __future__ import annotations

import os

from hacore.linux.procfs import children, read_processes


def find_zombies() -> set[int]:
    """Return their pids. Some may be older than a test: a store, for example, leaves workers behind that hang."""
    return {child.pid for child in read_processes(children(os.getpid())) if not child.was_alive}
