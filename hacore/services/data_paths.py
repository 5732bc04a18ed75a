"""Which paths hold a service's data, and which files its processes write to."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from hacore.linux import procfs
from hacore.linux.procfs import Mount

_EXPENDABLE = re.compile(
    r"""
      /(dev|proc|sys|run|tmp|var/(run|lock|tmp))(/.*)?
    | /var/lib/nginx(/.*)?                     # Debian's nginx buffers requests and answers there
    | .*/(logs?|\.?caches?|__pycache__|te?mp)(/.*)?
    | .*\.(pid|lock|sock|te?mp)
    | .*/(?!\d+\.log$)[^/]*[._-]log(\.\d+)?    # but 000012.log is the journal of a database, such as RocksDB
    """,
    re.VERBOSE | re.DOTALL,
)
_STANDARD_STREAMS = {"0", "1", "2"}
_ENGINE_PROGRAMS = {"podman", "conmon"}
"""They run within a service's unit, and write only the engine's own records, such as its list of containers."""


def is_expendable(path: str) -> bool:
    """Whether the name shows a log, a cache, or a runtime or temporary file."""
    return bool(_EXPENDABLE.fullmatch(path))


def select_data(permitted: Iterable[str]) -> list[str]:
    """Return those of the paths that are meant for data, of all to which a service is permitted to write.

    /etc is left out, because operators keep that on each node: Debian's Redis may rewrite its configuration.
    """
    paths = map(os.path.normpath, permitted)
    return [path for path in paths if not (is_expendable(path) or Path(path).is_relative_to("/etc"))]


def list_written_files(pids: Iterable[int]) -> set[str]:
    """Return the data files that these processes have open for writing, by their paths in this mount namespace.

    Only /proc is read, which answers even if a disk does not. Raises OSError.
    """
    own_mounts = procfs.read_own_mounts()
    files: set[str] = set()
    for pid in pids:
        if procfs.read_text(f"/proc/{pid}/comm").strip() in _ENGINE_PROGRAMS:
            continue
        if opened := list(_list_opened(pid)):
            mounts = {mount.id: mount for mount in procfs.read_mounts(pid)}
            found = (_translate(path, mounts[mount_id], own_mounts) for path, mount_id in opened if mount_id in mounts)
            files.update(path for path in found if path and not is_expendable(path))
    return files


def _list_opened(pid: int) -> Iterator[tuple[str, int]]:
    """Yield the data files that the process has open for writing, as it sees them, each with the id of its mount."""
    for link in procfs.list_entries(pid, "fd"):
        descriptor = link.rpartition("/")[2]
        if descriptor in _STANDARD_STREAMS:  # its output is a log, whatever the file's name is
            continue
        path = procfs.read_link(link)
        if not path.startswith("/") or path.endswith(" (deleted)") or is_expendable(path):
            continue
        about = re.search(r"flags:\s*(\d+)\nmnt_id:\s*(\d+)", procfs.read_text(f"/proc/{pid}/fdinfo/{descriptor}"))
        if about and int(about[1], 8) & os.O_ACCMODE != os.O_RDONLY:
            yield path, int(about[2])


def _translate(path: str, mount: Mount, own_mounts: Sequence[Mount]) -> str:
    """Return where this namespace has a file that another process sees on ``mount``; "" if it has it nowhere."""
    if mount in own_mounts or not Path(path).is_relative_to(mount.point):  # the latter in a chroot
        return path
    inside = Path(mount.root) / Path(path).relative_to(mount.point)
    above = [own for own in own_mounts if own.device == mount.device and inside.is_relative_to(own.root)]
    if not above:
        return ""
    nearest = max(above, key=lambda own: len(own.root))
    return str(Path(nearest.point) / inside.relative_to(nearest.root))
