"""Holds of the kind ``luks``: an encrypted device that cryptsetup has opened."""

from __future__ import annotations

from pathlib import Path

from hacore.core.operations.driver import Starters
from hacore.linux.device_mapper import list_mapped_devices
from hacore.linux.file_access import read_head
from hacore.services.holds.kind import Hold

CRYPTTAB = Path("/etc/crypttab")


class LuksMapping(Hold):
    """The device /dev/mapper/``mapping``."""

    def __init__(self, mapping: str) -> None:
        self._mapping = mapping

    @property
    def name(self) -> str:
        return f"luks:{self._mapping}"

    def find_holder(self, _sid: str, /) -> str:
        is_open = any(device.name == self._mapping for device in list_mapped_devices("CRYPT-"))
        return f"/dev/mapper/{self._mapping} is open" if is_open else ""

    def check_boot_starters(self, _sid: str, /) -> Starters:
        for line in read_head(CRYPTTAB).splitlines():
            fields = line.split()
            if fields[:1] == [self._mapping] and "noauto" not in "".join(fields[3:4]).split(","):
                advice = f"on every node, add the option noauto to that line of {CRYPTTAB}"
                return Starters((f"{CRYPTTAB} opens {self._mapping} at boot",), advice=(advice,))
        return Starters(())
