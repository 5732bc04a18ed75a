"""What 0.3.0 and 0.4.0 have written opens whole, before and after its migration. A newer format is refused."""

import tomllib
from hashlib import sha256
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.setup.backup import make_documents, read_backup
from hacore.admin.api.update import update_node
from hacore.core.documents.document_catalog import find_entry
from hacore.core.documents.document_keys import FORMAT_KEY, RESOURCES, RULES, STATUS
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.stored_format import can_migrate, make_format_documents
from hacore.core.documents.validation import find_invalid_parts, leave_out_invalid
from hacore.core.errors import IncompatibleVersionError
from hacore.core.membership.recovery import write_documents
from hacore.node.runtime.member_host import run_steps
from tests.support.old_formats import FIXTURES, RELEASES, load_store, read_values, take_steps
from tests.unit.admin.cli.fake_cluster import FakeCluster, run_hacore

each_release = pytest.mark.parametrize("release", RELEASES)
pytestmark = pytest.mark.usefixtures("no_wait_for_searches")


def export(cluster: FakeCluster) -> dict[str, Any]:
    return tomllib.loads(cluster.run_ok("export --secrets"))


def read_old_export(release: str) -> dict[str, Any]:
    """Return what 0.4.0 has exported of the data, as this version writes it."""
    directory = "0.4.0" if release == "0.4.0" else "0.3.0-then-0.4.0"
    tables = tomllib.loads((FIXTURES / directory / "export.toml").read_text())
    for service in tables["services"].values():
        service.setdefault("state", "started")
    return tables


def drop_nodes(tables: dict[str, Any]) -> dict[str, Any]:
    """Return the tables without the nodes on which the services happen to run."""
    for service in tables["services"].values():
        service.pop("node", None)
    return tables


def assert_is_converted(cluster: FakeCluster) -> None:
    assert find_invalid_parts(cluster.snapshot()) == ()
    assert cluster.value(FORMAT_KEY) == {"number": FORMAT}
    assert cluster.value(STATUS).items() >= make_format_documents()[STATUS].items()
    assert cluster.resources["proc:db"]["if_isolated"] == "reset"
    assert "node4" not in str(cluster.value(RULES))
    for retired in ("reset_if_fenced", "'lock'", "first_cause"):
        assert retired not in str([cluster.value(RESOURCES), cluster.value(STATUS)])
    assert not [key for key in cluster.snapshot().documents if key.startswith("upgraded/")]


@each_release
def test_store_shows_the_same_before_and_after_each_step(cluster: FakeCluster, release: str) -> None:
    def check() -> None:
        assert find_invalid_parts(cluster.snapshot()) == ()
        assert drop_nodes(export(cluster)) == drop_nodes(read_old_export(release))
        services = cluster.read_json("status")["services"]
        assert "exited right after its start" in services["proc:broken"]["last_failure"]
        assert "max_restart = 1 -> 2" in cluster.run_ok("history proc:web")

    load_store(cluster.store, release)
    check()
    for _ in take_steps(cluster.store):
        check()
    assert_is_converted(cluster)
    assert "exit code 3" in cluster.value(STATUS)["crash_loops"]["proc:crashing"]["detail"]["text"]


@each_release
def test_migration_changes_only_its_own_documents(cluster: FakeCluster, release: str) -> None:
    load_store(cluster.store, release)
    records = cluster.records
    written = {key for step in take_steps(cluster.store) for key in step.writes}
    known = {key for key in written if find_entry(key) and not key.startswith("upgraded/")}
    assert known <= {FORMAT_KEY, STATUS, RESOURCES, RULES}
    assert [key for key in cluster.snapshot().documents if not find_entry(key)] == [], "no document lacks a reader"
    assert cluster.records == records
    assert not can_migrate(cluster.snapshot())


@each_release
def test_reset_counts_before_the_migration(cluster: FakeCluster, release: str) -> None:
    """The cluster's setting would let the node kill this service."""
    load_store(cluster.store, release)
    assert leave_out_invalid(cluster.snapshot())[RESOURCES].value["proc:db"]["if_isolated"] == "reset"


@each_release
def test_backup_is_restored_in_the_present_format(cluster: FakeCluster, release: str) -> None:
    cluster.write(members=None, settings=None)
    run_steps(cluster.directory, write_documents(make_documents(read_backup(FIXTURES / release / "backup")), "restore"))
    assert_is_converted(cluster)
    restored, old = drop_nodes(export(cluster)), drop_nodes(read_old_export(release))
    for tables in (restored, old):
        del tables["node_memory"]  # a backup has no reports of nodes
    assert restored == old


@each_release
def test_backup_of_an_old_store_has_the_present_format(cluster: FakeCluster, release: str, tmp_path: Path) -> None:
    load_store(cluster.store, release)
    cluster.run_ok(f"cluster backup {tmp_path}/saved")
    assert (tmp_path / "saved").read_text().startswith(f"hacore-backup {FORMAT} ")
    assert read_backup(tmp_path / "saved").documents == read_backup(FIXTURES / release / "backup").documents


@pytest.mark.parametrize("release", ["0.3.0-then-0.4.0", "0.4.0"])
def test_old_cluster_files_change_nothing_in_their_migrated_store(cluster: FakeCluster, release: str) -> None:
    load_store(cluster.store, release)
    list(take_steps(cluster.store))
    before = export(cluster)
    cluster.run_ok(f"apply {FIXTURES / release / 'export.toml'}")
    assert export(cluster) == before


@pytest.mark.parametrize("name", ["0.3.0.toml", "0.4.0.toml", "0.3.0/export.toml", "0.4.0/export.toml"])
def test_old_cluster_file_is_applied_to_a_new_cluster(tmp_path: Path, name: str) -> None:
    cluster = FakeCluster(tmp_path, ["node1", "node2", "node3", "node4"])
    cluster.write(**make_format_documents())
    text = (FIXTURES / name).read_text()
    if "export" in name:  # 0.3.0 has exported rules with the removed node
        text = text.replace('nodes = ["node1",', 'nodes = ["node4", "node1",', 1)
    cluster.apply(text)
    assert cluster.resources.keys() == tomllib.loads(text)["services"].keys()
    tables = export(cluster)
    assert tables["every_node"] == read_old_export(name[:5])["every_node"]
    assert tables["services"]["proc:web"]["needs"] == ["gateway"]


@pytest.mark.parametrize("edit", ["--set {}", "awaited_nodes --delete", "outdated_usage --set 0"])
@pytest.mark.parametrize("is_migrated", [False, True])
def test_repair_of_the_status_keeps_the_lock_out(cluster: FakeCluster, edit: str, is_migrated: bool) -> None:
    cluster.put(STATUS, {"awaited_nodes": ["node1"], "outdated_usage": 7})
    if is_migrated:
        list(take_steps(cluster.store))
    cluster.run_ok(f"cluster document {STATUS} {edit}")
    assert (cluster.value(STATUS).items() >= make_format_documents()[STATUS].items()) == is_migrated


@pytest.mark.parametrize("damaged", ["text", {}, {"number": 0}, {"number": FORMAT, "migrating_from": "text"}])
def test_damaged_format_is_deleted_and_written_again(cluster: FakeCluster, damaged: object) -> None:
    load_store(cluster.store, "0.4.0")
    list(take_steps(cluster.store))
    migrated = cluster.value(STATUS), cluster.resources
    cluster.put(FORMAT_KEY, damaged)
    assert f"hacore cluster document {FORMAT_KEY}" in str(cluster.read_json("status")["warnings"])
    cluster.run_ok(f"cluster document {FORMAT_KEY} --delete")
    list(take_steps(cluster.store))
    assert_is_converted(cluster)
    assert (cluster.value(STATUS), cluster.resources) == migrated


def test_edit_cannot_make_the_store_newer(cluster: FakeCluster) -> None:
    list(take_steps(cluster.store))
    cluster.run_refused(f"cluster document {FORMAT_KEY} number --set {FORMAT + 1}")


def test_new_cluster_has_the_present_format(tmp_path: Path) -> None:
    run_hacore(tmp_path, "cluster create --node=a --node=b")
    assert f'"number": {FORMAT}' in run_hacore(tmp_path, "cluster document format").stdout


@pytest.mark.parametrize("document", [{"number": FORMAT + 1}, {"number": FORMAT + 1, "migrating_from": "unknown"}])
@pytest.mark.parametrize(
    "command",
    [
        "status",
        "export",
        "why proc:web",
        "set proc:web --comment new",
        "stop proc:web",
        "move proc:web node3",
        "node drain node1",
        "node dismiss node1",
        "node remove node3",
        "node update node1 -- true",
        "cluster pause",
        "cluster set max_workers=2",
        "cluster backup saved",
        "cluster document format number --set 3",
    ],
)
def test_commands_refuse_a_newer_store(cluster: FakeCluster, command: str, document: dict[str, Any]) -> None:
    load_store(cluster.store, "0.4.0")
    cluster.put(FORMAT_KEY, document)
    assert f"the store has format {FORMAT + 1}" in cluster.run_refused(command)


def test_restore_refuses_a_newer_backup(tmp_path: Path) -> None:
    content = b'{"of": "a later release"}'
    heading = f"hacore-backup {FORMAT + 1} {sha256(content).hexdigest()}\n"
    (tmp_path / "saved").write_bytes(heading.encode() + content)
    answer = run_hacore(tmp_path / "new", f"cluster restore {tmp_path}/saved --yes")
    assert (answer.exit_code, (tmp_path / "new").exists()) == (1, False)
    assert f"saved has format {FORMAT + 1}" in answer.stderr


def test_cluster_of_0_3_is_told_to_update_to_0_4_first(cluster: FakeCluster) -> None:
    load_store(cluster.store, "0.3.0")
    values = read_values(cluster.store)
    assert "update all nodes to 0.4.0 first" in cluster.run_refused("set proc:web --comment new")
    assert "update all nodes to 0.4.0 first" in str(cluster.read_json("status")["warnings"])
    with pytest.raises(IncompatibleVersionError):  # what the package runs after its installation
        update_node(cluster.directory, "node1", (), print)
    assert not can_migrate(cluster.snapshot())
    assert read_values(cluster.store) == values
