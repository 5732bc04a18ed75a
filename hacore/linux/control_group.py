"""Control groups (man 7 cgroups, version 2): the kernel's own list of the processes that a service has started.

A process that enters the cgroup before it becomes the service takes all its descendants along, whatever they do to
their parents, sessions, descriptors and environments. The kernel reports whether the cgroup is empty, and kills all of
it at once.

A service's cgroup is made below that of the daemon that starts the service. Under systemd this is the cgroup of
hacore.service, which needs Delegate=yes. A symbolic link in the node's directory refers to the cgroup. It is made
before the first process enters, so the cgroup is found by daemons that were restarted, upgraded, or started elsewhere.
The link is next to the logs of services, so operators may delete it with them: the cgroup is then looked for where it
is made.
"""

from __future__ import annotations

import errno
import os
import signal
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from pathlib import Path

from hacore.linux import procfs

# ENODEV: the cgroup was removed after the file was opened. EOPNOTSUPP: a threaded cgroup, whose processes are listed by
# its parent.
_NO_PROCESSES = {errno.ENOENT, errno.ENOTDIR, errno.ENODEV, errno.EOPNOTSUPP}
_LINKS_OF_LEAF = 2
"""The link count of a directory without subdirectories."""


class ControlGroup:
    """The control group at ``path``, which may be a link to it. A cgroup that does not exist is empty."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @property
    def entrance(self) -> Path | None:
        """The file that a process writes 0 to in order to enter the cgroup; None if there is no cgroup."""
        return self.path.resolve() / "cgroup.procs" if self.exists() else None

    def exists(self) -> bool:
        return os.access(f"{self.path}/cgroup.procs", os.F_OK)

    def is_populated(self) -> bool:
        """Whether any process is in the cgroup or below it. Zombies do not count."""
        return "populated 1" in _read(f"{self.path}/cgroup.events")

    def has_own_processes(self) -> bool:
        """Whether any process is in the cgroup itself."""
        return _read(f"{self.path}/cgroup.procs") != ""

    def pids(self) -> set[int]:
        """Return the pids of all processes in the cgroup and below it."""
        return {int(pid) for directory in _walk(str(self.path)) for pid in _read(f"{directory}/cgroup.procs").split()}

    def kill(self) -> None:
        """Send SIGKILL to all processes of the cgroup, including those that are just being forked."""
        if not _write(self.path / "cgroup.kill", "1"):  # before Linux 5.14, or the cgroup does not exist
            _write(self.path / "cgroup.freeze", "1")  # frozen processes cannot fork, but can be killed
            procfs.signal_all(procfs.read_processes(self.pids()), signal.SIGKILL)

    def seal(self) -> None:
        """Let the kernel refuse new cgroups below this one, so that no engine can start a container in it."""
        _write(self.path / "cgroup.max.descendants", "0")

    def unseal(self) -> None:
        """Undo :meth:`seal`, and what :meth:`kill` may have frozen."""
        _write(self.path / "cgroup.max.descendants", "max")
        _write(self.path / "cgroup.freeze", "0")

    def remove(self) -> None:
        """Remove the cgroup and the link to it, unless a process has entered the cgroup again."""
        with suppress(OSError):
            cgroup = self.path.readlink() if self.path.is_symlink() else self.path
            for directory in _walk(str(cgroup)):
                Path(directory).rmdir()
            self.path.unlink(missing_ok=True)


def find_linked_cgroup(link: Path, name: str) -> ControlGroup:
    """Return the cgroup behind ``link``, or the one that :func:`create_cgroup` would use if the link is missing."""
    return ControlGroup(link if link.is_symlink() else _default_path(link, name) or link)


def _default_path(link: Path, name: str) -> Path | None:
    """Return where the cgroup behind ``link`` is created; None if this process has no control group."""
    parent = find_cgroup("self")
    # Nodes on the same machine have services of the same name, so the digest depends on the node's directory.
    return parent and parent / f"{name}-{blake2b(os.fsencode(link), digest_size=4).hexdigest()}"


def create_cgroup(link: Path, name: str) -> Path | None:
    """Return the entrance of the cgroup behind ``link``; create cgroup and link if necessary.

    Returns None if that fails. `hacore doctor` explains why no cgroup can be created on this machine.
    """
    if entrance := ControlGroup(link).entrance:
        return entrance
    cgroup = _default_path(link, name)
    if cgroup is None:
        return None
    try:
        link.parent.mkdir(parents=True, exist_ok=True)
        cgroup.mkdir(exist_ok=True)
        link.unlink(missing_ok=True)
        with suppress(FileExistsError):  # made by another thread
            link.symlink_to(cgroup)
    except OSError:  # the disk may be full, too: services must be monitored and stopped all the same
        return None
    return ControlGroup(link).entrance


def find_cgroup(pid: int | str) -> Path | None:
    """Return the directory of the process's control group; None if cgroups v2 are not mounted or do not show it."""
    mounts = tuple(mount for mount in procfs.read_mounts("self") if mount.filesystem == "cgroup2")
    return _locate(procfs.read_text(f"/proc/{pid}/cgroup"), mounts)


@lru_cache(4)  # each operation on a service needs that of this process
def _locate(memberships: str, mounts: tuple[procfs.Mount, ...]) -> Path | None:
    cgroup = next((Path(line[3:]) for line in memberships.split("\n") if line.startswith("0::")), None)
    if cgroup is None or ".." in cgroup.parts:
        return None
    return next(
        (Path(mount.point) / cgroup.relative_to(mount.root) for mount in mounts if cgroup.is_relative_to(mount.root)),
        None,
    )


def find_root() -> Path | None:
    """Return the control group that contains all processes of this machine; None like :func:`find_cgroup`."""
    init = find_cgroup(1)
    return init.parent if init and init.name == "init.scope" else init


def _walk(cgroup: str) -> list[str]:
    """Return the cgroups below this one, innermost first, and the cgroup itself; nothing if it does not exist."""
    with suppress(OSError):
        if os.stat(cgroup).st_nlink == _LINKS_OF_LEAF:  # noqa: PTH116 - saves listing the cgroup's many files
            return [cgroup]
    return [directory for directory, _, _ in os.walk(cgroup, topdown=False)]


def _read(path: str) -> str:
    try:
        return procfs.read_bytes(path).decode()
    except OSError as error:
        if error.errno in _NO_PROCESSES:
            return ""
        raise


def _write(path: Path, text: str) -> bool:
    """Write to a cgroup's file; False if there is no such file or cgroup."""
    try:
        with path.open("r+b", buffering=0) as file:  # "w" would try to create a missing file, which the kernel refuses
            file.write(text.encode())
    except OSError as error:
        if error.errno in _NO_PROCESSES:
            return False
        raise
    return True
