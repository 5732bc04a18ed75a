"""Types the guides for groups and virtual addresses as they are written, and injects faults."""

import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.documents.checks import HEALTHY
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.durations import Timing
from tests.support.cluster_operator import quote
from tests.support.doc_commands import read_sections
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.needs import needs, needs_control_groups
from tests.system.guides.guide_cluster import STEPS, GuideCluster
from tests.system.guides.postgresql_workload import GROUP, PSQL, Workload

pytestmark = [
    *(needs_etcd, needs_namespaces, needs_control_groups, pytest.mark.slow, pytest.mark.timeout(600)),
    needs("/usr/lib/ocf/resource.d/heartbeat/IPaddr2", "/dev/loop-control", "mkfs.ext4", "fuser", "dpkg"),
]
needs_postgresql = needs(PSQL, "/usr/lib/postgresql/15/bin/postgres")

POSTGRESQL = STEPS / "postgresql.md"


def read_backup_and_restore() -> list[str]:
    """Return the recipe's blocks, with the changes that it names for a shared disk."""
    blocks = dict(read_sections("recipes/postgresql.md"))["Back up and restore"]
    return [re.sub(r"drbdadm .*\n", "", block).replace("/dev/drbd0", "/dev/disk/by-id/SHARED") for block in blocks]


def count_crashes(cluster: GuideCluster) -> Counter[str]:
    group = cluster.log_in("node1").status().services[GROUP]
    return Counter({GROUP: group.exits, **{member.id: member.exits for member in group.members}})


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[GuideCluster]:
    with GuideCluster(tmp_path).run() as cluster:
        yield cluster


@pytest.mark.search
def test_virtual_ip(tmp_path: Path) -> None:
    with GuideCluster(tmp_path, "eth1").run() as cluster:
        cluster.follow("recipes/haproxy.md#An address alone")
        assert cluster.find_address() == {"node2"}
        cluster.net.unplug_second(1)
        node = cluster.wait_for_move("ip:web", "node2")
        assert cluster.find_address() == {node}
        cluster.run_on(node, "ip link set eth1 down; ip link set eth1 name renamed")
        node = cluster.wait_for_move("ip:web", node)
        assert cluster.find_address() == {node} != {"node2"}


@pytest.mark.search
def test_service_keeps_running_when_its_address_is_put_back_and_keeps_its_disk_when_it_hangs(
    cluster: GuideCluster,
) -> None:
    def list_starts() -> list[str]:
        return [
            line["about"]["member"] for line in cluster.trace("node1", "lrm") if line.get("event") == "member_started"
        ]

    sid = "proc:db"
    address = f"ip:{cluster.address}"
    cluster.run_on("node1", "mkfs.ext4 -q /dev/disk/by-id/SHARED")
    operator = cluster.log_in("node1")
    operator.add(
        sid,
        node="node1",
        ip=f"{cluster.address}/24",
        disk="/dev/disk/by-id/SHARED:/srv/db",
        command="touch /srv/db/healthy; exec sleep 1000",
        health_command="test -e /srv/db/healthy",
        health_interval=1,
    )
    assert list_starts() == [address, "disk:srv-db", sid]
    cluster.run_on("node1", f"ip address flush to {cluster.address}")
    cluster.wait_for("the address", lambda: list_starts()[3:] == [address])
    cluster.wait_for("a passed check", lambda: operator.status().services[sid].health == HEALTHY)
    cluster.run_on("node1", "rm /srv/db/healthy")
    cluster.wait_for("the restart", lambda: list_starts()[3:] == [address, sid])
    operator.move(sid, "node2")
    assert cluster.find_mounts() == cluster.find_address() == {"node2"}


@needs("nginx", "curl")
def test_web_server(cluster: GuideCluster) -> None:
    assert cluster.follow(STEPS / "web_server.md") == "served by node2\n"
    operator = cluster.log_in("node2")
    answer = operator.why("proc:web")
    assert answer.state == ServiceState.RUNNING
    assert quote("moved from") + " node1 to node2" in answer.text
    operator.stop("proc:web", timeout=60)
    operator.add("proc:app", node="node2", command="exec sleep 1000", state="stopped")
    operator.add_rule("boot", "proc:app", after="proc:web", strict=True)
    operator.start("proc:app", no_wait=True)

    def is_waiting() -> bool:
        answer = operator.why("proc:app")
        return WarningCode.WAITS_FOR_SERVICE in answer.obstacles and "proc:web" in answer.text

    cluster.wait_for("the wait", is_waiting)
    operator.start("proc:web")
    cluster.settle()
    cluster.power_off("node2")
    cluster.wait_for_move("proc:app", "node2")
    node = cluster.find_node("proc:web")
    assert cluster.run_on_client(f"curl -fsS http://{cluster.address}/") == f"served by {node}\n"


@needs("ganesha.nfsd", "nfs-cat")
def test_nfs(cluster: GuideCluster) -> None:
    note = "written before the move\n"
    cluster.follow("recipes/files.md#NFS-Ganesha")
    assert cluster.follow(STEPS / "ganesha_client.md") == note
    cluster.power_off("node2")
    node = cluster.wait_for_move("proc:nfs", "node2")
    assert cluster.run_on_client(f"nfs-cat 'nfs://{cluster.address}/files/note.txt?version=4'") == note
    assert cluster.find_mounts() == {node}


@needs_postgresql
@pytest.mark.search
def test_drill(cluster: GuideCluster) -> None:
    cluster.follow(POSTGRESQL)
    cluster.run_on("node3", "rm /dev/disk/by-id/SHARED")
    (report,) = cluster.log_in("node1").drill(GROUP)
    assert not report.passed
    assert [move.node for move in report.moves if move.problem] == ["node3"]
    assert [move.node for move in report.moves if not move.problem] == ["node1", "node2"]
    assert cluster.find_mounts() == cluster.find_address() == {"node2"}


@needs_postgresql
@pytest.mark.search
def test_postgresql(cluster: GuideCluster) -> None:
    def find_starts() -> list[str]:
        lines = cluster.trace("node2", "lrm")
        return [line["about"]["member"] for line in lines if line.get("event") == "member_started"]

    cluster.follow(POSTGRESQL)
    workload = Workload(cluster)
    with workload.run():
        cluster.run_on("node2", "kill -KILL $(head -1 /srv/shop/data/postmaster.pid)")
        cluster.wait_for("the restart of the database alone", lambda: find_starts()[3:] == ["ocf:shop-db"])
        workload.wait_for_rows()
        # A fault in the middle of a probe may reach only the database's monitor. Then the whole group is restarted.
        is_probing = "pgrep -f 'heartbeat/[p]gsql monitor'"
        cluster.run_on("node2", f"until {is_probing}; do sleep 0.02; done; while {is_probing}; do sleep 0.02; done")
        cluster.fail_disk("node2")
        cluster.wait_for("a new mount", lambda: find_starts()[4:] == ["disk:srv-shop", "ocf:shop-db"])
        cluster.wait_for("the count", lambda: count_crashes(cluster)["disk:srv-shop"] == 1)
        # Maintenance is first, because services return late to a node that has failed recently.
        for fault in (workload.maintain, workload.update, workload.kill):
            workload.survive(fault)
    assert not workload.find_lost_rows()
    assert not workload.overlaps


@needs_postgresql
@pytest.mark.search
def test_restore_of_postgresql(cluster: GuideCluster) -> None:
    def list_copies() -> list[tuple[str, str, list[str]]]:
        copies = cluster.log_in("node1").status().second_copies
        return [(copy.node, copy.state, copy.members) for copy in copies]

    psql = f"PGPASSWORD=change-me psql -XAt -h {cluster.address} -U shop -c"
    backup, *restore = read_backup_and_restore()
    cluster.follow(POSTGRESQL)
    cluster.run_on("node2", backup)
    cluster.run_on_client(f"{psql} 'UPDATE orders SET id = 1'")
    for block in restore:
        cluster.run_on("node2", block)
        time.sleep(2 * Timing().monitor_s)  # a real restore outlasts the checks of a stopped group
    assert cluster.run_on_client(f"{psql} 'SELECT id FROM orders'") == "0\n"
    assert list_copies() == []

    cluster.log_in("node2").stop(GROUP)
    cluster.run_on("node2", "mount /dev/disk/by-id/SHARED /srv/shop")
    cluster.wait_for("the report of the mount", lambda: list_copies() == [("node2", "stopped", ["disk:srv-shop"])])
    assert not cluster.find_mounts()


@needs_postgresql
def test_paused_postgresql_is_restarted_alone(cluster: GuideCluster) -> None:
    cluster.follow(POSTGRESQL)
    cluster.log_in("node1").set(GROUP, set={"shop-db.monitor_timeout": 5, "shop-db.stop_timeout": 15})
    cluster.log_in("node1").restart(GROUP)  # a probe that is under way would keep the old timeouts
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
        cluster.follow(POSTGRESQL)
        cluster.log_in("node1").set(GROUP, if_isolated="kill")  # the shared disk is a local directory here
        workload = Workload(cluster)
        with workload.run():
            workload.survive(workload.isolate)
        assert not workload.find_lost_rows()
        assert not workload.overlaps
        assert not cluster.list_resets()


@needs_postgresql
@pytest.mark.search
def test_benchmark_notices_lost_rows_and_overlaps(cluster: GuideCluster) -> None:
    cluster.follow(POSTGRESQL)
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
