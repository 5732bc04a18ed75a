"""Holds of the kind ``pool``: an imported pool of OpenZFS, with all its mounts."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from hacore.core.documents.hold_names import PoolName
from hacore.core.operations.driver import MissingDeviceError, NotProvisionedError, ServiceError, Starters
from hacore.linux import procfs
from hacore.linux.clock import boot_id
from hacore.linux.file_access import read_attribute, replace_private
from hacore.linux.procfs import Mount
from hacore.services.block_devices import ANSWER_TIMEOUT_S, list_all_mounts
from hacore.services.execution.helper_process import run
from hacore.services.holds.hold import Hold, Identity
from hacore.services.holds.zfs_datasets import list_datasets
from hacore.services.service_processes import read_record

STATISTICS = Path("/proc/spl/kstat/zfs")
"""It has a directory per imported pool, whose files answer even while the pool is suspended."""
CACHE_FILE = Path("/etc/zfs/zpool.cache")
HOST_ID_FILE = Path("/etc/hostid")
HOST_ID_PARAMETER = Path("/sys/module/spl/parameters/spl_hostid")
UNIT_DIRECTORY = Path("/etc/systemd/system")
SCAN_UNIT = "zfs-import-scan.service"


def name_use(pool: str) -> str:
    """Return the pool as an exclusive use."""
    return f"the pool {pool}"


def name_pool_of(mount: Mount) -> str:
    """Return the hold to which the mount belongs; "" if it is no dataset or snapshot of ZFS."""
    pool = mount.source.replace("@", "/").partition("/")[0]
    return str(PoolName(pool)) if mount.filesystem == "zfs" else ""


def list_imported_pools() -> list[str]:
    return sorted(file.parent.name for file in STATISTICS.glob("*/state"))


def read_host_id() -> int:
    """Return the id by which ZFS identifies this machine; 0 if it has none. `hostid` would make one up."""
    if overriding := int(read_attribute(HOST_ID_PARAMETER) or "0"):
        return overriding
    with suppress(FileNotFoundError):
        return int.from_bytes(HOST_ID_FILE.read_bytes()[:4], sys.byteorder)
    return 0


class ZfsPool(Hold):
    """The pool with this name. If there is a ``guid``, other pools of that name do not count."""

    def __init__(self, pool: str, guid: str = "") -> None:
        self.pool = pool
        self._guid = guid
        self.name = str(PoolName(pool))

    def identify(self, sid: str, _home: Path, /) -> set[Identity]:
        try:
            guid = self._guid or self._read_statistic("guid") or self.find_guid(sid)
        except MissingDeviceError:
            return set()
        return {Identity(f"POOL_GUID={guid}", guid)}

    def read_state(self) -> str:
        """Return the pool's health, such as ONLINE or SUSPENDED; "" if it is not imported here."""
        if self._guid and self._read_statistic("guid") not in {"", self._guid}:
            return ""
        return self._read_statistic("state")

    def has_mount(self, mount: Mount) -> bool:
        return name_pool_of(mount) == self.name

    def observe(self, _sid: str, /) -> str:
        if not self.read_state():
            return ""
        for mount, place in list_all_mounts():
            if self.has_mount(mount):
                return f"{mount.source} is mounted on {place}"
        return f"the pool {self.pool} is imported"

    def find_fault(self, sid: str, home: Path, /) -> str:
        """Return which dataset was mounted since this import, should still be, and is not.

        A failed export leaves the pool imported with some of its mounts gone. Datasets that were never seen mounted do
        not count, because `zfs receive` and `zfs create` make such ones.
        """
        mounted = self._list_mounted()
        path = home / f"pool-{self.pool}.mounts"
        # The header of each table of statistics has the time of its creation.
        current_import = [boot_id(), *self._read_statistic("iostats").split()[5:6]]
        expected = None
        with suppress(OSError):  # it is replaced below
            record = read_record(path, tuple[list[str], set[str]])
            expected = record[1] if record and record[0] == current_import else None
        if expected and (lost := expected - mounted) and (missing := lost.intersection(self.list_unmounted(sid))):
            return f"the dataset {min(missing)} is no longer mounted"
        if expected is None or not expected <= mounted:
            with suppress(OSError):  # the next monitor tries again
                replace_private(path, msgspec.json.encode((current_import, mounted)))
        return ""

    def list_unmounted(self, sid: str) -> list[str]:
        """Return the datasets that an import would mount, and that are not mounted; parents first."""
        datasets = list_datasets(sid, self.pool)
        return [dataset.name for dataset in datasets if dataset.is_missing and not dataset.is_locked]

    def check_prerequisites(self, sid: str, _home: Path, /) -> None:
        if not self.read_state():
            self.find_guid(sid)

    def find_guid(self, sid: str) -> str:
        """Return the GUID in the labels of the pool's disks. Raises :class:`NotProvisionedError` for none or two."""
        if not (shutil.which("zpool") and _has_module(sid)):
            advice = "install zfsutils-linux and zfs-dkms, and see `modprobe zfs`"
            raise NotProvisionedError("ZFS is missing, or has no module for this kernel", sid, advice=advice)
        # `zpool import` would list the pools, too, but it opens each one, even while another node writes to it.
        options = ("--cache-file", os.devnull, "--output", "export", "--match-token", f"LABEL={self.pool}")
        labels = run(sid, ("/sbin/blkid", *options), ANSWER_TIMEOUT_S).output.split("\n\n")
        disks = [dict(line.partition("=")[::2] for line in label.splitlines()) for label in labels]
        guids = {disk["UUID"] for disk in disks if disk.get("TYPE") == "zfs_member" and "UUID" in disk}
        if self._guid:
            guids &= {self._guid}
        if not guids:
            text = f"this node does not see the pool {self.pool}"
            raise MissingDeviceError(text, sid, advice="connect its disks, and see `zpool import`")
        if len(guids) > 1:
            text = f"several pools are named {self.pool}: {', '.join(sorted(guids))}"
            raise NotProvisionedError(text, sid, advice=f"name one as the disk zfs:{self.pool}:GUID")
        return guids.pop()

    def require_releasable(self, sid: str, /) -> None:
        if self.read_state() == "SUSPENDED":
            text = f"ZFS cannot export the suspended pool {self.pool}, which has lost its disks"
            command = f"zpool clear {shlex.quote(self.pool)}"
            advice = f"reconnect them and run `{command}`; to fail over, run `hacore node fence NODE`"
            raise ServiceError(text, sid, advice=advice)

    def lacks_multihost(self, sid: str) -> bool:
        """Whether the pool is imported here without ``multihost``. Elsewhere that cannot be read."""
        if self.read_state() not in {"ONLINE", "DEGRADED"}:
            return False
        result = run(sid, ("zpool", "get", "-H", "-o", "value", "multihost", self.pool), ANSWER_TIMEOUT_S)
        return result.require_success("zpool get", sid).strip() != "on"

    def check_starters(self, sid: str, /) -> Starters:
        searches = []
        if self.pool in _list_cached_pools(sid):
            advice = f"on each node that has it in that file, run `zpool set cachefile=none {shlex.quote(self.pool)}`"
            searches.append(Starters((f"{CACHE_FILE} imports the pool {self.pool} at boot",), advice=(advice,)))
        if any(UNIT_DIRECTORY.glob(f"*.wants/{SCAN_UNIT}")):
            commands = (f"systemctl disable {SCAN_UNIT}",)
            searches.append(Starters((f"{SCAN_UNIT} imports the pool {self.pool} at boot",), commands=commands))
        return Starters.join(searches)

    def _list_mounted(self) -> set[str]:
        mounts = filter(self.has_mount, procfs.read_own_mounts())
        return {mount.source for mount in mounts if "@" not in mount.source}  # snapshots come and go

    def _read_statistic(self, name: str) -> str:
        return procfs.read_text(STATISTICS / self.pool / name).strip()


def _has_module(sid: str) -> bool:
    """Whether the module is loaded, or an import could load it."""
    return STATISTICS.exists() or run(sid, ("modprobe", "--dry-run", "zfs"), ANSWER_TIMEOUT_S).code == 0


def _list_cached_pools(sid: str) -> Collection[str]:
    if not (CACHE_FILE.exists() and CACHE_FILE.stat().st_size and shutil.which("zdb")):
        return ()
    listing = run(sid, ("zdb", "-C", "-U", str(CACHE_FILE)), ANSWER_TIMEOUT_S).require_success("zdb -C", sid)
    return [line.removesuffix(":") for line in listing.splitlines() if not line.startswith(" ")]
