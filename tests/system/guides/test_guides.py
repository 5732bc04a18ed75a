"""Types the guides for groups and virtual addresses as they are written, and injects faults."""

import json
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.protocol.durations import Timing
from tests.support.doc_commands import read_sections
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.needs import needs, needs_control_groups
from tests.system.guides.guide_cluster import GuideCluster
from tests.system.guides.postgresql_workload import GROUP, PSQL, Workload

pytestmark = [
    *(needs_etcd, needs_namespaces, needs_control_groups, pytest.mark.slow, pytest.mark.timeout(600)),
    needs("/usr/lib/ocf/resource.d/heartbeat/IPaddr2", "/dev/loop-control", "mkfs.ext4", "fuser", "dpkg"),
]
needs_postgresql = needs(PSQL, "/usr/lib/postgresql/15/bin/postgres")


def count_crashes(cluster: GuideCluster) -> Counter[str]:
    group = json.loads(cluster.run_on("node1", "hacore status --json"))["services"]["group:shop"]
    return Counter({"group:shop": group["exits"], **{it["id"]: it["exits"] for it in group["members"]}})


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[GuideCluster]:
    with GuideCluster(tmp_path).run() as cluster:
        yield cluster


def test_virtual_ip(tmp_path: Path) -> None:
    with GuideCluster(tmp_path, "eth1").run() as cluster:
        cluster.follow("virtual-ip.md")
        assert cluster.find_address() == {"node2"}
        cluster.net.unplug_second(1)
        node = cluster.wait_for_move("ocf:vip", "node2")
        assert cluster.find_address() == {node}
        cluster.run_on(node, "ip link set eth1 down; ip link set eth1 name renamed up")
        node = cluster.wait_for_move("ocf:vip", node)
        assert cluster.find_address() == {node} != {"node2"}


@needs("nginx", "curl")
def test_web_server(cluster: GuideCluster) -> None:
    assert cluster.follow("web-server.md") == "served by node2\n"
    assert "group:web is running on node2. It moved from" in cluster.operator.why("group:web").text
    cluster.run_on(
        "node2",
        "hacore stop group:web --timeout 60\n"
        "hacore add proc:app --node node2 --command 'exec sleep 1000' --state stopped\n"
        "hacore cluster rule boot proc:app --after group:web --strict; hacore start proc:app --no-wait",
    )
    why = "hacore why proc:app"
    cluster.wait_for("the wait", lambda: "starts after group:web" in " ".join(cluster.run_on("node2", why).split()))
    cluster.run_on("node2", "hacore start group:web")
    cluster.settle()
    cluster.power_off("node2")
    cluster.wait_for_move("proc:app", "node2")
    node = cluster.find_node("group:web")
    assert cluster.run_on_client(f"curl -fsS http://{cluster.address}/") == f"served by {node}\n"


@needs("ganesha.nfsd", "nfs-cat")
def test_nfs(cluster: GuideCluster) -> None:
    note = "written before the move\n"
    assert cluster.follow("nfs.md") == note
    cluster.power_off("node2")
    node = cluster.wait_for_move("group:nfs", "node2")
    assert cluster.run_on_client(f"nfs-cat 'nfs://{cluster.address}/files/note.txt?version=4'") == note
    assert cluster.find_mounts() == {node}


@needs_postgresql
def test_drill(cluster: GuideCluster) -> None:
    cluster.follow("postgresql.md")
    cluster.run_on("node3", "rm /dev/disk/by-id/SHARED")
    output = cluster.run_on("node1", "! hacore drill group:shop --yes")
    assert "move to node3: FAILED" in output
    assert re.findall(r"move to (\w+): running", output) == ["node1", "node2"]
    assert cluster.find_mounts() == cluster.find_address() == {"node2"}


@needs_postgresql
def test_postgresql(cluster: GuideCluster) -> None:
    def find_starts() -> list[str]:
        lines = cluster.trace("node2", "lrm")
        return [line["about"]["member"] for line in lines if line.get("event") == "member_started"]

    cluster.follow("postgresql.md")
    workload = Workload(cluster)
    with workload.run():
        cluster.run_on("node2", "kill -KILL $(head -1 /srv/shop/data/postmaster.pid)")
        cluster.wait_for("the restart of the database alone", lambda: find_starts()[3:] == ["ocf:shop-db"])
        workload.wait_for_rows()
        # A fault in the middle of a probe may reach only the database's monitor. Then the whole group is restarted.
        is_probing = "pgrep -f 'heartbeat/[p]gsql monitor'"
        cluster.run_on("node2", f"until {is_probing}; do sleep 0.02; done; while {is_probing}; do sleep 0.02; done")
        cluster.fail_disk("node2")
        cluster.wait_for("a new mount", lambda: find_starts()[4:] == ["ocf:shop-disk", "ocf:shop-db"])
        cluster.wait_for("the count", lambda: count_crashes(cluster)["ocf:shop-disk"] == 1)
        # Maintenance is first, because services return late to a node that has failed recently.
        for fault in (workload.maintain, workload.update, workload.kill, workload.isolate):
            workload.survive(fault)
    assert not workload.find_lost_rows()
    assert not workload.overlaps


@needs_postgresql
def test_restore_of_postgresql(cluster: GuideCluster) -> None:
    def list_copies() -> list[tuple[str, str, list[str]]]:
        copies = json.loads(cluster.run_on("node1", "hacore status --json"))["second_copies"]
        return [(copy["node"], copy["state"], copy["members"]) for copy in copies]

    psql = f"PGPASSWORD=change-me psql -XAt -h {cluster.address} -U shop -c"
    backup, *restore = dict(read_sections(Path(__file__).parents[3] / "docs/howto/postgresql.md"))[
        "Back up and restore"
    ]
    cluster.follow("postgresql.md")
    cluster.run_on("node2", backup)
    cluster.run_on_client(f"{psql} 'UPDATE orders SET id = 1'")
    for block in restore:
        cluster.run_on("node2", block)
        time.sleep(2 * Timing().monitor_s)  # a real restore outlasts the checks of a stopped group
    assert cluster.run_on_client(f"{psql} 'SELECT id FROM orders'") == "0\n"
    assert list_copies() == []

    cluster.run_on("node2", f"hacore stop {GROUP}; mount /dev/disk/by-id/SHARED /srv/shop")
    cluster.wait_for("the report of the mount", lambda: list_copies() == [("node2", "stopped", ["ocf:shop-disk"])])
    assert not cluster.find_mounts()


@needs_postgresql
def test_paused_postgresql_is_restarted_alone(cluster: GuideCluster) -> None:
    cluster.follow("postgresql.md")
    cluster.run_on("node1", "hacore set group:shop --set shop-db.monitor_timeout=5 --set shop-db.stop_timeout=15")
    paused = cluster.run_on("node2", "head -1 /srv/shop/data/postmaster.pid").strip()
    cluster.run_on("node2", f"kill -STOP {paused}")
    cluster.wait_for("the restart", lambda: +count_crashes(cluster) == {"group:shop": 1, "ocf:shop-db": 1})
    cluster.run_on("node2", f"! kill -0 {paused} && su - postgres -c 'psql -c \"SELECT 1\"'")
    assert cluster.find_node(GROUP) == "node2"


@needs_postgresql
def test_isolated_node_kills_its_group_without_a_reset(tmp_path: Path) -> None:
    with closing(GuideCluster(tmp_path)) as cluster:
        cluster.settings["watchdog_s"] = 16
        cluster.start()
        cluster.follow("postgresql.md")
        cluster.run_on("node1", f"hacore set {GROUP} --if-isolated kill")  # the shared disk is a local directory here
        workload = Workload(cluster)
        with workload.run():
            workload.survive(workload.isolate)
        assert not workload.find_lost_rows()
        assert not workload.overlaps
        assert not cluster.list_resets()


@needs_postgresql
def test_benchmark_notices_lost_rows_and_overlaps(cluster: GuideCluster) -> None:
    cluster.follow("postgresql.md")
    cluster.run_on(
        "node2",
        "echo fsync=off >> /srv/shop/data/postgresql.conf; sync -f /srv/shop\n"
        "kill -HUP $(head -1 /srv/shop/data/postmaster.pid)",
    )
    workload = Workload(cluster)
    with workload.run():
        workload.survive(workload.kill)
        assert workload.find_lost_rows()
        assert not workload.overlaps
        assert cluster.find_node(GROUP) != "node2"
        cluster.run_on(
            "node2",
            f"ip address add {cluster.address}/24 dev eth0; mount /dev/disk/by-id/SHARED /srv/shop\n"
            "rm -f /srv/shop/data/postmaster.pid\n"
            "su - postgres -c '/usr/lib/postgresql/15/bin/pg_ctl start -W -l /dev/null -D /srv/shop/data'",
        )
        cluster.wait_for("all overlaps", lambda: workload.overlaps == {"database", "disk", "address"})
