"""A node with a kernel of its own loses a network: its writes must not arrive after its successor's. ``make test-vm``.

Node alpha is a virtual machine with a hardware watchdog. Node beta, etcd and the storage servers run outside, in one
network namespace. Beta writes to the exported files directly, so the host needs no clients for NFS and iSCSI.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.documents.document_keys import RESOURCES, STATUS, lrm_key
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.protocol.durations import PRESETS
from hacore.linux.clock import now_s
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import open_store
from tests.support.cluster_operator import CommandError, Operator, quote
from tests.support.clusters.process_cluster import hacore_command
from tests.support.etcd.member import EtcdMember
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.etcd.releases import ETCD
from tests.support.needs import needs
from tests.support.processes import run_captured
from tests.support.repository import ROOT
from tests.support.store_locations import commit
from tests.system.vm import local_cluster
from tests.system.vm.image import needs_qemu
from tests.system.vm.shared_disks import (
    CREATE_MAP,
    FAIL_PATH,
    MAP,
    NO_PATH,
    ONE_PATH,
    REINSTATE_PATH,
    SharedDisk,
    format_reload,
    format_write,
    needs_storage_programs,
)
from tests.system.vm.virtual_machine import MAX_WAIT_S, run_machine

pytestmark = [
    *(pytest.mark.vm, pytest.mark.timeout(3600)),
    *(needs_qemu, needs_namespaces, needs_storage_programs, needs(ETCD, "ganesha.nfsd", "/dev/net/tun")),
]

ALPHA, BETA = 0, 1
SID = "proc:writer"
TIMING = {**PRESETS["fast"], "round_s": 5, "call_timeout_s": 4, "hardware_s": 10, "watchdog_s": 64}
"""Wide enough for an emulated processor in real time."""
GANESHA_CONFIG = """
NFS_CORE_PARAM {{ Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false; }}
NFSv4 {{ RecoveryRoot = {recovery}; Graceless = true; Lease_Lifetime = 120; }}
EXPORT {{
    Export_Id = 1; Path = {export}; Pseudo = /files; Protocols = 4; SecType = sys; Access_Type = RW; Squash = None;
    FSAL {{ Name = VFS; }}
}}
"""
VIRTIO_DISKS = "/sys/bus/virtio/drivers/virtio_blk"
ISCSI_TARGET, ISCSI_PORT = "iqn.2026-01.org.example:shared", 3260
ISCSI_SERVER = """
mount -t tmpfs tmpfs /run
tgtd --foreground &
target="tgtadm --lld iscsi --tid 1"
until $target --mode target --op new --targetname "$1" 2> /dev/null; do sleep 0.1; done
$target --mode logicalunit --op new --lun 1 --backing-store "$2"
$target --mode target --op bind --initiator-address ALL
wait
"""
WRITER = """
import mmap, os, sys, time
node, block = os.environ["HACORE_NODE_NAME"], mmap.mmap(-1, 4096)
block.write(node.encode().ljust(4096))
fd = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_SYNC)
while os.pwrite(fd, block, 0):
    time.sleep(0.5 if node == "alpha" else 100000)
"""
"""Writes the name of its node. Beta does that only once, so that it cannot repair what alpha overwrites."""


class GuestCluster:
    """The two nodes and their servers. ``stack`` ends them."""

    def __init__(self, directory: Path, initramfs: Path, stack: ExitStack, *, has_shared_disk: bool) -> None:
        self.disk = SharedDisk(directory / "shared")
        self.directory, self.export, self._stack = directory, directory / "export", stack
        self.network = stack.enter_context(closing(Network(2)))
        self.network.add_tap(ALPHA)
        self._etcd_url = f"http://{self.network.address(BETA)}:2379"
        self._start_servers()
        self._start_beta()
        prefix, disks = self.network.command_prefix(ALPHA), [self.disk.path] if has_shared_disk else []
        self.alpha = stack.enter_context(
            run_machine(initramfs, directory / "disk", reboots=True, network=prefix, shared_disks=disks)
        )
        self.alpha.wait_for("booted")

    def _run_outside(self, *command: str) -> None:
        space = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
        process = subprocess.Popen([*self.network.command_prefix(BETA), *space, *command], cwd=ROOT)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)

    def _start_servers(self) -> None:
        etcd = EtcdMember(self.directory, "etcd", self._etcd_url, "http://127.0.0.1:2380")
        self._run_outside(*etcd.command, "--log-outputs", str(etcd.log))
        self.export.mkdir()
        config = self.directory / "ganesha.conf"
        config.write_text(GANESHA_CONFIG.format(export=self.export, recovery=self.directory))
        self._run_outside("ganesha.nfsd", "-F", "-L", f"{config}.log", "-p", f"{config}.pid", "-f", str(config))
        self._run_outside("sh", "-ec", ISCSI_SERVER, "sh", ISCSI_TARGET, str(self.disk.path))

    def _start_beta(self) -> None:
        config = f'node = "beta"\n[store]\nengine = "etcd"\nendpoints = ["{self._etcd_url}"]\n'
        (self.directory / "hacore.toml").write_text(config)
        create(self.directory, ["alpha", "beta"], TIMING, MAX_WAIT_S)
        commands = {"beta": hacore_command(self.directory, "daemon", "node", "beta")}
        plan = self.directory / "plan.json"
        plan.write_text(json.dumps({"directory": str(self.directory), "boot_s": 1, "commands": commands}))
        self._run_outside(sys.executable, "-m", local_cluster.__name__, str(plan))

    def start_alpha(self, *, nfs: bool = False) -> None:
        address = self.network.address(ALPHA)
        mounts = [f"mount-nfs {self.network.address(BETA)} {address} {self.export}"] if nfs else []
        boot = "switch-root", "load-driver i6300esb", f"connect {address}", "load-storage-modules"
        self.alpha.send(*boot, *mounts, f"join-cluster {self._etcd_url}")
        self.alpha.wait_for("joining")

    def add_service(self, command: str, **options: bool | str) -> None:
        self.wait_until(lambda: lrm_of(read_documents(self.directory, lrm_key("alpha")), "alpha").mode == "idle")
        service = {"node": "alpha", "config": {"command": command}, **options}
        with closing(open_store(self.directory, MAX_WAIT_S)) as store:
            commit(store, {RESOURCES: {SID: service}})
        self.wait_until(lambda: self.is_running_on("alpha"))

    def isolate_alpha(self) -> bool:
        """Unplug alpha, wait for the failover, and return whether alpha was reset."""
        self.network.unplug(ALPHA)
        self.alpha.send("await-disarming")
        self.alpha.wait_for("disarmed", "booted")
        self.wait_until(lambda: self.is_running_on("beta"))
        return self.alpha.has_event("WATCHDOG")

    def add_disk_writer(self, disk: str, **options: bool | str) -> None:
        """Add a service that writes "a" to the shared disk on alpha, each second, and "b" on beta, once."""
        on_alpha = f"while sleep 1; do echo {format_write('a')}; done | /usr/bin/qemu-io -f raw -t none {disk}"
        on_beta = f"qemu-io -t unsafe --image-opts {self.disk.options} -c '{format_write('b')}'; exec sleep 100000"
        self.add_service(f'if [ "$HACORE_NODE_NAME" = alpha ]; then {on_alpha}; else {on_beta}; fi', **options)
        self.await_letter("a")

    @property
    def operator(self) -> Operator:
        """An operator on beta, whose commands may take as long as the emulated guest needs."""
        return Operator(lambda words: run_captured(hacore_command(self.directory, *words), cwd=ROOT))

    def await_letter(self, letter: str) -> None:
        self.wait_until(lambda: self.disk.read_letter() == letter)

    def move_to_beta(self) -> None:
        """Move the writer, and wait until it has written there."""
        self.operator.move(SID, "beta", timeout=MAX_WAIT_S)
        self.await_letter("b")

    def await_return(self) -> None:
        self.wait_until(lambda: self._read_status().nodes["alpha"] == "online")

    def is_running_on(self, node: str) -> bool:
        record = self._read_status().services.get(SID)
        if record is None or (record.state, record.node) != ("started", node):
            return False
        lrm = lrm_of(read_documents(self.directory, lrm_key(node)), node)
        return lrm.get_answer(record.request_id).result == "success"

    def _read_status(self) -> Status:
        return status_of(read_documents(self.directory, STATUS))

    def wait_until(self, condition: Callable[[], bool]) -> None:
        until_s = now_s() + MAX_WAIT_S
        while not condition():
            assert now_s() < until_s, self.alpha.format_events()
            time.sleep(1)
            self.alpha.run_qmp("cont")  # changes nothing, and collects the events so far


@pytest.fixture
def cluster(
    tmp_path_factory: pytest.TempPathFactory, initramfs: Path, request: pytest.FixtureRequest
) -> Iterator[GuestCluster]:
    """Alpha has the shared disk as /dev/vdb only in the tests of multipath."""
    has_shared_disk = "multipath" in request.fixturenames
    with ExitStack() as stack:
        cluster = GuestCluster(tmp_path_factory.mktemp("cluster"), initramfs, stack, has_shared_disk=has_shared_disk)
        yield cluster
        print(cluster.alpha.format_events())


def fail_over_on_nfs(cluster: GuestCluster, **options: bool | str) -> str:
    """Isolate alpha until beta has synced its data, reconnect alpha, and return whose data is stored."""
    data = cluster.export / "data"
    data.touch()
    cluster.start_alpha(nfs=True)
    cluster.add_service(shlex.join(["exec", str(Path(sys.executable).resolve()), "-ISc", WRITER, str(data)]), **options)
    cluster.wait_until(lambda: data.read_text().strip() == "alpha")
    was_reset = cluster.isolate_alpha()
    cluster.wait_until(lambda: data.read_text().strip() == "beta")
    cluster.network.heal()
    if was_reset:
        cluster.start_alpha(nfs=True)
    cluster.alpha.send("await-writes")
    cluster.alpha.wait_for("delivered")
    cluster.await_return()
    return data.read_text().strip()


def test_isolated_node_overwrites_nothing_on_nfs(cluster: GuestCluster) -> None:
    """The mount vetoes the wrong declaration."""
    assert fail_over_on_nfs(cluster, if_isolated="kill") == "beta"
    assert cluster.alpha.has_event("WATCHDOG")
    [reason] = [event.detail for event in cluster.alpha.events if "reset_needed" in event.detail]
    assert SID in reason
    assert str(cluster.export) in reason


def test_false_declaration_loses_synced_data(cluster: GuestCluster) -> None:
    """This also shows that the kernel does hold a write in the test above."""
    assert fail_over_on_nfs(cluster, if_isolated="kill", shared_storage=False) == "alpha"


@pytest.mark.search
def test_isolated_node_with_local_disks_is_not_reset(cluster: GuestCluster) -> None:
    cluster.start_alpha()
    cluster.add_service(
        'while sleep 1; do [ "$HACORE_NODE_NAME" = beta ] || echo >> /var/data; done', if_isolated="kill"
    )
    cluster.isolate_alpha()
    cluster.network.heal()
    cluster.await_return()
    assert not cluster.alpha.has_event("WATCHDOG")
    assert any("services_killed" in event.detail for event in cluster.alpha.events)


@pytest.fixture
def multipath(cluster: GuestCluster) -> GuestCluster:
    cluster.start_alpha()
    cluster.alpha.run_shell(CREATE_MAP)
    return cluster


def cut_multipath(cluster: GuestCluster, script: str) -> None:
    """Run the script on alpha, and wait for the writer's next write."""
    cluster.alpha.run_shell(f"{script}; sleep 5")


def repair_multipath(cluster: GuestCluster, script: str) -> None:
    """Run the script on alpha, and wait until the map has delivered its queue."""
    cluster.alpha.run_shell(f"{script}; dmsetup suspend --nolockfs shared; dmsetup resume shared")


def test_move_waits_for_a_write_in_a_multipath_map(multipath: GuestCluster) -> None:
    multipath.add_disk_writer(f"-i io_uring {MAP}")
    cut_multipath(multipath, FAIL_PATH)
    with pytest.raises(CommandError) as failure:
        multipath.operator.move(SID, "beta", timeout=MAX_WAIT_S)
    assert quote("pending writes") + f" to {MAP}" in failure.value.message
    assert multipath.disk.read_letter() == "a"
    repair_multipath(multipath, REINSTATE_PATH)
    multipath.wait_until(lambda: multipath.is_running_on("alpha"))
    multipath.move_to_beta()
    repair_multipath(multipath, REINSTATE_PATH)
    assert multipath.disk.read_letter() == "b"


@pytest.mark.search
def test_move_without_the_barrier_loses_data_on_multipath(multipath: GuestCluster) -> None:
    multipath.add_disk_writer(f"-i io_uring {MAP}", shared_storage=False)
    cut_multipath(multipath, FAIL_PATH)
    multipath.move_to_beta()
    repair_multipath(multipath, REINSTATE_PATH)
    assert multipath.disk.read_letter() == "a"


def fence_without_paths(cluster: GuestCluster) -> None:
    """Remove the only path of the map from alpha, as a pulled cable does, and fence alpha until beta has written."""
    cluster.add_disk_writer(f"-i io_uring {MAP}", if_isolated="kill")
    cut_multipath(cluster, f"{format_reload(NO_PATH)}; echo virtio2 > {VIRTIO_DISKS}/unbind; [ ! -e /dev/vdb ]")
    cluster.operator.fence("alpha", timeout=MAX_WAIT_S)
    cluster.await_letter("b")


@pytest.mark.search
def test_fenced_node_discards_the_queue_of_a_map_without_paths(multipath: GuestCluster) -> None:
    fence_without_paths(multipath)
    multipath.alpha.wait_for("booted")
    assert multipath.alpha.has_event("WATCHDOG")
    multipath.alpha.run_shell("[ -e /dev/vdb ]; [ ! -e /dev/dm-0 ]")
    assert multipath.disk.read_letter() == "b"


@pytest.mark.search
def test_fenced_node_whose_watchdog_fails_loses_data_on_multipath(multipath: GuestCluster) -> None:
    multipath.alpha.run_qmp("watchdog-set-action", {"action": "none"})
    fence_without_paths(multipath)
    repair_multipath(multipath, f"echo virtio2 > {VIRTIO_DISKS}/bind; {format_reload(ONE_PATH)}")
    assert multipath.disk.read_letter() == "a"


@pytest.mark.parametrize(("shared_storage", "stored"), [(True, "b"), (False, "a")], ids=["barrier", "control"])
@pytest.mark.search
def test_move_discards_the_unsent_write_of_an_iscsi_client(
    cluster: GuestCluster, *, shared_storage: bool, stored: str
) -> None:
    """QEMU's own initiator, as for a network disk of libvirt. Without the barrier, beta's data is lost."""
    cluster.start_alpha()
    cluster.add_disk_writer(f"iscsi://{cluster.network.address(BETA)}/{ISCSI_TARGET}/1", shared_storage=shared_storage)
    cluster.network.drop_port(BETA, ISCSI_PORT)
    cluster.alpha.await_connections(ISCSI_PORT, "sending")
    cluster.move_to_beta()
    cluster.network.heal()
    cluster.alpha.await_connections(ISCSI_PORT, "closed")
    assert cluster.disk.read_letter() == stored
