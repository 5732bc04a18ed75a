"""The commands for groups and start order."""

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_keys import RESOURCES, RULES, STATUS, lrm_key
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import rules_of
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_record, make_stored_rule

ADD = "add group:shop --node node1"
SHOP = f"{ADD} --members unit:redis,proc:app --set app.command=date"


def test_group_is_added_shown_and_changed(cluster: FakeCluster) -> None:
    cluster.run_ok(f"{SHOP} --set app.environment.A=5ecret --secret app.environment.B=/etc/b")
    assert "5ecret" not in cluster.run_ok("export")
    cluster.put(STATUS, {"nodes": {"node1": "online"}})
    cluster.put(lrm_key("node1"), {"services": {"group:shop": {"member_exits": {"proc:app": 2}}}})
    assert "proc:app unknown 2" in cluster.run_flat("status group:shop")
    assert 'hacore_member_exits_total{member="proc:app",service="group:shop"} 2' in cluster.run_ok("cluster metrics")
    assert "has not been started on this machine" in cluster.run_refused("logs proc:app")
    cluster.run_ok("set group:shop --set redis.stop_timeout=5")
    assert "version" not in cluster.resources["group:shop"], "it needs no restart"
    assert "--set app=" in cluster.run_refused("set group:shop --members unit:redis")
    cluster.run_ok("set group:shop --members unit:redis --set app=")
    assert cluster.resources["group:shop"]["config"].keys() == {"members", "redis"}


def test_member_is_no_service(cluster: FakeCluster) -> None:
    cluster.run_ok(SHOP)
    assert "group:shop manages" in cluster.run_refused("add proc:app --node node2 --command true")
    assert "is a member of group:shop" in cluster.run_refused("restart proc:app")
    assert "is a member of group:shop" in cluster.run_refused("cluster rule r group:shop --after proc:app")


def test_cycles_are_refused_and_not_followed(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {f"vm:{number}": {"node": "node1"} for number in range(1, 5)})
    assert "vm:1 starts after vm:2, or after 300 s" in cluster.run_ok("cluster rule a vm:1 --after vm:2")
    cluster.run_ok("cluster rule b vm:2 --after vm:3 --strict")
    assert "vm:3 after vm:1" in cluster.run_refused("cluster rule c vm:3 --after vm:1")
    assert "vm:4 after vm:4" in cluster.run_refused("cluster rule c vm:4 --after vm:4")
    cluster.update(RULES, c=make_stored_rule("start-order", "vm:3", after=["vm:2"]))
    assert {*compile_rules(rules_of(cluster.snapshot()), ["node1"]).infeasible} == {"b", "c"}


def test_status_shows_a_waiting_start(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {sid: {"node": "node1", "config": {"command": "x"}} for sid in ("proc:web", "proc:db")})
    cluster.run_ok("cluster rule boot proc:web --after proc:db --timeout 60")
    cluster.put_record("proc:web", make_record("started"))
    assert "proc:web starts after proc:db, or after a wait of 60 s" in cluster.run("status").output


def test_report_from_before_a_member_was_added_does_not_show_it_as_running(cluster: FakeCluster) -> None:
    def list_states(started_version: int) -> list[str]:
        cluster.update_report("node1", "group:shop", version=started_version)
        return [member.state for member in ClusterView(cluster.snapshot(), 0.0).services["group:shop"].members]

    cluster.run_ok(f"{ADD} --members unit:a")
    with cluster.run_master():
        cluster.run_ok("start group:shop --timeout 9")
        for members in ("unit:a,unit:b", "unit:a,unit:b,unit:c"):
            cluster.run_ok("set group:shop --members", members, "--no-check")
    assert list_states(0) == ["running", "waiting", "waiting"]
    assert list_states(1) == ["running", "running", "waiting"]
    assert list_states(2) == ["running", "running", "running"]
