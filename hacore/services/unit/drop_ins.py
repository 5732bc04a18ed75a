"""Which units get a drop-in with a :mod:`start condition <hacore.services.unit.start_condition>`, and its removal.

All functions raise OSError and :class:`ServiceError`.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from hacore.core.documents.hold_names import MountName, UnitName
from hacore.core.evidence.units import MACHINE_TARGET, follow, is_service, is_trigger
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.unit_starters import find_starters
from hacore.linux.file_access import sync_directory
from hacore.services import systemd
from hacore.services.systemd import UnitProperties
from hacore.services.unit import start_condition
from hacore.services.unit.unit_mounts import list_exclusive_mounts
from hacore.services.unit.unit_reader import UnitReader, read_start_links

_SUBJECT = "the start conditions of units"
_TRIGGER_TYPES = ("socket", "timer", "path")


def list_covered(
    reader: UnitReader, parts: Sequence[str], earlier: Collection[str], holds: Collection[str]
) -> list[str]:
    """Return the units that need the permission of the reader's unit: its ``parts``, their triggers, and their holds.

    ``earlier`` are the units that need it now. The units and mounts among the service's ``holds`` are covered because
    systemd starts the dependencies of a unit, and theirs, even if it skips the unit itself.
    """
    if reader.named.load_state != "loaded":  # its package may be installed next, or is being replaced
        return sorted({*parts, *earlier})
    shown = [reader.properties[name] for name in parts]
    # systemd shows no link from a unit that it has not loaded, such as a disabled socket.
    candidates = {f"{name.rpartition('.')[0]}.{kind}" for name in filter(is_service, parts) for kind in _TRIGGER_TYPES}
    candidates.update(earlier)
    for properties in shown:
        candidates.update(properties.triggered_by)
    others = systemd.read_units(reader.sid, sorted(candidates.difference(parts)))
    covered = {properties.id for properties in shown if not _is_transient(properties)}
    covered.update(other.id for other in others if _belongs_to(other, parts))
    if held := _list_held(reader.sid, holds):
        covered.update(_add_dependents(held, _read_pulled_in(reader.sid, parts)))
    return sorted(covered)


def _list_held(sid: str, holds: Collection[str]) -> list[str]:
    """Return the installed units that are among the holds, or that mount one."""
    declared = systemd.read_units(sid, UnitName.list_targets(holds))
    installed = [properties.id for properties in declared if _is_installed(properties)]
    return [*installed, *list_exclusive_mounts(sid, MountName.list_targets(holds))]


def _read_pulled_in(sid: str, parts: Collection[str]) -> list[UnitProperties]:
    """Return the parts and the units that they pull in, also through others, except for the machine's targets."""
    shown: dict[str, UnitProperties] = {}
    names = sorted(parts)
    while names:
        newest = systemd.read_units(sid, names)
        shown.update(zip(names, newest, strict=True))
        pulled_in = {name for properties in newest for name in properties.dependencies}
        names = sorted(name for name in pulled_in.difference(shown) if not MACHINE_TARGET.match(name))
    return [*shown.values()]


def _add_dependents(held: Collection[str], candidates: Collection[UnitProperties]) -> list[str]:
    """Return the held units, and the candidates that require any of them, also through others."""
    # A skipped start would leave such a unit active without what it requires. The real start would then find nothing
    # to do for that unit, and the service would run without its mount.
    required = {unit.id: (*unit.requires, *unit.binds_to) for unit in candidates if _is_installed(unit)}
    return follow(held, lambda name: (other for other in required if name in required[other]))


def _is_installed(properties: UnitProperties) -> bool:
    return bool(properties.fragment_path) and not _is_transient(properties)


def _is_transient(properties: UnitProperties) -> bool:
    return properties.fragment_path.startswith("/run/systemd/transient/")


def _belongs_to(properties: UnitProperties, parts: Collection[str]) -> bool:
    """Whether the unit triggers these parts, or is part of them, and of no other service unit."""
    served = {name for name in (*properties.triggers, *properties.part_of) if is_service(name)}
    return bool(served) and served.issubset(parts)


def list_unread(units: Collection[str]) -> set[str]:
    """Return those units that systemd has loaded without their drop-in. The others need no reload."""
    # NeedDaemonReload= does not show that: systemd 252 misses a drop-in whose directory is new.
    shown = systemd.read_units(_SUBJECT, units)
    return {unit.id for unit in shown if unit.load_state == "loaded" and not start_condition.is_loaded(unit)}


def reload_systemd() -> None:
    """Have systemd read all unit files again."""
    systemd.run_systemctl(_SUBJECT, "daemon-reload")


def group_by_owner(owners: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the units of each owner, given the owner of each unit."""
    groups: dict[str, list[str]] = {}
    for unit, owner in owners.items():
        groups.setdefault(owner, []).append(unit)
    return groups


def disable(owner: str, units: Sequence[str]) -> None:
    """Disable the units, so that their drop-ins can go.

    Links between the units stay. Without the permission, the triggers are stopped, too.
    """
    links = read_start_links(owner, units)
    enabled = [unit for unit in units if not {*links[unit].enabled_for}.issubset(units)]
    for unit in enabled:
        with suppress(ServiceError):  # require_no_starter names what is left
            systemd.run_systemctl(owner, "disable", "--", unit)
    if not start_condition.is_granted(owner):
        systemd.queue_stops(owner, [unit for unit in units if is_trigger(unit) and links[unit].is_active])
    if enabled:
        # Otherwise a loss of power could bring a link back without the drop-in.
        for directory in start_condition.UNIT_DIRECTORY.glob("*.*.*/"):
            sync_directory(directory)


def require_no_starter(owner: str, units: Sequence[str]) -> None:
    """Raise :class:`ServiceError` if systemd would start any of the units without their drop-ins."""
    if start_condition.is_mount_owner(owner):  # hacore cannot disable a line of fstab, and `status` has warned of it
        return
    links = read_start_links(owner, units)
    unguarded = {name: replace(link, has_start_condition=False) for name, link in links.items()}
    if found := find_starters(units, unguarded).found:
        paths = shlex.join(str(start_condition.locate(unit)) for unit in units)
        raise ServiceError(
            f"it keeps its start condition on this node, because {'; '.join(found)}",
            owner,
            advice=f"end that, or to let it start here, run `rm {paths}; systemctl daemon-reload`",
        )


def remove_all() -> list[ServiceError]:
    """Disable all units that have a drop-in, and delete these, before hacore is removed.

    Returns why any drop-ins were kept. The unit is disabled on its own node, too, because the service may leave that.
    """
    start_condition.SUSPENSION.touch()
    groups = group_by_owner(start_condition.read_owners())
    for owner, units in groups.items():  # all of them first, because one member of a group may start another
        with suppress(ServiceError):  # the search below names what is left
            disable(owner, units)
    problems = {}
    for owner, units in groups.items():
        try:
            require_no_starter(owner, units)
        except ServiceError as problem:
            problems[owner] = problem
            continue
        for unit in units:
            start_condition.delete(unit)
    if groups:
        reload_systemd()
    for owner in start_condition.list_granted().difference(problems):
        start_condition.revoke(owner)
    return [*problems.values()]
