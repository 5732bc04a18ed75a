"""Sites whose machines are namespaces of this computer's kernel.

A shared disk is one file with a loop device per machine. So each machine has its own cache, and two mounts destroy the
file system, as on a SAN.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import ClassVar

from tests.support.disk_faults import shut_file_system_down
from tests.support.etcd.releases import BUILD_DIR
from tests.support.machine import Machine, NetworkResettingMachine
from tests.support.processes import attach_loop, run_command
from tests.system.deploy.machines import CREATE, INSTALL, NAMES, PREPARE, STEPS, DeployedCluster
from tests.system.sites.site import Part, Site

SITES_ROOT = BUILD_DIR.with_name("sites")
DISK_SIZE = "400M"
_REMOVE_DISKS = "rm -rf /dev/disk /dev/loop*"


class SiteCluster(DeployedCluster):
    """Machines with the servers' packages, whose network systemd-networkd manages."""

    roots = {13: SITES_ROOT}  # noqa: RUF012 - as in the base class
    prepare = PREPARE + Path(__file__).with_name("prepare.sh").read_text()
    machine_class = NetworkResettingMachine


class NamespaceSite(Site):
    """A site with three nodes, as docs/install.md makes them."""

    packaged_units: ClassVar[str]
    """The units that are running after the guide's `apt-get install`. The root has those of all sites, disabled."""
    disks: ClassVar[Sequence[str]] = ()
    """The names of the shared disks in /dev/disk/by-id."""

    cluster_class: ClassVar[type[SiteCluster]] = SiteCluster

    _loops: dict[tuple[str, str], Path]
    """By disk and machine."""

    def create_machines(self) -> DeployedCluster:
        self._loops = {}
        for disk in self.disks:  # before the machines, so that the devices outlast their mounts
            image = self.path / disk
            run_command("truncate", "--size", DISK_SIZE, image)
            self.cleanup.callback(image.unlink)
            for node in self.nodes:
                self._loops[disk, node] = Path(self.cleanup.enter_context(attach_loop(image)))
        self.cluster = self.cluster_class(self.path, self.cleanup, self.package, size=len(self.nodes))
        self.run_on(self.nodes, f"systemctl enable --now {self.packaged_units}")
        for node in self.nodes:
            assert self._connect_disks(node)
        return self.cluster

    def form_cluster(self) -> None:
        self.run_on(self.nodes, INSTALL)
        self.cluster.run_ok("alpha", CREATE)
        for node in self.nodes[1:]:
            self.cluster.run_ok(node, STEPS["3. The other nodes"][0])

    def cut_power(self, name: str) -> None:
        if self.machines[name].is_on():
            self.machines[name].freeze()  # otherwise a daemon could react to the next steps, and warn its peers
        # The addresses go first, because the shared kernel would otherwise close the machine's connections.
        run_command(*self.cluster.net.command_prefix(NAMES.index(name)), "ip", "-4", "address", "flush", "dev", "eth0")
        if self.machines[name].is_on():
            self._shut_file_systems_down(name)
        super().cut_power(name)

    @contextmanager
    def lose_disks(self, node: str) -> Iterator[None]:
        """As after the removal of a real device, its file system is shut down, and its names in /dev are gone."""
        with suppress(OSError, IndexError):  # in a sequence, the machine may be down
            self._shut_file_systems_down(node)
        # The boot script finds no disks either.
        self._write_disk_script(node, "")
        self.try_on(node, _REMOVE_DISKS)
        yield
        self.repeat(lambda: self._connect_disks(node))

    def _connect_disks(self, node: str) -> bool:
        """Return whether the machine is up, and sees the disks now."""
        lines = ["mkdir -p dev/disk/by-id"]
        for disk in self.disks:
            loop = self._loops[disk, node]
            lines.append(f"mknod .{loop} b 7 {os.minor(loop.stat().st_rdev)}; ln -s {loop} dev/disk/by-id/{disk}")
        self._write_disk_script(node, "\n".join(lines))
        return self.try_on(node, f"cd /; [ -e dev/disk/by-id ] || sh -e srv/shared/disks-{node}.sh").returncode == 0

    def _write_disk_script(self, node: str, script: str) -> None:
        """Replace what each boot runs. It is outside the machine, whose own disk may be full."""
        (self.cluster.shared / f"disks-{node}.sh").write_text(script)

    def _shut_file_systems_down(self, node: str) -> None:
        for disk in self.disks:
            shut_file_system_down(self._loops[disk, node], self.machines[node].init_pid())

    # ------------------------------------------------------------------------------------------------------- parts

    def mount_part(self, service: str, disk: str) -> Part:
        return Part(f"disk {disk}", service, partial(self._has_mounted, disk))

    def process_part(self, service: str, name: str, pattern: str) -> Part:
        return Part(name, service, lambda machine: machine.has_process(pattern))

    def _has_mounted(self, disk: str, machine: Machine) -> bool:
        return Path("/proc/fs/ext4", self._loops[disk, machine.name].name).exists()
