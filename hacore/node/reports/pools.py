"""Reads this node's host id, and its pools without multihost: see :mod:`hacore.core.documents.pool_protection`."""

from __future__ import annotations

import shutil
from contextlib import suppress

from hacore.core.documents.findings_report import PoolReport
from hacore.core.documents.hold_names import PoolName
from hacore.core.operations.driver import ServiceError
from hacore.services.holds.zfs_pool import ZfsPool, list_imported_pools, read_host_id


def read_pool_report(*, shares_machine: bool) -> PoolReport:
    """Return the node's report as it is now. The nodes of one machine need no host ids. Raises OSError."""
    lacking = []
    for pool in list_imported_pools():
        with suppress(ServiceError):  # the monitor reports a pool that does not answer
            if ZfsPool(pool).lacks_multihost(str(PoolName(pool))):
                lacking.append(pool)
    host_id = read_host_id()
    is_relevant = bool(host_id or shutil.which("zpool")) and not shares_machine
    return PoolReport(host_id if is_relevant else None, tuple(lacking))
