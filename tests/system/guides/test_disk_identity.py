"""Real nodes, each with its own /dev, on which one name leads to different disks."""

from pathlib import Path

import pytest

from hacore.core.documents.disk_records import identities_of
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, has_warning
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.needs import needs, needs_control_groups
from tests.support.processes import attach_loop, run_command
from tests.system.guides.guide_cluster import GuideCluster

pytestmark = [
    *(needs_etcd, needs_namespaces, needs_control_groups, pytest.mark.slow, pytest.mark.timeout(600)),
    needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem", "/dev/loop-control", "mkfs.ext4", "fuser"),
]
SID = "proc:shop"
LINK = "/dev/disk/by-id/SHARED"
OWN_UUID, OTHER_UUID, RESTORED_UUID = (f"{digit * 8}-0000-4000-8000-000000000000" for digit in "789")


def list_identities(cluster: GuideCluster, sid: str) -> list[str]:
    return [record.identity for record in identities_of(cluster.read()).get(sid, {}).values()]


def test_failover_avoids_another_disk_and_a_restored_one_must_be_accepted(tmp_path: Path) -> None:
    run_command("mkfs.ext4", "-q", "-U", OTHER_UUID, tmp_path / "other", "16M")
    with attach_loop(tmp_path / "other") as other, GuideCluster(tmp_path).run() as cluster:
        cluster.run_on("node1", f"mkfs.ext4 -q -U {OWN_UUID} {LINK}")
        cluster.run_on("node2", f"mknod {other} b 7 {other.removeprefix('/dev/loop')}; ln -sf {other} {LINK}")
        operator = cluster.log_in("node3")
        operator.add(SID, node="node1", command="exec sleep 1000", disk=f"{LINK}:/srv/shop")
        assert list_identities(cluster, SID) == [OWN_UUID]

        cluster.run_on("node2", f"mkdir /srv/other; mount {other} /srv/other")
        names = ("node2", OWN_UUID, OTHER_UUID)
        cluster.wait_for(
            "the warning", lambda: has_warning(operator.status(), WarningCode.STANDBY_NOT_READY, SID, *names)
        )
        with pytest.raises(CommandError) as refusal:
            operator.move(SID, "node2")
        assert OTHER_UUID in refusal.value.message
        assert cluster.find_node(SID) == "node1"

        cluster.power_off("node1")
        assert cluster.wait_for_move(SID, "node1") == "node3"
        cluster.run_on("node2", "umount /srv/other")  # it is still mounted
        cluster.run_on("node2", f"ln -sf {cluster.disks['node2']} {LINK}")

        operator.stop(SID)
        cluster.run_on("node3", f"mkfs.ext4 -qF -U {RESTORED_UUID} {LINK}")
        with pytest.raises(CommandError):
            operator.start(SID)
        assert not cluster.find_mounts()
        command = f"hacore start {SID} --accept-disk {OWN_UUID}={RESTORED_UUID}"
        cluster.wait_for("the advice", lambda: command in cluster.run_on("node3", "hacore status || true"))
        cluster.run_on("node3", command)
        assert cluster.find_mounts()
        assert list_identities(cluster, SID) == [RESTORED_UUID]

        operator.remove(SID, stop=True)
        assert not identities_of(cluster.read())


def test_stored_unstable_name_fails_over_only_to_the_disk_that_was_mounted(tmp_path: Path) -> None:
    run_command("mkfs.ext4", "-q", "-U", OTHER_UUID, tmp_path / "other", "16M")
    with attach_loop(tmp_path / "other") as other, GuideCluster(tmp_path).run() as cluster:
        cluster.run_on("node1", f"ln -s {LINK} /dev/sdb; mkfs.ext4 -q -U {OWN_UUID} /dev/sdb")
        cluster.run_on("node1", "mkdir /srv/data; mount /dev/sdb /srv/data")
        cluster.run_on("node2", f"mknod /dev/sdb b 7 {other.removeprefix('/dev/loop')}")
        cluster.run_on("node2", "mkdir /srv/other; mount /dev/sdb /srv/other")
        cluster.run_on("node3", f"ln -s {LINK} /dev/sdb")
        parameters = {"device": "/dev/sdb", "directory": "/srv/data", "fstype": "ext4"}
        config = {"agent": "heartbeat:Filesystem", "parameters": parameters}
        cluster.configure({"ocf:data": Resource("node1", shared_storage=False, config=config)})
        cluster.wait_for("the identity", lambda: list_identities(cluster, "ocf:data") == [OWN_UUID])

        # Only the refusal of the start itself can protect the other disk, because the rule allows no other node.
        operator = cluster.log_in("node3")
        operator.set("ocf:data", only_on="node1,node2")
        cluster.power_off("node1")
        cluster.wait_for("the refusal", lambda: OTHER_UUID in str(lrm_of(cluster.read(), "node2").problems))
        operator.set("ocf:data", only_on="node1,node2,node3")
        cluster.wait_for("the start", lambda: cluster.find_node("ocf:data") == "node3")
        assert cluster.run_on("node2", "findmnt -no TARGET /dev/sdb").split() == ["/srv/other"]
