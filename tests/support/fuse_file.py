"""A file system with one ``file``, and a link ``root`` to /. Each request of the kernel is logged to standard error.

python -m tests.support.fuse_file MOUNTPOINT [OPTION=VALUE ...]

With STATFS_ERRNO in the environment, statfs fails with that error. With STATFS_HANGS, it is read and never answered.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
import threading
from typing import Any

import mfusepy


class OneFile(mfusepy.Operations):  # type: ignore[misc]
    """An empty file that every user may read."""

    use_ns = True

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        if path == "/":
            return {"st_mode": stat.S_IFDIR | 0o755, "st_nlink": 2}
        if path == "/file":
            return {"st_mode": stat.S_IFREG | 0o644, "st_nlink": 1, "st_size": 0}
        if path == "/root":
            return {"st_mode": stat.S_IFLNK | 0o777, "st_nlink": 1, "st_size": 1}
        raise mfusepy.FuseOSError(errno.ENOENT)

    def readlink(self, path: str) -> str:
        return "/"

    def statfs(self, path: str) -> dict[str, int]:
        if os.environ.get("STATFS_HANGS"):
            threading.Event().wait()
        if code := os.environ.get("STATFS_ERRNO"):
            raise mfusepy.FuseOSError(int(code))
        return {}

    def open(self, path: str, flags: int) -> int:
        return 0


if __name__ == "__main__":
    options = dict(option.split("=") for option in sys.argv[2:])
    mfusepy.FUSE(
        OneFile(), sys.argv[1], foreground=True, nothreads=True, debug=True, allow_other=True, attr_timeout=0, **options
    )
