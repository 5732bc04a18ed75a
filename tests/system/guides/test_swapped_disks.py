"""/dev/sdb is the shared disk on node1, but another disk on node2, where the operator types the commands."""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, has_warning, quote
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.needs import needs, needs_control_groups
from tests.support.processes import attach_loop, run_command
from tests.system.guides.guide_cluster import GuideCluster

pytestmark = [
    *(needs_etcd, needs_namespaces, needs_control_groups, pytest.mark.slow, pytest.mark.timeout(600)),
    needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem", "/dev/loop-control", "mkfs.ext4", "fuser"),
]
SID = "ocf:data"
SHARED_UUID, OTHER_UUID = (f"{digit * 8}-0000-4000-8000-000000000000" for digit in "56")


def test_advice_comes_from_the_node_that_has_the_mount(tmp_path: Path) -> None:
    run_command("mkfs.ext4", "-q", "-U", OTHER_UUID, tmp_path / "other", "16M")
    with attach_loop(tmp_path / "other") as other, GuideCluster(tmp_path).run() as cluster:
        cluster.run_on("node1", f"ln -s disk/by-id/SHARED /dev/sdb; mkfs.ext4 -q -U {SHARED_UUID} /dev/sdb")
        cluster.run_on("node2", f"mknod /dev/sdb b 7 {other.removeprefix('/dev/loop')}")

        operator = cluster.log_in("node2")

        def read_refusal(command: Callable[[], object]) -> str:
            with pytest.raises(CommandError) as refusal:
                command()
            return refusal.value.message

        add = partial(operator.add, "proc:new", command="true", disk="/dev/sdb:/srv/new")
        assert OTHER_UUID in read_refusal(lambda: add(node="node2"))
        refusal = read_refusal(lambda: add(node="node1"))
        assert (quote("can be another disk") in refusal, OTHER_UUID in refusal) == (True, False)

        parameters = {"device": "/dev/sdb", "directory": "/srv/data", "fstype": "ext4"}
        config = {"agent": "heartbeat:Filesystem", "parameters": parameters}
        cluster.configure({SID: Resource("node1", shared_storage=False, config=config)})
        cluster.wait_for(
            "the advice", lambda: has_warning(operator.status(), WarningCode.UNSTABLE_DISK_NAME, SID, SHARED_UUID)
        )
        assert SHARED_UUID in read_refusal(lambda: operator.set(SID, set={"parameters.device": "/dev/sdc"}))
        assert SHARED_UUID in read_refusal(lambda: operator.set(SID, set={"parameters.device": f"UUID={OTHER_UUID}"}))

        operator.set(SID, set={"parameters.device": f"UUID={SHARED_UUID}"}, restart="now")
        assert "Mount count: 1 " in " ".join(cluster.run_on("node1", "tune2fs -l /dev/sdb").split())
        operator.move(SID, "node2")
        assert cluster.find_mounts() == {"node2"}
        assert not Path("/proc/fs/ext4", Path(other).name).exists()
