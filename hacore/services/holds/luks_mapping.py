"""Holds of the kind ``luks``: an encrypted device that cryptsetup has opened."""

from __future__ import annotations

from pathlib import Path

from hacore.core.documents.hold_names import LuksName
from hacore.core.operations.driver import Starters
from hacore.linux.device_mapper import list_mapped_devices
from hacore.linux.file_access import read_head
from hacore.services.holds.device_identity import identify_raw_device
from hacore.services.holds.hold import Hold, Identity
from hacore.services.holds.lower_layers import check_layers_below
from hacore.services.stable_names import find_link, is_same_disk

CRYPTTAB = Path("/etc/crypttab")


class LuksMapping(Hold):
    """The device /dev/mapper/``mapping``. ``disk`` names the encrypted device, if that is known."""

    def __init__(self, mapping: str, disk: str = "") -> None:
        self._mapping = mapping
        self._disk = disk
        self.name = str(LuksName(mapping))

    def identify(self, sid: str, home: Path, /) -> set[Identity]:
        return identify_raw_device(sid, home, find_link(self._disk or f"/dev/mapper/{self._mapping}"))

    def observe(self, _sid: str, /) -> str:
        is_open = any(device.name == self._mapping for device in list_mapped_devices("CRYPT-"))
        return f"/dev/mapper/{self._mapping} is open" if is_open else ""

    def check_starters(self, sid: str, /) -> Starters:
        below = check_layers_below(sid, self._disk) if self._disk else Starters(())
        return Starters.join([self._check_crypttab(), below])

    def _check_crypttab(self) -> Starters:
        for line in read_head(CRYPTTAB).splitlines():
            match line.split():
                case [mapping, disk, *rest] if not mapping.startswith("#"):
                    is_own = mapping == self._mapping or is_same_disk(disk, self._disk)
                    if is_own and "noauto" not in "".join(rest[1:2]).split(","):
                        advice = f"on every node, add the option noauto to that line of {CRYPTTAB}"
                        return Starters((f"{CRYPTTAB} opens {mapping} at boot",), advice=(advice,))
        return Starters(())
