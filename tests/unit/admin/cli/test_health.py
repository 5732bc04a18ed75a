"""The options for health checks, and health in the output."""

from tests.unit.admin.cli.fake_cluster import FakeCluster

ADD = "add proc:new --node node1 --command 'exec ./new'"
ADD_GROUP = "add group:new --node node1 --members unit:db,unit:app"


def test_check_is_changed_and_removed_without_a_restart(cluster: FakeCluster) -> None:
    cluster.run_ok(f"{ADD} --health-command true --health-retries 5")
    cluster.run_ok("set proc:new --health-tcp '[::1]:80'")
    assert "version" not in cluster.resources["proc:new"], "it needs no restart"
    assert cluster.resources["proc:new"]["health"] == {"tcp": "[::1]:80", "retries": 5}
    cluster.run_ok("set proc:new --no-healthcheck")
    assert cluster.resources["proc:new"] == {"node": "node1", "config": {"command": "exec ./new"}, "check_version": 2}


def test_check_of_a_member_is_exported_and_leaves_with_the_member(cluster: FakeCluster) -> None:
    cluster.run_ok(f"{ADD_GROUP} --health-member unit:db --health-tcp localhost:5432")
    text = cluster.run_ok("export").replace("5432", "5433")
    cluster.apply(text)
    assert cluster.resources["group:new"]["member_health"] == {"db": {"tcp": "localhost:5433"}}
    assert "db.health.tpc: unknown key" in cluster.run("apply", cluster.write_file(text.replace("tcp", "tpc"))).output
    cluster.run_ok("set group:new --members unit:app --no-check")
    assert "member_health" not in cluster.resources["group:new"]
