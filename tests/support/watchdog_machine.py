"""A directory that looks to hacore like the root of a machine with a Linux watchdog, which a FUSE process emulates."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.daemon_deaths import check_not_killed
from tests.support.processes import run_command, try_command
from tests.support.waiting import wait_until

ROOT = Path(__file__).parents[2]
MAX_WAIT_S = 20.0


class WatchdogMachine:
    """The machine's root, and what the emulated watchdog tells beyond what a real one does."""

    def __init__(self, root: Path) -> None:
        self.root = root
        (self.device,) = (root / "dev").iterdir()

    def state(self) -> str:
        """``active`` while armed."""
        return (self.root / "fuse/state").read_text().strip()

    def timeout_s(self) -> int:
        return int((self.root / "sys/class/watchdog" / self.device.name / "timeout").read_text())

    def expired_s(self) -> float | None:
        """When it expired last, on the node's clock."""
        text = (self.root / "fuse/expired").read_text().strip()
        return float(text) if text else None

    def list_resets_s(self) -> list[float]:
        """Return when it has reset its machine. It also expires after a loss of power, which is no reset."""
        return [float(word) for word in (self.root / "fuse/resets").read_text().split()]

    def set_victim(self, group: int) -> None:
        """From now on it kills this process group when it expires."""
        (self.root / "fuse/victim").write_text(str(group))


def format_passed_test(identity: str) -> str:
    """Return the log that a successful `hacore node watchdog --reset` has left in an earlier boot."""
    begin = {"identity": identity, "boot_id": "earlier", "date": "2026-01-01", "timeout_s": 6, "driver_timeout_s": 6}
    return f"{json.dumps(begin)}\n{json.dumps({'waited_s': 6})}\n"


@contextmanager
def watchdog_machine(root: Path, **settings: Any) -> Iterator[WatchdogMachine]:
    """A machine below ``root``; ``settings`` are those of ``tests.support.fuse_watchdog``."""
    mount = root / "fuse"
    places = [root / "dev", root / "sys"]
    for path in (mount, *places):
        path.mkdir(parents=True)
    command = [sys.executable, "-m", "tests.support.fuse_watchdog", str(mount), json.dumps(settings)]
    with subprocess.Popen(command, cwd=ROOT) as driver:
        try:
            wait_until(lambda: driver.poll() is None and (mount / "expired").exists())
            for path in places:  # a link would show in the device's resolved name
                run_command("mount", "--bind", mount / path.name, path)
            yield WatchdogMachine(root)
        finally:
            try:
                check_not_killed("the watchdog's driver", driver)
                driver.terminate()
                driver.wait(MAX_WAIT_S)
            finally:
                driver.kill()
                for path in (*places, mount):
                    try_command("umount", "--lazy", path)
