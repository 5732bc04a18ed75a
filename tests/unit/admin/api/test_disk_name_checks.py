"""A name such as /dev/sdb is refused if it is new. A stored one is a warning, and is corrected without a restart."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hacore import Cluster
from hacore.admin.api.redundancy import check_redundancy
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.findings_report import (
    DISK_NAMES,
)
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.services.holds.mount import MountHold
from tests.support.cibs import list_refused, make_cib, primitive, translate
from tests.support.needs import needs
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

SID, DEVICE = "group:db", "disk.parameters.device"
UNSTABLE, STABLE, OTHER = "/dev/sdx", "/dev/disk/by-uuid/12ab", "/dev/disk/by-uuid/34cd"
REFUSAL = "can be another disk on another node, or after a boot"


@pytest.fixture(autouse=True)
def without_agents(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))


def make_config(device: str) -> dict[str, Any]:
    disk = {"agent": "heartbeat:Filesystem", "parameters": {"device": device, "directory": "/srv/db", "fstype": "ext4"}}
    return {"members": ["ocf:disk", "proc:db"], "disk": disk, "db": {"command": "exec sleep 9"}}


@pytest.fixture
def stored(cluster: FakeCluster) -> FakeCluster:
    """Return a cluster whose service runs on node2 with an unstable name, for which that node has reported others."""
    cluster.put(RESOURCES, {SID: {"node": "node2", "config": make_config(UNSTABLE)}})
    cluster.settle(rounds=8)
    names = {UNSTABLE: [STABLE, "/dev/disk/by-id/SHARED"]}
    cluster.write(**report_fact("node2", DISK_NAMES, {cluster.records[SID]["request_id"]: names}))
    return cluster


@pytest.mark.parametrize(
    "words",
    [
        f"proc:a --command db --disk {UNSTABLE}:/srv/a",
        f"proc:a --command db --disk /dev/shop/a:/srv/a --disk {UNSTABLE}:/srv/b",
        f"ocf:a --set agent=heartbeat:Filesystem --set parameters.device={UNSTABLE}",
        f"ocf:a --set agent=heartbeat:iSCSILogicalUnit --set parameters.path={UNSTABLE} --state unmanaged",
        f"group:a --members ocf:b --set b.agent=heartbeat:crypt --set b.parameters.encrypted_dev={UNSTABLE} --dry-run",
    ],
)
def test_add_refuses_an_unstable_name(cluster: FakeCluster, words: str) -> None:
    cluster.mark_updated()
    assert f"{UNSTABLE} {REFUSAL}; use a name in /dev/disk/by-id" in cluster.run_refused(f"add {words}")


@pytest.mark.parametrize(
    "name", ["/dev/disk/by-id/SHARED", "UUID=12ab", "/dev/vg/lv", "/dev/mapper/36001405ab", "/dev/drbd0"]
)
def test_add_accepts_a_stable_name(cluster: FakeCluster, name: str) -> None:
    cluster.mark_updated()
    cluster.run_ok(f"add proc:a --command db --disk {name}:/srv/a")


def test_each_way_to_change_a_service_refuses_a_new_name(stored: FakeCluster, tmp_path: Path) -> None:
    expected = f"/dev/sdy {REFUSAL}; the disk that it uses on node2 is {STABLE}"
    assert expected in stored.run_refused(f"set {SID} --set {DEVICE}=/dev/sdy")
    exported = stored.run_ok("export")
    assert expected in stored.apply_refused(exported.replace(UNSTABLE, "/dev/sdy"))
    (tmp_path / "original.toml").write_text(exported)
    edited = Path(stored.write_file(exported.replace(UNSTABLE, "/dev/sdy")))
    with Cluster.open(stored.directory) as api, stored.assert_unchanged():
        with pytest.raises(RefusedError, match=expected):
            api.apply_edits(tmp_path / "original.toml", edited)
        with pytest.raises(RefusedError, match=expected):
            api.change(SID, settings={DEVICE: "/dev/sdy"})


def test_import_refuses_an_unstable_name() -> None:
    disk = primitive("fs", "ocf:heartbeat:Filesystem", device=UNSTABLE, directory="/srv/db", fstype="ext4")
    result = translate(make_cib(disk))
    assert (result.services, len(list_refused(result))) == ({}, 1)
    assert any(REFUSAL in remark.text for remark in result.list_tasks())


def test_stored_name_blocks_nothing(stored: FakeCluster) -> None:
    exported = stored.run_ok("export")
    with stored.assert_unchanged():
        stored.apply(exported, "--prune")
    stored.run_ok("plan failures", stored.write_file(exported))
    stored.run_ok(f"set {SID} --set disk.parameters.options=noatime")
    stored.run_ok(f"set {SID} --state unmanaged")
    stored.run_ok(f"set {SID} --state started")


def test_status_advises_the_name_that_the_node_of_the_service_has_reported(stored: FakeCluster) -> None:
    assert f"hacore set {SID} --set {DEVICE}={STABLE}" in stored.list_warnings("unstable_disk_name")[SID]
    stored.write(**report_fact("node2", DISK_NAMES, {"an earlier request": {UNSTABLE: [OTHER]}}))
    stored.write(**report_fact("node1", DISK_NAMES, {stored.records[SID]["request_id"]: {UNSTABLE: [OTHER]}}))
    assert OTHER not in stored.list_warnings("unstable_disk_name")[SID]


@pytest.mark.parametrize("name", [STABLE, "/dev/disk/by-id/SHARED", "UUID=12ab", "-U 12ab"])
@pytest.mark.parametrize("command", ["set", "apply"])
def test_correction_needs_no_restart(stored: FakeCluster, command: str, name: str) -> None:
    if command == "set":
        stored.run_ok(f"set {SID} --restart now --no-check --set", f"{DEVICE}={name}")
    else:
        stored.apply(stored.run_ok("export").replace(UNSTABLE, name), "--restart now")
    assert stored.resources[SID] == {"node": "node2", "config": make_config(name)}
    assert not stored.list_warnings("unstable_disk_name")


@needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem")
def test_correction_to_another_disk_takes_a_restart(stored: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("OCF_ROOT")  # no restart is requested without the agent
    monkeypatch.delattr(MountHold, "check_prerequisites")  # nor without the disk
    expected = f"{SID} uses {STABLE} on node2, and {OTHER} is no known name of that disk"
    assert expected in stored.run_refused(f"set {SID} --set {DEVICE}={OTHER}")
    changed = stored.run_ok("export").replace(UNSTABLE, OTHER)
    assert expected in stored.apply_refused(changed)
    stored.apply(changed, "--restart now --allow-disk-removal")
    assert stored.resources[SID]["restart_version"] == 1


def test_correction_that_no_node_confirms_is_an_ordinary_change(stored: FakeCluster) -> None:
    stored.write(**report_fact("node2", DISK_NAMES, None))
    stored.apply(stored.run_ok("export").replace(UNSTABLE, STABLE))
    assert stored.resources[SID]["version"] == 1


def test_correction_hides_no_other_change(stored: FakeCluster) -> None:
    stored.apply(stored.run_ok("export").replace(UNSTABLE, STABLE).replace("sleep 9", "sleep 8"))
    assert stored.resources[SID]["version"] == 1


@pytest.mark.parametrize(
    ("directory", "mistake"),
    [
        ("/srv/a ", "ends with a space"),
        ("/srv/a\u00a0/", "ends with a space"),
        ("/ srv/a", "ends with a space"),
        ("/srv/a\u200b", "invisible character"),
        ("/srv/a:noatime", "without mount options"),
        ("/srv/a,noatime", "without mount options"),
        ("/srv/a,/dev/disk/by-id/B:/srv/b", "second disk"),
        ("/srv/a /dev/vg/lv", "second disk"),
        ("/srv/a;UUID=12ab:/srv/b", "second disk"),
    ],
)
def test_mistyped_directory_is_refused(cluster: FakeCluster, directory: str, mistake: str) -> None:
    cluster.mark_updated()
    disk = f'disk = "{STABLE}:{directory}"'
    parameters = f'parameters = {{device = "{STABLE}", directory = "{directory}"}}'
    for table in (
        f'[services."proc:a"]\ncommand = "db"\n{disk}',
        f'[services."disk:a"]\n{disk}',
        f'[services."ocf:a"]\nagent = "heartbeat:Filesystem"\n{parameters}',
    ):
        path = cluster.write_file(f'nodes = ["node1", "node2", "node3"]\n{table}\n')
        with pytest.raises(InvalidInputError, match=mistake):
            check_redundancy(Path(path))
        with Cluster.open(cluster.directory) as api, pytest.raises(InvalidInputError, match=mistake):
            api.add("proc:a", command="db", disks=[f"{STABLE}:{directory}"])


def test_stored_directory_with_a_mistake_blocks_no_change(cluster: FakeCluster) -> None:
    cluster.mark_updated()
    cluster.put(RESOURCES, {"proc:a": {"node": "node2", "config": {"command": "db", "+disk": [f"{STABLE}:/srv/a "]}}})
    cluster.settle(rounds=8)
    cluster.run_ok("set proc:a --command db2")
    cluster.run_ok(f"apply {cluster.write_file(cluster.run_ok('export'))} --no-wait")
    cluster.run_ok("add proc:b --command db --disk '/dev/disk/by-id/scsi-0:1:/srv/my data'")
