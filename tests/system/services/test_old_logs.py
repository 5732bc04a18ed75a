"""Removed services leave a limited number of files, and no evidence is deleted."""

import os

import pytest

from hacore.core.operations.driver import Config, Part
from hacore.linux.file_locks import try_lock
from hacore.services import old_logs
from hacore.services.local_host import LocalHost
from hacore.services.service_processes import service_file
from tests.support.service_handle import open_local
from tests.system.services.proc_services import (
    SID,
    SLEEP,
    ProcService,
)

CONFIG = {"command": SLEEP}
NEWEST = "proc:newest"


@pytest.fixture
def host(service: ProcService, monkeypatch: pytest.MonkeyPatch) -> LocalHost:
    """A node on which SID has run, and later NEWEST, whose log alone is kept after its removal."""
    monkeypatch.setattr(old_logs, "KEPT_SERVICES", 1)
    for sid in (SID, NEWEST):
        open_local(service.home, sid, CONFIG).start().stop(5)
    os.utime(service_file(service.home, NEWEST, ".log"), (2**32, 2**32))
    return LocalHost(service.home, "node1")


def test_only_the_newest_removed_services_keep_files(host: LocalHost) -> None:
    service_file(host.home, SID, ".log.1").touch()
    old_logs.delete_old_logs(host, {})
    assert {path.name for path in (host.home / "services").iterdir()} == {"proc%3Anewest.lock", "proc%3Anewest.log"}


@pytest.mark.parametrize("reason", ["configured", "member", "record", "member's record", "runs", "start"])
def test_files_are_kept_while_the_service_is_configured_or_may_run(
    host: LocalHost, service: ProcService, reason: str
) -> None:
    configs: dict[str, Config] = {}
    with service_file(host.home, SID, ".lock").open("r+") as lock:
        match reason:
            case "configured":
                configs[SID] = CONFIG
            case "member":
                configs["group:shop"] = {"members": [SID], "web": CONFIG}
            case "record":
                host.started.write(SID, CONFIG)
            case "member's record":
                host.started.write_part(Part(SID, CONFIG))
            case "runs":
                service.start()
                host.started.remove(SID)
            case _:
                try_lock(lock.fileno())
        old_logs.delete_old_logs(host, configs)
    assert all(service_file(host.home, SID, suffix).exists() for suffix in (".lock", ".log"))
