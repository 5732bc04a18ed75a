"""Finds the file systems of this node's services that should be writable, but are read-only.

After `mount -o remount,ro`, the mount table is the same as after `mount -o ro`. So the intention comes from the
service's configuration. A declared hold or a pool has no options there, and is compared with its earlier state instead.
"""

from __future__ import annotations

import os
import shlex
from enum import Enum, auto

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.hold_names import MountName
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import advise_command, join_remedies
from hacore.core.operations.driver import Config, ServiceError
from hacore.linux.procfs import Mount
from hacore.node.reporter.held_mounts import list_held_mounts
from hacore.node.reporter.inspection import InspectedNode, Inspection
from hacore.services.file_system_advice import has_checker
from hacore.services.registry import describe_service, list_parts


class _Intention(Enum):
    """How the configuration of a service mounts a directory."""

    MONITORED = auto()
    """Writable, by the type ``disk``, whose monitor fails on a read-only file system."""
    WRITABLE = auto()
    READ_ONLY = auto()


class ReadOnlyInspection(Inspection):
    """Examines the mounts of the services that run here. It sends no request to a disk, because that may hang."""

    purpose = "check whether the disks of its services are writable"

    def __init__(self, node: InspectedNode) -> None:
        super().__init__(node)
        self._once_writable: set[tuple[str, str, int]] = set()
        """The mounts that were seen writable: the service, its request id, and the mount's id.

        The kernel reuses the ids of mounts, and a restart may mount read-only on purpose. Hence the request id.
        """

    def find(self, duties: NodeDuties) -> Findings:
        present = set()
        for sid, record in duties.local_records:
            if not record.running:
                continue
            for mount in list_held_mounts(duties, sid):
                key = (sid, record.request_id, mount.id)
                present.add(key)
                if mount.is_meant_writable and not mount.is_read_only:
                    self._once_writable.add(key)
                    continue
                intention = _find_intention(sid, duties.resources[sid].config, mount.point)
                if _is_unintended(mount, intention, was_writable=key in self._once_writable):
                    is_monitored = intention is _Intention.MONITORED and mount.is_read_only
                    yield warn_of_read_only_disk(sid, self.node.name, mount.point, is_monitored=is_monitored)
        self._once_writable &= present


def _is_unintended(mount: Mount, intention: _Intention | None, *, was_writable: bool) -> bool:
    """Whether a mount that refuses writes should accept them."""
    if intention is _Intention.READ_ONLY:
        return False
    if was_writable:
        return True
    # An error leaves the mount's own option `rw`. Images such as squashfs may have that, too, but have no checker.
    return has_checker(mount.filesystem) and (intention is not None or mount.is_meant_writable)


def _find_intention(sid: str, config: Config, point: str) -> _Intention | None:
    """Return how the service mounts the directory; None if its configuration does not state that."""
    try:
        parts = list_parts(sid, config)
    except ServiceError:  # an invalid configuration has a finding of its own
        return None
    for part in parts:
        holds = describe_service(part.sid, part.config).holds
        if point not in map(os.path.realpath, MountName.list_targets(holds)):
            continue
        if part.sid.startswith("disk:"):
            return _Intention.MONITORED
        if part.sid.startswith("ocf:"):
            return _read_agent_options(part.config)
    return None


def _read_agent_options(config: Config) -> _Intention:
    """Return how the agent Filesystem mounts. Of the options ``ro`` and ``rw``, the last one counts."""
    parameters = config.get("parameters")
    options = str(parameters.get("options", "")) if isinstance(parameters, dict) else ""
    modes = [option for option in options.split(",") if option in {"ro", "rw"}]
    return _Intention.READ_ONLY if modes[-1:] == ["ro"] else _Intention.WRITABLE


def warn_of_read_only_disk(sid: str, node: str, point: str, *, is_monitored: bool = False) -> Finding:
    """Return the warning. ``is_monitored`` states whether the type ``disk`` detects the fault, too."""
    outlook = "hacore does not restart the service for this, unless the service or one of its checks fails"
    remount = f"if that shows none, and no backup needs it read-only, run `mount -o remount,rw {shlex.quote(point)}`"
    if is_monitored:
        outlook = "hacore counts that as a failure of the disk"
        remount = ""  # it would race with the repair, which unmounts the disk
    check = (
        f", then `hacore set {sid} --state unmanaged`, and check the file system only while no node has it mounted;"
        f" copy the disk before any repair, and finally run `hacore start {sid}`"
    )
    return WarningCode.DISK_READ_ONLY(
        sid,
        f"a disk of {sid} is read-only",
        join_remedies(
            f"on {node}, search `dmesg` for errors of that disk",
            remount,
            advise_command("after an error, do not remount it, but run", f"stop {sid}", check),
        ),
        cause=f"{point} refuses writes, but should accept them",
        outlook=outlook,
        item=point,
    )
