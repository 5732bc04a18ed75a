"""A file server on LVM, on two nodes with a witness.

The nodes and the client have a kernel each. The witness runs only etcd, so namespaces suffice for it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import ClassVar

from tests.support.doc_commands import read_steps
from tests.support.etcd.releases import BUILD_DIR
from tests.support.processes import run_command
from tests.support.uml_machine import UmlMachine
from tests.system.deploy.machines import INSTALL, NAMES, PREPARE_FILES, WITH_WITNESS, DeployedCluster
from tests.system.sites.clients import Client
from tests.system.sites.mount_client import PREPARE_CLIENT, MountClient
from tests.system.sites.namespace_site import SiteCluster
from tests.system.sites.site import Change, Part, Site, hang_unit

NFS_ROOT = BUILD_DIR.with_name("nfs")
GROUP = "group:nfs"
WITNESS = "gamma"
CLIENT = "delta"
DISK_SIZE = "128M"

SERVER_TESTS = {
    "NFS server": r"[[ $(< /proc/net/rpc/nfsd) =~ th\ [1-9] ]]",
    "SMB server": "[ -d /sys/fs/cgroup/system.slice/smbd.service ]",
    "iSCSI target": "[ -d /sys/kernel/config/target/iscsi/iqn.* ]",
}
"""By server: a test of bash that asks the kernel, without starting a program."""

PREPARE_NODE = r"""
cat > usr/local/bin/report-servers <<'END'
exec 3<> <(:)  # a read from this pipe sleeps without starting a program
declare -A reported
report() {{
    [ $? = 0 ] && state=running || state=stopped
    [ $state = "${{reported[$1]}}" ] || echo "the $1 is $state" > /dev/kmsg
    reported[$1]=$state
}}
while ! read -rt 0.2 -u 3; do
{reports}
done
END
cat > etc/systemd/system/report-servers.service <<'END'
[Unit]
DefaultDependencies=no
After=proc-fs-nfsd.mount
[Service]
ExecStart=bash /usr/local/bin/report-servers
END
ln -sf ../report-servers.service etc/systemd/system/sysinit.target.wants/
"""
DISABLE_UNITS = "[ -e etc/installed ] || systemctl --quiet --root=. disable {units}\n"
OTHER_UNITS = "smbd nmbd rtslib-fb-targetctl"
"""Those of the packages for SMB and iSCSI, which the root has enabled."""


class NfsSite(Site):
    """NFS alone. The client's machine takes the place of a fourth node in the network."""

    guide = "recipes/files.md"
    skipped_steps: ClassVar[Sequence[str]] = ("SMB", "iSCSI")
    nodes = ("alpha", "beta")
    watchdog_identity = "Software Watchdog"
    services: ClassVar[Sequence[str]] = (GROUP,)
    servers: ClassVar[Mapping[str, str]] = {"nfs": "NFS server"}
    """By the name of the client's mount."""
    prepare: ClassVar[str] = DISABLE_UNITS.format(units=OTHER_UNITS)

    crash = Change("rpc.nfsd 0")  # ends the server's threads, which ignore signals
    hang_start = hang_unit("nfs-server")
    enable_and_restart = Change(
        "systemctl enable nfs-server; systemctl restart nfs-server",
        "systemctl disable nfs-server; mountpoint -q /srv/files || systemctl stop nfs-server nfsdcld",
    )

    _kernels: dict[str, UmlMachine]

    def create_machines(self) -> DeployedCluster:
        disk = self.path / "SHARED"
        run_command("truncate", "--size", DISK_SIZE, disk)
        self.cleanup.callback(disk.unlink)
        self.cluster = SiteCluster(self.path, self.cleanup, self.package, size=0)
        reports = "\n".join(f"{SERVER_TESTS[server]}; report '{server}'" for server in self.servers.values())
        prepare = PREPARE_FILES + self.prepare + PREPARE_NODE.format(reports=reports)
        self._kernels = {node: self._boot(node, prepare, disk) for node in self.nodes}
        self.cluster.machines.update(self._kernels)
        self.cluster.add_empty_machine(WITNESS)
        return self.cluster

    def form_cluster(self) -> None:
        self.run_on(self.machines, INSTALL)
        self.cluster.run_annotated(WITH_WITNESS)

    def adapt_guide(self) -> Mapping[str, str]:
        return {"files.toml": "nfs.toml"}

    def create_clients(self) -> Sequence[Client]:
        machine = self._boot(CLIENT, PREPARE_CLIENT + DISABLE_UNITS.format(units=f"etcd nfs-server {OTHER_UNITS}"))
        for place, script in read_steps(self.guide, {"10.0.0.50": self.address(50)}, self.skipped_steps):
            if place == "on a client":
                machine.run_ok(script)
        address = self.cluster.net.address(NAMES.index(CLIENT))
        return [MountClient(name, self.services[0], machine, address) for name in self.servers]

    def list_parts(self) -> Sequence[Part]:
        return [
            self.address_part(self.services[0], 50),
            self._kernel_part("volume", r"EXT4-fs \(dm-\d+\): (mounted|unmounting) filesystem", "mounted"),
            *(self._kernel_part(server, rf"the {server} is (\w+)", "running") for server in self.servers.values()),
        ]

    @contextmanager
    def lose_disks(self, node: str) -> Iterator[None]:
        """Let all reads and writes fail, as when a multipath device has lost its last path."""
        self._kernels[node].disconnect_disk()
        yield
        self._kernels[node].connect_disk()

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
        sid = self.services[0]
        return Part(name, sid, lambda machine: self._kernels[machine.name].find_last_message(message) == state)


class FileServerSite(NfsSite):
    """The whole guide: one group with all three servers."""

    skipped_steps = ()
    services = ("group:files",)
    servers = {"nfs": "NFS server", "smb": "SMB server", "iscsi": "iSCSI target"}  # noqa: RUF012 - as in the base class
    prepare = ""

    def adapt_guide(self) -> Mapping[str, str]:
        return {}
