"""Deletes the logs of removed services, with their other files that are no evidence of anything.

The newest logs are kept, because an operator may have removed a service for a failure that is still unexplained.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from urllib.parse import unquote

from hacore.core.operations.driver import Config, Part, ServiceError
from hacore.linux.file_access import open_lock_file
from hacore.linux.file_locks import try_lock
from hacore.services.local_host import LocalHost
from hacore.services.service_processes import ServiceProcesses

KEPT_SERVICES = 20
INTERVAL_S = 30.0
_SUFFIXES = (".log", ".log.1", ".units", ".data", ".lock")


def delete_old_logs(host: LocalHost, configs: Mapping[str, Config]) -> None:
    """Delete the files of the services that ``configs`` lacks, except for the KEPT_SERVICES that wrote last."""
    known = {*configs}
    for service in configs.items():
        with suppress(ServiceError):  # the members of an invalid group have their records while they may run
            known.update(part.sid for part in host.list_parts(*service))
    written_s: dict[str, float] = {}
    for suffix in _SUFFIXES:
        for path in host.home.glob(f"services/*{suffix}"):
            if (sid := unquote(path.name.removesuffix(suffix))) not in known:
                written_s[sid] = max(written_s.get(sid, 0.0), path.lstat().st_mtime)
    for sid in sorted(written_s, key=written_s.__getitem__)[:-KEPT_SERVICES]:
        with suppress(OSError):  # one file must not keep all others
            _delete_if_ended(host, sid)


def _delete_if_ended(host: LocalHost, sid: str) -> None:
    if host.started.has(sid) or host.started.is_part_started(Part(sid, {})):
        return
    processes = ServiceProcesses(host.home, sid)
    # The service may just have been added again. A starter that has opened the lock file meanwhile fails, and retries.
    with os.fdopen(open_lock_file(processes.file(".lock"))) as lock:
        if try_lock(lock.fileno()) and processes.find_remaining() is None:
            for suffix in _SUFFIXES:
                processes.file(suffix).unlink(missing_ok=True)
