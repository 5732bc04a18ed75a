"""Holds of the kind ``lun``: a disk or a file that the kernel's SCSI target, LIO, has opened for an export."""

from __future__ import annotations

import json
from os.path import realpath
from pathlib import Path

from hacore.core.documents.hold_names import LunName
from hacore.core.operations.driver import ServiceError, Starters
from hacore.linux import procfs
from hacore.linux.file_access import read_attribute
from hacore.services.holds.device_identity import identify_raw_device
from hacore.services.holds.hold import Hold, Identity
from hacore.services.holds.lower_layers import check_layers_below

BACKSTORES = Path("/sys/kernel/config/target/core")
SAVED_CONFIGURATIONS = (Path("/etc/rtslib-fb-target/saveconfig.json"), Path("/etc/target/saveconfig.json"))
"""What `targetcli saveconfig` writes, and a unit of rtslib restores at each boot."""


class Lun(Hold):
    """The export of ``path``."""

    def __init__(self, path: str) -> None:
        self._path = path
        self.name = str(LunName(path))

    def identify(self, sid: str, home: Path, /) -> set[Identity]:
        return identify_raw_device(sid, home, self._path) if self._path.startswith("/dev/") else set()

    def observe(self, _sid: str, /) -> str:
        for file in BACKSTORES.glob("*/*/udev_path"):
            if self._is_own(read_attribute(file)):
                return f"{self._path} is the backstore {file.parent.name} of LIO"
        return ""

    def check_starters(self, sid: str, /) -> Starters:
        below = check_layers_below(sid, self._path) if self._path.startswith("/dev/") else Starters(())
        return Starters.join([self._check_saved_configurations(sid), below])

    def _check_saved_configurations(self, sid: str) -> Starters:
        for file in SAVED_CONFIGURATIONS:
            try:
                backstores = json.loads(procfs.read_text(file) or "{}").get("storage_objects", ())
            except ValueError as problem:
                raise ServiceError(f"cannot read {file}: {problem}", sid) from None
            if any(self._is_own(backstore.get("dev", "")) for backstore in backstores):
                advice = f"on every node, remove that backstore from {file}"
                return Starters((f"{file} exports {self._path} at boot",), advice=(advice,))
        return Starters(())

    def _is_own(self, path: str) -> bool:
        if path.startswith("/dev/"):  # any other file may be on a server that hangs
            return realpath(path) == realpath(self._path)
        return bool(path) and path == self._path
