"""The attributes of a file as the kernel has them cached (man 2 statx, AT_STATX_DONT_SYNC).

``os.stat`` asks the file system, and never returns if that is on a server that is down. Processes of any user may have
files there.
"""

from __future__ import annotations

import ctypes
import os
import struct
from typing import NamedTuple

_AT_FDCWD, _AT_STATX_DONT_SYNC = -100, 0x4000
_STATX_MODE = 0x2
_STATX_FORMAT = "28x H 98x 4I 112x"
"""struct statx: stx_mode, and major and minor numbers of stx_rdev and stx_dev."""

_libc = ctypes.CDLL(None, use_errno=True)


class CachedStatus(NamedTuple):
    """What the kernel has cached about a file."""

    mode: int
    device: int
    """The device that the file represents; 0 if it is no device file."""
    file_system: int
    """The device number of the file system that has the file."""


def read_cached_status(path: str) -> CachedStatus | None:
    """Return the file's attributes; None if there is no such file, or this user may not see it."""
    buffer = ctypes.create_string_buffer(struct.calcsize(_STATX_FORMAT))
    if _libc.statx(_AT_FDCWD, os.fsencode(path), _AT_STATX_DONT_SYNC, _STATX_MODE, buffer) != 0:
        return None
    mode, device_major, device_minor, major, minor = struct.unpack(_STATX_FORMAT, buffer.raw)
    return CachedStatus(mode, os.makedev(device_major, device_minor), os.makedev(major, minor))
