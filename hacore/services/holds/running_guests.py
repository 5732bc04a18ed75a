"""Holds of the kind ``guest``: a virtual machine or a system container of libvirt, LXC or Proxmox VE."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters
from hacore.services import engines
from hacore.services.holds.kind import HoldKind, select_present
from hacore.services.workloads import list_workloads, name_workloads


class GuestKind(HoldKind):
    """Names are ``guest:NAME``, or for Proxmox VE ``guest:ID``."""

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        return select_present(names, {*engines.list_guests().values(), *name_workloads(list_workloads())})

    def check_starters(self, names: Collection[str], /) -> Starters:
        return engines.check_starters(names)
