"""hacore edit, with sed as the editor, and the merge of its text with the stored configuration."""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import Result

from hacore.admin.api.file_edits import merge_tables
from hacore.core.protocol.requests import JSON
from tests.unit.admin.cli.fake_cluster import RESOURCES, SETTINGS, FakeCluster, run_hacore
from tests.unit.admin.cli.transcript import compare_with_golden

WEB, DB, SECRET = "proc:web", "proc:db", "s3cret"
CHANGE = "s/serve/serve2/"
DELETE_DB = "/proc:db/,/^$/d"
Edit = Callable[..., Result]


@pytest.fixture
def edit(cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Edit:
    """A function that runs the command with a script for sed, and the answers to the prompts."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    web = {"node": "node1", "config": {"command": "serve", "environment": {"TOKEN": SECRET}}}
    cluster.put(RESOURCES, {WEB: web, DB: {"node": "node2", "config": {"command": "query"}}})

    def run(script: str, answers: str, *options: str) -> Result:
        typed, variables = "".join(f"{answer}\n" for answer in answers), {"VISUAL": f"sed -i {shlex.quote(script)}"}
        result = run_hacore(cluster.directory, "edit --no-wait", *options, input=typed, env=variables)
        assert SECRET not in result.output
        return result

    return run


def find_kept(result: Result) -> str:
    assert result.exit_code == 1
    return result.stderr.partition("--resume ")[2].partition("\n")[0]


def test_difference_is_shown_and_applied_and_the_secret_stays(cluster: FakeCluster, edit: Edit, tmp_path: Path) -> None:
    result = edit(CHANGE, "y")
    assert result.exit_code == 0
    assert 'command: "serve" -> "serve2"' in result.stdout.partition("Apply?")[0]
    assert cluster.resources[WEB]["config"] == {"command": "serve2", "environment": {"TOKEN": SECRET}}
    assert not [*tmp_path.glob("hacore-edit-*")]


def test_unchanged_text_needs_no_answer(edit: Edit) -> None:
    result = edit("", "")
    assert (result.exit_code, result.output) == (0, "no changes\n")


@pytest.mark.parametrize(
    ("script", "answers", "message"),
    [
        (CHANGE, "nn", "Apply?"),
        (CHANGE, "", "Apply?"),
        ("$q1", "", "Editing failed"),
        ("d", "n", "is empty"),
        ("s/= .serve/= /", "n", "is not valid TOML"),
        ("s/services/servces/", "n", "did you mean services?"),
        ("s/proc:web/proc:new/", "n", "TOKEN: *** stands for a hidden value"),
    ],
)
def test_text_is_kept_privately(cluster: FakeCluster, edit: Edit, script: str, answers: str, message: str) -> None:
    with cluster.assert_unchanged():
        result = edit(script, answers)
    assert message in result.output
    kept = Path(find_kept(result))
    assert kept.stat().st_mode & 0o077 == 0
    assert [SECRET in path.read_text() for path in kept.iterdir()] == [False, False]


def test_editor_gets_the_same_text_after_an_error(cluster: FakeCluster, edit: Edit) -> None:
    assert edit('s/= unquoted/= "quoted"/; s/"serve"/unquoted/', "yy").exit_code == 0
    assert cluster.resources[WEB]["config"]["command"] == "quoted"


def test_changes_of_other_commands_remain(cluster: FakeCluster, edit: Edit) -> None:
    kept = find_kept(edit(CHANGE, "nn"))
    cluster.run_ok(f"set {WEB} --state stopped --set environment.TOKEN=rotated")
    cluster.run_ok(f"remove {DB}")
    cluster.run_ok("add proc:new --command new")
    cluster.run_ok("cluster set scheduler=static")
    expected = cluster.run_ok("export --secrets").replace('"serve"', '"serve2"')
    assert edit("", "y", "--resume", kept).exit_code == 0
    assert cluster.run_ok("export --secrets") == expected


@pytest.mark.parametrize(
    ("script", "command", "message"),
    [
        (CHANGE, f"set {WEB} --command other", 'services."proc:web".command was set to "other" while'),
        (CHANGE, f"remove {WEB}", 'services."proc:web" was removed while'),
        ("/proc:web/,/^$/d", f"set {WEB} --comment needed", 'services."proc:web" was set to'),
    ],
)
def test_conflict_changes_nothing(cluster: FakeCluster, edit: Edit, script: str, command: str, message: str) -> None:
    kept = find_kept(edit(script, "nn"))
    cluster.run_ok(command)
    with cluster.assert_unchanged():
        assert message in edit("", "n", "--resume", kept).stderr


def test_deleted_entries_are_removed_unless_they_may_run(cluster: FakeCluster, edit: Edit) -> None:
    cluster.run_ok("cluster set scheduler=static")
    with cluster.run_master():
        assert "may be running on node2" in edit(DELETE_DB, "n").stderr
        cluster.run_ok(f"stop {DB} --timeout 60")
    assert edit(f"{DELETE_DB}; /scheduler/d", "y").exit_code == 0
    assert ([*cluster.resources], cluster.value(SETTINGS)) == ([WEB], {})


def test_rules_of_services_stay_unless_their_keys_are_deleted(cluster: FakeCluster, edit: Edit) -> None:
    cluster.run_ok(f"set {WEB} --requires {DB} --avoid node3")
    assert (
        'services."proc:web".requires: there is no service proc:db'
        in edit('/"proc:db"]$/{/services/d}; /query/d', "n").stderr
    )
    assert edit("s/query/query2/", "y").exit_code == 0
    assert edit("/avoid/d", "y").exit_code == 0
    assert list(cluster.value("rules")) == ["proc:web/requires"]


@pytest.mark.usefixtures("edit")
def test_output_of_edit(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    kept = (r"hacore -C .* --resume .*", "hacore -C DIR edit --resume KEPT")
    with compare_with_golden("edit", cluster.directory) as shell:
        for script, answer in (("s/^command/comand/", "n\n"), ('/serve"/a prefer = ["node2"]', "y\n")):
            shell.note(f"The editor is sed: {script}")
            monkeypatch.setenv("VISUAL", f"sed -i {shlex.quote(script)}")
            shell.run("edit --no-wait", kept, stdin=answer)


def test_only_edited_services_are_restarted(cluster: FakeCluster, edit: Edit) -> None:
    with cluster.run_master():
        cluster.run_ok(f"set {DB} --command later")
        assert edit(CHANGE, "y", "--restart", "now").exit_code == 0
    assert [sid for sid, service in cluster.resources.items() if "restart_version" in service] == [WEB]


@pytest.mark.parametrize(
    ("stored", "edited", "passwords"), [("ab", "ba", "B A"), ("ab", "b", "B"), ("ab", "cb", "*** B"), ("a", "c", "A")]
)
def test_fence_devices_never_swap_their_passwords(stored: str, edited: str, passwords: str) -> None:
    def make_tables(hosts: str, mask: str = "") -> JSON:
        devices = [{"parameters": {"ip": host, "password": mask or host.upper()}} for host in hosts]
        return {"services": {}, "rules": {}, "every_node": {}, "fence_devices": {"node1": devices}}

    merged = merge_tables(make_tables(stored, "***"), make_tables(edited, "***"), make_tables(stored))
    assert [device["parameters"]["password"] for device in merged["fence_devices"]["node1"]] == passwords.split()
