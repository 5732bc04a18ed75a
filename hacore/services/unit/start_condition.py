"""The files that let only hacore start a unit: its drop-in, and the permission that the drop-in requires.

The *owner* is the unit that a service names. It and its parts get a drop-in with ``ConditionPathExists=`` on the
owner's permission, an empty file. Without that file, systemd skips each start, and reports success. The drop-ins are in
/etc, so they hold at a boot before hacore runs. The permissions are in /run, so a boot ends them, and the end of an LRM
does not. Functions that change a file raise OSError.

The mount units of a service's disks have an owner of their own: see :mod:`hacore.services.unit.mount_conditions`.
"""

from __future__ import annotations

import re
import threading
from contextlib import suppress
from pathlib import Path

from hacore.linux.file_access import read_head, replace_file, sync_directory
from hacore.services.systemd import UnitProperties

UNIT_DIRECTORY = Path("/etc/systemd/system")
FILE_NAME = "zz-hacore.conf"
"""It sorts last, because an empty ``Condition...=`` in a later drop-in would cancel the condition."""
PERMISSIONS = Path("/run/hacore-permissions")
SUSPENSION = Path("/run/hacore-writes-no-drop-ins")
"""While this file exists, the running LRM writes no drop-in, because hacore is about to be removed."""

permission_lock = threading.RLock()
"""Held for each change of a permission, and for the decision that leads to it. Its holder waits for no disk."""

# Without a leading |, the condition is required in addition to the unit's own, also to its triggering ones.
_DROP_IN = """\
# Written by hacore, so that this unit starts only on the node that hacore has chosen.
# If hacore is broken, make sure that the unit runs on no other node. Then create the file below, and start the unit.
[Unit]
ConditionPathExists={permission}
"""
_CONDITION = re.compile(rf"^ConditionPathExists={PERMISSIONS}/([^/\s]+)$", re.MULTILINE)
_MOUNT_OWNER_PREFIX = "mounts-of-"
_RESET = re.compile(r"^[ \t]*Condition\w+[ \t]*=[ \t]*$", re.MULTILINE)


def prepare() -> None:
    """Prepare the machine for a new LRM that writes drop-ins."""
    _make_directory(PERMISSIONS)
    SUSPENSION.unlink(missing_ok=True)


def name_mount_owner(sid: str) -> str:
    """Return the owner of the units that would mount the service's disks."""
    return _MOUNT_OWNER_PREFIX + sid


def is_mount_owner(owner: str) -> bool:
    return owner.startswith(_MOUNT_OWNER_PREFIX) and ":" in owner


def locate(unit: str) -> Path:
    """Return the path of the unit's drop-in."""
    return UNIT_DIRECTORY / f"{unit}.d" / FILE_NAME


def read_owner(unit: str) -> str:
    """Return the unit whose permission this one needs; "" if it has no drop-in."""
    found = _CONDITION.search(read_head(locate(unit)))
    return found[1] if found else ""


def read_owners() -> dict[str, str]:
    """Return the owner of each unit that has a drop-in."""
    units = sorted(path.parent.stem for path in UNIT_DIRECTORY.glob(f"*.d/{FILE_NAME}"))
    return {unit: owner for unit in units if (owner := read_owner(unit))}


def is_loaded(properties: UnitProperties) -> bool:
    """Whether systemd has read the unit's drop-in."""
    return str(locate(properties.id)) in properties.drop_in_paths


def is_in_force(properties: UnitProperties) -> bool:
    """Whether the unit needs a permission, now and after a boot."""
    if not (is_loaded(properties) and read_owner(properties.id)):
        return False
    paths = map(Path, properties.drop_in_paths)
    return not any(_RESET.search(read_head(path)) for path in paths if path.name > FILE_NAME)


def write(unit: str, owner: str) -> None:
    """Write the unit's drop-in, so that it survives a loss of power."""
    path = locate(unit)
    _make_directory(path.parent)
    replace_file(path, _DROP_IN.format(permission=PERMISSIONS / owner).encode(), 0o644)
    sync_directory(path.parent)
    sync_directory(UNIT_DIRECTORY)


def delete(unit: str) -> None:
    """Delete the unit's drop-in."""
    path = locate(unit)
    path.unlink(missing_ok=True)
    with suppress(OSError):  # it has other drop-ins
        path.parent.rmdir()


def is_granted(owner: str) -> bool:
    return (PERMISSIONS / owner).exists()


def list_granted() -> set[str]:
    """Return the owners that have a permission."""
    return {path.name for path in PERMISSIONS.glob("*")}


def grant(owner: str) -> None:
    """Let the owner and its parts start on this machine."""
    with permission_lock:
        _make_directory(PERMISSIONS)
        (PERMISSIONS / owner).touch()


def revoke(owner: str) -> None:
    """End the owner's permission, if it has one."""
    with permission_lock:
        if is_granted(owner):
            (PERMISSIONS / owner).unlink(missing_ok=True)


def _make_directory(path: Path) -> None:
    with suppress(FileExistsError):
        path.mkdir()
        path.chmod(0o755)  # despite the daemon's umask, because the commands of other users read it
