"""A service is changed only if the master admits its new definition, which must run on no other node."""

from collections.abc import Iterator
from hashlib import sha256
from typing import Any
from unittest.mock import Mock

import pytest

from hacore import Cluster
from hacore.core.documents.document_keys import ADMITTED
from hacore.core.documents.lrm_status import reason_entry
from hacore.core.documents.node_reports import PRESENCE_REPORT
from hacore.core.documents.redaction import hide_document
from hacore.core.errors import RefusedError
from tests.unit.admin.cli.fake_cluster import NODES, RESOURCES, FakeCluster

SID = "unit:web"
OTHER, THIRD = {"unit": "other.service"}, {"unit": "third.service"}
OLD = {SID: {"node": "node1"}}
EARLIER = {"version": 0, "standby_version": 0, "secret_digest": sha256(b"{}").hexdigest(), "request_id": "2"}
NEW = {SID: {"node": "node1", "config": OTHER, "version": 1, "earlier_configs": [EARLIER], "standby_version": 1}}


def run_round(cluster: FakeCluster, answers: dict[str, str], sid: str = SID) -> None:
    """Run a round of the master, and let these nodes report on the definition that it searches for."""
    cluster.run_round()
    proposal_id = cluster.value(ADMITTED).get(sid, {}).get("proposal_id")
    for node, answer in answers.items():
        if proposal_id and answer:
            cluster.put(PRESENCE_REPORT.key(node), {proposal_id: answer})


@pytest.fixture(autouse=True)
def reports(populated_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """By node: the report that its LRM writes while the caller waits."""
    cluster, answers = populated_cluster, {"node2": "absent", "node3": "absent"}
    cluster.put(RESOURCES, OLD)
    cluster.settle()
    monkeypatch.setattr("hacore.admin.api.service_edits.ADMISSION_TIMEOUT_S", 0.5)
    with cluster.replace_sleep(lambda: run_round(cluster, answers)):
        yield answers


@pytest.mark.parametrize(
    ("answer", "problem"), [("running", "already runs"), ("unknown", "could not be checked"), ("", "not yet checked")]
)
def test_change_needs_the_report_of_each_node(
    api: Cluster, cluster: FakeCluster, reports: dict[str, str], answer: str, problem: str
) -> None:
    reports["node3"] = answer
    with pytest.raises(RefusedError, match=f"{problem} on node3.*--no-check"):
        api.change(SID, settings=OTHER, state="stopped", restart=True)
    assert cluster.run(f"set {SID} --set unit=other.service").exit_code == 1
    assert cluster.resources == OLD
    assert cluster.value(ADMITTED)[SID]["config"] == {}
    cluster.run_ok(f"set {SID} --set unit=other.service --no-check")
    assert cluster.resources == {SID: {**NEW[SID], "searched_version": 1}}


def test_refusal_states_why_a_node_cannot_search(api: Cluster, cluster: FakeCluster) -> None:
    def report_failure() -> None:
        run_round(cluster, {"node2": "absent"})
        if proposal_id := cluster.value(ADMITTED)[SID].get("proposal_id"):
            cluster.put(PRESENCE_REPORT.key("node3"), {proposal_id: "unknown", reason_entry(proposal_id): "no systemd"})

    with cluster.replace_sleep(report_failure), pytest.raises(RefusedError, match="on node3: no systemd; fix that"):
        api.change(SID, settings=OTHER)


def test_other_options_follow_the_admission(api: Cluster, cluster: FakeCluster) -> None:
    api.change(SID, settings=OTHER, comment="new")
    assert cluster.resources == {SID: {**NEW[SID], "comment": "new"}}
    assert cluster.value(ADMITTED)[SID]["config"] == OTHER


def test_new_member_is_declared_in_the_same_change(api: Cluster, cluster: FakeCluster, reports: dict[str, str]) -> None:
    group, old = "group:shop", {"node": "node1", "config": {"members": ["unit:db"]}, "holds": ["mount:/old"]}
    cluster.put(RESOURCES, {group: old})
    cluster.settle()
    options: dict[str, Any] = {"members": ["unit:db", "proc:app"], "settings": {"app.command": "docker start -a app"}}
    with pytest.raises(RefusedError, match="not yet checked"), cluster.replace_sleep(cluster.run_round):
        api.change(group, holds=["container:app"], **options)
    assert cluster.resources == {group: old}
    with cluster.replace_sleep(lambda: run_round(cluster, reports, group)):
        api.change(group, holds=["container:app"], **options)
    assert api.config(group)[group].holds == ["container:app"]


def test_reports_on_an_earlier_change_do_not_count(api: Cluster, cluster: FakeCluster, reports: dict[str, str]) -> None:
    assert [it.code for it in api.change(SID, settings=OTHER).warnings] == ["restart_needed"]
    reports.clear()
    with pytest.raises(RefusedError, match="not yet checked on node2, node3"):
        api.change(SID, settings=THIRD)
    assert cluster.resources == NEW


def test_change_is_undone_without_a_master(api: Cluster, cluster: FakeCluster) -> None:
    with (
        cluster.replace_sleep(lambda: None),
        pytest.raises(RefusedError, match="has not accepted the new configuration"),
    ):
        api.change(SID, settings=OTHER)
    assert cluster.resources == OLD


def test_change_is_undone_after_an_interrupt(api: Cluster, cluster: FakeCluster) -> None:
    with cluster.replace_sleep(Mock(side_effect=KeyboardInterrupt)), pytest.raises(KeyboardInterrupt):
        api.change(SID, settings=OTHER)
    assert cluster.resources == OLD


def test_admission_just_before_the_undo_counts(
    api: Cluster, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    transact = api.store.transact

    def admit_first(*arguments: Any) -> Any:
        if cluster.resources == NEW:
            for _ in range(2):
                run_round(cluster, {"node2": "absent", "node3": "absent"})
        return transact(*arguments)

    monkeypatch.setattr(api.store, "transact", admit_first)
    with cluster.replace_sleep(lambda: None):
        api.change(SID, settings=OTHER)
    assert cluster.resources == NEW


def test_undo_keeps_the_changes_of_other_writers(api: Cluster, cluster: FakeCluster) -> None:
    with cluster.replace_sleep(lambda: api.change(SID, comment="kept")), pytest.raises(RefusedError):
        api.change(SID, settings=OTHER)
    assert cluster.resources == {SID: {"node": "node1", "comment": "kept"}}


def test_definition_of_another_writer_is_not_undone(api: Cluster, cluster: FakeCluster) -> None:
    other = {SID: {"node": "node1", "config": THIRD, "version": 2}}
    with (
        cluster.replace_sleep(lambda: cluster.put(RESOURCES, other)),
        pytest.raises(RefusedError, match="another command"),
    ):
        api.change(SID, settings=OTHER)
    assert cluster.resources == other


def test_offline_node_is_named(api: Cluster, cluster: FakeCluster) -> None:
    cluster.run_round({}, NODES[:2])
    _, warning = api.change(SID, settings=OTHER).warnings
    assert (warning.code, "not online on node3," in warning.text) == ("nodes_unchecked", True)
    assert cluster.resources == NEW


def test_change_that_keeps_the_unit_needs_no_reports(api: Cluster, reports: dict[str, str]) -> None:
    reports.clear()
    assert api.change(SID, settings={"unit": "web.service"}).is_changed


def test_proposal_is_hidden_in_traces() -> None:
    assert "s3cret" not in str(hide_document(ADMITTED, {SID: {"proposed_config": {"parameters": {"a": "s3cret"}}}}))


def test_definition_that_is_stored_but_held_back_is_awaited_too(
    api: Cluster, cluster: FakeCluster, reports: dict[str, str]
) -> None:
    cluster.put(RESOURCES, NEW)
    reports["node3"] = "running"
    with pytest.raises(RefusedError, match="already runs on node3; stop it there"):
        api.change(SID, settings=OTHER)
    api.change(SID, comment="needs no admission")
    api.change(SID, settings=OTHER, skip_search=True)
    run_round(cluster, reports)
    assert cluster.value(ADMITTED)[SID]["config"] == OTHER
