"""Holds of the kind ``unit``: a service or a scope of systemd that a service has started besides its own units."""

from __future__ import annotations

from hacore.services.holds.hold import SideEffect
from hacore.services.workloads import list_units_and_guests


class OtherUnit(SideEffect):
    """The unit NAME.service or NAME.scope. It is active while it has processes."""

    def observe(self, _sid: str, /) -> str:
        return self.name if self.name in self.survey.read(list_units_and_guests) else ""
