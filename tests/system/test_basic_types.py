"""Each basic type of service stops, survives an outage of the store, and fails over, with the default settings.

Two machines with systemd and a real etcd run one service of each type. All tests share them, so that each fault takes
its time only once. Each process of a service holds a lock of the kernel, which shows where it really runs.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.admin.api.store_access import read_unchecked
from hacore.core.documents.document_keys import HOLDS
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.store_requests import Committed
from hacore.interlock.hold_records import read_holds
from hacore.node.config.directory import timing_of
from hacore.node.config.store_backends import EtcdBackend
from tests.support.clusters.systemd_cluster import MAX_WAIT_S, TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines
from tests.support.needs import needs
from tests.system.blackbox.checker import Run
from tests.system.blackbox.programs import install_programs, read_runs

pytestmark = [
    *(needs_etcd, needs_namespaces, *needs_machines, needs("flock")),
    *(pytest.mark.basic, pytest.mark.timed, pytest.mark.timeout(300)),
]

SERVICES = ("proc:web", "unit:mail", "ocf:cache", "group:shop")
PROGRAMS = ("proc:web", "unit:mail", "ocf:cache", "ocf:stock", "unit:cart", "proc:till")
"""The three plain services, and the members of the group."""
CLUSTER_FILE = """
[services."proc:web"]
node = "a"
command = "LAB=/srv/shared exec /srv/shared/service.sh proc:web"

[services."unit:mail"]
node = "a"

[services."ocf:cache"]
node = "a"
agent = "lab:agent"
parameters = { name = "ocf:cache", lab = "/srv/shared" }

[services."group:shop"]
node = "a"
members = ["ocf:stock", "unit:cart", "proc:till"]
stock = { agent = "lab:agent", parameters = { name = "ocf:stock", lab = "/srv/shared" } }
till.command = "LAB=/srv/shared exec /srv/shared/service.sh proc:till"
"""


class BasicCluster(TwoNodeCluster[HostMachine]):
    """A cluster with the default timing, and all SERVICES."""

    def __init__(self, path: Path, cleanup: ExitStack) -> None:
        super().__init__(path, cleanup, HostMachine, timing={})
        install_programs(self.a.shared)
        for machine in self.both:
            machine.run_ok("mkdir -p /usr/lib/ocf; cp -r /srv/shared/ocf/resource.d /usr/lib/ocf")
            for name in ("mail", "cart"):
                machine.write_unit(name, "Environment=LAB=/srv/shared", f"ExecStart=/srv/shared/service.sh unit:{name}")
            machine.run_ok("systemctl daemon-reload")
        self.a.write("/root/cluster.toml", CLUSTER_FILE)
        self.a.operator.apply("/root/cluster.toml", no_wait=True)

    def list_running(self) -> list[Run]:
        """Return the programs that run now. Fails if one has ever been started while it ran."""
        runs = read_runs(self.a.shared)
        assert all(run.was_alone for run in runs), f"a service ran twice: {runs}\n{self.describe()}"
        return [run for run in runs if run.is_alive]

    def wait_until_running(self, machine: HostMachine) -> None:
        """Wait until all programs run on this machine, and `hacore status` shows that."""
        expected = sorted((program, machine.name) for program in PROGRAMS)
        self.wait_for("the starts", lambda: sorted((run.program, run.node) for run in self.list_running()) == expected)

        def is_reported() -> bool:
            status = machine.operator.try_status()
            services = status.services.values() if status else ()
            return [service.node for service in services if service.running] == [machine.name] * 4

        self.wait_for("the status", is_reported)


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BasicCluster]:
    with ExitStack() as cleanup:
        yield BasicCluster(tmp_path_factory.mktemp("basic"), cleanup)


@pytest.fixture
def cluster(shared_cluster: BasicCluster) -> BasicCluster:
    """The cluster, with all services on ``a``. Only the last test moves them."""
    shared_cluster.wait_until_running(shared_cluster.a)
    return shared_cluster


@pytest.mark.parametrize("sid", SERVICES)
def test_stop_ends_all_processes_of_the_service(cluster: BasicCluster, sid: str) -> None:
    programs = PROGRAMS[3:] if sid == "group:shop" else (sid,)
    others = [run for run in cluster.list_running() if run.program not in programs]
    cluster.a.operator.stop(sid, timeout=MAX_WAIT_S)
    assert cluster.list_running() == others
    assert int(cluster.a.run_ok("pgrep -cxf 'sleep infinity'")) == len(others), "each program has a helper process"
    cluster.a.operator.start(sid, no_wait=True)


def test_running_services_have_their_hold_records_again_after_a_loss(cluster):
    before = read_runs(cluster.a.shared)
    with cluster.etcd.connect() as store:
        records = read_holds(read_unchecked(store, HOLDS))
        assert "group:shop" in {record.sid for record in records.values()}
        assert isinstance(store.transact({}, {HOLDS: {}}), Committed)
        cluster.wait_for("the hold records", lambda: read_holds(read_unchecked(store, HOLDS)) == records)
    assert read_runs(cluster.a.shared) == before


def test_services_run_on_while_the_store_is_away(cluster: BasicCluster) -> None:
    before = read_runs(cluster.a.shared)
    cluster.etcd.kill()
    time.sleep(timing_of(Settings(timing=dict(EtcdBackend.timing))).lock_ttl_s)
    cluster.etcd.start()
    cluster.wait_for("a renewal", lambda: cluster.a.has("journalctl -u hacore | grep 'lrm: store_recovered'"))
    cluster.wait_until_running(cluster.a)
    assert read_runs(cluster.a.shared) == before
    assert not cluster.reset_machines()


def test_services_fail_over_after_their_isolated_node_is_reset(cluster: BasicCluster) -> None:
    cluster.net.unplug(0)
    cluster.wait_until_running(cluster.b)
    assert cluster.reset_machines() == {"a"}
