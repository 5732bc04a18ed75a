"""A program that writes back the cache of each disk in its arguments, reads from it, and then prints its path.

An error is an answer, too: the kernel does not repeat a request that has failed. So a standby path, a reserved disk and
a secondary of DRBD are printed, and only a disk that holds requests is not. The program may then be impossible to kill.
"""

# ruff: noqa: SIM105 -- importing contextlib and threading would nearly double the time that this adds to each stop

import _thread
import mmap
import os
import sys

READ_BYTES = 65536
"""The largest size of a logical block."""


def _flush(path: str) -> None:
    # After a descriptor for writing is closed, udev would examine the disk again.
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_NONBLOCK), "rb", buffering=0) as disk:
        try:
            os.fsync(disk)
        finally:  # fsync sends nothing to a disk without a write cache
            disk.readinto(mmap.mmap(-1, READ_BYTES))


def _answer(path: str, running: _thread.LockType) -> None:
    try:
        _flush(path)
    except OSError:
        pass
    os.write(1, os.fsencode(f"{path}\n"))
    running.release()


if __name__ == "__main__":
    locks = {argument: _thread.allocate_lock() for argument in sys.argv[1:]}
    for argument, lock in locks.items():
        lock.acquire()
        _thread.start_new_thread(_answer, (argument, lock))
    for lock in locks.values():
        lock.acquire()
