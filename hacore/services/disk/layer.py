"""What the type ``disk`` needs of each layer of a disk, such as a logical volume and the file system on it."""

from __future__ import annotations

import shlex
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from os import O_APPEND, O_WRONLY, fdopen, getpid
from pathlib import Path
from signal import SIGKILL, SIGTERM

from hacore.core.evidence.observations import abbreviate
from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search, procfs
from hacore.linux.clock import now_s
from hacore.linux.file_access import make_private_directory, open_private
from hacore.linux.procfs import Mount, Process
from hacore.services.block_devices import list_all_mounts
from hacore.services.execution import pause, record_kill
from hacore.services.execution.helper_process import run
from hacore.services.holds.hold import Hold
from hacore.services.service_processes import service_file

MIN_COMMAND_S = 20.0
"""The least time for one command of a stop. An unmount first writes the cache back, which no signal shortens."""
TERMINATE_S = 10.0
"""The longest time from SIGTERM to SIGKILL for the users of a mount."""
KILL_WAIT_S = 3.0
"""The least time for which a stop continues after the first SIGKILL."""
RETRY_INTERVAL_S = 0.5


class Layer(ABC):
    """One layer of the disk of the service ``sid``. Its methods may raise OSError and :class:`ServiceError`.

    An instance serves one call of the driver, so it may remember what it has found.
    """

    def __init__(self, sid: str, home: Path, hold: Hold) -> None:
        self.sid = sid
        self.home = home
        self.hold = hold

    @abstractmethod
    def is_active(self) -> bool:
        """Whether this node has mounted, activated or imported it. That usually takes no program."""

    @abstractmethod
    def find_fault(self, timeout_s: float) -> str:
        """Return why the layer does not work; "" if it does. Raises :class:`HelperTimeoutError` if the disk hangs."""

    @abstractmethod
    def start(self, timeout_s: float) -> None:
        """Check its identity and activate it, unless it works already."""

    @abstractmethod
    def stop(self, timeout_s: float) -> None:
        """End its users, by force within ``timeout_s``, and deactivate it. That also works without the disk."""

    def find_holder(self) -> str:
        """Return what the kernel still has of the layer; "" if it has nothing."""
        return self.hold.observe(self.sid)

    def run(self, command: Sequence[str], timeout_s: float) -> str:
        """Return the output of a command. Raises :class:`ServiceError` if it fails."""
        result = run(self.sid, command, timeout_s, {"LC_ALL": "C.UTF-8"})  # a damaged disk is recognized by the error
        return result.require_success(f"`{shlex.join(command)}` failed", self.sid)

    def unmount(self, mounts: Sequence[Mount], timeout_s: float) -> None:
        """Unmount these mounts in reverse order, each after those below it, and never lazily."""
        for branch in _list_branches(mounts, procfs.read_own_mounts()):
            self._isolate(branch, max(timeout_s, MIN_COMMAND_S))
        for top in reversed(mounts):
            for mount in reversed(_list_tree(top, procfs.read_own_mounts())):
                # Without --no-canonicalize, umount examines the path first, which fails or hangs with the disk.
                result = run(self.sid, ("umount", "--no-canonicalize", mount.point), max(timeout_s, MIN_COMMAND_S))
                if result.code != 0:
                    users = process_search.describe_mount_users(mount.point)
                    cause = f", which is in use by {users}" if users else f": {result.reason}"
                    raise ServiceError(f"cannot unmount {mount.point}{cause}", self.sid)

    def _isolate(self, branch: Mount, timeout_s: float) -> None:
        """Keep the unmounts below another file system's mount from reaching its other mounts.

        After ``mount --rbind /dev`` for a chroot, a stop has unmounted /dev/pts, too.
        """
        isolate = ("mount", "--no-canonicalize", "--make-rprivate", branch.point)
        # Units with PrivateTmp= have copies of the branch. These would keep the disk mounted, as they follow no more.
        for pid, table in _list_other_namespaces():
            copies = [mount for mount in table if _locate(mount) == _locate(branch)]
            below = [mount for copy in copies for mount in _list_tree(copy, table)[1:]]
            namespace = ("--namespace", str(pid))
            with suppress(ServiceError):  # the check after the stop names a namespace that still has the disk
                if below:
                    self.run((*isolate, *namespace), timeout_s)
                for mount in reversed(below):
                    self.run(("umount", "--no-canonicalize", mount.point, *namespace), timeout_s)
        self.run(isolate, timeout_s)

    def list_mounts(self, is_own: Callable[[Mount], bool]) -> list[Mount]:
        """Return the layer's mounts in this namespace. Raises :class:`ServiceError` if the system needs one of them."""
        table = procfs.read_own_mounts()
        for path in ("/", str(self.home)):
            if (mount := procfs.find_mount(path, table)) and is_own(mount):
                raise ServiceError(f"{mount.source} is the disk of {path}", self.sid, advice="name a shared disk")
        return [mount for mount in table if is_own(mount)]

    def repeat(
        self, attempt: Callable[[], None], timeout_s: float, list_users: Callable[[], list[Process]] | None = None
    ) -> None:
        """Repeat the attempt until it raises no :class:`ServiceError`, and end the users after each failure."""
        began_s = now_s()
        terminate_s = min(timeout_s / 2, TERMINATE_S)
        while True:
            try:
                return attempt()
            except ServiceError:
                if now_s() - began_s > max(timeout_s, terminate_s + KILL_WAIT_S):
                    raise
            if list_users and (users := list_users()):
                signal = SIGTERM if now_s() - began_s < terminate_s else SIGKILL
                names = abbreviate([process_search.describe(user.pid) for user in users])
                self._log(f"sending {signal.name} to the users of {self.hold.name}: {names}")
                procfs.signal_all(users, signal)
                if signal is SIGKILL:
                    record_kill(f"processes were still using {self.hold.name}")
            pause(RETRY_INTERVAL_S)

    def _log(self, text: str) -> None:
        path = service_file(self.home, self.sid, ".log")
        with suppress(OSError):  # a full system disk must not prevent a stop
            make_private_directory(path.parent)
            with fdopen(open_private(path, O_WRONLY | O_APPEND), "a") as log:
                print(time.strftime("%Y-%m-%d %H:%M:%S"), text, file=log)


def find_users(is_own: Callable[[Mount], bool], number: str = "") -> list[Process]:
    """Return the users of these file systems in any namespace, and of what this namespace has mounted below them.

    ``number`` is MAJOR:MINOR of their disk, which an open file may keep in use without any mount.
    """
    everywhere = [mount for mount, _ in list_all_mounts() if is_own(mount)]
    table = procfs.read_own_mounts()
    mount_ids = {mount.id for top in everywhere for mount in (top, *_list_tree(top, table))}
    numbers = {number, *(mount.device for mount in everywhere)} - {""}
    return process_search.find_file_system_users(numbers, mount_ids)


def _list_branches(own: Sequence[Mount], table: Sequence[Mount]) -> list[Mount]:
    """Return the mounts of other file systems on these mounts that have further mounts below them."""
    own_ids = {mount.id for mount in own}
    parent_ids = {mount.parent_id for mount in table}
    return [mount for mount in table if mount.parent_id in own_ids and mount.id in parent_ids - own_ids]


def _locate(mount: Mount) -> tuple[str, str, str]:
    """Return what a mount has in common with its copies in other namespaces."""
    return mount.device, mount.root, mount.point


def _list_other_namespaces() -> list[tuple[int, list[Mount]]]:
    """Return a process and the mounts of each other namespace, except those that users control."""
    own_users = procfs.read_link("/proc/self/ns/user")
    others = ((pid, table) for pid, table in procfs.read_mount_tables() if pid != getpid())
    return [(pid, table) for pid, table in others if procfs.read_link(f"/proc/{pid}/ns/user") == own_users]


def _list_tree(top: Mount, table: Sequence[Mount]) -> list[Mount]:
    """Return the mount and all that is mounted below it, parents first; nothing if the table lacks it."""
    tree = [mount for mount in table if mount.id == top.id]
    for parent in tree:
        tree.extend(mount for mount in table if mount.parent_id == parent.id and mount.id != parent.id)
    return tree
