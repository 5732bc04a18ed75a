"""The table ``every_node`` and the key ``needs`` of the cluster file."""

import tomllib

import pytest

from hacore.core.documents.document_keys import RULES
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_stored_rule

PROXY = '[every_node.haproxy]\nunit = "haproxy.service"\n'
WEB = '[services."proc:web"]\ncommand = "web"\n'
NEEDS = 'needs = ["haproxy"]\n'


@pytest.fixture
def updated(cluster: FakeCluster) -> FakeCluster:
    cluster.mark_updated()
    return cluster


def list_users(cluster: FakeCluster) -> list[str]:
    return list(cluster.value(RULES)["haproxy"]["resources"])


def test_entry_survives_an_export(updated: FakeCluster) -> None:
    updated.apply(f'{PROXY}only_on = ["node1", "node2"]\nhealth.tcp = "127.0.0.1:80"\n{WEB}{NEEDS}')
    exported = updated.run_ok("export")
    tables = tomllib.loads(exported)
    entry = {"unit": "haproxy.service", "only_on": ["node1", "node2"], "health": {"tcp": "127.0.0.1:80"}}
    assert (tables["every_node"], tables["services"]["proc:web"]["needs"]) == ({"haproxy": entry}, ["haproxy"])
    assert not updated.apply(exported, "--prune").changed


def test_entry_outlasts_the_services_that_need_it(updated: FakeCluster) -> None:
    updated.apply(PROXY + WEB + NEEDS)
    updated.apply(WEB)
    assert list_users(updated) == []
    assert "haproxy" in updated.read_json("status")["every_node"]
    updated.run_ok("set proc:web --needs haproxy")
    assert list_users(updated) == ["proc:web"]


def test_file_without_a_service_keeps_its_needs(updated: FakeCluster) -> None:
    updated.apply(PROXY + WEB + NEEDS)
    updated.apply(PROXY + 'comment = "the proxy"\n')
    assert list_users(updated) == ["proc:web"]


def test_stored_rule_of_release_0_3_is_exported_as_an_entry(cluster: FakeCluster) -> None:
    cluster.apply(WEB)
    cluster.put(RULES, {"gateway": make_stored_rule("node-check", "proc:web", check={"command": "ping -c 1 gw"})})
    exported = cluster.run_ok("export")
    assert tomllib.loads(exported)["every_node"]["gateway"]["health"]["command"] == "ping -c 1 gw"
    assert not cluster.apply(exported, "--prune").changed


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (WEB + NEEDS, "haproxy"),
        ('[every_node.haproxy]\ncomment = "empty"\n', "give it a unit"),
        (PROXY.replace(".service", " *"), "a name such as haproxy.service"),
        (PROXY + 'only_on = ["node9"]\n', "node9"),
        (f'{PROXY}only_on = ["node1"]\n{WEB}{NEEDS}only_on = ["node2"]\n', "no node is left for proc:web"),
        (PROXY + '[services."unit:haproxy"]\n', "cannot run both on every node, and on one node"),
    ],
)
def test_mistakes_are_refused(updated: FakeCluster, text: str, error: str) -> None:
    assert error in updated.apply_refused(text)


def test_unit_is_refused_while_a_node_would_ignore_it(cluster: FakeCluster) -> None:
    cluster.mark_updated(level=1)
    assert "update and start hacore on all nodes" in cluster.apply_refused(PROXY + WEB + NEEDS)
