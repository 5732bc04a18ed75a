"""A pool that ZFS does not protect is refused for a new service, and is a warning for a stored one."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.findings_report import (
    POOLS,
)
from hacore.services.holds import zfs_pool
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import FakeCluster


@pytest.mark.parametrize(
    "words",
    [
        "disk:a --disk zfs:tank",
        "proc:a --command db --disk zfs:tank:12",
        "proc:a --command db --holds pool:tank",
        "ocf:a --set agent=heartbeat:ZFS --set parameters.pool=tank",
    ],
)
def test_add_refuses_a_pool_if_two_standbys_have_one_host_id(cluster: FakeCluster, words: str) -> None:
    cluster.mark_updated()
    for node in ("node2", "node3"):
        cluster.write(**report_fact(node, POOLS, {"host_id": 7}))
    assert "node2 and node3 have the same host id" in cluster.run_refused(f"add {words} --node node1")


def test_add_refuses_an_imported_pool_without_multihost(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.mark_updated()
    (tmp_path / "tank").mkdir()
    (tmp_path / "tank/state").write_text("ONLINE")
    (tmp_path / "zpool").write_text("#!/bin/sh\necho off")
    (tmp_path / "zpool").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(zfs_pool, "STATISTICS", tmp_path)
    assert "zpool set multihost=on tank" in cluster.run_refused("add disk:a --disk zfs:tank")


def test_stored_pool_has_a_warning_and_can_be_changed(cluster: FakeCluster) -> None:
    cluster.mark_updated()
    cluster.put(RESOURCES, {"disk:a": {"node": "node2", "config": {"disk": "zfs:tank"}}})
    cluster.settle()
    cluster.write(**report_fact("node2", POOLS, {"host_id": 7, "without_multihost": ["tank"]}))
    assert "multihost=off" in cluster.list_warnings("pool_unprotected")["disk:a"]
    cluster.run_ok("set disk:a --set start_timeout=99")
