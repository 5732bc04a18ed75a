"""The keys ip and disk in commands and in the cluster file, and the settings of timers."""

from __future__ import annotations

import tomllib

import jsonschema
import pytest

from hacore.admin.api.file_keys import make_schema
from hacore.core.documents.document_keys import ADMITTED
from hacore.services.registry import list_parts
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

IP = "--ip 203.0.113.50/24"
DISK = "--disk /dev/disk/by-id/SHARED:/srv/db"
GROUP_OF_0_3 = """
[services."group:old"]
members = ["ocf:ip", "ocf:disk"]
ip.agent = "heartbeat:IPaddr2"
ip.parameters.ip = "203.0.113.60"
disk.agent = "heartbeat:Dummy"
"""


@pytest.fixture(autouse=True)
def updated_and_without_agents(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OCF_ROOT", "/nonexistent")
    cluster.mark_updated()


def add(cluster: FakeCluster, words: str) -> str:
    return cluster.run_ok(f"add {words} --node node1")


def list_part_ids(cluster: FakeCluster, sid: str) -> list[str]:
    return [part.sid for part in list_parts(sid, cluster.resources[sid]["config"])]


def export(cluster: FakeCluster, sid: str) -> dict[str, object]:
    table: dict[str, object] = tomllib.loads(cluster.run_ok("export"))["services"][sid]
    return table


def test_service_keeps_its_name_and_its_own_settings(cluster: FakeCluster) -> None:
    assert "Added proc:db on node1" in add(cluster, f"proc:db {IP} {DISK} --command db --health-command ping")
    assert export(cluster, "proc:db") == {
        "command": "db",
        "ip": "203.0.113.50/24",
        "disk": "/dev/disk/by-id/SHARED:/srv/db",
        "health": {"command": "ping"},
        "state": "started",
    }
    parts = list_parts("proc:db", cluster.resources["proc:db"]["config"])
    assert {part.sid: part.config for part in parts} == {
        "ip:203.0.113.50": {"ip": "203.0.113.50/24"},
        "disk:srv-db": {"disk": "/dev/disk/by-id/SHARED:/srv/db"},
        "proc:db": {"command": "db"},
    }
    assert "belongs to proc:db" in cluster.run_refused("stop disk:srv-db")


@pytest.mark.parametrize(
    ("words", "parts"),
    [
        (f"ip:a {IP}", "ip:a"),
        (f"ip:a {IP} --ip 2001:db8::5/64", "ip:a ip:2001-db8--5"),
        (f"unit:php8.2-fpm {IP}", "ip:203.0.113.50 unit:php8.2-fpm"),
        (f"unit:a.timer {IP} --set job=b.service", "ip:203.0.113.50 unit:a.timer"),
        (f"unit:a {IP} --ip-last", "unit:a ip:203.0.113.50"),
        (f"unit:a {IP} {DISK} --ip-last", "disk:srv-db unit:a ip:203.0.113.50"),
        (f"disk:a {DISK} --disk /dev/vg/log:/srv/db/log {IP}", "disk:a ip:203.0.113.50 disk:srv-db-log"),
        ("group:a --members drbd:r,unit:b --disk /dev/drbd0:/srv", "drbd:r disk:srv unit:b"),
        ("group:a --members unit:b,ip:c --set c.ip=203.0.113.50/24", "unit:b ip:c"),
    ],
)
def test_parts_are_in_order_and_the_export_can_be_applied(cluster: FakeCluster, words: str, parts: str) -> None:
    sid = words.partition(" ")[0]
    add(cluster, words)
    assert list_part_ids(cluster, sid) == parts.split()
    shown = [member.id for member in cluster.operator.status().services[sid].members]
    assert (shown or [sid]) == parts.split()
    exported = cluster.run_ok("export")
    jsonschema.validate(tomllib.loads(exported), make_schema())
    assert not cluster.apply(exported).changed


def test_file_has_the_keys_of_the_options(cluster: FakeCluster) -> None:
    cluster.apply('[services."unit:db"]\nip = ["203.0.113.50/24"]\ndisk = "/dev/disk/by-id/SHARED:/srv/db"')
    assert not cluster.change(f"set unit:db {IP} {DISK}").changed
    assert "ip is missing" in cluster.apply_refused('[services."ip:web"]')
    assert "is not ADDRESS/PREFIX" in cluster.apply_refused('[services."unit:a"]\nip = "203.0.113.51"', "--dry-run")


@pytest.mark.parametrize(
    "address",
    [
        *("127.0.0.5/8", "::1/128", "224.0.0.5/24", "ff02::5/64", "169.254.0.5/16", "fe80::5/64", "0.0.0.0/32"),
        *("203.0.113.0/24", "203.0.113.255/24", "203.0.113.50/0", "2001:db8::5/0"),
    ],
)
def test_address_that_clients_could_not_use_is_refused(cluster: FakeCluster, address: str) -> None:
    assert address.partition("/")[0] in cluster.run_refused(f"add unit:a --ip {address} --node node1")


@pytest.mark.parametrize("words", [f"ip:a {IP} {IP}", "unit:a --ip 2001:db8::5/64 --ip 2001:DB8:0::5/64"])
def test_one_address_cannot_be_given_twice(cluster: FakeCluster, words: str) -> None:
    cluster.run_refused(f"add {words} --node node1")


def test_set_replaces_and_removes_the_values(cluster: FakeCluster) -> None:
    add(cluster, f"unit:db {IP} {DISK}")
    cluster.run_ok("set unit:db --ip 203.0.113.51/24 --ip 2001:db8::51/64")
    assert list_part_ids(cluster, "unit:db") == ["ip:203.0.113.51", "ip:2001-db8--51", "disk:srv-db", "unit:db"]
    cluster.run_ok("set unit:db --ip '' --disk '' --allow-disk-removal")
    assert export(cluster, "unit:db") == {"state": "started"}


def test_disk_cannot_follow_a_mount_below_its_directory(cluster: FakeCluster) -> None:
    refusal = cluster.run_refused(f"add disk:db --disk /dev/vg/log:/srv/db/log {DISK}")
    assert "would mount /srv/db/log before /srv/db" in refusal


@pytest.mark.parametrize(
    "other",
    [
        "disk:log --disk /dev/vg/log:/srv/db/log",
        "disk:log --disk /dev/vg/log:/srv/db",
        "proc:log --command log --holds mount:/srv/db/log",
    ],
)
@pytest.mark.parametrize("is_disk_first", [True, False])
def test_other_service_cannot_mount_below_a_disk(cluster: FakeCluster, other: str, is_disk_first: bool) -> None:
    disk = f"disk:db {DISK}"
    first, second = (disk, other) if is_disk_first else (other, disk)
    add(cluster, first)
    assert "would unmount /srv/db" in cluster.run_refused(f"add {second} --node node1")
    add(cluster, "disk:neighbor --disk /dev/other/data:/srv/db2")


def test_first_disk_of_a_command_waits_for_the_search_on_the_other_nodes(cluster: FakeCluster) -> None:
    add(cluster, "proc:db --command db")
    cluster.settle()
    cluster.mark_updated()
    cluster.apply('[services."proc:db"]\ncommand = "db"\ndisk = "/dev/disk/by-id/SHARED:/srv/db"', "--no-wait")
    cluster.run_round()
    admitted = cluster.value(ADMITTED)["proc:db"]
    assert (admitted["config"], admitted["proposed_config"]) == (
        {"command": "db"},
        cluster.resources["proc:db"]["config"],
    )


def test_members_named_ip_and_disk_keep_their_settings(cluster: FakeCluster) -> None:
    jsonschema.validate(tomllib.loads(GROUP_OF_0_3), make_schema())
    cluster.apply(GROUP_OF_0_3)
    assert list_part_ids(cluster, "group:old") == ["ocf:ip", "ocf:disk"]
    assert not cluster.apply(cluster.run_ok("export")).changed
    assert "is the name of a member" in cluster.run_refused(f"set group:old {IP}")
    assert "group:old manages 203.0.113.60" in cluster.run_refused("add unit:a --ip 203.0.113.60/24")


@pytest.mark.parametrize("words", [f"ip:a {IP}", f"unit:a {IP}", f"unit:a {DISK}"])
def test_keys_are_refused_while_a_node_is_not_updated(cluster: FakeCluster, words: str) -> None:
    cluster.mark_updated(1)
    assert "is new" in cluster.run_refused(f"add {words}")


@pytest.mark.parametrize("other", ["unit:job", "unit:job.timer", "unit:b.timer --set job=job.service"])
def test_job_of_a_timer_is_used_exclusively(cluster: FakeCluster, other: str) -> None:
    add(cluster, "group:a --members unit:a.timer")
    cluster.run_ok("set group:a --set a.timer.job=job.service")
    assert "group:a manages job.service already" in cluster.run_refused(f"add {other}")


@pytest.mark.parametrize(
    "service",
    [
        "ip:web --ip 192.0.2.7/24",
        "proc:web --command web --ip 192.0.2.7/24",
        "ocf:web --set agent=heartbeat:IPaddr2 --set parameters.ip=192.0.2.7",
        "group:web --members ip:a --set a.ip=192.0.2.7/24",
    ],
)
def test_status_shows_the_address_once(cluster: FakeCluster, service: str) -> None:
    sid = service.split(maxsplit=1)[0]
    cluster.mark_updated()
    cluster.run_ok(f"add {service}")
    assert cluster.run_flat("status", sid).count("Address: 192.0.2.7") == 1
    assert cluster.run_json("status")["services"][sid]["addresses"] == ["192.0.2.7"]
