"""Children of this process that have exited but were not reaped."""

from __future__ import annotations

from pathlib import Path


def find_zombies() -> set[int]:
    """Return their pids. Some may be older than a test: a store, for example, leaves workers behind that hang."""
    found = set()
    for task in Path("/proc/self/task").iterdir():
        for pid in (task / "children").read_text().split():
            if Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z":
                found.add(int(pid))
    return found
