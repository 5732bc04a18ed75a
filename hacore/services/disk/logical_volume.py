"""The layer that activates a logical volume of LVM."""

from __future__ import annotations

import shlex
from pathlib import Path

from hacore.core.operations.driver import ServiceError
from hacore.services import block_devices
from hacore.services.disk.layer import MIN_COMMAND_S, Layer
from hacore.services.holds.lun import Lun
from hacore.services.holds.volume_group import VolumeGroup, read_own_system_id


class LogicalVolume(Layer):
    """The volume /dev/``group``/``volume``."""

    hold: VolumeGroup

    def __init__(self, sid: str, home: Path, group: str, volume: str) -> None:
        super().__init__(sid, home, VolumeGroup(group, volume))
        self._name = f"{group}/{volume}"

    def is_active(self) -> bool:
        return bool(self._find_device())

    def find_fault(self, timeout_s: float) -> str:
        device = self._find_device()
        if not device:
            return f"the volume {self._name} is not active"
        fault = block_devices.find_fault(self.sid, self.home, device, timeout_s)
        return f"the volume {self._name} has failed: {fault}" if fault else ""

    def start(self, timeout_s: float) -> None:
        if self.is_active():
            return
        owner = self.hold.read_owner(self.sid)
        # hacore starts a service only after its end on the other nodes, so the group can be taken from its owner.
        if owner and owner != (own_id := read_own_system_id(self.sid)):
            permission = ("--config", f'local/extra_system_ids=["{owner}"]')
            self._run_lvm("vgchange", "--yes", *permission, "--systemid", own_id, self.hold.group, timeout_s=timeout_s)
        # With half of a mirror, two nodes could each continue with another half.
        self._run_lvm("lvchange", "--activate", "y", "--activationmode", "complete", self._name, timeout_s=timeout_s)
        if not self.is_active():
            advice = f"run `lvchange --setactivationskip n {shlex.quote(self._name)}`, and see volume_list in lvm.conf"
            raise ServiceError(f"LVM has skipped the activation of {self._name}", self.sid, advice=advice)

    def stop(self, timeout_s: float) -> None:
        """Retry, because udev and the monitor open the volume for a moment. No user of the raw device is ended."""
        self.repeat(lambda: self._deactivate(max(timeout_s, MIN_COMMAND_S)), timeout_s)

    def _deactivate(self, timeout_s: float) -> None:
        if not self.hold.list_active():
            return
        target = self._name if self.hold.has_active_siblings() else self.hold.group  # the group includes thin pools
        try:
            self._run_lvm("lvchange", "--activate", "n", target, timeout_s=timeout_s)
        except ServiceError:
            # LVM needs the group's metadata, which is on the lost disk. The kernel refuses to remove a device in use.
            self._remove_devices(timeout_s)
        if holder := self.find_holder():
            raise ServiceError(holder, self.sid, advice="see `lsblk` and `dmsetup info --columns`")

    def _remove_devices(self, timeout_s: float) -> None:
        """Remove the volume's devices from the top down."""
        while tops := [volume.device for volume in self.hold.list_active() if not volume.device.has_holders]:
            path = tops[0].path
            if user := Lun(path).observe(self.sid) or block_devices.find_user(self.sid, path):
                raise ServiceError(f"cannot deactivate {self._name}: {user}", self.sid)
            self.run(("dmsetup", "remove", tops[0].name), timeout_s)

    def _find_device(self) -> str:
        own = (volume for volume in self.hold.list_active() if volume.name == self.hold.volume)
        return next((volume.device.path for volume in own if not volume.is_hidden), "")

    def _run_lvm(self, program: str, *arguments: str, timeout_s: float) -> None:
        # LVM's hints list the disks of each group as this node has last seen them.
        self.run(("lvm", program, "--nohints", *arguments), timeout_s)
