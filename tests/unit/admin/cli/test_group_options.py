"""hacore add --ip and --disk, and the settings of timers. The tests of the guides run the resulting groups."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.needs import needs
from tests.support.processes import run_command
from tests.unit.admin.cli.fake_cluster import FakeCluster

IP = "--ip 127.0.0.50/8"


@pytest.fixture(autouse=True)
def without_agents(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))


def add(cluster: FakeCluster, words: str) -> str:
    return cluster.run_ok(f"add {words} --node node1")


def make_disk(path: Path, program: str) -> Path:
    path.write_bytes(bytes(2**20))
    run_command(program, path)
    return path


@needs("/sbin/mkfs.ext2", "/sbin/blkid")
def test_service_becomes_the_last_member_with_its_own_settings(cluster: FakeCluster, tmp_path: Path) -> None:
    disk = make_disk(tmp_path / "pci-0:1", "/sbin/mkfs.ext2")
    own = "--command db --stop-timeout 5 --secret environment.KEY=/key --health-command ping --max-restart 3"
    output = add(cluster, f"proc:db {IP} --disk {disk}:/srv/db/ {own} --set db-disk.parameters.options=noatime")
    assert output == "group:db has the members ocf:db-ip, ocf:db-disk, proc:db.\nAdded group:db on node1.\n"
    group = cluster.resources["group:db"]
    assert (group["max_restart"], group["member_health"]) == (3, {"db": {"command": "ping"}})
    assert group["config"] == {
        "members": ["ocf:db-ip", "ocf:db-disk", "proc:db"],
        "db-ip": {
            "agent": "heartbeat:IPaddr2",
            "parameters": {"ip": "127.0.0.50", "cidr_netmask": 8, "nic": "lo"},
            "require_link": "lo",
        },
        "db-disk": {
            "agent": "heartbeat:Filesystem",
            "parameters": {"device": str(disk), "directory": "/srv/db", "fstype": "ext2", "options": "noatime"},
            "check_level": 20,
        },
        "db": {"command": "db", "stop_timeout_s": 5, "environment": {"KEY": {"file": "/key"}}},
    }


@needs("/sbin/mkswap", "/sbin/blkid")
def test_disk_with_other_content_is_refused(cluster: FakeCluster, tmp_path: Path) -> None:
    disk = make_disk(tmp_path / "disk", "/sbin/mkswap")
    assert "finds no file system" in cluster.run_refused(f"add unit:a --disk {disk}:/srv")


@pytest.mark.parametrize(
    ("words", "members"),
    [
        (f"group:a {IP} --ip 2001:db8::5/64 --set a-ip2.parameters.nic=eth7", "ocf:a-ip ocf:a-ip2"),
        (f"unit:a.service {IP}", "ocf:a-ip unit:a"),
        (f"unit:a.timer {IP} --set job=b.service", "ocf:a-ip unit:a.timer"),
        (
            "group:a --members drbd:r,unit:b --disk /dev/drbd0:/srv --set a-disk.parameters.fstype=xfs",
            "drbd:r ocf:a-disk unit:b",
        ),
    ],
)
def test_order_of_members(cluster: FakeCluster, words: str, members: str) -> None:
    add(cluster, words)
    assert cluster.resources["group:a"]["config"]["members"] == members.split()


def test_address_and_disk_are_compared_with_this_machine(cluster: FakeCluster) -> None:
    assert "is an address of this machine" in cluster.run_refused("add unit:a --ip 127.0.0.1/8")
    assert "--set a-ip.parameters.nic=INTERFACE" in cluster.run_refused("add unit:a --ip 203.0.113.50/24")
    assert "--set a-disk.parameters.fstype=TYPE" in cluster.run_refused("add unit:a --disk /dev/missing:/srv")


@pytest.mark.parametrize("other", ["unit:job", "unit:job.timer", "unit:b.timer --set job=job.service"])
def test_job_of_a_timer_is_used_exclusively(cluster: FakeCluster, other: str) -> None:
    add(cluster, "group:a --members unit:a.timer")
    cluster.run_ok("set group:a --set a.timer.job=job.service")
    assert "group:a manages job.service already" in cluster.run_refused(f"add {other}")
