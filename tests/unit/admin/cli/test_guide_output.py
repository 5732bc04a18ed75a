"""The output for the guides that have names of their own. Each test builds the cluster of one guide."""

import os
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from textwrap import dedent

import pytest

from hacore.admin.api.status_reader import StatusReader
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_keys import RESOURCES, STATUS, UPDATE
from hacore.core.documents.node_reports import REPLICAS_REPORT
from hacore.core.documents.replica_records import record_key
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.store_requests import Votes
from hacore.node.config.machine import CONFIG_NAME
from tests.support.finding_examples import NOW_S, UNANSWERED, WEB, report_pause, report_problem
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, make_record, make_report, run_hacore
from tests.unit.admin.cli.installed_agents import agents
from tests.unit.admin.cli.transcript import compare_with_golden

__all__ = ["agents"]

MACHINES = ["alpha", "beta", "gamma"]
ONLINE = dict.fromkeys(MACHINES, "online")
ClusterFactory = Callable[[Sequence[str]], FakeCluster]


@pytest.fixture
def create(directory: Path) -> Iterator[ClusterFactory]:
    """A function that creates a cluster with these nodes, in a relative directory."""
    with ExitStack() as stack:

        def create_cluster(nodes: Sequence[str]) -> FakeCluster:
            directory.mkdir()
            cluster = FakeCluster(directory, nodes)
            stack.enter_context(closing(cluster.store))
            cluster.mark_updated()
            return cluster

        yield create_cluster


def read_example(page: str, pattern: str) -> str:
    """Return the first text of the page that the group of the pattern matches."""
    text = (ROOT / "docs" / page).read_text()
    return dedent(re.findall(pattern, text, re.DOTALL)[0])


def stop_clock(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let ``status`` read the documents at a fixed time, with a working master and a vote on each node."""
    votes = Votes(len(cluster.nodes), dict.fromkeys(cluster.nodes, 1))
    monkeypatch.setattr(StatusReader, "read_view", lambda _: ClusterView(cluster.snapshot(), NOW_S, votes=votes))


def test_cluster_file(create: ClusterFactory) -> None:
    cluster = create(NODES)
    services = read_example("services.md", r"```toml\n(.*?)\[\[fence_devices")
    with cluster.run_master():
        cluster.apply(services)
        cluster.settle()
    changed = services.replace("/web/run", "/web/serve").replace('prefer = ["node1"]', 'prefer = ["node3"]')
    wrong = services.replace("command", "comand").replace('["node1"]', '["nod1"]').replace('["unit:p', '["p')
    pinned = services.replace('prefer = ["node1"]', 'only_on = ["node1"]')
    with compare_with_golden("guide cluster-file", cluster.directory) as shell:
        for text, command in (
            (changed, "apply cluster.toml --dry-run --restart now"),
            (wrong, "apply cluster.toml"),
            (services.partition(f'[services."{WEB}"]')[0], "apply cluster.toml --prune"),
            (services, "plan failures cluster.toml"),
            (pinned, "plan failures cluster.toml"),
        ):
            Path("cluster.toml").write_text(text)
            shell.run(command)


def test_every_node(create: ClusterFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = create(MACHINES)
    passing = {"haproxy": {"state": "passing"}}
    failing = {"haproxy": {"state": "failing", "reason": "haproxy.service is stopped", "is_local": True}}
    cluster.write(**{f"checks/{node}": passing for node in MACHINES})
    with cluster.run_master(online=MACHINES):
        cluster.apply(read_example("services.md", r'(    \[every_node.haproxy].*?\["haproxy"]\n)'))
        cluster.settle(MACHINES, rounds=10)
    stop_clock(cluster, monkeypatch)
    with compare_with_golden("guide every-node", cluster.directory) as shell:
        for nodes in (["beta"], MACHINES):
            cluster.write(**{f"checks/{node}": failing for node in nodes})
            shell.run("status")


def test_guest(create: ClusterFactory) -> None:
    cluster = create(MACHINES)
    cluster.put(RESOURCES, {"libvirt:web": {"node": "alpha", "config": {"file": "/etc/hacore/web.xml"}}})
    with compare_with_golden("guide guest", cluster.directory) as shell, cluster.run_master(online=MACHINES):
        shell.run("move libvirt:web beta")


def test_postgresql_drbd(create: ClusterFactory) -> None:
    cluster = create(MACHINES[:2])
    members = ["drbd:shop", "ocf:shop-db"]
    config = {"members": members, "shop-db": {"agent": "heartbeat:pgsql"}}
    cluster.put(RESOURCES, {"group:shop": {"node": "alpha", "config": config}})
    cluster.put(record_key("drbd:shop"), {"current": ["alpha"]})
    replica = {
        "name": "drbd:shop",
        "nodes": cluster.nodes,
        "is_primary": False,
        "link": "disconnected",
        "is_current": False,
    }
    cluster.put(REPLICAS_REPORT.key("beta"), {"drbd:shop": replica | {"is_peer_current": False}})
    nodes = {"alpha": "unknown", "beta": "online"}
    cluster.put_record(
        "group:shop", make_record("recovery", "alpha"), nodes=nodes, replicas={"group:shop": members[:1]}
    )
    with compare_with_golden("guide postgresql-drbd", cluster.directory) as shell:
        assert shell.run("node accept-loss drbd:shop beta", stdin="y\n") == 0


def test_move_from_pacemaker(directory: Path) -> None:
    nodes = "".join(f'<node id="{number}" uname="{name}"/>' for number, name in enumerate(MACHINES, 1))
    configuration = (ROOT / "tests/system/deploy/pacemaker_cib.xml").read_text()
    Path("cib.xml").write_text(
        f"<cib>{configuration}</cib>".replace("<resources>", f"<nodes>{nodes}</nodes><resources>")
    )
    Path("cluster.toml").write_text(run_hacore(directory, "import cib.xml").stdout)
    with compare_with_golden("guide move-from-pacemaker", directory) as shell:
        shell.run("plan failures cluster.toml", (r"Not checked: .*\n(  .*\n)*", ""))  # if this machine lacks the agents


def test_upgrade(create: ClusterFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = create(MACHINES)
    (cluster.directory / CONFIG_NAME).write_text('node = "alpha"\nstate = "state"\n')
    monkeypatch.setattr("hacore.admin.api.update.lock_holder_pid", lambda _: os.getpid())
    cluster.put(RESOURCES, {WEB: {"node": "alpha", "config": {"command": "web"}}})
    cluster.put_manager_lock("beta", 1)
    cluster.put_record(WEB, make_record("error", "alpha"), nodes=ONLINE)
    with compare_with_golden("guide upgrade", cluster.directory) as shell:
        shell.run("node update alpha -- true")
        cluster.put(UPDATE, {"node": "alpha"})
        shell.run("node update alpha --clear")


def test_web_server(create: ClusterFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = create(MACHINES)
    with cluster.run_master(online=MACHINES):
        cluster.run_ok(read_example("recipes/haproxy.md", r"    hacore (add proc:web .*?)\n").replace("nginx", "ngnix"))
        cluster.settle(MACHINES)
    reason = Reason(Cause.OTHER, "", "ngnix: not found (exit code 127)")
    answers = {UNANSWERED["request_id"]: report_pause(Cause.RETRY_PAUSE, 4)}
    cluster.write(**make_report("alpha", {WEB: {"answers": answers, **report_problem(reason)}}))
    cluster.update(STATUS, services={WEB: make_record("started", "alpha", failed_cycles=3) | UNANSWERED})
    stop_clock(cluster, monkeypatch)
    with compare_with_golden("guide web-server", cluster.directory) as shell:
        shell.run("status")
