"""Which paths hold a service's data, and which files its processes write to."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from hacore.linux import procfs
from hacore.linux.procfs import Mount
from hacore.services.execution.helper_process import run

RESOLVE_TIMEOUT_S = 5.0
_EXPENDABLE = re.compile(
    r"""
      /(dev|proc|sys|run|tmp|var/(run|lock|log|tmp))(/.*)?
    | /var/lib/nginx(/.*)?                        # Debian's nginx buffers requests and answers there
    | .*/(\.?caches?|__pycache__|te?mp)(/.*)?
    | (?!.*/0\d{5,}\.log$).*/logs?(/.*)?          # but Kafka keeps its messages in logs/TOPIC/00000000000000000000.log
    | .*\.(pid|lo?ck|sock|te?mp)
    | .*/(?!\d+\.log$)[^/]*[._-]log([._-][\d._-]+)?(\.txt)?  # but 000012.log is a database's journal
    | .*/(log\.txt|20\d{6}\.log)
    """,
    re.VERBOSE | re.DOTALL | re.IGNORECASE,
)
_OUTPUT_NAME = re.compile(r".*[/._-](std)?out(put)?(\.txt)?", re.DOTALL)
_SHARED_WRITABLE_MAPPING = re.compile(r"^\S+ .w.s \S+ \S+ \d+ +(/.*)", re.MULTILINE)
"""A line of /proc/PID/maps (man 5 proc_pid_maps)."""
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


def resolve_paths(sid: str, paths: Sequence[str]) -> list[str]:
    """Return the paths without symbolic links. A helper does that, because a link may lead to a server that hangs."""
    if not paths:
        return []
    result = run(sid, ("realpath", "-mz", "--", *paths), RESOLVE_TIMEOUT_S)
    return result.require_success("realpath", sid).split("\0")[:-1]


def list_written_files(pids: Iterable[int]) -> set[str]:
    """Return the data files that these processes have open or mapped for writing, by their paths in this namespace.

    Only /proc is read, and no disk. Raises OSError.
    """
    own_mounts = procfs.read_own_mounts()
    files: set[str] = set()
    for pid in pids:
        if procfs.read_text(f"/proc/{pid}/comm").strip() not in _ENGINE_PROGRAMS:
            files.update(filter(_may_be_data, _list_written(pid, own_mounts)))
    return files


def _may_be_data(path: str) -> bool:
    return path.startswith("/") and not path.endswith(" (deleted)") and not is_expendable(path)


def _list_written(pid: int, own_mounts: Sequence[Mount]) -> Iterator[str]:
    """Yield where this namespace has the files that one process writes to."""
    opened = dict(_list_opened(pid))
    # A program may close a file after mapping it, and still write to it.
    mapped = _SHARED_WRITABLE_MAPPING.findall(procfs.read_text(f"/proc/{pid}/maps"))
    paths = {*opened, *filter(_may_be_data, mapped)}
    if not paths:
        return
    if procfs.read_link(f"/proc/{pid}/root") != "/":  # a chroot hides mounts, but /proc shows the whole paths
        yield from paths
        return
    mounts = procfs.read_mounts(pid)
    mounts_by_id = {mount.id: mount for mount in (*own_mounts, *mounts)}
    for path in paths:
        mount = mounts_by_id.get(opened[path]) if path in opened else procfs.find_mount(path, mounts)
        if mount:
            yield _translate(path, mount, own_mounts)


def _list_opened(pid: int) -> Iterator[tuple[str, int]]:
    """Yield the data files that the process has open for writing, as it sees them, each with the id of its mount."""
    logs = _list_output_logs(pid)
    for link in procfs.list_entries(pid, "fd"):
        path = procfs.read_link(link)
        if _may_be_data(path) and path not in logs:
            flags, mount_id = _read_descriptor(pid, link.rpartition("/")[2])
            if flags & os.O_ACCMODE != os.O_RDONLY:
                yield path, mount_id


def _list_output_logs(pid: int) -> set[str]:
    """Return the file of the standard error, and that of the standard output unless it may be a dump or the like."""
    logs = {procfs.read_link(f"/proc/{pid}/fd/2")}
    output = procfs.read_link(f"/proc/{pid}/fd/1")
    flags, _ = _read_descriptor(pid, "1")
    if flags & os.O_APPEND or _OUTPUT_NAME.fullmatch(output):
        logs.add(output)
    return logs


def _read_descriptor(pid: int, descriptor: str) -> tuple[int, int]:
    """Return its flags and the id of its mount. One that was closed meanwhile counts as read-only."""
    about = re.search(r"flags:\s*(\d+)\nmnt_id:\s*(\d+)", procfs.read_text(f"/proc/{pid}/fdinfo/{descriptor}"))
    return (int(about[1], 8), int(about[2])) if about else (os.O_RDONLY, 0)


def _translate(path: str, mount: Mount, own_mounts: Sequence[Mount]) -> str:
    """Return where this namespace has a file that another process sees on ``mount``; "" if it has it nowhere."""
    if mount in own_mounts or not Path(path).is_relative_to(mount.point):  # the mount may just have been moved
        return path
    inside = Path(mount.root) / Path(path).relative_to(mount.point)
    above = [own for own in own_mounts if own.device == mount.device and inside.is_relative_to(own.root)]
    if not above:
        return ""
    nearest = max(above, key=lambda own: len(own.root))
    return str(Path(nearest.point) / inside.relative_to(nearest.root))
