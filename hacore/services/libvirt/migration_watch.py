"""Decides when a live migration is given up. The driver can abort one safely at any moment."""

from __future__ import annotations

import re
from contextlib import suppress

from hacore.core.operations.driver import ServiceError
from hacore.linux.clock import now_s
from hacore.services.execution import is_move_cancelled
from hacore.services.libvirt.guest import LibvirtGuest

QUERIES_PER_STALL = 8


class MigrationWatch:
    """Ends the wait for a migration that is cancelled, or that copies no data for ``stall_timeout_s``."""

    def __init__(self, guest: LibvirtGuest) -> None:
        self._guest = guest
        self._limit_s = guest.get_timeout_s("stall_timeout_s")
        self._progress_s = self._queried_s = now_s()
        self._copied_bytes = 0
        self._prepared_s = now_s() + guest.get_timeout_s("start_timeout_s")
        """Until when the copy need not have begun, because the target starts its QEMU."""
        self.has_interrupted = False
        """Whether the guest was seen paused, or may hang."""

    def check(self) -> None:
        """Raise :class:`ServiceError` if the migration must be aborted."""
        self._check_status()
        if now_s() - self._queried_s < self._limit_s / QUERIES_PER_STALL:
            return
        copied_bytes, self._queried_s = self._read_copied_bytes(), now_s()
        if copied_bytes not in {0, self._copied_bytes}:
            self._copied_bytes, self._progress_s = copied_bytes, now_s()
        elif now_s() - self._progress_s >= self._limit_s and (self._copied_bytes or now_s() >= self._prepared_s):
            self.has_interrupted = True
            remedy = "check the guest's storage, and the network between the nodes"
            problem = f"its migration has made no progress for {self._limit_s:g} s"
            raise ServiceError(str(problem), self._guest.sid, advice=remedy)

    def _check_status(self) -> None:
        status = self._guest.read_status()
        self.has_interrupted |= status.state == "paused"
        if status.job:  # libvirt cannot abort a job that it has not begun yet
            refuse_if_cancelled(self._guest.sid)

    def _read_copied_bytes(self) -> int:
        """Return how much libvirt has sent; 0 if that is unknown, as while QEMU waits for its disk."""
        guest = self._guest
        with suppress(ServiceError):
            statistics = guest.call_virsh("domjobinfo", guest.name, "--rawstats", watch=self._check_status)
            return sum(map(int, re.findall(r"(?m)^data_processed\W+(\d+)", statistics)))
        return 0


def refuse_if_cancelled(sid: str) -> None:
    if is_move_cancelled():
        raise ServiceError("its migration was cancelled", sid)
