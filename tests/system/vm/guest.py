"""The first process of the virtual machine: it runs hacore, and injects faults. It does not use the tests' code.

Each line on the console names an action of :data:`ACTIONS` and its arguments. What happens is reported there, too, one
line each: ``@ UPTIME EVENT DETAIL``.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import io
import json
import os
import signal
import struct
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from typing import Any

CLUSTER = Path("/root/cluster")
TIMING = {"hardware_s": 6, "round_s": 2, "call_timeout_s": 1}
TOLERANT_TIMING = {**TIMING, "pause_s": 11}
MODULES = {
    "iTCO_wdt": ("lpc_ich", "iTCO_wdt"),
    "ipmi_watchdog": ("ipmi_si", "ipmi_watchdog"),
    "ib700wdt": ("ib700wdt",),
    "i6300esb": ("i6300esb",),
    "softdog": ("softdog",),
}
"""The kernel's modules for each watchdog, in the order in which they are loaded."""
DISK_MODULES = ("virtio_pci", "virtio_blk", "crc32c_generic", "ext4")
NETWORK_MODULES = ("virtio_net", "tcp_diag", "nfsv4")
STORAGE_MODULES = ("dm_multipath", "dm_round_robin", "dm_delay", "loop", "nbd", "crc32c_generic", "rbd")
DISK = "/dev/vda"
SETTIMEOUT = 0xC0045706
FINIT_MODULE = 313  # the system call's number on x86-64
POWER_OFF = 0x4321FEDC
BIND_RECURSIVELY = 0x5000  # MS_BIND | MS_REC
DAY_S = 86400
BLOCK_BYTES = 4096
TIME_WAIT = "06"  # in /proc/net/tcp
MULTIPLEXER_SOURCE = """
import os, signal, sys
from pathlib import Path
from hacore.linux.clock import now_s
from hacore.node.watchdogs.watchdog_device import LinuxWatchdog
from hacore.node.runtime.multiplexer_host import run_watchdog_mux

feed, pause_at = LinuxWatchdog.feed, Path("/tmp/pause_at")

def feed_after_pause(watchdog):
    # The multiplexer has just read the clock.
    if pause_at.exists() and now_s() > float(pause_at.read_text()):
        pause_at.unlink()
        os.kill(os.getpid(), signal.SIGSTOP)
    feed(watchdog)
    Path("/tmp/fed").write_text(str(now_s()))

LinuxWatchdog.feed = feed_after_pause
run_watchdog_mux(Path(sys.argv[1]), "alpha")
"""
"""The real multiplexer, which can be paused between reading the clock and feeding the watchdog."""

libc = ctypes.CDLL(None, use_errno=True)


def now_s() -> float:
    """Return the same time as hacore's function of this name."""
    suspended_s = time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)
    return suspended_s + time.clock_gettime(time.CLOCK_MONOTONIC_RAW)


def report(event: str, detail: object = "") -> None:
    os.write(1, f"@ {now_s():.2f} {event} {detail}\n".encode())


def mount(kind: str, path: str, source: str = "none", options: str = "", flags: int = 0) -> None:
    if libc.mount(source.encode(), path.encode(), kind.encode(), flags, options.encode()) != 0:
        raise OSError(ctypes.get_errno(), "mount", path)


def load_module(module: str, options: str = "") -> None:
    """Load a module after those that it needs."""
    directory = Path("/lib/modules", os.uname().release)
    for line in (directory / "modules.dep").read_text().splitlines():
        file, _, needed = line.partition(":")
        if Path(file).stem.replace("-", "_") == module:
            for each in reversed(needed.split()):
                _insert_module(directory / each, "")
            _insert_module(directory / file, options)
            return
    raise LookupError(module)


def _insert_module(file: Path, options: str) -> None:
    fd = os.open(file, os.O_RDONLY)
    if libc.syscall(FINIT_MODULE, fd, options.encode(), 0) != 0 and ctypes.get_errno() != errno.EEXIST:
        raise OSError(ctypes.get_errno(), "finit_module", str(file))
    os.close(fd)


def run_hacore(*words: str) -> str:
    """Run a hacore command, which may fail, and return its output."""
    from hacore.admin.cli import main  # noqa: PLC0415 - it is found since main has put it on the path

    output = io.StringIO()
    with redirect_stdout(output), redirect_stderr(output), suppress(SystemExit):
        main(["-C", str(CLUSTER), *words])
    return " | ".join(output.getvalue().splitlines())


def wait_until(condition: Callable[[], object]) -> None:
    while not condition():
        time.sleep(0.1)


def watchdog_state() -> str:
    """Return the state of the first watchdog; "?" if its driver has no sysfs."""
    for state in Path("/sys/class/watchdog").glob("*/state"):
        return state.read_text().strip()
    return "?"


def pid_of(*words: str) -> int:
    """Return the pid of the process with these words in its command line."""
    for entry in Path("/proc").glob("[0-9]*/cmdline"):
        if set(words) <= set(entry.read_bytes().decode().split("\0")):
            is_spare = "--spare" in entry.read_text() and (entry.parent / "fd/0").is_fifo()
            if not is_spare:
                return int(entry.parent.name)
    raise LookupError(words)


def main() -> None:
    for kind, where in (
        ("proc", "/proc"),
        ("sysfs", "/sys"),
        ("devtmpfs", "/dev"),
        ("tmpfs", "/run"),
        ("tmpfs", "/tmp"),
    ):
        mount(kind, where)
    for module in DISK_MODULES:
        load_module(module)
    wait_until(Path(DISK).exists)
    mount("ext4", "/var", DISK)
    os.environ.update(PATH="/bin", PYTHONPATH="/app", HOME="/root")
    sys.path.insert(0, "/app")
    make_cluster()
    report("booted", run_hacore("node", "watchdog"))
    for line in sys.stdin:
        action, *arguments = line.split()
        ACTIONS[action](*arguments)


def make_cluster() -> None:
    from hacore.admin.machine.first_documents import create  # noqa: PLC0415 - as above

    create(CLUSTER, ["alpha"], TIMING)
    (CLUSTER / "hacore.toml").write_text('[watchdog]\ndevice = "auto"\n')


def load_driver(driver: str, options: str = "") -> None:
    *others, module = MODULES[driver]
    for other in others:
        load_module(other)
    load_module(module, options)
    wait_until(lambda: list(Path("/dev").glob("watchdog*")))
    report("loaded", driver)


def log_passed_test(*identity: str) -> None:
    """Write the log that a successful `hacore node watchdog --reset` has left before this boot."""
    log = Path("/var/lib/hacore/watchdog_tests.jsonl")
    log.parent.mkdir(parents=True)
    begin = {"identity": " ".join(identity), "boot_id": "earlier", "date": "2026-01-01", "timeout_s": 6}
    log.write_text(f"{json.dumps(begin | {'driver_timeout_s': 6})}\n{json.dumps({'waited_s': 6})}\n")


def spawn_node() -> None:
    subprocess.Popen([sys.executable, "-m", "hacore", "-C", str(CLUSTER), "daemon", "node", "alpha"])


def start_node() -> None:
    run_hacore("add", "proc:web", "--node", "alpha", "--command", "echo >> /tmp/web; exec sleep 100000", "--no-wait")
    spawn_node()
    wait_until(Path("/tmp/web").exists)
    report("serving", watchdog_state())
    time.sleep(2 * TIMING["hardware_s"])  # longer than it would run without being fed
    report("ready", watchdog_state())


def send_signal(name: str, *words: str) -> None:
    """Signal the process with these words in its command line, and keep running until the reset."""
    os.kill(pid_of(*words), signal.Signals[name])
    report("signalled")
    while True:
        time.sleep(0.2)
        report("alive", watchdog_state())


def kill_multiplexer() -> None:
    """Kill the multiplexer, and wait longer than the watchdog runs without being fed."""
    os.kill(pid_of("daemon", "watchdog"), signal.SIGKILL)
    time.sleep(3 * TIMING["hardware_s"])
    report("replaced", f"{watchdog_state()}, started {len(Path('/tmp/web').read_text())} times")


def set_clock() -> None:
    """Set the wall clock back by a day, then forward by two; wait longer than any deadline each time."""
    for by_s in (-DAY_S, 2 * DAY_S):
        time.clock_settime(time.CLOCK_REALTIME, time.time() + by_s)
        time.sleep(5 * TIMING["hardware_s"])
        report("set", f"{watchdog_state()}, started {len(Path('/tmp/web').read_text())} times")
    libc.reboot(POWER_OFF)


def panic() -> None:
    """Cause a kernel panic. With softdog, a second watchdog with a much longer timeout ends the test."""
    if not Path("/sys/module/i6300esb").exists():
        load_module("i6300esb")
        wait_until(Path("/dev/watchdog1").exists)
        clock = os.open("/dev/watchdog1", os.O_WRONLY)
        fcntl.ioctl(clock, SETTIMEOUT, struct.pack("=i", 2 * TIMING["hardware_s"]))
    report("panicking")
    Path("/proc/sysrq-trigger").write_text("c")


def end_in_order() -> None:
    node = pid_of("node", "alpha")
    os.kill(node, signal.SIGTERM)
    report("ended", os.waitstatus_to_exitcode(os.waitpid(node, 0)[1]))
    report("after", watchdog_state())
    time.sleep(3 * TIMING["hardware_s"])
    report("test", run_hacore("node", "watchdog", "--test", "--json"))
    survive()


def survive() -> None:
    """Wait longer than any watchdog, and switch the machine off."""
    time.sleep(3 * TIMING["hardware_s"])
    report("survived", watchdog_state())
    os.sync()
    libc.reboot(POWER_OFF)


# -------------------------------------------------------------------------------------- the multiplexer without a node


def start_multiplexer(settings: dict[str, int]) -> tuple[Any, subprocess.Popen[bytes], Any]:
    from hacore.core.protocol.durations import Timing  # noqa: PLC0415
    from hacore.node.config.machine import state_path  # noqa: PLC0415
    from hacore.node.watchdogs.multiplexer_socket import WatchdogClient  # noqa: PLC0415 - as above

    command = [sys.executable, "-c", MULTIPLEXER_SOURCE, str(CLUSTER)]
    environment = os.environ | {"HACORE_TIMING": json.dumps(settings)}
    multiplexer = subprocess.Popen(command, stderr=subprocess.STDOUT, env=environment)
    socket = state_path(CLUSTER, "alpha") / "mux.sock"
    wait_until(socket.exists)
    return Timing(**settings), multiplexer, WatchdogClient(socket, 5.0)


def run_multiplexer(fault: str) -> None:
    """Guard a client that never moves its deadline, and inject a fault. Until the reset, report the time since the
    fault or, if it is a pause between reading the clock and feeding, since the deadline."""
    timing, multiplexer, client = start_multiplexer(TIMING)
    deadline_s = now_s() + timing.watchdog_s
    report("opened", client.open(deadline_s))
    if fault.startswith("pause"):
        fed_s = pause_before_last_feeding(multiplexer.pid, deadline_s - 1.02 * timing.feed_s)
        time.sleep(fed_s + 0.85 * timing.hardware_s - now_s())
        os.kill(multiplexer.pid, signal.SIGCONT)
        if fault == "pause-and-kill":  # then the kernel closes the device, and feeds it again
            wait_until(lambda: last_feeding_s() > fed_s)
            time.sleep(0.5)
            os.kill(multiplexer.pid, signal.SIGKILL)
        begin_s = deadline_s
    else:
        if fault == "kill":  # otherwise the watchdog has been fed only once, when it was opened
            time.sleep(2.1 * timing.feed_s)
        os.kill(multiplexer.pid, {"kill": signal.SIGKILL, "stop": signal.SIGSTOP}[fault])
        begin_s = now_s()
        report("test", run_hacore("node", "watchdog", "--test", "/dev/watchdog"))
    report_until_reset(begin_s)


def outlast_pause() -> None:
    """Pause the multiplexer for longer than ``hardware_s``. Then report the time since the deadline until the reset."""
    timing, multiplexer, client = start_multiplexer(TOLERANT_TIMING)
    report("opened", client.open(now_s() + 10 * timing.watchdog_s))
    time.sleep(2.1 * timing.feed_s)
    os.kill(multiplexer.pid, signal.SIGSTOP)
    time.sleep(timing.pause_s - 1)
    os.kill(multiplexer.pid, signal.SIGCONT)
    deadline_s = now_s() + timing.feed_s
    report("continued", client.keepalive(deadline_s))
    report_until_reset(deadline_s)


def report_until_reset(since_s: float) -> None:
    while True:
        report("waited", f"{now_s() - since_s:.2f}")
        time.sleep(0.1)


def last_feeding_s() -> float:
    return float(Path("/tmp/fed").read_text())


def pause_before_last_feeding(multiplexer: int, at_s: float) -> float:
    """Wait until the multiplexer is paused before its first feeding after ``at_s``; return the time of the last one."""
    pause = Path("/tmp/pause_at")
    pause.write_text(str(at_s))
    wait_until(lambda: not pause.exists())
    wait_until(lambda: Path(f"/proc/{multiplexer}/stat").read_text().rpartition(")")[2].split()[0] == "T")
    return last_feeding_s()


def open_only(timeout_s: str) -> None:
    """Open the watchdog and set its timeout, but never feed it."""
    watchdog = os.open("/dev/watchdog", os.O_WRONLY)
    fcntl.ioctl(watchdog, SETTIMEOUT, struct.pack("=i", int(timeout_s)))
    begin_s = now_s()
    while now_s() - begin_s < 3 * int(timeout_s):
        report("waited", f"{now_s() - begin_s:.2f}")
        time.sleep(0.1)
    os.write(watchdog, b"V")
    os.close(watchdog)
    survive()


# --------------------------------------------------------------------------------------------- a node with a network


def switch_root() -> None:
    """Make the disk the system's, as on an installed machine: any other disk of a guest counts as shared storage."""
    for directory in Path("/").iterdir():
        if directory.is_dir():
            Path("/var", directory.name).mkdir(exist_ok=True)
            if directory.name != "var":
                mount("none", f"/var{directory}", str(directory), flags=BIND_RECURSIVELY)
    os.chroot("/var")
    os.chdir("/")


def connect(address: str) -> None:
    for module in NETWORK_MODULES:
        load_module(module)
    for command in ("link set lo up", "link set eth0 up", f"address add {address}/24 dev eth0"):
        subprocess.run(["ip", *command.split()], check=True)


def mount_nfs(server: str, address: str, path: str) -> None:
    Path(path).mkdir(parents=True)
    mount("nfs4", path, f"{server}:/files", f"vers=4.2,addr={server},clientaddr={address}")


def join_cluster(etcd_url: str) -> None:
    mount("cgroup2", "/sys/fs/cgroup")
    store = f'[store]\nengine = "etcd"\nendpoints = ["{etcd_url}"]\n'
    (CLUSTER / "hacore.toml").write_text(f'state = "/var/hacore"\n{store}[watchdog]\ndevice = "auto"\n')
    spawn_node()
    report("joining")


def await_disarming() -> None:
    wait_until(lambda: watchdog_state() == "inactive")
    report("disarmed")


def await_writes() -> None:
    """Wait until the kernel has no request for the NFS server left; `sync` does not wait for direct writes."""
    mount("debugfs", "/sys/kernel/debug")
    queues = list(Path("/sys/kernel/debug/sunrpc/rpc_clnt").glob("*/tasks"))
    assert queues
    wait_until(lambda: not any(queue.read_text() for queue in queues))
    report("delivered")


# ------------------------------------------------------------------------------------------ a node with shared disks


def load_storage_modules() -> None:
    for module in STORAGE_MODULES:
        load_module(module)


def run_shell(*words: str) -> None:
    """The output goes to a file, because a process in the background would keep a pipe open."""
    environment = os.environ | {"PATH": "/bin:/usr/bin:/sbin", "DM_DISABLE_UDEV": "1"}
    with tempfile.TemporaryFile("w+") as output:
        command = ["/bin/sh", "-ec", " ".join(words)]
        shell = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, stdout=output, check=False)
        output.seek(0)
        report("failed" if shell.returncode else "output", " | ".join(output.read().splitlines()))


def await_connections(port: str, state: str) -> None:
    """See ``VirtualMachine.await_connections``."""

    def is_reached() -> bool:
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
        queues = [int(row[4][:8], 16) for row in rows if row[2].endswith(f":{int(port):04X}") and row[3] != TIME_WAIT]
        return max(queues, default=0) >= BLOCK_BYTES if state == "sending" else not queues

    wait_until(is_reached)
    time.sleep(2)  # for the server to store what it has received
    report("output")


def observe_storage(timeout_s: str) -> None:
    from hacore.services import pending_writes  # noqa: PLC0415 - as above

    pending_writes.TIMEOUT_S = float(timeout_s)
    report("output", " | ".join(observation.text for observation in pending_writes.observe_storage("proc:writer")))


ACTIONS: dict[str, Callable[..., None]] = {
    "load-driver": load_driver,
    "log-passed-test": log_passed_test,
    "hacore": lambda *words: report("output", run_hacore(*words)),
    "start-node": start_node,
    "set-clock": set_clock,
    "kill-multiplexer": kill_multiplexer,
    "send-signal": send_signal,
    "panic": panic,
    "end-in-order": end_in_order,
    "survive": survive,
    "run-multiplexer": run_multiplexer,
    "outlast-pause": outlast_pause,
    "open-only": open_only,
    "switch-root": switch_root,
    "connect": connect,
    "mount-nfs": mount_nfs,
    "join-cluster": join_cluster,
    "await-disarming": await_disarming,
    "await-writes": await_writes,
    "load-storage-modules": load_storage_modules,
    "shell": run_shell,
    "await-connections": await_connections,
    "observe-storage": observe_storage,
}

if __name__ == "__main__":
    try:
        main()
    finally:  # without its first process the kernel panics
        report("failed", traceback.format_exc().replace("\n", " | "))
        time.sleep(DAY_S)
