"""A node with a real file system on a loop device."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hacore.core.protocol.reasons import Reason
from hacore.linux import procfs
from hacore.node.runtime import workers
from hacore.services import file_system_faults
from tests.support.own_namespaces import run_shell
from tests.support.processes import attach_loop
from tests.support.waiting import wait_until
from tests.system.runtime.worker_node import WorkerNode

PATIENT_S = 60.0


class DiskNode(WorkerNode):
    """A node with a loop device, and a directory for it."""

    def __init__(self, directory: Path, device: str) -> None:
        (directory / "home").mkdir()
        super().__init__(directory / "home")
        self.device = device
        self.point = directory / "data"
        self.point.mkdir()

    def prepare(self, script: str) -> None:
        """Run the script on the disk."""
        run_shell(f"mount {self.device} {self.point}; cd {self.point}; {script}; cd /; umount {self.point}")

    def attach(self, command: str) -> None:
        """Configure a service with this disk."""
        self.config = {"command": command, "+disk": [f"{self.device}:{self.point}"]}

    def fail(self, state: str = "started", **job: object) -> Reason:
        """Run jobs until one fails. On a slow machine, a start may succeed before its command has exited."""
        problem = wait_until(lambda: self.run(state, **job).problem)
        return problem.reason

    @property
    def is_mounted(self) -> bool:
        return any(mount.source == self.device for mount in procfs.read_own_mounts())


@contextmanager
def make_node(directory: Path, mkfs: str = "mkfs.ext4 -q", size: str = "32M") -> Iterator[DiskNode]:
    workers.OUTPUT_WAIT_S = PATIENT_S
    file_system_faults.ANSWER_WAIT_S = PATIENT_S
    image = directory / "image"
    run_shell(f"truncate -s {size} {image}; {mkfs} {image} > /dev/null")
    with attach_loop(image) as device:
        try:
            yield DiskNode(directory, str(device))
        finally:
            subprocess.run(["umount", "--quiet", "--all-targets", device], check=False)
            image.unlink()
