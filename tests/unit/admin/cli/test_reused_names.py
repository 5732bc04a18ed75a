"""A node or a service that is removed and added again inherits nothing, and the export can be applied elsewhere."""

from pathlib import Path

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RULES, STATIC_STATS, STATUS, UPDATE, lrm_key
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.node_reports import COPIES_REPORT, PREREQUISITES_REPORT
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.service_results import Problem
from tests.support.reasons import make_reason
from tests.unit.admin.cli.fake_cluster import FakeCluster

ADD = "add proc:web --node node1 --command 'exec sleep 9'"
REMAINING = ["node1", "node2"]
SIZE = {"maxcpu": 1, "maxmem": 1}


def remove_node3(cluster: FakeCluster, release: str) -> None:
    if release == "0.3.0":
        cluster.put(MEMBERS, REMAINING)
    else:
        cluster.run_ok("node remove node3")


@pytest.mark.parametrize("release", ["0.3.0", "this"])
def test_node_inherits_no_report(cluster: FakeCluster, release: str) -> None:
    reports = {"findings/": {"authority": {"fact": True}}, "autostart/": [], "stats/nodes/": {"size": SIZE}}
    for prefix, report in reports.items():
        cluster.put(f"{prefix}node2", report)
        cluster.put(f"{prefix}node3", report)
    cluster.put(UPDATE, {"node": "node3"})
    remove_node3(cluster, release)
    cluster.run_ok("node add node3")
    assert [key for key in cluster.snapshot().documents if "node3" in key] == []
    assert {prefix: cluster.value(f"{prefix}node2") for prefix in reports} == reports
    assert cluster.value(UPDATE) is None


@pytest.mark.parametrize("release", ["0.3.0", "this"])
@pytest.mark.parametrize(
    "rule", ["--prefer node1,node3", "--prefer node3", "--never-on node3", "--only-on node1,node3"]
)
def test_neither_export_nor_new_node_has_old_rules(
    cluster: FakeCluster, tmp_path: Path, rule: str, release: str
) -> None:
    cluster.run_ok(f"{ADD} {rule}")
    remove_node3(cluster, release)
    (tmp_path / "empty").mkdir()
    empty = FakeCluster(tmp_path / "empty")
    empty.put(MEMBERS, REMAINING)
    exported = cluster.run_ok("export")
    empty.apply(exported)
    empty.store.close()
    assert "protected" in cluster.read_json("plan failures", cluster.write_file(exported))
    cluster.run_ok("node add node3")
    assert "node3" not in str(cluster.value(RULES))
    assert ("node1" in str(cluster.value(RULES))) == ("node1" in rule)


def test_last_node_of_a_strict_rule_cannot_be_removed(cluster: FakeCluster) -> None:
    cluster.run_ok(ADD)
    rule = {"type": "node-affinity", "resources": ["proc:web"], "nodes": {"node3": 0}, "strict": True}
    cluster.put(RULES, {"licence": rule})
    assert "rule licence" in cluster.run_refused("node remove node3")


def test_sizes_are_removed_with_their_node_or_service(cluster: FakeCluster) -> None:
    cluster.run_ok(ADD)
    cluster.put(STATIC_STATS, {"nodes": {"node2": SIZE, "node3": SIZE}, "services": {"proc:web": SIZE, "proc:x": SIZE}})
    cluster.run_ok("remove proc:web")
    cluster.run_ok("node remove node3")
    assert cluster.value(STATIC_STATS) == {"nodes": {"node2": SIZE}, "services": {"proc:x": SIZE}}


def test_service_inherits_nothing_from_a_node_that_is_off(cluster: FakeCluster) -> None:
    cluster.run_ok(f"{ADD} --state stopped")
    cluster.settle()
    problem = dump(Problem(make_reason("old"), 1))
    cluster.put(lrm_key("node3"), {"services": {"proc:web": {"member_exits": {"proc:part": 1}, "problem": problem}}})
    cluster.put(COPIES_REPORT.key("node3"), {"proc:web": {"state": "stopped", "at_s": 1, "count": 1}})
    cluster.put(PREREQUISITES_REPORT.key("node3"), {"proc:web": "old"})
    cluster.update(STATUS, failures={"node2": {"proc:web": 1}})

    def list_remains() -> list[object]:
        cluster.settle(REMAINING)
        seen = cluster.snapshot()
        report = lrm_of(seen, "node3").get_report("proc:web")
        reports = [COPIES_REPORT.read(seen, "node3"), PREREQUISITES_REPORT.read(seen, "node3")]
        failures = cluster.value(STATUS).get("failures", {}).get("node2")
        return [report.member_exits, report.problem, *reports, failures]

    assert all(list_remains())
    cluster.run_ok("remove proc:web")
    cluster.settle(REMAINING)
    cluster.configure("proc:web")
    assert not any(list_remains())
    cluster.put(PREREQUISITES_REPORT.key("node3"), {"proc:web": "new"})
    assert {"proc:web": "new"} in list_remains()


@pytest.mark.parametrize("is_in_file", [False, True])
def test_service_inherits_nothing_within_one_round_of_the_master(cluster: FakeCluster, is_in_file: bool) -> None:
    cluster.run_ok(f"{ADD} --state stopped")
    exported = cluster.write_file(cluster.run_ok("export"))
    cluster.settle()
    cluster.put(heartbeat_key("node1"), 1)
    with cluster.run_master(online=REMAINING):
        cluster.put(lrm_key("node3"), {"services": {"proc:web": {"exits": 1}}})
        cluster.run_ok("remove proc:web")
        cluster.run_ok(f"apply {exported}" if is_in_file else ADD)
    cluster.settle(REMAINING)
    assert lrm_of(cluster.snapshot(), "node3").get_report("proc:web").exits == 0
