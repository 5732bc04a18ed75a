"""The end of a file system that has lost its disk or its power."""

from __future__ import annotations

import fcntl
import os
import struct
from pathlib import Path

from hacore.linux import procfs

EXT4_IOC_SHUTDOWN = 0x8004587D
WITHOUT_FLUSH = 2


def shut_file_system_down(device: Path, pid: int) -> None:
    """Drop the unwritten data of an ext4 that the process sees, and fail all access until it is mounted again."""
    for mount in procfs.read_mounts(pid):
        if mount.source == str(device):
            directory = os.open(f"/proc/{pid}/root{mount.point}", os.O_RDONLY)
            try:
                assert os.fstat(directory).st_dev == device.stat().st_rdev
                fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
            finally:
                os.close(directory)
