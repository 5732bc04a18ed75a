"""Holds of the kind ``guest``: a virtual machine or a system container of libvirt, LXC or Proxmox VE."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters
from hacore.services import engines
from hacore.services.holds.kind import HoldKind, select_present
from hacore.services.workloads import list_units_and_guests


class GuestKind(HoldKind):
    """Names are ``guest:NAME``, or for Proxmox VE ``guest:ID``."""

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        return select_present(names, {*engines.list_guests().values(), *list_units_and_guests()})

    def stop_copy(self, name: str) -> None:
        """Switch a guest of libvirt off, because a clean shutdown would write for minutes.

        Any other is only reported: Proxmox VE may have moved the only instance here.
        """
        if name in engines.list_guests().values():
            engines.run_stop_command(name, ("virsh", "destroy", name.partition(":")[2]))
        else:
            super().stop_copy(name)

    def check_starters(self, names: Collection[str], /) -> Starters:
        return engines.check_starters(names)
