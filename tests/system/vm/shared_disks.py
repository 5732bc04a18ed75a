"""A disk that a virtual machine shares with the test, and the commands with which the machine reaches it."""

from __future__ import annotations

from pathlib import Path

from tests.support.needs import needs

PROGRAMS = (
    "/usr/bin/qemu-io",
    "/usr/lib/x86_64-linux-gnu/qemu/block-iscsi.so",
    "/sbin/dmsetup",
    "/sbin/nbd-client",
    "/sbin/losetup",
    "/bin/grep",
    "/bin/mkfifo",
)
needs_storage_programs = needs("tgtd", "qemu-nbd", *PROGRAMS)

SECTORS, BLOCK_BYTES = 2048, 4096
MAP = "/dev/mapper/shared"
_QUEUEING_MAP = f"0 {SECTORS} multipath 1 queue_if_no_path 0"
ONE_PATH, NO_PATH = f"{_QUEUEING_MAP} 1 1 round-robin 0 1 1 /dev/vdb 1", f"{_QUEUEING_MAP} 0 0"
CREATE_MAP = f"dmsetup create shared --uuid mpath-shared --table '{ONE_PATH}'"
FAIL_PATH = "dmsetup message shared 0 fail_path /dev/vdb"
REINSTATE_PATH = "dmsetup message shared 0 reinstate_path /dev/vdb"


def format_reload(table: str) -> str:
    """Return the commands with which multipathd replaces the paths of the map, and keeps its queue."""
    return f"dmsetup reload shared --table '{table}'; dmsetup resume --noflush --nolockfs shared"


def format_write(letter: str) -> str:
    """Return the command of qemu-io that fills the first block."""
    return f"write -P {ord(letter)} 0 {BLOCK_BYTES}"


class SharedDisk:
    """A file. Each writer fills its first block with a letter."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.options = f"driver=file,filename={path},locking=off"
        """With these, a program of QEMU opens it although a virtual machine has."""
        path.write_bytes(bytes(512 * SECTORS))

    def read_letter(self) -> str:
        return self.path.read_bytes()[:1].decode()

    def write_letter(self, letter: str) -> None:
        with self.path.open("r+b") as file:
            file.write(letter.encode() * BLOCK_BYTES)
