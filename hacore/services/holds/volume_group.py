"""Holds of the kind ``vg``: the active logical volumes of a volume group of LVM.

udev runs ``vgchange -aay`` for each disk that appears. That has no dry run which also works while a volume is active,
so its rules are repeated here. tests/system/vm/test_volumes.py compares them with the real programs.
"""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.hold_names import ThinPoolName, VolumeGroupName
from hacore.core.operations.driver import MissingDeviceError, NotProvisionedError, Starters
from hacore.linux.device_mapper import MappedDevice, list_mapped_devices
from hacore.services.block_devices import ANSWER_TIMEOUT_S
from hacore.services.execution.helper_process import run
from hacore.services.holds import raid_array
from hacore.services.holds.hold import Hold, Identity
from hacore.services.stable_names import name_path, read_number

LVM_TIMEOUT_S = 20.0
_VOLUME_PATH = re.compile(r"/dev/(?!(?:disk|mapper|md|block|drbd|etherd|shm)/)(\w[\w+.-]*)/(\w[\w+.-]*)")
_MAPPED_NAME = re.compile(r"((?:--|[^-])+)-((?:--|[^-])+)(-\w+)?")
"""The device mapper joins group, volume and layer with hyphens, and doubles the hyphens in their names."""
_HIDDEN_NAME = re.compile(r"_(cdata|cmeta|corig|cvol|iorig|imeta|mimage|mlog|rimage|rmeta|tdata|tmeta|vdata|wcorig)")
"""LVM reserves these words for the pieces of other volumes (man 8 lvm)."""
_PLAIN_UUID_LENGTH = len("LVM-") + 64


class _Volume(Struct, frozen=True):
    """A row of ``lvs``."""

    vg_uuid: str
    vg_systemid: str
    vg_missing_pv_count: str
    vg_tags: str
    vg_autoactivation: str
    lv_name: str
    lv_tags: str
    autoactivation: str
    skip_activation: str


class ActiveVolume(Struct, frozen=True):
    """A device that LVM has made."""

    device: MappedDevice
    group: str
    name: str
    is_hidden: bool
    """Whether it only serves other volumes, as a thin pool or the leg of a mirror does."""


def parse_volume_path(path: str) -> tuple[str, str] | None:
    """Return group and volume of /dev/VG/LV; None for any other name."""
    found = _VOLUME_PATH.fullmatch(name_path(path))
    return (found[1], found[2]) if found else None


def find_active_volume(path: str) -> ActiveVolume | None:
    """Return the active volume to which the path leads, if it does."""
    number = read_number(path)
    volumes = _list_active_volumes() if number else []
    return next((volume for volume in volumes if read_number(volume.device.path) == number), None)


def name_use(group: str) -> str:
    """Return the volume group as an exclusive use."""
    return f"the volume group {_strip_dev(group)}"


def _strip_dev(group: str) -> str:
    return name_path(group).removeprefix("/dev/")


class VolumeGroup(Hold):
    """All logical volumes of the group, or only ``volume``."""

    def __init__(self, group: str, volume: str = "") -> None:
        self.group = _strip_dev(group)
        self.volume = volume
        self.name = str(VolumeGroupName(self.group))

    def identify(self, sid: str, _home: Path, /) -> set[Identity]:
        """Return the group's UUID. Unlike that of a volume's file system, it can be read before anything is active."""
        options = ("--readonly", "--foreign", "--nohints", "--noheadings", "--options", "vg_uuid")
        result = run(sid, ("lvm", "vgs", *options, "--select", f'vg_name="{self.group}"'), ANSWER_TIMEOUT_S)
        return {Identity(f"VG_UUID={uuid}", uuid) for uuid in result.require_success("vgs", sid).split()}

    def list_active(self) -> list[ActiveVolume]:
        """Return its devices. Hidden ones count unless they may serve another volume, because they write, too."""
        active = [volume for volume in _list_active_volumes() if volume.group == self.group]
        if self.volume and self.has_active_siblings():
            return [volume for volume in active if _HIDDEN_NAME.split(volume.name)[0] == self.volume]
        return active

    def has_active_siblings(self) -> bool:
        """Whether another volume of the group is active, which another member of the service may have activated."""
        visible = (volume for volume in _list_active_volumes() if not volume.is_hidden)
        return any(volume.group == self.group and volume.name != self.volume for volume in visible)

    def observe(self, _sid: str, /) -> str:
        names = [f"/dev/mapper/{volume.device.name}" for volume in self.list_active()]
        return f"{names[0]} is active" if names else ""

    def check_prerequisites(self, sid: str, _home: Path, /) -> None:
        self.read_owner(sid)

    def read_owner(self, sid: str) -> str:
        """Return the group's system id. Raises :class:`NotProvisionedError` unless this node could activate it."""
        if not shutil.which("lvm"):
            raise NotProvisionedError("the program lvm is missing", sid, advice="install lvm2")
        volumes = self._list_volumes(sid)
        advice = "see `lvs --foreign -o +devices`"
        if not volumes:
            text = f"this node does not see the volume group {self.group}"
            raise MissingDeviceError(text, sid, advice=f"connect its disks, and {advice}")
        if len({volume.vg_uuid for volume in volumes}) > 1:
            raise NotProvisionedError(f"several volume groups are named {self.group}", sid, advice="see `vgrename`")
        if self.volume and self.volume not in {volume.lv_name for volume in volumes}:
            raise NotProvisionedError(f"the volume group {self.group} has no volume {self.volume}", sid, advice=advice)
        if volumes[0].vg_missing_pv_count != "0":
            raise MissingDeviceError(f"this node lacks disks of the volume group {self.group}", sid, advice=advice)
        owner = volumes[0].vg_systemid
        if owner and not read_own_system_id(sid):
            text = f"the volume group {self.group} has a system id, but this node has none"
            raise NotProvisionedError(text, sid, advice='set global/system_id_source to "uname" in lvm.conf')
        return owner

    def check_starters(self, sid: str, /) -> Starters:
        """Search all volumes of the group, because they may share a thin pool, and the RAID arrays below them.

        The system id of another node does not count, because each start takes the group over.
        """
        volumes = self._list_volumes(sid) if shutil.which("lvm") else []
        if not volumes:
            return Starters(())
        settings = dict(re.findall(r"(?m)^\s*(\w+)=(.*)", _ask_lvm(sid, "lvmconfig")))
        searches = [raid_array.check_arrays_below(path) for path in self._list_disks(sid)]
        if any(self._is_autoactivated(volume, settings) for volume in volumes):
            command = f"vgchange --setautoactivation n {shlex.quote(self.group)}"
            advice = f"if hacore activates all volumes of that group, run `{command}`"
            searches.append(Starters((f"udev activates the volume group {self.group}",), advice=(advice,)))
        return Starters.join(searches)

    def _list_volumes(self, sid: str) -> list[_Volume]:
        return [_Volume(*row) for row in self._read_report(sid, "lvs", _Volume.__struct_fields__)]

    def _list_disks(self, sid: str) -> list[str]:
        """Return the group's physical volumes. ``lvs`` names none for a thin, a mirrored or a cached volume."""
        return sorted(row[0] for row in self._read_report(sid, "pvs", ["pv_name"]))

    def _read_report(self, sid: str, command: str, fields: Sequence[str]) -> list[list[str]]:
        """Return the rows about the group. LVM reads the disks for that, without locks and without writes."""
        options = ("--readonly", "--foreign", "--nohints", "--binary", "--noheadings", "--separator", "|")
        report = _ask_lvm(sid, command, *options, "--options", ",".join(fields), "--select", f'vg_name="{self.group}"')
        rows = (line.strip().split("|") for line in report.splitlines())
        return [row for row in rows if len(row) == len(fields)]

    def _is_autoactivated(self, volume: _Volume, settings: Mapping[str, str]) -> bool:
        """Whether ``vgchange -aay`` activates the volume when its disks appear (man 7 lvmautoactivation)."""
        tags = f"{volume.vg_tags},{volume.lv_tags}".split(",")
        names = {self.group, f"{self.group}/{volume.lv_name}", *(f"@{tag}" for tag in tags)}
        lists = (settings[name] for name in ("volume_list", "auto_activation_volume_list") if name in settings)
        is_listed = all(names.intersection(re.findall('"([^"]+)"', text)) for text in lists)
        is_enabled = "0" not in {volume.vg_autoactivation, volume.autoactivation, settings.get("event_activation")}
        return is_listed and is_enabled and volume.skip_activation == "0"


class ThinPools(Hold):
    """The thin pools of a group. Any active volume or snapshot of a pool keeps that pool's metadata in use."""

    def __init__(self, group: str) -> None:
        self._group = VolumeGroup(group)
        self.name = str(ThinPoolName(self._group.group))

    def identify(self, sid: str, home: Path, /) -> set[Identity]:
        return self._group.identify(sid, home)

    def observe(self, _sid: str, /) -> str:
        pools = [volume.name for volume in self._group.list_active() if volume.name.endswith("_tmeta")]
        return f"another volume keeps {self._group.group}/{pools[0].removesuffix('_tmeta')} active" if pools else ""


def read_own_system_id(sid: str) -> str:
    """Return the name with which LVM marks the volume groups of this node; "" if it has none."""
    return _ask_lvm(sid, "systemid").partition(":")[2].strip()


def _ask_lvm(sid: str, *words: str) -> str:
    return run(sid, ("lvm", *words), LVM_TIMEOUT_S, {"LC_ALL": "C"}).require_success(f"lvm {words[0]}", sid)


def _list_active_volumes() -> list[ActiveVolume]:
    volumes = []
    for device in list_mapped_devices("LVM-"):
        if words := _MAPPED_NAME.fullmatch(device.name):
            group = words[1].replace("--", "-")
            name = words[2].replace("--", "-")
            is_hidden = bool(words[3] or _HIDDEN_NAME.search(name)) or len(device.uuid) > _PLAIN_UUID_LENGTH
            volumes.append(ActiveVolume(device, group, name, is_hidden))
    return volumes
