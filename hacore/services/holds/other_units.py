"""Holds of the kind ``unit``: a service or a scope of systemd that a service has started besides its own units."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.services.holds.kind import HoldKind, select_present
from hacore.services.workloads import list_units_and_guests


class UnitKind(HoldKind):
    """Names are ``unit:NAME.service`` or ``unit:NAME.scope``. Such a hold is active while it has processes."""

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        return select_present(names, list_units_and_guests())
