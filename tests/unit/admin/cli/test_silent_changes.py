"""No command takes a disk from a service, or changes its state, unless the operator has asked for that."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest

from hacore import Cluster
from hacore.core.documents.findings_report import (
    DISK_NAMES,
)
from hacore.core.errors import RefusedError
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster, run_hacore

DATA, DUMPS = "/dev/disk/by-id/DATA", "/dev/disk/by-id/DUMPS"
LOSS = f"would lose the disk {DATA} on /srv/db"
ALLOW = "--allow-disk-removal"
DB = '[services."proc:db"]\ncommand = "db"\n'
WITH_DISK = f'{DB}disk = "{DATA}:/srv/db"\n'
MEMBER = f'[services."group:db"]\nmembers = ["disk:data", "proc:db"]\ndb.command = "db"\ndata.disk = "{DATA}:/srv/db"\n'
AGENT = f"""[services."group:db"]
members = ["ocf:data", "proc:db"]
db.command = "db"
data.agent = "heartbeat:Filesystem"
data.parameters = {{ device = "{DATA}", directory = "/srv/db", fstype = "ext4" }}
"""


@pytest.fixture(autouse=True)
def _update_nodes_without_agents(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    cluster.mark_updated()


# ----------------------------------------------------------------------------------------------------------- disks


@pytest.mark.parametrize(
    ("stored", "words"),
    [
        (WITH_DISK, f"proc:db --disk {DUMPS}:/srv/dumps"),
        (WITH_DISK, f"proc:db --disk {DUMPS}:/srv/db"),
        (WITH_DISK, f"proc:db --disk {DATA}:/srv/other"),
        (WITH_DISK, "proc:db --disk ''"),
        (WITH_DISK, "proc:db --set +disk="),
        (WITH_DISK, "proc:db --disk '' --restart now --no-check"),
        (MEMBER, "group:db --members proc:db --set data="),
        (MEMBER, f"group:db --set data.disk={DUMPS}:/srv/dumps"),
        (AGENT, "group:db --members proc:db --set data="),
        (AGENT, "group:db --set data.parameters.directory=/srv/other"),
        (AGENT, f"group:db --set data.parameters.device={DUMPS}"),
        (f'[services."disk:db"]\ndisk = "{DATA}:/srv/db"\n', f"disk:db --disk {DUMPS}:/srv/dumps"),
    ],
)
def test_set_removes_a_disk_only_with_the_option(cluster: FakeCluster, stored: str, words: str) -> None:
    cluster.apply(stored)
    assert LOSS in cluster.run_refused(f"set {words}")
    assert LOSS in cluster.run_refused(f"set {words} --dry-run")
    assert cluster.change(f"set {words} {ALLOW}").changed


@pytest.mark.parametrize(("old", "new"), [("zfs:tank", "zfs:other"), ("/dev/shop/a", "/dev/shop/b")])
def test_pool_and_raw_volume_are_disks_too(cluster: FakeCluster, old: str, new: str) -> None:
    cluster.put(RESOURCES, {"proc:db": {"node": "node1", "config": {"command": "db", "+disk": [old]}}})
    assert f"would lose the disk {old}" in cluster.run_refused(f"set proc:db --disk {new}")


@pytest.mark.parametrize("options", ["", "--dry-run", "--prune --stop --restart now"])
def test_apply_removes_a_disk_only_with_the_option(cluster: FakeCluster, options: str) -> None:
    cluster.apply(WITH_DISK)
    assert LOSS in cluster.apply_refused(DB, options)
    assert cluster.apply(DB, f"{options} {ALLOW}").changed


DISK = f'[services."disk:data"]\ndisk = "{DATA}:/srv/db"\n'
LINKS = 'requires = ["disk:data"]\ntogether = ["disk:data"]\n'
LINKED = DISK + DB + LINKS
OTHER = '[services."proc:other"]\ncommand = "other"\n'
SUBVOLUME = AGENT.replace('"ext4"', '"btrfs", options = "subvol=db"')
REPLICATED = MEMBER.replace('["disk:data"', '["drbd:r0", "disk:data"')


@pytest.mark.parametrize(
    ("stored", "words"),
    [
        (LINKED + OTHER, "proc:db --requires proc:other"),
        (LINKED, "proc:db --together ''"),
        (f'{DISK}{DB}after = ["disk:data"]\n', "proc:db --after ''"),
        (MEMBER, "group:db --members proc:db,disk:data"),
        (REPLICATED, "group:db --members disk:data,proc:db"),
        (SUBVOLUME, "group:db --set data.parameters.options=noatime"),
    ],
    ids=["requires", "together", "after", "order", "drbd", "subvolume"],
)
def test_set_takes_a_disk_indirectly_only_with_the_option(cluster: FakeCluster, stored: str, words: str) -> None:
    cluster.apply(stored)
    assert "would lose the disk" in cluster.run_refused(f"set {words}")
    assert cluster.change(f"set {words} {ALLOW}").changed


@pytest.mark.parametrize("options", ["", "--prune --stop"])
def test_apply_drops_a_required_disk_only_with_the_option(cluster: FakeCluster, options: str) -> None:
    cluster.apply(LINKED)
    assert f"proc:db {LOSS}" in cluster.apply_refused(DB, options)
    assert cluster.apply(DB, f"{options} {ALLOW}").changed


@pytest.mark.parametrize("option", ["--stop", "--leave-running"])
def test_required_disk_is_removed_only_with_the_option(cluster: FakeCluster, option: str) -> None:
    cluster.apply(LINKED)
    cluster.settle()
    assert f"proc:db {LOSS}" in cluster.run_refused(f"remove disk:data {option}")  # also before the stop
    assert cluster.change(f"remove disk:data --leave-running {ALLOW}").changed


def test_disk_is_removed_without_the_option_after_its_user(cluster: FakeCluster) -> None:
    cluster.apply(LINKED)
    cluster.settle()
    assert cluster.change("remove proc:db --leave-running").changed
    assert cluster.change("remove disk:data --leave-running").changed


@pytest.mark.parametrize(
    "command",
    [
        "cluster rule order --remove",
        "cluster rule near --remove",
        "cluster document rules order --delete",
        "cluster document resources disk:data --delete",
    ],
)
def test_link_to_a_disk_is_not_dropped_with_a_rule_or_a_document(cluster: FakeCluster, command: str) -> None:
    cluster.apply(DISK + DB)
    cluster.run_ok("cluster rule near proc:db disk:data --together")
    cluster.run_ok("cluster rule order proc:db --requires disk:data")
    assert f"proc:db {LOSS}" in cluster.run_refused(command)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (LINKED, WITH_DISK),
        (WITH_DISK, LINKED),
        (LINKED, f'{DISK}{OTHER}{LINKS}{DB}requires = ["proc:other"]\ntogether = ["proc:other"]\n'),
        (f'{WITH_DISK}{OTHER}requires = ["proc:db"]\n', WITH_DISK + OTHER),
        (SUBVOLUME, SUBVOLUME.replace("subvol=db", "noatime,subvol=/db")),
    ],
    ids=["into the service", "out of the service", "indirect link", "client of a database", "other option"],
)
def test_rearrangement_that_keeps_the_disk_needs_no_option(cluster: FakeCluster, old: str, new: str) -> None:
    cluster.apply(old)
    assert cluster.apply(new, "--prune --stop").changed


def test_mistake_in_a_table_is_no_removal_of_its_disk(cluster: FakeCluster) -> None:
    cluster.apply(WITH_DISK)
    assert "would lose" not in cluster.apply_refused(WITH_DISK.replace('"db"', "3"))


def test_edit_removes_a_disk_only_with_the_option(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    cluster.apply(WITH_DISK)
    variables = {"VISUAL": "sed -i /^disk/d"}
    with cluster.assert_unchanged():
        refused = run_hacore(cluster.directory, "edit --no-wait", input="n\n", env=variables)
    assert LOSS in " ".join(refused.output.split())
    run_hacore(cluster.directory, f"edit --no-wait {ALLOW}", input="y\n", env=variables)
    assert cluster.resources["proc:db"]["config"] == {"command": "db"}


def test_api_and_document_remove_no_disk_by_themselves(cluster: FakeCluster) -> None:
    cluster.apply(WITH_DISK)
    assert LOSS in cluster.run_refused("""cluster document resources proc:db config --set '{"command": "db"}'""")
    with Cluster.open(cluster.directory) as api:
        with pytest.raises(RefusedError, match=LOSS):
            api.change("proc:db", disks=[])
        with pytest.raises(RefusedError, match=LOSS):
            api.apply(Path(cluster.write_file(DB)))
        assert api.change("proc:db", disks=[], allow_disk_removal=True).is_changed


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (WITH_DISK, f'{DB}disk = ["{DUMPS}:/srv/dumps", "{DATA}:/srv/db/"]\n'),
        (f'{DB}disk = "UUID=12AB:/srv/db"\n', f'{DB}disk = "/dev/disk/by-uuid/12ab:/srv/db"\n'),
        (AGENT, MEMBER),
        (MEMBER, f'[services."group:db"]\nmembers = ["proc:db"]\ndb.command = "db"\ndisk = "{DATA}:/srv/db"\n'),
    ],
    ids=["second disk", "other spelling", "agent to type", "member to key"],
)
def test_change_that_keeps_the_disk_needs_no_option(cluster: FakeCluster, old: str, new: str) -> None:
    cluster.apply(old)
    assert cluster.apply(new).changed


def test_unstable_name_is_corrected_without_the_option_unless_the_disk_differs(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"disk:db": {"node": "node2", "config": {"disk": "/dev/sdx:/srv/db"}}})
    cluster.settle(rounds=8)
    cluster.write(**report_fact("node2", DISK_NAMES, {cluster.records["disk:db"]["request_id"]: {"/dev/sdx": [DATA]}}))
    change = "set disk:db --no-check --restart now --disk"
    assert "would lose the disk /dev/sdx" in cluster.run_refused(f"{change} {DUMPS}:/srv/db")
    assert cluster.change(f"{change} {DATA}:/srv/db").changed


# ---------------------------------------------------------------------------------------------------------- output


def test_set_prints_the_differences_of_apply_without_secrets(cluster: FakeCluster) -> None:
    cluster.apply(f'{DB}ip = "192.0.2.7/24"\nenvironment.TOKEN = "old-s3cret"\n')
    words = "set proc:db --ip 192.0.2.8/24 --set environment.TOKEN=new-s3cret"
    preview = cluster.run_ok(f"{words} --dry-run").splitlines()
    *differences, summary = cluster.run_ok(words).splitlines()
    assert (differences, summary) == (preview[:3], "changed proc:db")
    assert '    ip: "192.0.2.7/24" -> "192.0.2.8/24"' in differences
    assert "s3cret" not in "".join(differences)


def test_set_prints_the_differences_also_if_its_wait_fails(cluster: FakeCluster) -> None:
    cluster.apply(f'{DB}state = "stopped"\n')
    result = cluster.run("set proc:db --state started --command db2 --timeout 0.1s")
    assert result.exit_code != 0
    assert 'command: "db" -> "db2"' in result.stdout


# ---------------------------------------------------------------------------------------------------------- states


@pytest.mark.parametrize("state", ["stopped", "disabled", "ignored"])
@pytest.mark.parametrize("options", ["", "--prune --stop --restart now"])
def test_table_without_a_state_keeps_the_stored_one(cluster: FakeCluster, state: str, options: str) -> None:
    cluster.put(RESOURCES, {"proc:db": {"node": "node1", "state": state, "config": {"command": "db"}}})
    text = f'{DB}node = "node2"\n'
    assert not cluster.apply(text, f"{options} --dry-run").changed
    assert not cluster.apply(text, options).changed
    cluster.apply(f'{text}comment = "new"\n[services."proc:web"]\ncommand = "web"\n', options)
    assert cluster.resources["proc:db"]["state"] == state
    assert cluster.resources["proc:web"].get("state", "started") == "started"


def test_export_brings_each_state_back(cluster: FakeCluster) -> None:
    cluster.apply(f'{DB}[services."proc:web"]\ncommand = "web"\nstate = "stopped"\n')
    exported = cluster.run_ok("export")
    cluster.run_ok("set proc:db --state stopped")
    cluster.run_ok("set proc:web --state started")
    assert len(cluster.apply(exported).differences) == 2
    assert cluster.run_ok("export") == exported
