"""A share that is not mounted fails a start, and cloned host ids a new pool: machines with a real systemd."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from hacore.core.documents.document_keys import NEEDED_MOUNTS
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import CommandError, quote
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines

pytestmark = [needs_etcd, needs_namespaces, *needs_machines, pytest.mark.slow, pytest.mark.timeout(600)]

SAME_ID = quote("have the same host id")
NOT_MOUNTED = quote("which is not mounted")
DEFINE = "mkdir -p /srv/nas; echo 'nas:/files /srv/nas nfs defaults' > /etc/fstab"
MOUNT = "mount --bind /srv/shared /srv/nas"
"""It stands for the file server, because the kernel need not have a client for that."""


class Cluster(TwoNodeCluster[HostMachine]):
    def wait_until_running(self, sid: str, machine: HostMachine) -> None:
        self.wait_for(f"{sid} on {machine.name}", lambda: self.find_node(sid) is machine)

    def store_as_older_release(self, sid: str, command: str) -> None:
        entry = {"node": "a", "config": {"command": command}}
        self.a.operator.replace_document("resources", sid, value=entry)
        self.wait_until_running(sid, self.a)


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        cluster = Cluster(tmp_path_factory.mktemp("needed"), cleanup, HostMachine, timing={})
        cluster.add("proc:first", command="true", state="stopped")  # creates the document that the tests edit
        yield cluster


@pytest.fixture
def cluster(machines: Cluster) -> Cluster:
    machines.run_on_both(f"umount --lazy /srv/nas || true; rm -rf /srv/nas; {DEFINE}")
    return machines


@pytest.mark.parametrize("sid", ["unit:ledger", "proc:ledger"])
def test_new_service_starts_only_with_its_share(cluster: Cluster, sid: str) -> None:
    a, b = cluster.both
    a.run_ok(MOUNT)
    if sid.startswith("unit:"):
        for machine in cluster.both:
            machine.run_ok("ln -sfn /srv/nas /var/lib/ledger")
            machine.write_unit("ledger", "ExecStart=sleep 10000", "ReadWritePaths=/var/lib/ledger")
        a.operator.add(sid, node="b", no_wait=True)
    else:
        a.operator.add(sid, node="b", command="touch /srv/nas/ledger; exec sleep 10000", no_wait=True)
    cluster.wait_until_running(sid, a)
    assert b.run_ok("ls /srv/nas") == ""
    with pytest.raises(CommandError, match=NOT_MOUNTED):
        a.operator.move(sid, "b")
    cluster.wait_until_running(sid, a)
    b.run_ok(MOUNT)
    cluster.retry(lambda: a.operator.move(sid, "b"))
    a.operator.remove(sid, stop=True)


def test_stored_service_needs_only_the_share_that_it_has_had(cluster: Cluster) -> None:
    a, b = cluster.both
    cluster.store_as_older_release("proc:never", "exec sleep 10000 3>> /srv/nas/never")
    a.operator.move("proc:never", "b")
    a.operator.remove("proc:never", stop=True)

    a.run_ok(MOUNT)
    b.run_ok(": > /etc/fstab")
    cluster.run_on_both("echo 'exec sleep 10000 3>> /srv/nas/had' > /opt/had")
    cluster.store_as_older_release("proc:had", "exec sh /opt/had")
    cluster.wait_for_success(a, f"hacore cluster document {NEEDED_MOUNTS} | grep -q /srv/nas")
    with pytest.raises(CommandError, match=NOT_MOUNTED):
        a.operator.move("proc:had", "b")
    cluster.wait_until_running("proc:had", a)
    a.operator.remove("proc:had", stop=True)
    assert "/srv/nas" not in a.run_ok(f"hacore cluster document {NEEDED_MOUNTS}")


def test_host_ids_of_all_nodes_are_compared(cluster: Cluster) -> None:
    a, b = cluster.both
    a.run_ok("printf same > /etc/hostid")
    b.run_ok("printf else > /etc/hostid")
    entry = {"node": "a", "state": "stopped", "config": {"disk": "zfs:old"}}
    cluster.retry(lambda: a.operator.replace_document("resources", "disk:old", value=entry))
    b.run_ok("printf same > /etc/hostid")
    cluster.wait_for_warning(a, WarningCode.POOL_UNPROTECTED, "disk:old", SAME_ID)
    with pytest.raises(CommandError, match=SAME_ID):
        a.operator.add("disk:new", disk="zfs:new", no_wait=True)
    b.run_ok("printf else > /etc/hostid")
    cluster.wait_for("the end of the warning", lambda: not a.operator.warnings(WarningCode.POOL_UNPROTECTED))
    a.run_ok("hacore add disk:new --disk zfs:new --dry-run")
