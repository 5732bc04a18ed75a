"""The fake pmxcfs of one node, served by FUSE: it behaves as observed on a real cluster of three nodes.

Each node has its own process and database. A write is a message, appended to a file that stands for corosync's order.
It returns when this node has applied it; the other nodes apply it up to ``LAG_S`` later. Quorum does not depend on
the other processes. :mod:`tests.support.pmxcfs.pmxcfs_cluster` synchronizes the databases when the members change.

- The kernel caches names and attributes for 1 s. A guest's id can have only one configuration: EEXIST.
- ``mkdir`` of an existing directory fails with EEXIST. The rules for locks below ``priv/lock`` are left out.
- ``rename`` replaces the target and sets the time; without the source it fails with ENOENT, and for a directory that
  is not empty with ENOTEMPTY. Modes and owners cannot be changed: EPERM.
- A write or ``truncate`` beyond 1 MiB is ordered and needs quorum like any other, fails with EFBIG, and stores nothing.
- A disconnected node still reads the files as they were. When the quorum is lost or regained, writes wait for a while
  on both sides. Then, without quorum, the first fails with EPERM and all others with EACCES, and modes lack write
  permission. When the node rejoins, the files with the higher version win, whichever side had quorum.
- A node whose pmxcfs is stopped does not answer.
- The files survive this process. After SIGKILL, a new one cannot mount while any process has something open in the
  old mount.

Commands are JSON lists on standard input, one per line, and each is answered with the database's version and time:

    cut, heal          lose the quorum; end all faults
    cut_at_rename S    the next rename succeeds, but reaches no other node; then as after "cut" and "pause S"
    pause S            apply all messages; writes wait for S seconds from now on
    join DATABASE      replace the files by those of that database, and receive messages from now on
    stop, resume       SIGSTOP and SIGCONT
    hold CALL, release delay renames ("rename"), writes of content ("write"), or all else ("other")
    await_held         wait until a call has been delayed
    hang               the next change is applied, but not answered until the node sends another write
    clock S            set the clock S seconds ahead

A process that waits for a file system cannot be killed, and the kernel and libfuse make other processes wait, too, if
they look up a name that is being renamed, or a new name in a directory that is being changed. So faults are not ended
through a file, and tests observe a hanging node from another one. Nothing hangs for longer than ``MAX_HANG_S``: then
this process exits, as it does at the end of its standard input, and the kernel returns an error to all waiting
processes.

    python -m tests.support.pmxcfs.fuse_pmxcfs CLUSTER_DIRECTORY NODE
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import posixpath
import re
import stat
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NoReturn

import mfusepy

from tests.support.pmxcfs.pmxcfs_database import Database, Entry

MAX_FILE_BYTES = 1024 * 1024
MAX_HANG_S = 60.0
LAG_S = 0.02
GUEST_CONFIG = re.compile(r"/nodes/[^/]+/(qemu-server|lxc)/\d+\.conf")
WWW_DATA_GID = 33
MNT_FORCE = 1


def raise_errno(number: int) -> NoReturn:
    raise mfusepy.FuseOSError(number)


@dataclass
class Faults:
    """The current faults of one node."""

    is_cut_off: bool = False
    has_refused_write: bool = False
    """Whether it has rejected a write without quorum, the first time with EPERM."""
    stopped: bool = False
    held_call: str = ""
    has_held_call: bool = False
    cut_at_rename_wait_s: float | None = None
    hangs_at_change: bool = False
    is_hanging: bool = False


@dataclass
class Delivery:
    """Applies one message to a database, with the same result on every node."""

    database: Database
    writer: int
    now: int

    def get_entry(self, path: str) -> Entry:
        return self.database.files.get(path) or raise_errno(errno.ENOENT)

    def require_empty(self, path: str) -> None:
        if self.database.list_names(path):
            raise_errno(errno.ENOTEMPTY)

    def require_unused_guest_id(self, path: str, source: str = "") -> None:
        others = filter(GUEST_CONFIG.fullmatch, self.database.files.keys() - {path, source})
        if GUEST_CONFIG.fullmatch(path) and posixpath.basename(path) in map(posixpath.basename, others):
            raise_errno(errno.EEXIST)

    def make(self, path: str, kind: str) -> None:
        if path in self.database.files:
            raise_errno(errno.EEXIST)
        self.require_unused_guest_id(path)
        self.get_entry(posixpath.dirname(path))
        self.database.put(path, Entry(self.writer, self.now, b"" if kind == "file" else None))

    def write(self, path: str, offset: int, data_hex: str | None) -> None:
        """Write at an offset, or truncate there if there are no data."""
        data = bytes.fromhex(data_hex or "")
        if (end := offset + len(data)) > MAX_FILE_BYTES:
            raise_errno(errno.EFBIG)
        entry = self.get_entry(path)
        old = (entry.content or b"").ljust(end, b"\0")
        content = old[:offset] + (b"" if data_hex is None else data + old[end:])
        self.database.put(path, Entry(self.writer, self.now, content, entry.inode))

    def remove(self, path: str) -> None:
        self.get_entry(path)
        self.require_empty(path)
        self.database.remove(path, self.writer, self.now)

    def set_time(self, path: str, mtime: int) -> None:
        self.database.put(path, replace(self.get_entry(path), writer=self.writer, mtime=mtime))

    def rename(self, source: str, target: str) -> None:
        entry = self.get_entry(source)
        self.require_empty(source)
        self.require_empty(target)
        self.require_unused_guest_id(target, source)
        self.database.put(target, replace(entry, writer=self.writer, mtime=self.now), old_path=source)


class FakePmxcfs(mfusepy.Operations):  # type: ignore[misc]
    """One node's file system."""

    use_ns = True

    def __init__(self, directory: Path, name: str) -> None:
        self.directory, self.name, self.number = directory, name, int(name.removeprefix("pve"))
        self.database = Database(str(directory / f"{name}.db"))
        self.outbox = (directory / "messages").open("ab", buffering=0)
        self.inbox = (directory / "messages").open("rb")
        self.faults = Faults(is_cut_off=True)
        self.clock_offset_s = self.writes_wait_until_s = 0.0
        self.changed = threading.Condition()
        if not self.database.version:
            for path in ("/ha", "/nodes", "/priv", "/priv/lock"):
                self.database.put(path, Entry(0, self.now()))

    def now(self) -> int:
        return int(time.time() + self.clock_offset_s)

    def wait_until(self, condition: Callable[[], bool]) -> None:
        if not self.changed.wait_for(condition, MAX_HANG_S):
            os._exit(1)

    @contextmanager
    def answer(self) -> Iterator[None]:
        with self.changed:
            self.wait_until(lambda: not self.faults.stopped)
            yield

    # ---------------------------------------------------------------------------------------------------- messages

    def send(self, *message: object, call: str = "other") -> None:
        """Send a call of a method of :class:`Delivery`, and apply it in its turn. Raises without quorum."""
        with self.answer():
            self.wait_for_turn(call)
            faults, line = self.faults, json.dumps([self.number, self.now(), *message]).encode() + b"\n"
            if faults.is_cut_off:
                first, faults.has_refused_write = not faults.has_refused_write, True
                raise_errno(errno.EPERM if first else errno.EACCES)
            # libfuse renames a file that is removed before its release has arrived, which happens on a busy machine.
            if call == "rename" and faults.cut_at_rename_wait_s is not None and b".fuse_hidden" not in line:
                self.pause(faults.cut_at_rename_wait_s)
                faults.is_cut_off = True
            else:
                self.outbox.write(line)
                self.receive(until=line)
            faults.is_hanging = False
            self.changed.notify_all()
            self.apply(line)
            faults.is_hanging, faults.hangs_at_change = faults.hangs_at_change, False
            self.wait_until(lambda: not self.faults.is_hanging)

    def wait_for_turn(self, call: str) -> None:
        self.faults.has_held_call |= self.faults.held_call == call
        self.changed.notify_all()
        self.wait_until(lambda: self.faults.held_call != call)
        while (left_s := self.writes_wait_until_s - time.monotonic()) > 0:
            self.changed.wait(left_s)

    def receive(self, until: bytes = b"") -> None:
        """Apply the messages of other nodes: all, or those before this node's message ``until``."""
        while not self.faults.is_cut_off and (line := self.inbox.readline()) != until:
            if not line.endswith(b"\n"):  # it is still being appended
                self.inbox.seek(-len(line), os.SEEK_CUR)
                return
            with suppress(mfusepy.FuseOSError):
                self.apply(line)

    def apply(self, line: bytes) -> None:
        writer, now, method, *arguments = json.loads(line)
        getattr(Delivery(self.database, writer, now), method)(*arguments)

    def receive_forever(self) -> None:
        while True:
            time.sleep(LAG_S)
            with self.changed:
                if not self.faults.stopped:
                    self.receive()

    # ------------------------------------------------------------------------------------------------------- reads

    def get_entry(self, path: str) -> Entry:
        with self.answer():
            if path == "/.members":
                return Entry(0, self.now(), self.format_members().encode())
            return self.database.files.get(path) or raise_errno(errno.ENOENT)

    def format_members(self) -> str:
        nodes = json.loads((self.directory / "nodelist").read_text())
        if self.faults.is_cut_off:
            nodes = {name: {**node, "online": int(name == self.name)} for name, node in nodes.items()}
        cluster = {"nodes": len(nodes), "quorate": int(not self.faults.is_cut_off)}
        return json.dumps({"nodename": self.name, "cluster": cluster, "nodelist": nodes})

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        entry = self.get_entry(path)
        mode = (stat.S_IFDIR | 0o755) if entry.content is None else (stat.S_IFREG | 0o640)
        mode &= ~0o077 if path.startswith("/priv") else ~0
        return {
            "st_mode": mode & ~0o222 if self.faults.is_cut_off else mode,
            "st_nlink": 1,
            "st_gid": WWW_DATA_GID,
            "st_size": len(entry.content or b""),
            "st_mtime": entry.mtime * 10**9,
        }

    def readdir(self, path: str, fh: int) -> list[str]:
        with self.answer():
            return [".", "..", *self.database.list_names(path)]

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        return (self.get_entry(path).content or b"")[offset : offset + size]

    def statfs(self, path: str) -> dict[str, int]:
        return {"f_namemax": 256}

    # ------------------------------------------------------------------------------------------------------ writes

    def chmod(self, path: str, mode: int) -> None:
        if mode != self.getattr(path)["st_mode"]:
            raise_errno(errno.EPERM)

    def chown(self, path: str, uid: int, gid: int) -> None:
        if uid not in {0, -1} or gid not in {WWW_DATA_GID, -1}:
            raise_errno(errno.EPERM)

    def mkdir(self, path: str, mode: int) -> None:
        self.send("make", path, "directory")

    def unlink(self, path: str) -> None:
        self.send("remove", path)

    rmdir = unlink

    def utimens(self, path: str, times: tuple[int, int]) -> None:
        self.send("set_time", path, times[1] // 10**9)

    def rename(self, old: str, new: str) -> None:
        self.send("rename", old, new, call="rename")

    def create(self, path: str, mode: int, fi: Any = None) -> int:
        self.send("make", path, "file")
        return 0

    def open(self, path: str, flags: int) -> int:
        if flags & os.O_TRUNC:
            self.truncate(path, 0)
        return 0

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        self.send("write", path, offset, data.hex(), call="write" if offset < MAX_FILE_BYTES else "other")
        return len(data)

    def truncate(self, path: str, length: int, fh: int | None = None) -> None:
        self.send("write", path, length, None, call="write")

    # ---------------------------------------------------------------------------------------------------- commands

    def init(self, path: str) -> None:
        """Start the threads, once the file system is mounted."""
        for target in (self.serve_commands, self.receive_forever):
            threading.Thread(target=target, daemon=True).start()

    def serve_commands(self) -> None:
        """Execute the commands from standard input until it ends."""
        try:
            for line in sys.stdin:
                with self.changed:
                    self.execute(json.loads(line))
                    self.changed.notify_all()
                    print(json.dumps(self.database.read_rank()), flush=True)
        finally:
            os._exit(0)

    def pause(self, wait_s: float) -> None:
        self.receive()
        self.writes_wait_until_s = time.monotonic() + wait_s

    def execute(self, command: list[Any]) -> None:
        match command:
            case ["pause", wait_s]:
                self.pause(wait_s)
            case ["join", database]:
                self.database.copy_from(database)
                self.inbox.seek(0, os.SEEK_END)
                self.faults.is_cut_off = False
            case ["clock", offset_s]:
                self.clock_offset_s = offset_s
            case ["await_held"]:
                self.wait_until(lambda: self.faults.has_held_call)
            case _:
                self.change_faults(command)

    def change_faults(self, command: list[Any]) -> None:
        match command:
            case ["cut"]:
                self.faults.is_cut_off = True
            case ["heal"]:
                self.faults = Faults(is_cut_off=self.faults.is_cut_off)
            case ["cut_at_rename", wait_s]:
                self.faults.cut_at_rename_wait_s = wait_s
            case ["stop" | "resume" as signal]:
                self.faults.stopped = signal == "stop"
            case ["hold", call]:
                self.faults.held_call = call
            case ["release"]:
                self.faults.held_call = ""
            case ["hang"]:
                self.faults.hangs_at_change = True
            case _:
                raise ValueError(f"unknown command {command}")


def main(directory: str, name: str) -> None:
    mount = f"{directory}/mount/{name}"
    ctypes.CDLL(None).umount2(os.fsencode(mount), MNT_FORCE)  # like pmxcfs, which ignores a failure, too
    try:
        os.statvfs(mount)
    except OSError:
        sys.exit(f"{mount}: the previous mount is still in use")
    mfusepy.FUSE(FakePmxcfs(Path(directory), name), mount, foreground=True, fsname="pmxcfs", direct_io=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
