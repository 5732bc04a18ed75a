"""Holds of the kind ``guest``: a virtual machine or a system container of libvirt, LXC or Proxmox VE."""

from __future__ import annotations

import shlex

from hacore.core.operations.driver import Starters
from hacore.services import engines
from hacore.services.holds.hold import SideEffect
from hacore.services.workloads import list_units_and_guests


class GuestHold(SideEffect):
    """The guest with this name, or for Proxmox VE with this id."""

    def observe(self, _sid: str, /) -> str:
        is_running = self._runs_in_libvirt() or self.name in self.survey.read(list_units_and_guests)
        return self.name if is_running else ""

    def check_starters(self, _sid: str, /) -> Starters:
        if self.target not in self.survey.read(engines.list_boot_guests):
            return Starters(())
        stops = (self._stop_command,) if self._runs_in_libvirt() else ()
        advice = f"run `virsh autostart --disable {shlex.quote(self.target)}`"
        return Starters((f"libvirt starts the guest {self.target} at boot",), stops, advice=(advice,))

    def stop_copy(self) -> None:
        """Switch a guest of libvirt off, because a clean shutdown would write for minutes.

        Any other is only reported: Proxmox VE may have moved the only instance here.
        """
        if self._runs_in_libvirt():
            engines.run_stop_command(self.name, self._stop_command)
        else:
            super().stop_copy()

    @property
    def _stop_command(self) -> tuple[str, ...]:
        return "virsh", "destroy", self.target

    def _runs_in_libvirt(self) -> bool:
        return self.name in self.survey.read(engines.list_guests).values()
