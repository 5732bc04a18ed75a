"""A real cluster corrects the stored name of a mounted loop device, with the real agent Filesystem."""

import shlex
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from hacore.linux import procfs
from hacore.services.local_host import StartedConfigs
from tests.support.cluster_operator import CommandError
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.lrm_reports import list_reported
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import attach_loop

SID = "group:db"
OWN_UUID, OTHER_UUID = (f"{digit * 8}-0000-4000-8000-000000000000" for digit in "34")


def list_mount_ids(directory: Path) -> list[str]:
    """Return the kernel's ids of the mounts on the directory."""
    lines = procfs.read_text("/proc/self/mountinfo").splitlines()
    return [line.split()[0] for line in lines if line.split()[4] == str(directory)]


@needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem", "mkfs.ext4", "fuser", "/sbin/blkid", "/dev/loop-control")
@in_own_namespaces
def test_correction_of_a_stored_name_leaves_the_service_running(tmp_path: Path) -> None:
    directory, starts = tmp_path / "mnt", tmp_path / "starts"
    run_shell(f"cd {tmp_path}; mkfs.ext4 -q -U {OWN_UUID} own 16M; mkfs.ext4 -q -U {OTHER_UUID} other 16M")
    with (
        attach_loop(tmp_path / "own") as device,
        attach_loop(tmp_path / "other") as other,
        closing(ProcessCluster(tmp_path)) as cluster,
    ):
        parameters = {"device": device, "directory": str(directory), "fstype": "ext4"}
        config = {
            "members": ["ocf:disk", "proc:db"],
            "disk": {"agent": "heartbeat:Filesystem", "parameters": parameters},
            "db": {"command": f"echo >> {starts}; exec sleep 1000"},
        }

        def read_advice() -> str:
            warning = cluster.operator.warnings(WarningCode.UNSTABLE_DISK_NAME).get(SID)
            return warning.remedy if warning else ""

        def read_started_device() -> str:
            started = StartedConfigs(cluster.home("node1")).read(SID)
            return str(started["disk"]["parameters"]["device"]) if started else ""

        services = dump({SID: Resource("node1", shared_storage=False, config=config)})
        cluster.store.transact({}, {RESOURCES: services, MEMBERS: ["node1"]})  # other nodes would share its mounts
        cluster.bring_up()
        cluster.wait_for("the advice", lambda: OWN_UUID in read_advice())
        mount_ids = list_mount_ids(directory)
        assert mount_ids

        for wrong in (other, f"--uuid={OTHER_UUID}"):
            with pytest.raises(CommandError) as refusal:
                cluster.operator.set(SID, set={"disk.parameters.device": wrong})
            assert (refusal.value.exit_code, OWN_UUID in refusal.value.message) == (1, True)

        *command, assignment = shlex.split(read_advice().split("`")[1])
        assert command == ["hacore", "set", SID, "--set"]
        key, _, value = assignment.partition("=")
        cluster.operator.set(SID, set={key: value}, restart="now")
        cluster.wait_for("the new start record", lambda: OWN_UUID in read_started_device())
        assert [warning for warning in cluster.operator.status().warnings if warning.subject == SID] == []
        assert (list_mount_ids(directory), starts.read_text()) == (mount_ids, "\n")
        assert not list_reported(lrm_of(cluster.read(), "node1"), "exits")

        cluster.operator.stop(SID)
        assert not list_mount_ids(directory)
        cluster.operator.start(SID)
        assert [mount.source for mount in procfs.read_own_mounts() if mount.point == str(directory)] == [device]
        cluster.operator.stop(SID)
