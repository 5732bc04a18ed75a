"""Rings of io_uring whose process has ended before their requests have.

A process that uses ``pwrite`` or Linux AIO cannot end while the kernel holds one of its writes. With io_uring it ends
at once. A worker thread of the kernel then runs ``io_ring_exit_work`` until the last request of the ring has completed,
in whichever layer that request waits. No other interface shows a request that dm-multipath has queued.
"""

from __future__ import annotations

import os

from hacore.linux import procfs

_KTHREADD = 2
"""The pid of the parent of all kernel threads."""


def can_see_rings() -> bool:
    """Whether :func:`is_any_ring_ending` misses none: that takes root, outside of a container."""
    parent = procfs.read_process(_KTHREADD)
    return os.geteuid() == 0 and parent is not None and parent.is_kernel_thread and any(procfs.children(_KTHREADD))


def is_any_ring_ending() -> bool:
    """Whether a worker of the kernel waits for the requests of a closed ring, or may be about to. Raises OSError."""
    return any(map(_may_end_ring, procfs.children(_KTHREADD)))


def _may_end_ring(pid: int) -> bool:
    """A worker's name ends in ``+QUEUE`` while it runs a job of that work queue."""
    name, _, fields = (procfs.read_file(f"/proc/{pid}/stat") or b"").partition(b"(")[2].rpartition(b") ")
    if not name.startswith(b"kworker/u"):
        return False
    queue, is_runnable = name.partition(b"+")[2], fields.startswith(b"R")
    if queue == b"events_unbound":  # older kernels have no queue for rings alone
        return is_runnable or procfs.read_file(f"/proc/{pid}/wchan") == b"io_ring_exit_work"
    if not queue:  # it may have been woken for a ring
        return is_runnable
    return queue == b"iou_exit"
