"""What the kernel shows of a mounted file system without a request to its disk, and the output of `df`."""

from __future__ import annotations

from msgspec import Struct

from hacore.linux import shared_storage
from hacore.linux.clock import time_of_day_s
from hacore.linux.file_access import read_attribute
from hacore.linux.procfs import Mount

DF_COMMAND = ("df", "--block-size=1", "--output=size,avail,itotal,iavail,target", "--")
FULL_SHARE = 0.005
"""With a smaller share free, a file system is full. It need not be 0, because a program that fails deletes files."""
MAX_FREE_BYTES = 32 * 2**20
"""With more than this free, a file system of any size is not full. PostgreSQL needs 16 MiB at a time."""
MAX_FREE_INODES = 16
RECENT_ERROR_S = 120.0
"""ext4 keeps its last error until the next check, which may be for years."""
_EXT4_CORRUPTION_CODES = {"4", "5"}
"""EXT4_ERR_EFSBADCRC and EXT4_ERR_EFSCORRUPTED, in fs/ext4/ext4.h. Its other errors include those of a lost disk."""


class FreeSpace(Struct, frozen=True):
    """A line of the output of DF_COMMAND. The free amounts are those for users other than root."""

    size_bytes: int
    free_bytes: int
    inodes: int
    """0 if the file system has no limit, as with btrfs."""
    free_inodes: int

    @property
    def lacks_space(self) -> bool:
        return self.free_bytes < min(self.size_bytes * FULL_SHARE, MAX_FREE_BYTES)

    @property
    def lacks_inodes(self) -> bool:
        return self.free_inodes < min(self.inodes * FULL_SHARE, MAX_FREE_INODES)


def parse_free_space(output: str) -> dict[str, FreeSpace]:
    """Return the lines of the output of DF_COMMAND by mount point."""
    found = {}
    for line in output.splitlines()[1:]:
        *numbers, point = line.split(maxsplit=4)
        found[point] = FreeSpace(*(int(number) if number.isdigit() else 0 for number in numbers))
    return found


def has_found_corruption(mount: Mount) -> bool:
    """Whether an ext4 has just found damaged metadata. Other file systems have no such record."""
    device = (shared_storage.SYSFS / "dev/block" / mount.device).resolve()
    directory = shared_storage.SYSFS / "fs/ext4" / device.name
    if read_attribute(directory / "last_error_errcode") not in _EXT4_CORRUPTION_CODES:
        return False
    error_s = float(read_attribute(directory / "last_error_time") or 0)
    return abs(time_of_day_s() - error_s) < RECENT_ERROR_S
