"""The mounts that units pull in, as with ``RequiresMountsFor=``. systemd leaves them mounted after the units' stop."""

from __future__ import annotations

from collections.abc import Collection

from hacore.core.documents.hold_names import MountName
from hacore.core.evidence.units import MACHINE_TARGET
from hacore.linux.shared_storage import MEMORY_FILESYSTEMS
from hacore.services import systemd
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.systemd import UnitProperties


def list_pulled_in_mounts(sid: str, units: Collection[str]) -> dict[str, str]:
    """Return the mount units that may be shared, and that are mounted only for ``units``, by their names as holds.

    Raises :class:`ServiceError`.
    """
    pulled_in = {name for unit in systemd.read_units(sid, units) for name in unit.dependencies}
    names = sorted(name for name in pulled_in.difference(units) if name.endswith(".mount"))
    return {str(MountName(mount.where)): mount.id for mount in _read_mounts(sid, names)}


def list_exclusive_mounts(sid: str, points: Collection[str]) -> list[str]:
    """Return the units for these mount points, except for network file systems, which any node may need."""
    names = [systemd.name_mount_unit(point) for point in points]
    return [mount.id for mount in _read_mounts(sid, names) if mount.type not in NETWORK_FILESYSTEMS]


def _read_mounts(sid: str, names: Collection[str]) -> list[UnitProperties]:
    """Return the mounts that need a declaration."""
    return [mount for mount in systemd.read_units(sid, names) if _needs_declaration(mount)]


def _needs_declaration(mount: UnitProperties) -> bool:
    if not mount.fragment_path:  # systemd only observes such a mount
        return False
    is_from_boot = any(map(MACHINE_TARGET.match, (*mount.wanted_by, *mount.required_by)))
    is_automatic_share = bool(mount.triggered_by) and not mount.what.startswith("/dev/")
    is_harmless = mount.type in MEMORY_FILESYSTEMS or "ro" in mount.options.split(",")
    return not (is_from_boot or is_automatic_share or is_harmless)
