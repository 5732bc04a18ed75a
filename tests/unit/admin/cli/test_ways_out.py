"""The way out that an error names really works."""

import re

import pytest

from hacore.admin.api import change_checks
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.operations.driver import Starters
from hacore.core.operations.service import Service
from hacore.services.registry import list_exclusive_uses
from tests.unit.admin.cli.fake_cluster import FakeCluster, resource

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

STOP, DISABLE = "systemctl stop web.service", "systemctl disable web.service"


@pytest.mark.parametrize(
    ("name", "unit"),
    [
        ("php8.4-fpm", "php8.4-fpm.service"),
        ("nginx.service", "nginx.service"),
        ("dump8.4.timer", "dump8.4.timer"),
        ("members", "members.service"),
    ],
)
def test_unit_whose_name_no_member_can_have(cluster: FakeCluster, name: str, unit: str) -> None:
    refusal = cluster.run_refused(f"add group:php --members unit:{name}")
    advice = re.search(r"write (\S+), and add `(.+?)`, or in a cluster file `(.+?)`", refusal)
    assert advice, refusal
    member, option, line = advice.groups()
    cluster.run_ok(f"add group:php --members {member} {option}")
    assert unit in list_exclusive_uses("group:php", cluster.resources["group:php"]["config"])
    assert not cluster.apply(f'[services."group:php"]\nmembers = ["{member}"]\n{line}\n', "--dry-run").changed


def test_command_whose_name_no_member_can_have(cluster: FakeCluster) -> None:
    assert "write proc:app-v2" in cluster.run_refused("add group:shop --members proc:app.v2")
    cluster.run_ok("add group:shop --members proc:app-v2 --set app-v2.command=true")


def test_unmanaged_service_can_be_stopped_without_a_start(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"proc:web": resource("node1", "ignored")})
    *_, command = re.findall(r"`hacore (.+?)`", cluster.run_refused("stop proc:web"))
    cluster.run_ok(command)
    assert cluster.resources["proc:web"]["state"] == "stopped"


@pytest.fixture
def enabled_unit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make this machine node1, on which systemd would start the service."""
    starters = Starters(("systemd starts it",), commands=(STOP, DISABLE), outlasts_stop=True)
    monkeypatch.setattr(change_checks.ChangeChecks, "_node", "node1")
    monkeypatch.setattr(Service, "check_starters", lambda _: starters)


@pytest.mark.usefixtures("enabled_unit")
@pytest.mark.parametrize(
    "command", ["set proc:web --holds container:web", "restart proc:web", "add proc:new --command true --node node1"]
)
def test_starter_is_removed_without_a_stop_where_the_service_runs(cluster: FakeCluster, command: str) -> None:
    cluster.configure("proc:web")
    cluster.settle()
    refusal = cluster.run_refused(command)
    assert f"on node2, node3, run `{STOP} && {DISABLE}`" in refusal
    assert f"on node1, where it may be running, run only `{DISABLE}`" in refusal


@pytest.mark.usefixtures("enabled_unit")
def test_new_service_without_a_node_is_stopped_everywhere(cluster: FakeCluster) -> None:
    refusal = cluster.run_refused("add proc:new --command true")
    assert refusal.endswith(f"on node1, node2, node3, run `{STOP} && {DISABLE}`")
