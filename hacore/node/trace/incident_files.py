"""Copies of a node's traces around incidents: ``incidents/TIME/DAEMON.jsonl.gz`` in its state directory.

Run as a plain file by :mod:`hacore.node.reports.history_writer`, so it imports the standard library only:

    python -I -S incident_files.py STATE_DIRECTORY TIME_OF_DAY
"""

from __future__ import annotations

import fcntl
import gzip
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path

DIRECTORY = "incidents"
LATEST_KEPT = 5
DAYS_KEPT = 10
"""Besides the latest copies, the first one of each of the last days with incidents is kept, even in a storm."""


def _name_copy(at_s: float) -> str:
    """Return the name of the copy at a time of day. Copies of the same minute replace each other."""
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%dT%H%MZ}"


def _list_copies(directory: Path) -> list[Path]:
    return sorted(directory.glob("????-??-??T????Z"))


def find_copies(place: Path, at_s: float) -> Iterator[Path]:
    """Yield for each node below ``place`` the first copy that was made after a time of day."""
    for directory in sorted(place.rglob(DIRECTORY)):
        later = [copy for copy in _list_copies(directory) if copy.name >= _name_copy(at_s)]
        yield from [copy for copy in later if copy.stat().st_mtime >= at_s][:1]  # names have no seconds


def copy_traces(home: Path, at_s: float) -> None:
    """Copy the traces of all daemons, and remove the copies that are no longer kept. Raises OSError."""
    (directory := home / DIRECTORY).mkdir(mode=0o700, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # CRM and LRM may notice the same incident
        (copy := directory / _name_copy(at_s)).mkdir(exist_ok=True)
        copies = _list_copies(directory)
        first_by_day = {each.name.partition("T")[0]: each for each in reversed(copies)}
        for old in {*copies} - {copy, *copies[-LATEST_KEPT:], *sorted(first_by_day.values())[-DAYS_KEPT:]}:
            shutil.rmtree(old)
        for trace in home.glob("trace/*.jsonl"):
            _compress([trace.with_name(f"{trace.name}.1"), trace], directory / "partial")
            (directory / "partial").replace(copy / f"{trace.name}.gz")


def _compress(sources: list[Path], target: Path) -> None:
    with ExitStack() as stack:
        files = []
        for source in sources:  # all are opened first, because they may be rotated meanwhile
            with suppress(FileNotFoundError):
                files.append(stack.enter_context(source.open("rb")))
        with gzip.open(target, "wb", compresslevel=6) as compressed:
            for file in files:
                shutil.copyfileobj(file, compressed)


if __name__ == "__main__":
    os.umask(0o027)  # the group serves the status page
    os.nice(19)
    try:
        copy_traces(Path(sys.argv[1]), float(sys.argv[2]))
    except OSError as problem:
        sys.exit(f"trace: cannot keep the traces of an incident: {problem}")
