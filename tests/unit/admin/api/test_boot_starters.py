"""A disk that the boot would mount is refused for a new service, and is a warning for a stored one."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hacore.admin.api import change_checks
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.node_reports import BOOT_STARTERS_REPORT
from hacore.core.documents.resources import resources_of
from hacore.node.reports.boot_starters import find_boot_starters
from hacore.services.holds import boot_mounts
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

AGENT = {"agent": "heartbeat:Filesystem", "parameters": {"device": "UUID=12ab", "directory": "/srv/a"}}


@pytest.fixture(autouse=True)
def fstab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the fstab of this machine, which is node1."""
    path = tmp_path / "fstab"
    path.write_text("UUID=12ab /srv/a ext4 defaults\nnas:/files /srv/files nfs defaults\n")
    monkeypatch.setattr(boot_mounts, "FSTAB", path)
    monkeypatch.setattr(change_checks.ChangeChecks, "_node", "node1")
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    return path


@pytest.mark.parametrize(
    "words",
    [
        "proc:a --command db --disk /dev/disk/by-uuid/12ab:/srv/other",
        "disk:a --disk LABEL=a:/srv/a",
        "proc:a --command db --holds mount:/srv/a",
        "ocf:a --set agent=heartbeat:Filesystem --set parameters.device=UUID=12ab --set parameters.directory=/srv/a",
    ],
)
def test_add_refuses_a_disk_in_fstab(cluster: FakeCluster, words: str) -> None:
    cluster.mark_updated()
    assert "on every node, remove the line for /srv/a" in cluster.run_refused(f"add {words}")


def test_declared_mount_of_a_file_server_may_be_in_fstab(cluster: FakeCluster) -> None:
    cluster.mark_updated()
    cluster.run_ok("add proc:a --command db --holds mount:/srv/files --dry-run")


def test_stored_service_has_a_warning_until_the_entry_is_removed(cluster: FakeCluster, fstab: Path) -> None:
    cluster.put(RESOURCES, {"ocf:a": {"node": "node2", "config": AGENT}})
    cluster.settle()

    def report() -> dict[str, str]:
        starters = find_boot_starters(cluster.directory, "node3", resources_of(cluster.snapshot()))
        cluster.put(BOOT_STARTERS_REPORT.key("node3"), dump(starters))
        return cluster.list_warnings("boot_starter")

    assert "node3 may activate the disk or server of ocf:a" in report()["ocf:a"]
    cluster.run_ok("set ocf:a --max-restart 3")
    fstab.unlink()
    assert not report()


def add_agent(name: str, agent: str, **parameters: str) -> str:
    options = [f"--set parameters.{key}={value}" for key, value in parameters.items()]
    return " ".join([f"add ocf:{name} --set agent=heartbeat:{agent}", *options])


ACTIVATION = add_agent("a", "LVM-activate", vgname="files")
MOUNT = add_agent("b", "Filesystem", device="/dev/files/b", directory="/srv/b")


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("add disk:a --disk /dev/files/a", "add proc:b --command db --disk /dev/mapper/files-b:/srv/b"),
        ("add disk:a --disk /dev/files/a", MOUNT),
        (ACTIVATION, "add disk:b --disk /dev/mapper/files-b:/srv/b"),
        ("add disk:a --disk zfs:tank", "add disk:b --disk /dev/zvol/tank/b:/srv/b"),
    ],
)
def test_add_refuses_a_volume_of_another_service(cluster: FakeCluster, first: str, second: str) -> None:
    cluster.mark_updated()
    cluster.run_ok(first)
    assert "are on the same storage; give each service its own" in cluster.run_refused(second)


def test_agent_may_mount_the_volume_of_another_agent(cluster: FakeCluster) -> None:
    cluster.run_ok(ACTIVATION)
    cluster.run_ok(MOUNT)


def test_add_of_a_service_without_storage_asks_no_disk(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A disk that hangs would delay the command by several timeouts."""
    cluster.mark_updated()
    for name in ("b", "c"):
        cluster.run_ok(f"add disk:{name} --disk LABEL={name}:/srv/{name}")
    lsblk = tmp_path / "lsblk"
    lsblk.write_text(f"#!/bin/sh\ntouch {tmp_path}/asked\n")
    lsblk.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    cluster.run_ok("add proc:a --command db")
    assert not (tmp_path / "asked").exists()


def test_stored_services_on_the_same_storage_have_a_warning(cluster: FakeCluster) -> None:
    disks = {"disk:a": "/dev/files/a", "disk:b": "/dev/mapper/files-b:/srv/b"}
    cluster.mark_updated()
    cluster.put(RESOURCES, {sid: {"node": "node2", "config": {"disk": disk}} for sid, disk in disks.items()})
    cluster.settle()
    starters = find_boot_starters(cluster.directory, "node3", resources_of(cluster.snapshot()))
    cluster.put(BOOT_STARTERS_REPORT.key("node3"), dump(starters))
    warnings = cluster.list_warnings("boot_starter")
    assert [sid for sid, warning in warnings.items() if "on the same storage" in warning] == list(disks)
    cluster.run_ok("set disk:a --max-restart 3")
