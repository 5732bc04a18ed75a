"""``--json``: which commands have it, that ``changed`` is true, and that a failure has its kind."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import click
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from hacore.admin.cli import main
from hacore.admin.cli.certificate_commands import Certificates
from hacore.admin.cli.configuration_commands import DocumentList, DocumentPart
from hacore.admin.cli.json_output import ErrorAnswer, ErrorKind
from hacore.admin.cli.plan_commands import ConfigurationChange, Preview
from hacore.admin.cli.recovery_commands import BackupChange, BackupContent
from hacore.admin.cli.results import Change
from hacore.admin.cli.service_commands import ServiceAddition
from hacore.admin.cli.setup_commands import MembershipChange
from hacore.admin.cli.timing_commands import TimingReport
from hacore.core.documents.document_keys import STATUS, UPDATE
from hacore.core.protocol.store_requests import Unavailable
from hacore_lab.local.sqlite import SqliteStore
from tests.support.command_tree import ARGUMENTS
from tests.support.json_answers import decode_answer, decode_error
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, run_hacore

WITHOUT_JSON = {
    "daemon": "systemd runs it until the node stops",
    "web": "it is a server; /api/status has its JSON",
    "cluster metrics": "it is a server, or prints the format of Prometheus",
    "edit": "it is interactive; scripts use `apply`",
    "logs": "it passes on the output of a service",
    "node invite": "its output is the invitation, which a witness must get before the command can end",
}


def list_commands(group: click.Group, prefix: str = "") -> Iterator[tuple[str, click.Command]]:
    """Yield each command below the group, with its words."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command
        if isinstance(command, click.Group):
            yield from list_commands(command, f"{prefix}{name} ")
        else:
            yield f"{prefix}{name}", command


def test_each_command_has_json_or_a_reason() -> None:
    lacking = set()
    for words, command in list_commands(main):
        if not any("--json" in parameter.opts for parameter in command.params):
            lacking.add(words)
    assert lacking == WITHOUT_JSON.keys()


def test_each_command_is_tried_without_root() -> None:
    assert dict(list_commands(main)).keys() == ARGUMENTS.keys()


def test_each_command_answers_a_usage_error() -> None:
    for words in dict(list_commands(main)):
        result = CliRunner().invoke(main, [*words.split(), "--no-such-option", "--json"])
        assert decode_error(result).kind is ErrorKind.USAGE, words


def test_docs_have_each_kind_of_error() -> None:
    section = (ROOT / "docs/reference/json.md").read_text().partition("## Errors")[2].partition("\n## ")[0]
    assert re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE) == ["kind", *ErrorKind]


@pytest.fixture
def running(cluster: FakeCluster) -> FakeCluster:
    """A cluster in which proc:web runs on node1, and proc:db on node2."""
    cluster.configure("proc:web", "proc:db")
    cluster.put_manager_lock("node1", 1, 0, 1.0)
    cluster.settle()
    return cluster


def is_changed_by(cluster: FakeCluster, line: str) -> bool:
    return decode_answer(cluster.run(line, "--json"), Change).changed


OPPOSITES = [
    ("stop proc:web", "start proc:web"),
    ("set proc:web --max-restart 7", "set proc:web --max-restart 8"),
    ("set proc:web --prefer node1", "set proc:web --prefer ''"),
    ("set proc:web --command 'exec a' --restart now --no-check", "set proc:web --command 'exec b' --no-check"),
    ("cluster set rebalance=true", "cluster set rebalance="),
    ("node drain node1", "node resume node1"),
    ("node drain node3", "node resume node3"),
    ("cluster pause", "cluster resume"),
    ("cluster document resources proc:web comment --set a", "cluster document resources proc:web comment --set b"),
]


@pytest.mark.parametrize("lines", OPPOSITES)
def test_repeated_change_changes_nothing(running: FakeCluster, lines: tuple[str, str]) -> None:
    for line in (*lines, *lines):
        assert is_changed_by(running, line), line
        assert not is_changed_by(running, line), f"{line}, while the master has not reacted"
        running.settle(rounds=8)
        assert not is_changed_by(running, line), line
        running.settle()


@pytest.mark.parametrize("line", ["start proc:web", "node resume node1", "cluster resume", "move proc:web --cancel"])
def test_request_for_the_present_state_changes_nothing(running: FakeCluster, line: str) -> None:
    assert not is_changed_by(running, line)


def test_drain_follows_the_queued_commands(running: FakeCluster) -> None:
    lines = ["drain node1", "drain node3", "drain node1", "resume node1", "drain node1"]
    assert [is_changed_by(running, f"node {line}") for line in lines] == [True, True, False, True, True]


def test_resume_of_a_node_with_a_failed_move_is_a_change(running: FakeCluster) -> None:
    status = running.value(STATUS)
    status["services"]["proc:web"]["is_move_held"] = True
    running.put(STATUS, status)
    assert is_changed_by(running, "node resume node1")
    running.settle()
    assert not is_changed_by(running, "node resume node1")


def test_shutdown_and_its_end_change_something_once(running: FakeCluster) -> None:
    with running.run_master():
        for line in ("cluster shutdown", "cluster shutdown --cancel"):
            assert [is_changed_by(running, line) for _ in range(2)] == [True, False]


def test_queued_move_and_its_cancellation_change_something_once(running: FakeCluster) -> None:
    for line in ("move proc:web node3", "move proc:web --cancel"):
        assert [is_changed_by(running, line) for _ in range(2)] == [True, False]


def test_each_restart_is_a_change(running: FakeCluster) -> None:
    for _ in range(2):
        answer = decode_answer(running.run("restart proc:web --json"), ConfigurationChange)
        assert (answer.changed, answer.restarts) == (True, ["proc:web"])


def test_fencing_changes_something_once(running: FakeCluster) -> None:
    assert [is_changed_by(running, "node fence node2 --yes") for _ in range(2)] == [True, False]
    running.run_round()
    assert running.value(STATUS)["nodes"]["node2"] == "fence"
    assert not is_changed_by(running, "node fence node2 --yes")


def test_confirmation_changes_something_only_if_services_wait_for_it(running: FakeCluster) -> None:
    assert [is_changed_by(running, "node fence node2 --already-off --yes") for _ in range(2)] == [True, False]
    assert not is_changed_by(running, "node fence node3 --already-off --yes")


@pytest.mark.parametrize("line", ["stop proc:web", "node drain node1", "cluster set rebalance=true"])
def test_dry_run_reports_whether_the_command_would_change_something(running: FakeCluster, line: str) -> None:
    with running.assert_unchanged():
        assert decode_answer(running.run(line, "--dry-run", "--json"), Preview).changed
    running.run_ok(line)
    running.settle(rounds=8)
    assert not decode_answer(running.run(line, "--dry-run", "--json"), Preview).changed


def test_dry_run_of_a_move_has_its_plan(running: FakeCluster) -> None:
    answer = decode_answer(running.run("move proc:web node3 --dry-run --json"), Preview)
    assert (answer.changed, answer.plan["nodes"]["proc:web"]) == (True, "node3")
    refused = decode_answer(running.run("move proc:web node1 --dry-run --json"), ErrorAnswer, exit_code=1)
    assert (refused.changed, refused.error.kind) == (False, ErrorKind.CHECK_FAILED)


def test_added_service_has_its_node(running: FakeCluster) -> None:
    with running.run_master():
        answer = decode_answer(running.run("add proc:new --command 'exec a' --json --timeout 60"), ServiceAddition)
    assert (answer.changed, answer.service, answer.node) == (True, "proc:new", "node3")
    assert [(difference.action, difference.name) for difference in answer.differences] == [("add", "proc:new")]


@pytest.mark.parametrize(
    ("lines", "kind"),
    [
        (["remove proc:web --leave-running"], ErrorKind.NOT_FOUND),
        (["cluster rule far proc:web proc:db --apart"], ErrorKind.REFUSED),
        (["cluster rule far proc:web proc:db --apart", "cluster rule far --remove"], ErrorKind.NOT_FOUND),
        (["node add node4"], ErrorKind.REFUSED),
        (["node add node4", "node remove node4"], ErrorKind.NOT_FOUND),
    ],
)
def test_change_that_cannot_be_repeated(running: FakeCluster, lines: list[str], kind: ErrorKind) -> None:
    assert all(is_changed_by(running, line) for line in lines)
    with running.assert_unchanged():
        assert decode_error(running.run(lines[-1], "--json")).kind is kind


def test_update_that_has_nothing_to_do_changes_nothing(cluster: FakeCluster) -> None:
    assert not is_changed_by(cluster, "node update --installed")
    cluster.put(UPDATE, {"node": "node1"})
    assert is_changed_by(cluster, "node update node1 --clear")


def test_output_of_other_programs_goes_to_stderr(cluster: FakeCluster) -> None:
    words = ["-C", str(cluster.directory), "node", "update", "--json", "--rolling", "--via", "echo at {node}", "true"]
    done = subprocess.run([sys.executable, "-m", "hacore", *words], capture_output=True, text=True, check=True)
    assert json.loads(done.stdout) == {"changed": True, "warnings": [], "nodes": NODES}
    assert "at node3 hacore" in done.stderr


def test_documents_are_listed_and_read(running: FakeCluster) -> None:
    assert "members" in decode_answer(running.run("cluster document --json"), DocumentList).keys
    assert decode_answer(running.run("cluster document members --json"), DocumentPart).value == NODES
    assert is_changed_by(running, "cluster document resources proc:db --delete")


def test_cluster_is_created_and_saved(directory: Path) -> None:
    created = run_hacore(directory, "cluster create --node alpha --node beta --engine sqlite --json")
    expected = MembershipChange(changed=True, warnings=[], nodes=["alpha", "beta"])
    assert decode_answer(created, MembershipChange) == expected
    repeated = run_hacore(directory, "cluster create --node beta --node alpha --engine sqlite --json")
    assert decode_answer(repeated, MembershipChange) == replace(expected, changed=False)
    saved = decode_answer(run_hacore(directory, "cluster backup saved --json"), BackupChange)
    assert (saved.changed, saved.nodes, saved.services) == (True, ["alpha", "beta"], [])
    assert (
        decode_answer(run_hacore(directory, "cluster restore saved --check --json"), BackupContent).nodes == saved.nodes
    )
    assert decode_error(run_hacore(directory, "cluster restore saved --json", input="n\n")).kind is ErrorKind.ABORTED


def test_certificates_have_their_archives(directory: Path) -> None:
    answer = decode_answer(run_hacore(directory, "cluster certificates --node alpha=10.0.0.1 --json"), Certificates)
    assert answer.changed
    assert Path(answer.archives["alpha"]).is_file()
    assert answer.certificate_expiry < answer.authority_expiry


def test_timing_has_the_numbers_of_its_text(directory: Path) -> None:
    line = "cluster timing --preset switch-reboot --power 4s"
    answer = decode_answer(run_hacore(directory, line, "--json"), TimingReport)
    assert (answer.preset, answer.survived_outage_s, answer.values["outage_s"]) == ("switch-reboot", 60, 60)
    assert [answer.failover_s, answer.failover_with_power_s] == [
        int(number) for number in re.findall(r"at most (\d+) s", run_hacore(directory, line).stdout)
    ]


@pytest.mark.parametrize(
    ("line", "kind"),
    [
        ("--json status", ErrorKind.USAGE),
        ("no-such-command --json", ErrorKind.USAGE),
        ("move --json", ErrorKind.USAGE),
        ("stop proc:web --timeout soon --json", ErrorKind.USAGE),
        ("cluster set rebalance=perhaps --json", ErrorKind.INVALID_INPUT),
        ("stop proc:none --json", ErrorKind.NOT_FOUND),
        ("status proc:none --json", ErrorKind.NOT_FOUND),
        ("move proc:web node1 --json", ErrorKind.REFUSED),
        ("cluster repair --json", ErrorKind.REFUSED),
        ("node join --json", ErrorKind.REFUSED),
        ("node fence node2 --json", ErrorKind.ABORTED),
        ("cluster recover --json", ErrorKind.ABORTED),
        ("node update --json --rolling --via 'sh -c \"exit 3\"' true", ErrorKind.INCOMPLETE),
    ],
)
def test_failure_has_its_kind(running: FakeCluster, line: str, kind: ErrorKind) -> None:
    with running.assert_unchanged():
        result = running.run(line)
    assert decode_error(result).kind is kind
    assert result.stderr


def test_option_of_another_program_does_not_count(cluster: FakeCluster) -> None:
    assert cluster.run_expecting(1, "node update node1 -- program --json").stdout == ""


def test_failures_of_the_store_have_their_kinds(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    assert decode_error(run_hacore(cluster.directory / "none", "status --json")).kind is ErrorKind.STORE_UNUSABLE
    monkeypatch.setattr(SqliteStore, "read", Mock(return_value=Unavailable("no quorum")))
    assert decode_error(cluster.run("stop proc:web --json")).kind is ErrorKind.STORE_UNAVAILABLE
    monkeypatch.setattr(SqliteStore, "read", Mock(side_effect=ZeroDivisionError))
    assert decode_error(cluster.run("stop proc:web --json")).kind is ErrorKind.INTERNAL


@pytest.mark.parametrize(
    ("line", "kind", "exit_code"),
    [
        ("stop proc:web --timeout 1", ErrorKind.TIMEOUT, 1),
        ("node drain node1 --timeout 1h", ErrorKind.FAILED, 1),
        ("cluster shutdown --timeout 1", ErrorKind.INCOMPLETE, 3),
    ],
)
def test_failed_wait_reports_that_the_request_is_stored(
    running: FakeCluster, line: str, kind: ErrorKind, exit_code: int
) -> None:
    with running.replace_sleep(Mock()):
        answers = [decode_answer(running.run(line, "--json"), ErrorAnswer, exit_code) for _ in range(2)]
    assert [(answer.changed, answer.error.kind) for answer in answers] == [(True, kind), (False, kind)]
