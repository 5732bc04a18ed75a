"""An isolated node with a kernel of its own: its writes must not arrive after its successor's. ``make test-vm``.

Node alpha is a virtual machine with a hardware watchdog. Node beta, etcd and NFS-Ganesha run outside, in one network
namespace. Beta writes to the exported directory directly, so the host needs no NFS client.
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

from hacore.config.directory import create, read_documents
from hacore.config.machine import open_store
from hacore.documents.schema import RESOURCES, STATUS, Status, lrm_key, lrm_of, status_of
from hacore.linux.clock import now_s
from hacore.protocol.requests import Committed
from hacore.protocol.timing import PRESETS
from tests.support.etcd.member import EtcdMember
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.etcd.releases import ETCD
from tests.support.needs import needs
from tests.system.vm.image import ROOT, fetch_kernel, needs_qemu, write_initramfs
from tests.system.vm.virtual_machine import MAX_WAIT_S, new_disk, run_machine

pytestmark = [
    *(pytest.mark.vm, pytest.mark.timeout(3600)),
    *(needs_qemu, needs_namespaces, needs(ETCD, "ganesha.nfsd", "/dev/net/tun")),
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

    def __init__(self, directory: Path, initramfs: Path, stack: ExitStack) -> None:
        self.directory, self.export, self._stack = directory, directory / "export", stack
        self.network = stack.enter_context(closing(Network(2)))
        self.network.add_tap(ALPHA)
        self._etcd_url = f"http://{self.network.address(BETA)}:2379"
        self._start_servers()
        self._start_beta()
        new_disk(directory / "disk")
        prefix = self.network.command_prefix(ALPHA)
        self.alpha = stack.enter_context(
            run_machine(fetch_kernel()[0], initramfs, directory / "disk", reboots=True, network=prefix)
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

    def _start_beta(self) -> None:
        config = f'node = "beta"\n[store]\nengine = "etcd"\nendpoints = ["{self._etcd_url}"]\n'
        (self.directory / "hacore.toml").write_text(config)
        create(self.directory, ["alpha", "beta"], TIMING, MAX_WAIT_S)
        commands = {"beta": [sys.executable, "-m", "hacore", "-C", str(self.directory), "node", "beta"]}
        plan = self.directory / "plan.json"
        plan.write_text(json.dumps({"directory": str(self.directory), "boot_s": 1, "commands": commands}))
        self._run_outside(sys.executable, "-m", "tests.support.clusters.local_cluster", str(plan))

    def start_alpha(self, *, nfs: bool) -> None:
        address = self.network.address(ALPHA)
        mounts = [f"mount-nfs {self.network.address(BETA)} {address} {self.export}"] if nfs else []
        boot = "switch-root", "load-driver i6300esb", f"connect {address}"
        for action in (*boot, *mounts, f"join-cluster {self._etcd_url}"):
            self.alpha.send_line(action)
        self.alpha.wait_for("joining")

    def add_service(self, command: str, **options: bool | str) -> None:
        self.wait_until(lambda: lrm_of(read_documents(self.directory, lrm_key("alpha")), "alpha").mode == "idle")
        service = {"node": "alpha", "config": {"command": command}, **options}
        with closing(open_store(self.directory, MAX_WAIT_S)) as store:
            assert isinstance(store.transact({}, {RESOURCES: {SID: service}}), Committed)
        self.wait_until(lambda: self.is_running_on("alpha"))

    def isolate_alpha(self) -> bool:
        """Unplug alpha, wait for the failover, and return whether alpha was reset."""
        self.network.unplug(ALPHA)
        self.alpha.send_line("await-disarming")
        self.alpha.wait_for("disarmed", "booted")
        self.wait_until(lambda: self.is_running_on("beta"))
        return self.alpha.has_event("WATCHDOG")

    def await_return(self) -> None:
        self.wait_until(lambda: self._read_status().nodes["alpha"] == "online")

    def is_running_on(self, node: str) -> bool:
        record = self._read_status().services.get(SID)
        if record is None or (record.state, record.node) != ("started", node):
            return False
        return lrm_of(read_documents(self.directory, lrm_key(node)), node).results.get(record.request_id) == "success"

    def _read_status(self) -> Status:
        return status_of(read_documents(self.directory, STATUS))

    def wait_until(self, condition: Callable[[], bool]) -> None:
        until_s = now_s() + MAX_WAIT_S
        while not condition():
            assert now_s() < until_s, self.alpha.format_events()
            time.sleep(1)
            self.alpha.run_qmp("cont")  # changes nothing, and collects the events so far


@pytest.fixture(scope="module")
def initramfs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("image") / "initramfs"
    write_initramfs(path)
    return path


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory, initramfs: Path) -> Iterator[GuestCluster]:
    with ExitStack() as stack:
        cluster = GuestCluster(tmp_path_factory.mktemp("cluster"), initramfs, stack)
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
    cluster.alpha.send_line("await-writes")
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


def test_isolated_node_with_local_disks_is_not_reset(cluster: GuestCluster) -> None:
    cluster.start_alpha(nfs=False)
    cluster.add_service(
        'while sleep 1; do [ "$HACORE_NODE_NAME" = beta ] || echo >> /var/data; done', if_isolated="kill"
    )
    cluster.isolate_alpha()
    cluster.network.heal()
    cluster.await_return()
    assert not cluster.alpha.has_event("WATCHDOG")
    assert any("services_killed" in event.detail for event in cluster.alpha.events)
