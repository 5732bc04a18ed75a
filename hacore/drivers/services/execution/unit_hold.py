"""Leave the stop of a unit to hacore when the machine shuts down. Otherwise systemd stops all units at the same time.

A *hold* is a transient unit without processes. It stops after hacore and before the held unit, so the stop of that
unit waits, and with it the stops of everything that the unit needs. hacore ends the hold when it is the unit's turn.
If hacore is dead, or no longer manages the unit, systemd stops the hold and the unit.
"""

from __future__ import annotations

import shlex

from hacore.drivers.services.execution import systemctl
from hacore.drivers.services.execution.helper_process import run
from hacore.operations.errors import ServiceError

HACORE_UNIT = "hacore.service"


def hold(sid: str, unit: str) -> None:
    """Hold the unit, unless that would make a cycle, which systemd breaks at any unit. Raises ServiceError."""
    if _is_held(sid, unit) or unit in _find_later_units(sid):
        return
    options = (f"--unit={_name_hold(unit)}", f"--description=Leaves the stop of {unit} to hacore", "--collect")
    order = (f"--property=After={unit}", f"--property=Before={HACORE_UNIT}", "--remain-after-exit")
    result = run(sid, ("systemd-run", "--no-block", *options, *order, "true"), systemctl.CALL_TIMEOUT_S, {})
    if result.code != 0:
        raise ServiceError(f"{sid}: {unit} may be stopped out of order at a shutdown; systemd-run: {result.reason}")


def release(sid: str, unit: str) -> None:
    """End the hold, if there is one. Raises ServiceError."""
    if _is_held(sid, unit):
        stop_at_once(sid, _name_hold(unit))


def stop_at_once(sid: str, unit: str) -> None:
    """Begin the unit's stop, even if it is queued behind other jobs. Raises ServiceError."""
    systemctl.call(sid, "stop", "--no-block", "--job-mode=ignore-dependencies", unit)


def _name_hold(unit: str) -> str:
    return f"hacore-hold-{unit.replace('@', ':')}"  # with @, it would be the instance of a template


def _is_held(sid: str, unit: str) -> bool:
    (properties,) = systemctl.show(sid, [_name_hold(unit)], ["LoadState"])
    return properties["LoadState"] == "loaded"


def _find_later_units(sid: str) -> set[str]:
    """Return the units that are ordered after hacore, also indirectly, such as by After=multi-user.target."""
    found, newest = set[str](), {HACORE_UNIT}
    while newest:
        found |= newest
        later = systemctl.show(sid, sorted(newest), ["Before"])
        newest = {name for properties in later for name in shlex.split(properties["Before"])} - found
    return found
