"""Lists the containers and guests that start by themselves, for warnings and for the decision to power a node on."""

from __future__ import annotations

from collections.abc import Iterable

from hacore.core.documents.hold_names import ContainerName, GuestName
from hacore.core.documents.node_reports import Autostart
from hacore.services import engines
from hacore.services.holds.containers import ContainerHold
from hacore.services.holds.hold import Hold, Survey
from hacore.services.holds.running_guests import GuestHold


def list_autostarts(*, is_boot_only: bool) -> list[Autostart]:
    """Return the starters of all containers and guests, whether or not a service has declared them.

    With ``is_boot_only``, a restart policy counts only if it would start its container after a loss of power.
    """
    survey = Survey()
    containers = sorted(survey.read(engines.list_containers), key=lambda container: container.name)
    if is_boot_only:
        containers = [container for container in containers if container.starts_at_boot()]
    autostarts = []
    for container in containers:
        autostarts += _find_autostart(ContainerHold(ContainerName(container.id), survey), container.names)
    for name in survey.read(engines.list_boot_guests):
        guest = GuestHold(GuestName(name), survey)
        autostarts += _find_autostart(guest, [guest.name])
    return autostarts


def _find_autostart(hold: Hold, names: Iterable[str]) -> list[Autostart]:
    """Return the starters of a hold as one entry of a report, if it has any. ``names`` are the ways to declare it."""
    starters = hold.check_starters(hold.name)
    return [Autostart(tuple(names), "; ".join(starters.found), "; ".join(starters.advice))] if starters.found else []
