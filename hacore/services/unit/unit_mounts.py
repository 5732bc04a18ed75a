"""The mounts that units pull in, as with ``RequiresMountsFor=``. systemd leaves them mounted after the units' stop."""

from __future__ import annotations

from collections.abc import Collection

from hacore.core.evidence.units import MACHINE_TARGET
from hacore.linux.shared_storage import MEMORY_FILESYSTEMS
from hacore.services import systemctl
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.systemctl import UnitProperties
from hacore.services.unit.unit_reader import split_names

_DEPENDENCIES = ("Requires", "Wants", "BindsTo")
_PROPERTIES = ("Id", "Where", "What", "Type", "Options", "FragmentPath", "WantedBy", "RequiredBy", "TriggeredBy")


def list_pulled_in_mounts(sid: str, units: Collection[str]) -> dict[str, str]:
    """Return the mount units that may be shared, and that are mounted only for ``units``, by their names as holds.

    Raises :class:`ServiceError`.
    """
    pulled_in = {name for unit in systemctl.show(sid, units, _DEPENDENCIES) for name in split_names(unit, *unit)}
    names = sorted(name for name in pulled_in.difference(units) if name.endswith(".mount"))
    return {f"mount:{mount['Where']}": mount["Id"] for mount in _show_mounts(sid, names)}


def list_exclusive_mounts(sid: str, points: Collection[str]) -> list[str]:
    """Return the units for these mount points, except for network file systems, which any node may need."""
    return [mount["Id"] for mount in _show_mounts(sid, points) if mount["Type"] not in NETWORK_FILESYSTEMS]


def _show_mounts(sid: str, names: Collection[str]) -> list[UnitProperties]:
    """Return the mounts that need a declaration. systemctl takes a mount point for the name of its unit."""
    return [mount for mount in systemctl.show(sid, names, _PROPERTIES) if _needs_declaration(mount)]


def _needs_declaration(mount: UnitProperties) -> bool:
    if not mount["FragmentPath"]:  # systemd only observes such a mount
        return False
    is_from_boot = any(map(MACHINE_TARGET.match, split_names(mount, "WantedBy", "RequiredBy")))
    is_automatic_share = bool(mount["TriggeredBy"]) and not mount["What"].startswith("/dev/")
    is_harmless = mount["Type"] in MEMORY_FILESYSTEMS or "ro" in mount["Options"].split(",")
    return not (is_from_boot or is_automatic_share or is_harmless)
