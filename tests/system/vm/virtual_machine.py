"""A virtual machine in QEMU, without KVM: its console output, and its resets.

Its time is its own: so many instructions are a second (-icount), and while it has nothing to do, time jumps to when it
has. So waiting costs nothing, and a busy host makes it slower, but late only with writes to its disk. Only a machine
with a network runs in real time, like its peers.
"""

from __future__ import annotations

import json
import queue
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Literal

from tests.support.daemon_deaths import DaemonDeaths, check_not_killed
from tests.support.processes import run_command
from tests.support.waiting import wait_for
from tests.system.vm.image import fetch_kernel

MAX_WAIT_S = 900.0
"""Longer than any step takes on a busy host. A machine boots in seconds of its own time."""

SNAPSHOT_NAME = "up"
EVENT_LINE = re.compile(r"@ (\d+\.\d+) ([\w-]+) ?(.*)$")
"""A line of the guest: its time, an event, details. Output of the firmware may precede it."""


@dataclass(frozen=True)
class MachineEvent:
    """A line of the guest, an event of QEMU, or other console output."""

    at_s: float
    """The machine's own time, as last reported."""
    name: str
    detail: str


class VirtualMachine:
    """A running machine and its events so far."""

    def __init__(self, console: IO[str], monitor: IO[str]) -> None:
        self.events: list[MachineEvent] = []
        self._console, self._monitor = console, monitor
        self._lines: queue.Queue[str] = queue.Queue()
        self._now_s = 0.0
        self.deaths = DaemonDeaths()

    def send(self, *lines: str) -> None:
        """Send actions to the guest."""
        self._console.writelines(f"{line}\n" for line in lines)
        self._console.flush()

    def read(self, name: str = "output") -> str:
        """Wait for an event, and return its detail."""
        return self.wait_for(name).detail

    def expect(self, name: str, detail: str) -> None:
        """Wait for an event, which must have this detail."""
        assert self.read(name) == detail, self.format_events()

    def run_shell(self, script: str) -> str:
        """Run a line of shell commands in the guest, which must succeed, and return its output."""
        self.send(f"shell {script}")
        return self.read()

    def await_connections(self, port: int, state: Literal["sending", "closed"]) -> None:
        """Wait until a connection of the guest to the port has a block to send, or until the server has closed all."""
        self.send(f"await-connections {port} {state}")
        self.wait_for("output")

    def save(self) -> None:
        """Save the machine's state, to be resumed from the same disk with ``saved``."""
        self.run_qmp("human-monitor-command", {"command-line": f"savevm {SNAPSHOT_NAME}"})

    def run_qmp(self, command: str, arguments: dict[str, str] | None = None) -> None:
        """Run a QEMU command, which must succeed."""
        self._monitor.write(json.dumps({"execute": command, "arguments": arguments or {}}) + "\n")
        self._monitor.flush()
        answer = self.read("return")
        assert answer in {"{}", '""'}, answer

    def listen(self, output: IO[str]) -> None:
        """Record the guest's output and QEMU's events, in any order. The event GONE follows the end of both."""
        with ThreadPoolExecutor() as threads:
            threads.map(self._record, (output, self._monitor))
        self._lines.put('{"timestamp": {}, "event": "GONE"}')

    def _record(self, lines: IO[str]) -> None:
        with suppress(ConnectionResetError):  # QEMU was killed
            for line in lines:
                self._lines.put(line)

    def wait_for(self, *names: str) -> MachineEvent:
        """Wait for one of these events and return it; fail with all events if the machine goes down before."""
        name = " or ".join(names)
        while True:
            try:
                line = self._lines.get(timeout=MAX_WAIT_S)
            except queue.Empty:
                raise AssertionError(f"nothing happens any more, no '{name}':\n{self.format_events()}") from None
            moment = self._parse_line(line.strip())
            self.events.append(moment)
            if moment.name in names:
                return moment
            is_down = moment.name in {"SHUTDOWN", "GONE", "failed"} or "Attempted to kill init" in moment.detail
            assert not is_down, f"it went down before '{name}':\n{self.format_events()}"

    def _parse_line(self, line: str) -> MachineEvent:
        if match := EVENT_LINE.search(line):
            self._now_s = float(match[1])
            return MachineEvent(self._now_s, match[2], match[3])
        if line.startswith('{"timestamp"'):
            event = json.loads(line)
            return MachineEvent(self._now_s, event["event"], json.dumps(event.get("data", {})))
        if line.startswith('{"return"'):
            return MachineEvent(self._now_s, "return", json.dumps(json.loads(line)["return"]))
        return MachineEvent(self._now_s, "console", line)

    def has_event(self, name: str) -> bool:
        return any(event.name == name for event in self.events)

    def format_events(self) -> str:
        return "\n".join(f"{event.at_s:10.2f} {event.name} {event.detail}" for event in self.events)


def _create_disk(path: Path) -> None:
    """Create a disk with an empty file system, which also holds the states that :meth:`VirtualMachine.save` saves."""
    raw = path.with_suffix(".raw")
    run_command("mkfs.ext4", "-q", raw, "32M")
    run_command("qemu-img", "convert", "-O", "qcow2", raw, path)
    raw.unlink()


@contextmanager
def run_machine(
    initramfs: Path,
    disk: Path,
    *,
    from_snapshot: bool = False,
    reboots: bool = False,
    tco: bool = True,
    network: Sequence[str] = (),
    shared_disks: Sequence[Path] = (),
) -> Iterator[VirtualMachine]:
    """Boot a machine on a new disk, or resume a saved one. A power-off ends it and, unless it ``reboots``, a reset.

    It has the hardware of all drivers in guest.py. Without ``tco``, that of iTCO_wdt never resets the machine,
    which is QEMU's default up to version 7.2. ``network`` is a command prefix that enters a network namespace;
    the machine is plugged into the device tap0 there. ``shared_disks`` are raw files, and become /dev/vdb and so on.
    """
    if not from_snapshot:
        _create_disk(disk)
    monitor = disk.with_suffix(".qmp")
    command = [*network, "qemu-system-x86_64", "-M", "q35", "-accel", "tcg", "-m", "384", "-cpu", "qemu64,+rdrand"]
    command += ["-nodefaults", "-nographic", *([] if reboots else ["-no-reboot"])]
    if network:
        command += ["-netdev", "tap,id=net,ifname=tap0,script=no,downscript=no"]
        command += ["-device", "virtio-net-pci,netdev=net,romfile="]
    else:
        command += ["-icount", "shift=2,sleep=off"]
    command += ["-device", "i6300esb", "-device", "ib700", "-global", f"ICH9-LPC.noreboot={'off' if tco else 'on'}"]
    command += ["-device", "ipmi-bmc-sim,id=bmc", "-device", "isa-ipmi-kcs,bmc=bmc"]
    command += ["-action", "watchdog=reset", "-serial", "stdio", "-qmp", f"unix:{monitor},server=on,wait=off"]
    command += ["-kernel", str(fetch_kernel()[0]), "-initrd", str(initramfs)]
    # Without /proc, the loader cannot find libraries that Python names by a relative path, as conda-forge's builds do.
    origin = f"LD_ORIGIN_PATH={Path(sys.executable).resolve().parent}"
    command += ["-append", f"console=ttyS0 quiet panic=0 no_timer_check {origin}"]
    # The guest's time also jumps while it waits for the host's disk, so its flushes must not reach that disk.
    command += ["-drive", f"file={disk},format=qcow2,if=virtio,cache=unsafe"]
    for file in shared_disks:
        command += ["-drive", f"file={file},format=raw,if=virtio,file.locking=off"]
    command += ["-loadvm", SNAPSHOT_NAME] if from_snapshot else []
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
    ) as process:
        assert process.stdin
        assert process.stdout
        with _connect(monitor) as events:
            machine = VirtualMachine(process.stdin, events)
            listener = threading.Thread(target=machine.listen, args=(process.stdout,))
            listener.start()
            try:
                machine.run_qmp("qmp_capabilities")  # required before QEMU sends events
                yield machine
                check_not_killed("QEMU", process)
                machine.deaths.check(machine.format_events())
            finally:
                process.kill()  # before closing the files, which the listening threads use
                listener.join()


@contextmanager
def _connect(monitor: Path) -> Iterator[IO[str]]:
    """Yield a connection to QEMU's monitor (docs/interop/qmp-spec.txt in its source)."""
    with socket.socket(socket.AF_UNIX) as link:
        wait_for("QEMU", lambda: link.connect_ex(str(monitor)) == 0, MAX_WAIT_S)
        with link.makefile("rw", encoding="utf-8") as lines:
            yield lines
