"""Recognises the daemons of a node, and lets a command finish its work when it gets a signal."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from hacore.linux import procfs


def is_waiting_spare(pid: int) -> bool:
    """Whether this daemon is a spare that was not activated. Its command line stays the same afterwards."""
    return procfs.read_link(f"/proc/{pid}/fd/0").startswith("pipe:")


def is_daemon(pid: int, kind: str) -> bool:
    """Whether the process is a daemon of this kind, other than a waiting spare."""
    arguments = (procfs.read_file(f"/proc/{pid}/cmdline") or b"").split(b"\0")
    return b"daemon" in arguments and kind.encode() in arguments and not is_waiting_spare(pid)


@contextmanager
def handle_signals(numbers: Iterable[int], handler: Callable[[int], object]) -> Iterator[None]:
    """Call ``handler`` with the number of each of these signals that arrives during the block."""
    before = {number: signal.signal(number, lambda arrived, _: handler(arrived)) for number in numbers}
    try:
        yield
    finally:
        for number, old in before.items():
            signal.signal(number, old)
