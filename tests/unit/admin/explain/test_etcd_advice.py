"""The command that is advised for each state of etcd, also for a pair."""

import json
from itertools import product
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.admin.api.cluster import Planner
from hacore.admin.api.node_queries import PeerStatus
from hacore.admin.explain.etcd_findings import list_etcd_findings
from hacore.admin.explain.findings import list_findings, warn_of_lost_redundancy
from hacore.admin.machine.credentials import create_credentials
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS
from hacore.core.documents.findings_report import (
    AUTHORITY,
)
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.core.findings.codes import WarningCode
from hacore.node.config.machine import Config
from hacore.node.config.store_backends import EtcdBackend, StoreBackend
from hacore.node.reporter.inspection import InspectedNode
from hacore.node.reporter.inspections.machine_facts import AuthorityInspection
from hacore_lab.local.sqlite import SqliteBackend
from tests.support.etcd.stand_in import write_store_config
from tests.support.finding_examples import LAST_TO_RUN, Example
from tests.support.reported import report_fact
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster

__all__ = ["cluster"]

MEMBERS_BY_STATE = {
    **{contact.value: EtcdMemberHealth("", "", "it fails", contact) for contact in EtcdContact},
    "has_leader": EtcdMemberHealth("", "", "", EtcdContact.HAS_LEADER),
    "mtu": EtcdMemberHealth("", "", "timed out", EtcdContact.STALLED, answers_in_small_packets=True),
}
COMMANDS = (
    "hacore cluster recover",
    "hacore cluster restore",
    "join --replace",
    "root@ANY-NODE --replace",
    "MTU",
    "timedatectl",
)
RECOVERY = [*COMMANDS[:2]]
PAIR = {PAIR_KEY: True, MEMBERS: NODES[:2]}


def fence_pair(*agents: str, errors: tuple[str, ...] = ()) -> dict[str, object]:
    """Return the documents of a pair with one level per agent, and with these errors of the levels of node1."""
    levels = [[{"agent": agent, "parameters": {}}] for agent in agents]
    report = {"node1": [*errors]} if errors else {}
    return {**PAIR, SETTINGS: {"fencing": dict.fromkeys(NODES[:2], levels)}, "devices/node2": report}


def plan_votes(names: str) -> dict[str, object]:
    return {ETCD_KEY: dict.fromkeys(names.split(), "")}


FENCED_PAIR = fence_pair("fence_ipmilan")


def observe(*states: str) -> EtcdHealth:
    members = [replace(MEMBERS_BY_STATE[state], name=node) for node, state in zip(NODES, states, strict=False)]
    return EtcdHealth(members, {}, is_listed_by_etcd=False)


def list_advice(health: EtcdHealth) -> list[str]:
    text = " ".join(finding.text for finding in list_etcd_findings(health, is_pair=False))
    return [command for command in COMMANDS if command in text]


@pytest.mark.parametrize(
    ("states", "advice"),
    [
        ("has_leader has_leader refused", ["join --replace"]),
        ("has_leader has_leader no_connection", ["root@ANY-NODE --replace"]),
        ("has_leader has_leader stalled", []),
        ("has_leader has_leader date_rejected_there", ["timedatectl"]),
        ("no_leader mtu mtu", ["MTU"]),
        ("no_leader stalled no_connection", []),
        ("no_leader no_connection no_connection", RECOVERY),
        ("stalled no_connection", RECOVERY),
        ("refused refused refused", RECOVERY),
    ],
)
def test_advice(states: str, advice: list[str]) -> None:
    assert list_advice(observe(*states.split())) == advice


def test_dead_witness_is_replaced_by_an_invitation() -> None:
    (finding,) = list_etcd_findings(observe("has_leader", "has_leader", "refused"), NODES[2:], is_pair=False)
    assert "--witness | ssh root@ADDRESS hacore node join --invitation - --replace` on a node" in finding.text


def test_recover_is_advised_only_if_nothing_else_explains_the_outage() -> None:
    for states in product(MEMBERS_BY_STATE, repeat=3):
        health = observe(*states)
        if "hacore cluster recover" in list_advice(health):
            present = [state for state in states if state not in {"no_connection", "refused", "never_started"}]
            assert present in ([], ["no_leader"], ["stalled"])
            assert "hacore cluster recover" not in list_advice(replace(health, is_listed_by_etcd=True))
            assert "hacore cluster recover" not in list_advice(replace(health, is_own_certificate_valid=False))


@pytest.mark.parametrize("is_pair", [False, True])
def test_status_explains_an_outage(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, is_pair: bool) -> None:
    write_store_config(cluster.directory, ["http://127.0.0.1:9"], f"pair = {json.dumps(is_pair)}")
    result = cluster.run("status --json")
    codes = [warning["code"] for warning in json.loads(result.stdout)["warnings"]]
    assert (result.exit_code, codes) == (1, ["etcd_member_down", "etcd_no_majority"])
    monkeypatch.setattr("hacore.admin.api.store_outage.ask_peers", lambda _: {"node2": PeerStatus(9, [], [])})
    text = cluster.run("status").stdout
    assert "off, and only then run `hacore cluster recover`" in text
    assert ("takes over by itself" in text, "do not stop any node" in text) == (is_pair, not is_pair)
    assert "`hacore doctor`" in cluster.run("export").stderr


@pytest.mark.parametrize(
    ("example", "voters", "cause"),
    [
        (Example(FENCED_PAIR), 2, ""),
        (Example(FENCED_PAIR), 1, "no voting member"),
        (Example(PAIR), 2, "fence device"),
        (Example(fence_pair("fence_ipmilan", errors=("wrong password",))), 2, "wrong password"),
        (Example(fence_pair("fence_ipmilan", "fence_redfish", errors=("timed out", ""))), 2, ""),
        (Example(fence_pair("fence_ipmilan", "fence_apc", errors=("timed out", ""))), 2, "timed out"),
        (Example(fence_pair("fence_vmware_rest")), 2, "cover no crash"),
        (Example(FENCED_PAIR, status={"disarm": {"mode": "freeze", "state": "disarmed"}}), 2, "paused"),
    ],
)
def test_plan_counts_on_a_takeover_only_if_one_is_possible(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, example: Example, voters: int, cause: str
) -> None:
    monkeypatch.setattr("hacore.admin.api.cluster.read_health", lambda _: observe(*["has_leader"] * voters))
    view = replace(example, documents={**example.documents, **LAST_TO_RUN}).build_view()
    plan = Planner(view.snapshot, cluster.store).node_down("node1")
    assert cause in "".join(plan.warnings)
    assert (plan.is_possible, plan.nodes["proc:web"]) == ((False, "node1") if cause else (True, "node2"))


def test_plan_warns_of_a_failing_device_that_the_watchdog_replaces(cluster: FakeCluster) -> None:
    view = Example({"devices/node2": {"node1": ["wrong password"]}}).build_view()
    plan = Planner(view.snapshot, cluster.store).node_down("node1")
    assert (plan.is_possible, "wrong password" in plan.warnings[0]) == (True, True)


def test_pair_does_not_fence_a_node_that_it_cannot_switch_off() -> None:
    for errors, advice in ((("",), "hacore node fence"), (("wrong password",), "do not fence")):
        view = Example(fence_pair("fence_ipmilan", errors=errors)).build_view()
        assert advice in view.advise_fencing("node1", "").text


@pytest.mark.parametrize(
    ("documents", "voters", "warned"),
    [
        ({}, "node1 node2 witness", []),
        ({}, "elsewhere", []),
        ({}, "node1", ["etcd_too_few_members "]),
        ({}, "node1 node2", ["etcd_too_few_members "]),
        (plan_votes("node1 node2 witness"), "node1 node2 witness", []),
        (plan_votes("node1 node2 node3 witness"), "node1 node2 witness", ["node_without_vote node3"]),
        (plan_votes("node1 node2 witness"), "node1 node2", ["etcd_too_few_members ", "node_without_vote witness"]),
        (FENCED_PAIR | plan_votes("node1 node2"), "node1 node2", []),
        (FENCED_PAIR | plan_votes("node1 node2"), "node1", ["etcd_too_few_members ", "node_without_vote node2"]),
    ],
)
def test_missing_votes_are_warnings(documents: dict[str, object], voters: str, warned: list[str]) -> None:
    health = EtcdHealth([EtcdMemberHealth(name, "", "") for name in voters.split()], {})
    view = Example(documents, view={"etcd": health}).build_view()
    assert [f"{it.code} {it.subject}" for it in list_findings(view)] == warned
    assert [f"{it.code} {it.subject}" for it in warn_of_lost_redundancy(view)] == warned


def test_node_of_a_pair_needs_no_other_node_for_its_lease() -> None:
    example = Example(FENCED_PAIR, view={"extenders": {"node1": ["node1"]}})
    assert [it.code for it in example.list_findings()] == [WarningCode.LEASE_EXTENDED]


@pytest.mark.parametrize(("holders", "warned"), [("", []), ("node1 node2", []), ("node2 removed", ["node2"])])
def test_copies_of_the_authority_count_on_members(holders: str, warned: list[str]) -> None:
    reports = {}
    for node in (*NODES, "removed"):
        reports |= report_fact(node, AUTHORITY, node in holders)
    assert [it.subject for it in Example(reports).list_findings()] == warned


def test_node_reports_its_copy_of_the_authority(tmp_path: Path) -> None:
    def collect(store: StoreBackend) -> list[bool | None]:
        inspection = AuthorityInspection(InspectedNode("node1", tmp_path, tmp_path, Config(store=store)))
        return [inspection.read(NodeDuties.of_started("node1", ()))] if inspection.is_needed() else []

    etcd = EtcdBackend(("https://10.0.0.1:2379",), ca="ca.pem")
    assert (collect(SqliteBackend()), collect(etcd)) == ([], [False])
    create_credentials(tmp_path, {"node1": ["10.0.0.1"]})
    assert collect(etcd) == [True]
