"""The kernel's NFS server on LVM, on two nodes with a witness.

The nodes and the client have a kernel each. The witness runs only etcd, so namespaces suffice for it.
"""

from __future__ import annotations

import errno
import shutil
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from tests.support.doc_commands import read_steps
from tests.support.etcd.releases import BUILD_DIR
from tests.support.processes import run_command
from tests.support.uml_machine import UmlMachine
from tests.system.deploy.machines import INSTALL, NAMES, PREPARE_FILES, WITH_WITNESS, DeployedCluster
from tests.system.sites.clients import Client, HttpClient
from tests.system.sites.namespace_site import SiteCluster
from tests.system.sites.site import Change, Part, Site, hang_unit

NFS_ROOT = BUILD_DIR.with_name("nfs")
GROUP = "group:nfs"
WITNESS = "gamma"
CLIENT = "delta"
DISK_SIZE = "128M"
WRITER_UNIT = "nfs-writer"
WRITER_PORT = 8000

PREPARE_NODE = r"""
cat > usr/local/bin/report-nfsd <<'END'
exec 3<> <(:)  # a read from this pipe sleeps without starting a program
while ! read -rt 0.2 -u 3; do
    [[ $(< /proc/net/rpc/nfsd) =~ th\ [1-9] ]] && state=running || state=stopped
    [ $state = "$reported" ] || echo "nfsd is $state" > /dev/kmsg
    reported=$state
done
END
cat > etc/systemd/system/report-nfsd.service <<'END'
[Unit]
DefaultDependencies=no
After=proc-fs-nfsd.mount
[Service]
ExecStart=bash /usr/local/bin/report-nfsd
END
ln -sf ../report-nfsd.service etc/systemd/system/sysinit.target.wants/
"""
PREPARE_CLIENT = "systemctl --quiet --root=. disable nfs-server etcd"


class NfsClient(HttpClient):
    """Passes its records to nfs_writer.py, which holds a lock on a mount of the kernel."""

    reconnect_s = 25.0  # the kernel gives its connection up, opens a new one, and reclaims the lock

    def __init__(self, machine: UmlMachine, address: str) -> None:
        super().__init__("files", [GROUP], f"{address}:{WRITER_PORT}")
        self._machine = machine

    def has_lost_lock(self) -> bool:
        """Try a write, and return whether the client's kernel has refused one."""
        self.write_next()
        return self._machine.has(f"journalctl --unit {WRITER_UNIT} --grep '\\[Errno {errno.EIO}]'")


class NfsSite(Site):
    """The client's machine takes the place of a fourth node in the network."""

    guide = "nfs-kernel.md"
    nodes = ("alpha", "beta")
    services = (GROUP,)

    crash = Change("rpc.nfsd 0")  # ends the server's threads, which ignore signals
    hang_start = hang_unit("nfs-server")
    enable_and_restart = Change(
        "systemctl enable nfs-server; systemctl restart nfs-server",
        "systemctl disable nfs-server; mountpoint -q /srv/nfs || systemctl stop nfs-server nfsdcld",
    )

    _servers: dict[str, UmlMachine]

    def create_machines(self) -> DeployedCluster:
        disk = self.path / "SHARED"
        run_command("truncate", "--size", DISK_SIZE, disk)
        self.cleanup.callback(disk.unlink)
        self.cluster = SiteCluster(self.path, self.cleanup, self.package, size=0)
        self._servers = {node: self._boot(node, PREPARE_FILES + PREPARE_NODE, disk) for node in self.nodes}
        self.cluster.machines.update(self._servers)
        self.cluster.add_empty_machine(WITNESS)
        return self.cluster

    def form_cluster(self) -> None:
        self.run_on(self.machines, INSTALL)
        self.cluster.run_annotated(WITH_WITNESS)

    def create_clients(self) -> Sequence[Client]:
        machine = self._boot(CLIENT, PREPARE_CLIENT)
        mount = dict(read_steps(self.guide, {"10.0.0.50": self.address(50)}))["on a client"]
        machine.run_ok(mount)
        shutil.copy(Path(__file__).with_name("nfs_writer.py"), self.cluster.shared)
        writer = f"python3 /srv/shared/nfs_writer.py /mnt/files/records {WRITER_PORT}"
        machine.run_ok(f"systemd-run --unit {WRITER_UNIT} {writer}")
        return [NfsClient(machine, self.cluster.net.address(NAMES.index(CLIENT)))]

    def list_parts(self) -> Sequence[Part]:
        return [
            self.address_part(GROUP, 50),
            self._kernel_part("volume", r"EXT4-fs \(dm-\d+\): (mounted|unmounting) filesystem", "mounted"),
            self._kernel_part("NFS server", r"nfsd is (\w+)", "running"),
        ]

    @contextmanager
    def lose_disks(self, node: str) -> Iterator[None]:
        """Let all reads and writes fail, as when a multipath device has lost its last path."""
        self._servers[node].disconnect_disk()
        yield
        self._servers[node].connect_disk()

    def _boot(self, name: str, prepare: str, disk: Path | None = None) -> UmlMachine:
        net = self.cluster.net
        number = NAMES.index(name)
        net.add_tap(number)
        machine = UmlMachine(
            name,
            self.path,
            net.command_prefix(number),
            NFS_ROOT,
            prepare,
            address=net.address(number),
            checkout=self.cluster.checkout,
            shared=self.cluster.shared,
            shared_disk=disk,
            subnet=net.subnet,
        )
        return self.cleanup.enter_context(closing(machine))

    def _kernel_part(self, name: str, message: str, state: str) -> Part:
        """Return the part that a node has while the group in its kernel's last such message is ``state``."""
        return Part(name, GROUP, lambda machine: self._servers[machine.name].find_last_message(message) == state)
