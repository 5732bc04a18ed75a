"""The process of the watchdog multiplexer: when it resets the machine, and that nothing blocks it."""

from __future__ import annotations

import json
import os
import re
import select
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from hacore.core.protocol.watchdog_requests import NO_ANSWER, NO_DEADLINE, Accepted, Refused
from hacore.linux import background_writer
from hacore.linux.background_writer import BackgroundWriter
from hacore.linux.clock import now_s
from hacore.linux.own_process import SurvivingRecord, own_command
from hacore.linux.systemd_status import SystemdNotifier
from hacore.node.config.machine import TIMING_VARIABLE
from hacore.node.history.cluster_history import RESET_EVENT
from hacore.node.history.reset_record import get_entry_path
from hacore.node.watchdogs.multiplexer_socket import WatchdogClient
from tests.support.clusters.process_cluster import hacore_command
from tests.support.needs import needs, needs_fuse
from tests.support.other_user import needs_root
from tests.support.processes import python_words, run_captured, try_command
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT, WatchdogMachine, watchdog_machine

HARDWARE_S = 2.0
LONG_HARDWARE_S = 12.0
"""Long enough to start another multiplexer on a busy machine."""
PATIENT_HARDWARE_S = 40.0
"""Does not expire during a test."""
SLACK_S = 1.0
"""How late a busy machine may be."""


class MultiplexerNode:
    """A multiplexer on a fake machine's watchdog, with one client."""

    def __init__(self, directory: Path, machine: WatchdogMachine, timing: dict[str, float], **environment: str) -> None:
        directory.mkdir(exist_ok=True)
        (directory / "hacore.toml").write_text(f'[watchdog]\ndevice = "{machine.device}"\n')
        self.directory, self.environment = directory, {**os.environ, **environment, TIMING_VARIABLE: json.dumps(timing)}
        self.machine, self.home, self.stderr_path = machine, directory / "nodes" / "alpha", directory / "stderr"
        self.record = SurvivingRecord.create()
        """What the node's main process keeps."""
        self.start()
        self.client = WatchdogClient(self.home / "mux.sock", 5.0)
        wait_until((self.home / "mux.sock").exists)

    def start(self) -> None:
        """Start the multiplexer, as the node's main process does."""
        options = ["--record", *map(str, self.record.descriptors)]
        command = hacore_command(self.directory, "daemon", "watchdog", "alpha", *options)
        with self.stderr_path.open("ab") as stderr:
            self.process = subprocess.Popen(
                command,
                cwd=ROOT,
                env=self.environment,
                stderr=stderr,
                start_new_session=True,
                pass_fds=self.record.descriptors,
            )
        self.machine.set_victim(self.process.pid)

    def open(self, ahead_s: float = 100.0) -> float:
        """Register as a client, and return the deadline."""
        deadline_s = now_s() + ahead_s
        answer = self.client.open(deadline_s)
        assert answer == Accepted(), f"{answer} {self.log}"
        assert self.machine.state() == "active"
        return deadline_s

    def keep_alive(self) -> bool:
        return self.client.keepalive(now_s() + 100) == Accepted()

    def refuses_client(self) -> bool:
        return isinstance(self.client.open(now_s() + 100), Refused)

    @property
    def log(self) -> str:
        return self.stderr_path.read_text()

    def wait_for_expiry_s(self, since_s: float) -> float:
        """Return how long after this the watchdog expired, which also kills the multiplexer."""
        wait_until(self.machine.expired_s)
        assert self.process.wait(5) == -signal.SIGKILL
        return (self.machine.expired_s() or 0.0) - since_s

    def trace(self) -> list[dict[str, object]]:
        return [json.loads(line) for line in (self.home / "trace" / "watchdog.jsonl").read_text().splitlines()]

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


Start = Callable[..., MultiplexerNode]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def start(hardware_s: float = HARDWARE_S, pause_s: float = 0.0, **environment: str) -> MultiplexerNode:
            machine = stack.enter_context(watchdog_machine(tmp_path / "machine"))
            timing = {"hardware_s": hardware_s, "pause_s": pause_s}
            node = MultiplexerNode(tmp_path / "cluster", machine, timing, **environment)
            stack.callback(node.kill)
            return node

        yield start


@pytest.fixture
def node(start: Start) -> MultiplexerNode:
    """A multiplexer whose client has opened the watchdog."""
    node = start()
    node.open()
    return node


@needs_fuse
def test_second_multiplexer_exits_and_leaves_the_socket_alone(start: Start) -> None:
    node = start(LONG_HARDWARE_S)
    command = own_command(node.directory, "daemon", "watchdog", "alpha")
    second = run_captured(command, env=node.environment, timeout=60)
    assert (second.returncode, "already running" in second.stderr) == (1, True)
    node.open()


def test_emulated_watchdog_needs_no_search_for_plug_ins(tmp_path: Path) -> None:
    command = own_command(tmp_path, "daemon", "watchdog", "alpha", "--spare")
    spare = run_captured(command, env=os.environ | {"PYTHONVERBOSE": "1"}, input="", check=True)
    assert "import 'hacore_lab.local.emulated_watchdog'" in spare.stderr
    assert "import 'importlib.metadata'" not in spare.stderr


def test_multiplexer_does_not_start_without_the_timing_of_its_node(tmp_path: Path) -> None:
    command = own_command(tmp_path, "daemon", "watchdog", "alpha")
    alone = run_captured(command, timeout=60)
    assert (alone.returncode, "run `hacore daemon node`" in alone.stderr) == (1, True)


@needs_fuse
def test_multiplexer_imports_only_its_program_and_nothing_later(start: Start) -> None:
    """A spare has no time for imports when it takes over, and pip may be replacing the files."""
    node = start(LONG_HARDWARE_S, PYTHONVERBOSE="1")
    node.open()
    node.kill()
    with (node.directory / "hacore.toml").open("a") as config:
        config.write('[store]\nengine = "pmxcfs"\n')
    node.start()
    wait_until(node.keep_alive)
    assert node.client.close() == Accepted()
    for output in node.log.split("import _frozen_importlib # frozen")[1:]:
        modules = re.findall(r"^import '([\w.]+)'", output, re.MULTILINE)
        assert modules[-1] == "hacore.node.runtime.multiplexer_host"
        assert not {"click", "hacore_lab", "hashlib", "importlib.metadata", "ssl"} & set(modules)
        assert not [name for name in modules if name.startswith(("hacore.core.documents", "hacore.node.stores."))]


@needs_fuse
@pytest.mark.timed
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_killed_or_stopped_multiplexer_resets_the_machine(node: MultiplexerNode, number: int) -> None:
    time.sleep(HARDWARE_S + 0.5)
    assert node.machine.expired_s() is None, "it was fed"
    node.process.send_signal(number)
    after_s = node.wait_for_expiry_s(now_s())
    assert HARDWARE_S - HARDWARE_S / 4 - SLACK_S < after_s < HARDWARE_S + SLACK_S


@needs_fuse
@pytest.mark.timed
def test_killed_multiplexer_does_not_feed_the_watchdog(node: MultiplexerNode) -> None:
    """The kernel would, as it closes the device, if no other process had it open."""
    node.process.send_signal(signal.SIGSTOP)
    stopped_s = now_s()
    time.sleep(HARDWARE_S / 2)
    node.process.kill()
    assert node.wait_for_expiry_s(stopped_s) < HARDWARE_S + HARDWARE_S / 4


@needs_fuse
def test_killed_multiplexer_is_replaced_without_a_reset(start: Start) -> None:
    """Its clients stay connected, and keep their deadlines."""
    node = start(LONG_HARDWARE_S)
    node.open()
    for _ in range(2):
        node.kill()
        node.start()
        assert node.keep_alive()
    assert node.refuses_client(), "it is still open"
    other = WatchdogClient(node.home / "mux.sock", 5.0)
    assert other.open(now_s() + 100) == Accepted()
    assert other.close() == node.client.close() == Accepted()
    node.process.terminate()
    assert node.process.wait(5) == 0
    assert (node.machine.state(), node.machine.expired_s()) == ("inactive", None)
    node.start()
    wait_until((node.home / "mux.sock").exists)
    assert node.client.open(now_s() + 100) == Accepted(), "nothing is left of the earlier clients"
    assert [line["about"] for line in node.trace() if line.get("event") == "watchdog_resumed"] == [{"clients": [1]}] * 2


@needs_fuse
def test_deadline_counts_after_the_multiplexer_was_replaced(start: Start) -> None:
    node = start(LONG_HARDWARE_S)
    deadline_s = node.open(LONG_HARDWARE_S / 2)
    node.kill()
    node.start()
    assert 0 < node.wait_for_expiry_s(deadline_s) < 2 * LONG_HARDWARE_S


@needs_fuse
def test_client_that_dies_with_the_multiplexer_has_vanished(start: Start) -> None:
    """Its deadline counts, unless another client takes it over."""
    node = start(LONG_HARDWARE_S)
    deadline_s = node.open(LONG_HARDWARE_S / 2)
    node.kill()
    node.client._disconnect()
    node.start()
    wait_until(lambda: "watchdog_resumed" in node.log)
    assert node.refuses_client()
    assert node.wait_for_expiry_s(deadline_s) > 0


@needs_fuse
def test_deadline_is_resumed_after_a_timeout_and_a_replaced_multiplexer(start: Start) -> None:
    node = start(LONG_HARDWARE_S)
    assert node.client.resume() == NO_DEADLINE
    deadline_s = node.open()
    impatient = WatchdogClient(node.home / "mux.sock", 0.1)
    assert isinstance(WatchdogClient(node.home / "mux.sock", 5.0).resume(), Refused), "its client is alive"
    node.process.send_signal(signal.SIGSTOP)
    node.client._disconnect()
    assert impatient.resume() == NO_ANSWER
    node.process.send_signal(signal.SIGCONT)
    wait_until(lambda: node.client.resume() == Accepted(deadline_s))
    node.kill()
    node.client._disconnect()
    node.start()
    wait_until(lambda: node.client.resume() == Accepted(deadline_s))
    assert node.client.close() == Accepted()
    assert (node.machine.state(), node.machine.expired_s()) == ("inactive", None)


@needs_fuse
@pytest.mark.timed
def test_reset_after_an_expired_deadline_resets_the_machine(start: Start) -> None:
    node = start()
    after_s = node.wait_for_expiry_s(node.open(1.5))
    assert HARDWARE_S - HARDWARE_S / 4 - SLACK_S < after_s < 2 * HARDWARE_S + SLACK_S
    assert node.trace()[-1]["about"] == {"from": "armed", "to": "expired"}
    assert "had stopped feeding it" in get_entry_path(node.home, RESET_EVENT).read_text()


@needs_fuse
@needs("strace")
@needs_root
@pytest.mark.timed
def test_machine_is_reset_although_the_reason_cannot_be_saved(start: Start) -> None:
    node = start()
    hang = ["strace", "-f", "-o", os.devnull, "--trace=fsync", "--inject=fsync:delay_enter=600s"]
    with subprocess.Popen([*hang, "-p", str(node.process.pid)], stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr
            assert "attached" in tracer.stderr.readline()
            node.open(1.5)
            wait_until(node.machine.expired_s)
            assert [path.name for path in node.home.glob(f"{RESET_EVENT}*")] == [f"{RESET_EVENT}.json.new"]
        finally:
            tracer.kill()


@needs_fuse
@pytest.mark.timed
def test_long_timeout_outlasts_a_pause_and_ends_before_a_deadline(start: Start) -> None:
    node = start(pause_s=20.0)
    node.open()
    wait_until(lambda: node.machine.timeout_s() > HARDWARE_S)
    node.process.send_signal(signal.SIGSTOP)
    time.sleep(HARDWARE_S + 0.5)
    node.process.send_signal(signal.SIGCONT)
    assert node.client.keepalive(now_s() + 1.0) == Accepted()
    assert node.machine.timeout_s() == HARDWARE_S
    wait_until(node.machine.expired_s)


@needs_fuse
def test_near_deadline_ends_the_long_timeout(start: Start) -> None:
    node = start(PATIENT_HARDWARE_S, pause_s=200.0)
    node.open(10_000.0)
    assert node.client.keepalive(now_s() + 10_000) == Accepted()
    wait_until(lambda: node.machine.timeout_s() > PATIENT_HARDWARE_S)
    assert node.keep_alive()
    assert node.machine.timeout_s() == PATIENT_HARDWARE_S


@needs_fuse
def test_next_multiplexer_keeps_the_timing_of_the_clients_that_are_left(start: Start) -> None:
    node = start(PATIENT_HARDWARE_S)
    node.open()
    node.kill()
    node.environment[TIMING_VARIABLE] = json.dumps({"hardware_s": 2 * PATIENT_HARDWARE_S, "pause_s": 0.0})
    node.start()
    wait_until(node.keep_alive)
    assert node.machine.timeout_s() == PATIENT_HARDWARE_S


@needs_fuse
def test_orderly_exit_does_not_reset_the_machine(node: MultiplexerNode) -> None:
    node.process.terminate()
    time.sleep(0.5)
    assert node.process.poll() is None, "not while it has a client"
    assert node.client.close() == Accepted()
    assert node.process.wait(5) == 0
    assert node.machine.state() == "inactive"
    time.sleep(HARDWARE_S + 0.5)
    assert node.machine.expired_s() is None
    assert f"the watchdog is {node.machine.device} (FUSE watchdog), timeout 2 s" in node.log


@needs_fuse
@pytest.mark.parametrize(
    ("hardware_s", "pause_s", "message"),
    [(2.5, 0, "whole number of seconds, not 2.5 s"), (HARDWARE_S, 5000, "does not support a timeout of 5001 s")],
)
def test_no_client_is_admitted_if_a_timeout_is_not_supported(
    start: Start, hardware_s: float, pause_s: float, message: str
) -> None:
    node = start(hardware_s, pause_s)
    assert all(node.refuses_client() for _ in range(3))
    assert node.machine.state() == "inactive"
    assert node.log.count(message) == 1, "the message must not be repeated"


@needs_fuse
def test_failed_close_leaves_the_watchdog_open(node: MultiplexerNode) -> None:
    (node.machine.root / "fuse/nowayout").write_text("1")
    assert isinstance(node.client.close(), Refused)
    assert node.process.wait(5) == 1
    assert "it was closed but is still armed (nowayout?)" in node.log
    wait_until(node.machine.expired_s)


# ------------------------------------------------------------------------------------------ process protections


@needs_fuse
def test_process_protections_are_applied_or_reported(node: MultiplexerNode) -> None:
    threads = [int(path.name) for path in Path(f"/proc/{node.process.pid}/task").iterdir()]
    assert len(threads) == 2
    first = {os.sched_getscheduler(thread) == os.SCHED_RR for thread in threads}
    assert first == {"without real-time priority" not in node.log}
    status = dict(line.split(":", 1) for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines())
    assert (int(status["VmLck"].split()[0]) > 10_000) == ("without locked memory" not in node.log)
    protected = Path(f"/proc/{node.process.pid}/oom_score_adj").read_text() == "-1000\n"
    assert protected == ("without protection from the OOM killer" not in node.log)


UNPRIVILEGED = """
import os, resource
from hacore.linux.priority import protect_process
resource.setrlimit(resource.RLIMIT_RTPRIO, (0, 0))
resource.setrlimit(resource.RLIMIT_MEMLOCK, (2**20, 2**20))
os.setresuid(65534, 65534, 65534)
print("\\n".join(protect_process()))
"""


@needs_root
def test_missing_permissions_are_reported() -> None:
    warnings = run_captured(python_words(UNPRIVILEGED), check=True, cwd=ROOT).stdout.splitlines()
    assert [line.split(" (")[0] for line in warnings] == [
        "without real-time priority",
        "without locked memory",
        "without protection from the OOM killer",
    ]


HANGING = """
import os, signal, sys
import mfusepy

class Files(mfusepy.Operations):
    use_ns = True
    def getattr(self, path, fh=None):
        return {"st_mode": 0o40755 if path == "/" else 0o100600, "st_nlink": 1, "st_size": 0}
    def truncate(self, path, length, fh=None): pass
    def create(self, path, mode, fi=None): return 0
    def write(self, path, data, offset, fh):
        if b"keepalive" in data:
            open(sys.argv[2], "w").close()
            os.kill(os.getpid(), signal.SIGSTOP)
        return len(data)

mfusepy.FUSE(Files(), sys.argv[1], foreground=True, nothreads=True, direct_io=True)
"""


@needs_fuse
@pytest.mark.timed
def test_hanging_disk_does_not_block_the_multiplexer(start: Start, tmp_path: Path) -> None:
    """The trace is in a file system that hangs from the first keep-alive on."""
    disk, hung = tmp_path / "cluster/nodes/alpha/trace", tmp_path / "hung"
    disk.mkdir(parents=True)
    with subprocess.Popen(python_words(HANGING, disk, hung), cwd=ROOT) as server:
        try:
            wait_until(lambda: server.poll() is None and os.path.ismount(disk))
            node = start()
            node.open()
            assert node.keep_alive()
            wait_until(hung.exists)
            for _ in range(10):
                assert node.keep_alive()
                time.sleep(HARDWARE_S / 5)
            assert node.client.close() == Accepted()
            assert node.machine.expired_s() is None
            node.process.terminate()
            wait_until(lambda: not (node.home / "mux.sock").exists())
        finally:
            server.kill()
            try_command("umount", "--lazy", disk)


def test_background_tasks_run_in_order_and_are_limited(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(background_writer, "MAX_QUEUED", 10)
    writer, go = BackgroundWriter(), threading.Event()
    writer.submit(go.wait)
    for number in range(1000):
        writer.print_line(str(number))
    go.set()
    writer.submit(lambda: int(Path("/no/such/file").read_text()))
    writer.print_line("last")
    writer.finish(5.0)
    output = capsys.readouterr().err.split()
    assert output[:9] == [str(number) for number in range(9)]
    assert len(output) <= 12


# ------------------------------------------------------------------------------------------------------------- systemd


def receive_lines(connection: socket.socket, within_s: float) -> list[str]:
    """Return the notifications within that time."""
    lines, until_s = [], time.monotonic() + within_s
    while (left_s := until_s - time.monotonic()) > 0:
        if select.select([connection], [], [], left_s)[0]:
            lines += connection.recv(4096).decode().split("\n")
    return lines


def test_only_changes_are_sent_and_children_cannot_notify(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with closing(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) as line:
        line.bind(str(tmp_path / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        systemd = SystemdNotifier()
        assert "NOTIFY_SOCKET" not in os.environ
        for status in "abb":
            systemd.notify(status)
        assert receive_lines(line, 0.1) == ["READY=1", "STATUS=a", "READY=1", "STATUS=b"]
        for number in range(1000):
            systemd.notify(str(number))  # never waits, even if systemd does not read


def test_without_systemd_nothing_happens(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    SystemdNotifier().notify("ready")
