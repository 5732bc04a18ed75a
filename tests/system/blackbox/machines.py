"""The machines of the black-box test, and their faults."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from hacore.linux.procfs import descendants
from tests.support.clusters.namespace_cluster import NamespaceCluster, format_unit
from tests.support.machine import freeze_file_system
from tests.support.needs import needs
from tests.support.process_limit import forbid_new_processes
from tests.support.processes import mount, run_captured, run_command
from tests.support.repository import ROOT
from tests.system.blackbox.programs import SCRIPTS, install_programs

needs_disks = needs("mkfs.ext4", "fsfreeze", "fallocate", "/dev/loop-control")


LAB_UNIT = """
[Unit]
Before=hacore.service
[Service]
Type=oneshot
RemainAfterExit=yes
Environment=LAB={lab}
WorkingDirectory={root}
ExecStart={script} {python} -m tests.support.fuse_file
"""
PREPARE = """
cp -a /dev/fuse dev
[ ! -e "{flag}" ] || mount -t tmpfs tmpfs sys/class/watchdog
"""


class LabMachines(NamespaceCluster):
    """Nodes that run boot.sh. The scripts find ``path`` in the variable LAB."""

    def __init__(self, path: Path, node_count: int) -> None:
        super().__init__(path, boot_s=1.0, node_count=node_count, has_second_network=False)
        self._variables = {"LAB": path, "OCF_ROOT": path / "ocf"}
        install_programs(path)
        self._mount(self.directory / "etc", "-t", "tmpfs", "etcd")  # so that a busy disk causes no elections

    def check_traces(self) -> None:
        """Check nothing, because hacore does not judge itself here."""

    def format_timeline(self) -> str:
        """Return the end of each node's log."""
        return "".join(f"\n--- {node}\n{self.read_log(node)[-3000:]}" for node in self.nodes)

    def read_log(self, node: str) -> str:
        return self.machines[node].read_journal()

    def _format_preparation(self, node: str) -> str:
        unit = LAB_UNIT.format(lab=self.path, root=ROOT, script=SCRIPTS / "boot.sh", python=sys.executable)
        devices = PREPARE.format(flag=self._locate_watchdog_flag(node))
        return super()._format_preparation(node) + format_unit("lab", unit) + devices

    def _make_environment(self, node: str) -> dict[str, Path]:
        return super()._make_environment(node) | self._variables

    def _etcd_command(self, node: str) -> list[str]:
        flag = self.path / "flags/no-etcd"
        return ["sh", "-c", '[ -e "$0" ] || exec "$@"', str(flag), *super()._etcd_command(node)]

    def wait_for_boot(self, node: str) -> None:
        """Wait until hacore's main process runs."""

        def has_started() -> bool:
            is_up = self.power[node].is_up()
            return is_up and self.machines[node].has_process("hacore -C /etc/hacore daemon node")

        self.wait_for(f"{node} to boot", has_started)

    def spawn(self, node: str, *command: str) -> subprocess.Popen[str]:
        """Start a command on a node."""
        variables = [f"{name}={value}" for name, value in self._variables.items()]
        enter = ["env", *variables, *self.enter(node)]
        pipe = subprocess.PIPE
        return subprocess.Popen([*enter, *command], stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True)

    def limit_processes(self, node: str) -> AbstractContextManager[None]:
        """Let the node's `daemon node` and its daemons start neither threads nor processes, until the next boot."""
        main = self.find_main_pid(node)
        return forbid_new_processes([main, *descendants(main)])

    def remove_watchdog(self, node: str) -> None:
        """Let the node boot without a watchdog."""
        self._locate_watchdog_flag(node).touch()

    def connect_watchdog(self, node: str) -> None:
        self._locate_watchdog_flag(node).unlink()
        if self.power[node].is_up():
            self.machines[node].run("[ -e /sys/class/watchdog/watchdog0 ] || umount /sys/class/watchdog")

    def _locate_watchdog_flag(self, node: str) -> Path:
        return self.path / f"flags/no-watchdog.{node}"

    # ------------------------------------------------------------------------------------------------------- disks

    def add_disk(self, node: str) -> None:
        """Give the state directory a file system of its own, before the first boot."""
        image = self.path / f"{node}.img"
        run_command("mkfs.ext4", "-q", "-m", "0", image, "320M")
        self._cleanup.callback(image.unlink)
        self._mount(self.home(node), "-o", "loop", str(image))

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
