"""How a process of hacore starts its successor, and what it leaves to that.

A node's main process and the multiplexer load this module, so it must import little.
"""

from __future__ import annotations

import array
import os
import socket
import sys
from collections.abc import Sequence
from pathlib import Path


def own_command(directory: Path, *words: str) -> list[str]:
    """Return the command that runs the installed hacore with ``words`` for the cluster in ``directory``.

    With -P, Python ignores a directory `hacore` in the working directory, such as a newer checkout (man 1 python3).
    """
    return [sys.executable, "-P", "-m", "hacore", "-C", str(directory), *words]


def list_passed_sockets() -> tuple[int, ...]:
    """Return the descriptors that systemd has passed to this process, or to its parent (man 3 sd_listen_fds)."""
    if os.environ.get("LISTEN_PID") not in {str(os.getpid()), str(os.getppid())}:
        return ()
    return tuple(range(3, 3 + int(os.environ.get("LISTEN_FDS", "0"))))


MAX_BYTES = 65536
MAX_FILES = 253
"""The most files that one message can contain (SCM_MAX_FD in the kernel's source)."""
SO_PEEK_OFF = 42  # include/uapi/asm-generic/socket.h


class SurvivingRecord:
    """A record of bytes and open files that survives the process that wrote it.

    The record is a message in the queue of a socket pair (SCM_RIGHTS, man 7 unix). Another process, usually the parent,
    only has to keep the pair open: then the kernel closes none of the record's files when the writer dies. A new
    process that inherits the pair can read the record, and use the files as if it had opened them.

    Only one process at a time may use the record. No method waits.
    """

    def __init__(self, write_end: socket.socket, read_end: socket.socket) -> None:
        self._write_end, self._read_end = write_end, read_end
        self._queued = 0
        """The number of messages in the queue; only the last one counts."""

    @classmethod
    def create(cls) -> SurvivingRecord:
        """Create an empty record."""
        return cls(*socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))

    @classmethod
    def inherit(cls, descriptors: tuple[int, int]) -> SurvivingRecord:
        """Return the record whose :attr:`descriptors` this process has inherited."""
        ends = [socket.socket(fileno=descriptor) for descriptor in descriptors]
        for end in ends:
            end.set_inheritable(False)
        return cls(*ends)

    @property
    def descriptors(self) -> tuple[int, int]:
        return self._write_end.fileno(), self._read_end.fileno()

    def read(self) -> tuple[bytes, list[int]]:
        """Return the record with new descriptors of its files; nothing if there is none. The record stays."""
        data, files = b"", array.array("i")
        self._read_end.setsockopt(socket.SOL_SOCKET, SO_PEEK_OFF, 0)  # each peek returns the next message
        self._queued = 0
        space = socket.CMSG_SPACE(MAX_FILES * files.itemsize)
        while True:
            try:  # not with socket.recv_fds, which ignores the flags
                latest, attached, _, _ = self._read_end.recvmsg(
                    MAX_BYTES, space, socket.MSG_PEEK | socket.MSG_CMSG_CLOEXEC
                )
            except BlockingIOError:
                return data, files.tolist()
            for file in files:
                os.close(file)
            data, files = latest, array.array("i", b"".join(content for _, _, content in attached))
            self._queued += 1

    def write(self, data: bytes, files: Sequence[int]) -> None:
        """Replace the record. If this process dies meanwhile, either the old or the new one is left.

        Raises OSError if the kernel does not accept the new one; then none is left.
        """
        try:
            socket.send_fds(self._write_end, [data], files)
        except OSError:
            self.clear()
            raise
        self._queued += 1
        self._remove_all_but(1)

    def clear(self) -> None:
        """Remove the record. The kernel closes those of its files that no process has open."""
        self._remove_all_but(0)

    def _remove_all_but(self, kept: int) -> None:
        while self._queued > kept:
            self._read_end.recv(1)
            self._queued -= 1
