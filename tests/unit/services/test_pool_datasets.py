"""The datasets and the protection of a pool, with stand-ins for ZFS. tests/system/vm/test_pools.py has the real one."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from hacore.core.documents.findings_report import PoolReport
from hacore.core.documents.needed_mounts import NeededMounts
from hacore.core.documents.pool_protection import explain_unprotected
from hacore.core.operations.driver import MissingDeviceError, Part, ServiceError
from hacore.node.reports.pools import read_pool_report
from hacore.services import data_mounts
from hacore.services.disk import DiskDriver, layer
from hacore.services.holds import find_held, zfs_pool
from hacore.services.holds.hold import Identity
from hacore.services.local_host import open_service
from tests.support import zfs_stand_in
from tests.support.service_handle import fails, open_local

PART = Part("disk:tank", {"disk": "zfs:tank"})
NEW = NeededMounts(needs_all=True)
STORED = NeededMounts()


class Pool:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.key = path / "key"
        self.encrypted = {"keystatus": "unavailable", "keylocation": f"file://{self.key}"}

    def start(self, multihost: str = "on", **datasets: dict[str, str]) -> list[str]:
        """Create the pool with these datasets, and start it. Return those that are mounted, in that order."""
        named = {"tank/" + name.replace("_", "/"): properties for name, properties in datasets.items()}
        complete = {name: {"mountpoint": f"/{name}", **properties} for name, properties in named.items()}
        file = self.path / "pool.json"
        file.write_text(json.dumps({"multihost": multihost, "datasets": complete, "mounted": []}))
        DiskDriver(self.path, "alpha").start(PART.sid, PART.config)
        return list(json.loads(file.read_text())["mounted"])


@pytest.fixture
def pool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Pool:
    for program in ("zfs", "zpool"):
        (tmp_path / program).write_text(f'#!/bin/sh\nexec {sys.executable} -IS {zfs_stand_in.__file__} {tmp_path} "$@"')
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(zfs_pool, "STATISTICS", tmp_path / "kstat")
    monkeypatch.setattr(zfs_pool, "HOST_ID_FILE", tmp_path / "hostid")
    monkeypatch.setattr(zfs_pool, "HOST_ID_PARAMETER", tmp_path / "spl_hostid")
    monkeypatch.setattr(zfs_pool.ZfsPool, "find_guid", lambda *_: "1")
    return Pool(tmp_path)


@pytest.mark.parametrize(
    "state", [{"inconsistent": "1", "receive_resume_token": "1-a"}, {"redacted": "1"}, {"zoned": "on"}]
)
def test_start_leaves_out_what_the_import_leaves_out(pool: Pool, state: dict[str, str]) -> None:
    updated = {"receive_resume_token": "1-b"}
    assert pool.start(copy=state, secret=state | pool.encrypted, updated=updated) == ["tank/updated"]
    data_mounts.require_pools(PART, NEW)


def test_start_loads_a_key_from_its_file_and_hides_no_dataset(pool: Pool) -> None:
    pool.key.touch()
    assert pool.start(data=pool.encrypted, data_plain={}) == ["tank/data", "tank/data/plain"]
    data_mounts.require_pools(PART, NEW)
    seen = data_mounts.MountSearch(open_service(PART.sid, PART.config, pool.path, "alpha")).find()
    assert seen == NeededMounts(datasets=frozenset(["tank/data"]), pools=frozenset(["tank"]))


@pytest.mark.parametrize("location", [{}, {"keylocation": "prompt"}])
def test_dataset_without_its_key_fails_only_a_service_that_needs_it(pool: Pool, location: dict[str, str]) -> None:
    assert pool.start(backup=pool.encrypted | {"canmount": "noauto"}, data=pool.encrypted | location) == []
    data_mounts.require_pools(PART, STORED)
    data_mounts.require_pools(PART, NeededMounts(datasets=frozenset(["tank/backup", "tank/destroyed"])))
    for needed in (NEW, NeededMounts(datasets=frozenset(["tank/data"]))):
        with pytest.raises(ServiceError, match="the encrypted dataset tank/data is not mounted"):
            data_mounts.require_pools(PART, needed)


def test_pool_without_multihost_fails_only_the_first_start_of_a_new_service(pool: Pool) -> None:
    pool.start(multihost="off")
    with pytest.raises(ServiceError, match="zpool set multihost=on tank"):
        data_mounts.require_pools(PART, NEW)
    data_mounts.require_pools(PART, STORED)
    data_mounts.require_pools(PART, NEW.join(NeededMounts(pools=frozenset(["tank"]))))
    assert read_pool_report(shares_machine=False) == PoolReport(0, ("tank",))


def test_parameter_of_the_module_overrides_the_host_id(pool: Pool) -> None:
    (pool.path / "hostid").write_bytes((7).to_bytes(4, sys.byteorder))
    (pool.path / "spl_hostid").write_text("0\n")
    assert zfs_pool.read_host_id() == 7
    (pool.path / "spl_hostid").write_text("9\n")
    assert zfs_pool.read_host_id() == 9


@pytest.mark.parametrize(
    ("reports", "text"),
    [
        ([PoolReport(1), PoolReport(2), PoolReport(2)], "b and c have the same host id"),
        ([PoolReport(1), PoolReport(2), PoolReport(0)], "ZFS has no host id on c"),
        ([PoolReport(1, ("tank",)), PoolReport(2), PoolReport(3)], "the pool tank has multihost=off"),
        ([PoolReport(1, ("rpool",)), PoolReport(), PoolReport()], ""),
    ],
)
def test_reports_of_all_nodes_count(reports: list[PoolReport], text: str) -> None:
    reason = explain_unprotected("tank", "a", dict(zip("abc", reports, strict=True)))
    assert (reason.text if reason else "") == text


def test_pool_is_held_until_it_is_exported(pool: Pool) -> None:
    service = open_local(pool.path, PART.sid, PART.config)
    pool.start()
    assert service("probe_copy")
    assert list(find_held(["pool:tank", "pool:other"])) == ["pool:tank"]
    service.stop(0)
    assert zfs_pool.list_imported_pools() == []


def test_pool_is_identified_by_its_guid(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    hold = zfs_pool.ZfsPool("tank")
    assert hold.identify(PART.sid, pool.path) == {Identity("POOL_GUID=1", "1")}  # by the labels of its disks
    pool.start()
    (zfs_pool.STATISTICS / "tank/guid").write_text("2\n")
    assert hold.identify(PART.sid, pool.path) == {Identity("POOL_GUID=2", "2")}
    monkeypatch.setattr(zfs_pool.ZfsPool, "find_guid", Mock(side_effect=MissingDeviceError("no disk")))
    assert zfs_pool.ZfsPool("other").identify(PART.sid, pool.path) == set()


def test_suspended_pool_is_a_failure_and_cannot_be_stopped(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(layer, "KILL_WAIT_S", 0.0)
    service = open_local(pool.path, PART.sid, PART.config)
    pool.start()
    (zfs_pool.STATISTICS / "tank/state").write_text("SUSPENDED")
    with fails("is SUSPENDED"):
        service.probe()
    with fails("cannot export the suspended pool"):
        service("stop", 0)


def test_import_keeps_the_pool_out_of_the_cache_file(pool: Pool) -> None:
    """ZFS imports the pools of that file at each boot."""
    pool.start()
    assert "cachefile=none" in json.loads((pool.path / "pool.json").read_text())["import_options"]
