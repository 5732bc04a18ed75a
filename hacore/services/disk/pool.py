"""The layer that imports a pool of ZFS, and mounts its datasets."""

from __future__ import annotations

import shlex
from pathlib import Path

from hacore.core.operations.driver import ServiceError
from hacore.linux.procfs import Mount
from hacore.services.disk.layer import MIN_COMMAND_S, Layer, find_users
from hacore.services.holds.zfs_datasets import unlock_datasets
from hacore.services.holds.zfs_pool import ZfsPool


class PoolImport(Layer):
    """The pool with this name, and with this ``guid`` if there is one."""

    hold: ZfsPool

    def __init__(self, sid: str, home: Path, name: str, guid: str) -> None:
        super().__init__(sid, home, ZfsPool(name, guid))

    def is_active(self) -> bool:
        return bool(self.hold.read_state())

    def find_fault(self, timeout_s: float) -> str:
        """Ask ZFS for its verdict. With ``multihost``, that rests on a write per second."""
        state = self.hold.read_state()
        if not state:
            return f"the pool {self.hold.pool} is not imported"
        if state not in {"ONLINE", "DEGRADED"}:
            return f"the pool {self.hold.pool} is {state}"
        return self.hold.find_fault(self.sid, self.home)

    def start(self, timeout_s: float) -> None:
        if not self.is_active():
            # A node that has crashed has not exported the pool. In spite of -f, multihost refuses one that is in use.
            self.run(("zpool", "import", "-f", "-o", "cachefile=none", self.hold.find_guid(self.sid)), timeout_s)
        for dataset in self.hold.list_unmounted(self.sid):
            self.run(("zfs", "mount", dataset), timeout_s)
        unlock_datasets(self.sid, self.hold.pool, timeout_s)
        if fault := self.find_fault(timeout_s):
            raise ServiceError(fault, self.sid, advice=f"see `zpool status {shlex.quote(self.hold.pool)}`")
        # udev names the volumes after the import has returned. LIO would skip a LUN whose name is still missing.
        if self.run(("zfs", "list", "-H", "-r", "-t", "volume", self.hold.pool), timeout_s):
            self.run(("zvol_wait",), timeout_s)

    def stop(self, timeout_s: float) -> None:
        if self.is_active():
            self._list_mounts()  # raises for a pool of the system, whose users must never be ended
            self.repeat(lambda: self._export(timeout_s), timeout_s, lambda: find_users(self.hold.has_mount))

    def _export(self, timeout_s: float) -> None:
        self.hold.require_releasable(self.sid)
        command = ("zpool", "export", self.hold.pool)
        try:
            self.run(command, max(timeout_s, MIN_COMMAND_S))
        except ServiceError:
            # The export has ended the shares, but it knows neither bind mounts nor those below a dataset.
            self.unmount(self._list_mounts(), timeout_s)
            if self.is_active():
                self.run(command, max(timeout_s, MIN_COMMAND_S))

    def _list_mounts(self) -> list[Mount]:
        return self.list_mounts(self.hold.has_mount)
