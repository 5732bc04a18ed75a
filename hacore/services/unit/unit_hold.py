"""Leave the stop of a unit to hacore when the machine shuts down. Otherwise systemd stops all units at the same time.

A *hold* is a transient unit without processes. It stops after hacore and before the held unit, so the stop of that
unit waits, and with it the stops of everything that the unit needs. hacore ends the hold when it is the unit's turn.
If hacore is dead, or no longer manages the unit, systemd stops the hold and the unit.
"""

from __future__ import annotations

from collections.abc import Collection

from hacore.services import systemd
from hacore.services.execution.helper_process import run

HACORE_UNIT = "hacore.service"


def hold(sid: str, units: Collection[str]) -> None:
    """Hold each unit, unless that would make a cycle, which systemd breaks at any unit. Raises ServiceError."""
    if free := {*units}.difference(_list_held(sid, units)):
        for unit in sorted(free - _find_later_units(sid)):
            _create_hold(sid, unit)


def _create_hold(sid: str, unit: str) -> None:
    options = (f"--unit={name_hold(unit)}", f"--description=Leaves the stop of {unit} to hacore", "--collect")
    order = (f"--property=After={unit}", f"--property=Before={HACORE_UNIT}", "--remain-after-exit")
    result = run(sid, ("systemd-run", "--no-block", *options, *order, "true"), systemd.CALL_TIMEOUT_S)
    result.require_success(f"{unit} may be stopped out of order at a shutdown; systemd-run", sid)


def release(sid: str, units: Collection[str]) -> None:
    """End the holds of those units that have one. Raises ServiceError."""
    stop_at_once(sid, [name_hold(unit) for unit in _list_held(sid, units)])


def stop_at_once(sid: str, units: Collection[str]) -> None:
    """Begin the stops of the units, even if they are queued behind other jobs. Raises ServiceError."""
    systemd.queue_stops(sid, units, "--job-mode=ignore-dependencies")


def name_hold(unit: str) -> str:
    """Return the name of the hold of a service unit or a timer."""
    stem = unit.removesuffix(".service").replace("@", ":")  # with @, it would be the instance of a template
    return f"hacore-hold-{stem}.service"


def _list_held(sid: str, units: Collection[str]) -> list[str]:
    holds = systemd.read_units(sid, [name_hold(unit) for unit in units])
    return [unit for unit, properties in zip(units, holds, strict=True) if properties.load_state == "loaded"]


def _find_later_units(sid: str) -> set[str]:
    """Return the units that are ordered after hacore, also indirectly, such as by After=multi-user.target."""
    found, newest = set[str](), {HACORE_UNIT}
    while newest:
        found |= newest
        later = systemd.read_units(sid, sorted(newest))
        newest = {name for properties in later for name in properties.before} - found
    return found
