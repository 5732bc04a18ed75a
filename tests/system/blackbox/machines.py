"""The machines of the black-box test. Each has its own boot id and state directory, and restarts what exits."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from hacore.linux.procfs import descendants, read_file
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.machine import freeze_file_system
from tests.support.needs import needs
from tests.support.process_limit import forbid_new_processes
from tests.support.processes import mount, run_captured, run_command
from tests.system.blackbox.programs import SCRIPTS, install_programs

needs_disks = needs("mkfs.ext4", "fsfreeze", "fallocate", "/dev/loop-control")


class LabMachines(NamespaceCluster):
    """Nodes that run boot.sh. The scripts find ``path`` in the variable LAB."""

    def __init__(self, path: Path, node_count: int) -> None:
        super().__init__(path, boot_s=1.0, node_count=node_count, has_second_network=False)
        self._path = path
        self._environment = ["env", f"LAB={path}", f"OCF_ROOT={path / 'ocf'}"]
        install_programs(path)
        self._mount(self.directory / "etc", "-t", "tmpfs", "etcd")  # so that a busy disk causes no elections
        for node in self.nodes:
            self.home(node).mkdir(mode=0o700, parents=True)
            self.connect_watchdog(node)

    def check_traces(self) -> None:
        """Check nothing, because hacore does not judge itself here."""

    def format_timeline(self) -> str:
        """Return the end of each node's log."""
        return "".join(f"\n--- {node}\n{self.read_log(node)[-3000:]}" for node in self.nodes)

    def read_log(self, node: str) -> str:
        return (super().home(node) / "console.log").read_text(errors="replace")

    def _boot_command(self, node: str) -> list[str]:
        etcd = self._etcd_command(node) if node in self.members else ["sleep", "infinity"]
        file_server = [sys.executable, "-m", "tests.support.fuse_file"]
        commands = etcd, self.hacore_command(node, "daemon", "node"), file_server
        return [*self._environment, str(SCRIPTS / "boot.sh"), *map(shlex.join, commands)]

    def wait_for_boot(self, node: str) -> None:
        self.wait_for(f"{node} to boot", lambda: read_file(f"/proc/{self.find_init(node)}/root/run/hacore.pid"))

    def spawn(self, node: str, *command: str) -> subprocess.Popen[str]:
        """Start a command on a node."""
        enter = [*self._environment, *self.enter(node)]
        pipe = subprocess.PIPE
        return subprocess.Popen([*enter, *command], stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True)

    def limit_processes(self, node: str) -> AbstractContextManager[None]:
        """Let the node's `daemon node` and its daemons start neither threads nor processes, until the next boot."""
        main = self.find_main_pid(node)
        return forbid_new_processes([main, *descendants(main)])

    def connect_watchdog(self, node: str) -> None:
        (self.home(node) / "watchdog.sock").symlink_to(super().home(node) / "watchdog.sock")

    def remove_watchdog(self, node: str) -> None:
        (self.home(node) / "watchdog.sock").unlink()

    # ------------------------------------------------------------------------------------------------------- disks

    def home(self, node: str) -> Path:
        """Return the node's state directory. The files of the emulated hardware are elsewhere."""
        return self._path / "state" / node

    def add_disk(self, node: str) -> None:
        """Give the state directory a file system of its own, before the first boot."""
        image = self._path / f"{node}.img"
        run_command("mkfs.ext4", "-q", "-m", "0", image, "320M")
        self._cleanup.callback(image.unlink)
        self._mount(self.home(node), "-o", "loop", str(image))
        self.connect_watchdog(node)

    def _mount(self, point: Path, *arguments: str) -> None:
        point.mkdir(parents=True, exist_ok=True)
        self._cleanup.enter_context(mount(point, *arguments))
        point.chmod(0o700)

    def _get_disk(self, node: str) -> Path:
        assert self.home(node).is_mount(), "this fault would hit the host's disk; call add_disk first"
        return self.home(node)

    def freeze_disk(self, node: str) -> AbstractContextManager[None]:
        return freeze_file_system(self._get_disk(node))

    @contextmanager
    def fill_disk(self, node: str) -> Iterator[None]:
        filler = self._get_disk(node) / "filler"
        done = run_captured(["fallocate", "--length", "1G", filler])
        assert "No space left" in done.stderr  # ext4 keeps what it has allocated until then
        yield
        filler.unlink()
