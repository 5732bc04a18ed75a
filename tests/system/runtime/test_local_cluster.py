"""A local cluster and its nodes as real processes: resets, crashes, power control and restarts."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.node_queries import ClusterNotRunningError, LocalClusterError, call_cluster
from tests.support.waiting import wait_until

ROOT = Path(__file__).parents[3]

CLUSTER_SOURCE = """
import sys
from pathlib import Path
from hacore_lab.local.emulated_cluster import LocalCluster
from hacore.admin.api.node_queries import LocalClusterError

directory, init, *nodes = sys.argv[1:]

def on_event(event):
    if event["event"] == "node_died" and Path(directory, "fragile").exists():
        raise RuntimeError("a bug")

try:
    LocalCluster(Path(directory), nodes, lambda node: [sys.executable, "-c", init], 0.2, on_event, grace_s=5.0).run()
except LocalClusterError as problem:
    sys.exit(str(problem))
"""

INIT_SOURCE = """
import os, signal, subprocess, sys, time
from pathlib import Path
from hacore_lab.local.process_kills import kill_descendants
from hacore_lab.local.emulated_watchdog import EmulatedWatchdogClient

home = Path(os.environ["HACORE_NODE"])
stops = []
signal.signal(signal.SIGTERM, lambda *_: stops.append("stop"))
# Two services outside of the init's session and process group, without a parent that belongs to it.
beat = 'cut -d" " -f1 /proc/uptime >> $HACORE_NODE/beats; sleep 0.01'
subprocess.run(["sh", "-c", f"setsid sh -c 'echo $$ > $HACORE_NODE/service; while :; do {beat}; done' &"])
subprocess.run(["sh", "-c", "setsid sh -c 'setsid sleep 600 & wait' &"])
if not (home / "no_watchdog").exists():
    watchdog = EmulatedWatchdogClient.open(home / "watchdog.sock", 1.0)
while not (stops and not (home / "stubborn").exists()) and not (home / "halt").exists():
    if (home / "hang").exists():
        (home / "hang").unlink()
        os.kill(os.getpid(), signal.SIGSTOP)
    if (home / "close").exists():
        watchdog.close()
        (home / "close").unlink()
        time.sleep(600)
    if not (home / "no_watchdog").exists():
        watchdog.feed()
    (home / "up").write_text(str(os.getpid()))
    while True:
        try:
            if os.waitpid(-1, os.WNOHANG)[0] == 0: break
        except ChildProcessError:
            break
    time.sleep(0.02)
watchdog.close()
kill_descendants(os.getpid())
"""


class LocalClusterProcess:
    """A local cluster in its own process."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.up_processes: list[subprocess.Popen[str]] = []

    def home(self, node: str) -> Path:
        return self.directory / "nodes" / node

    def start(self, *nodes: str, init: str = INIT_SOURCE) -> subprocess.Popen[str]:
        site = subprocess.Popen(
            [sys.executable, "-c", CLUSTER_SOURCE, str(self.directory), init, *nodes],
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            stderr=subprocess.PIPE,
            text=True,
        )
        self.up_processes.append(site)
        return site

    def start_and_wait(self, *nodes: str) -> None:
        """Start the cluster and wait until all nodes are up."""
        for node in nodes:
            with suppress(FileNotFoundError):
                (self.home(node) / "up").unlink()
        self.start(*nodes)
        for node in nodes:
            wait_until((self.home(node) / "up").exists)
            wait_until(lambda node=node: self.service_pid(node) != 0)  # type: ignore[misc]

    def events(self, name: str, node: str | None = None) -> list[dict[str, Any]]:
        log = self.directory / "events.jsonl"
        lines = log.read_text().splitlines() if log.exists() else []
        events = [json.loads(line) for line in lines]
        return [event for event in events if event["event"] == name and (node is None or event["node"] == node)]

    def init_pid(self, node: str) -> int:
        return int(call_cluster(self.directory, {"do": "status"})["nodes"][node]["pid"] or 0)

    def service_pid(self, node: str) -> int:
        try:
            return int((self.home(node) / "service").read_text() or 0)
        except FileNotFoundError:
            return 0

    def beats(self, node: str) -> list[float]:
        """Return when the node's service was last alive, on CLOCK_BOOTTIME, to hundredths of a second."""
        return [float(line) for line in (self.home(node) / "beats").read_text().splitlines()]

    def find_processes(self, *nodes: str) -> list[int]:
        """Return the living processes of these nodes, found by their environment."""
        marks = {f"HACORE_NODE={self.home(node).resolve()}".encode() for node in nodes}
        found = []
        for entry in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if marks.intersection((entry / "environ").read_bytes().split(b"\0")):
                    found.append(int(entry.name))
        return found

    def set_power(self, node: str, to: str) -> dict[str, Any]:
        return call_cluster(self.directory, {"do": "power", "node": node, "to": to})


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalClusterProcess]:
    cluster = LocalClusterProcess(tmp_path / ("a directory with a name too long for sockets " * 3))
    yield cluster
    for site in cluster.up_processes:
        site.kill()
        site.wait()
        assert site.stderr is not None
        site.stderr.close()
    until = time.monotonic() + 5
    while left := cluster.find_processes("n1", "n2", "n3"):
        assert time.monotonic() < until
        for pid in left:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def is_alive(pid: int) -> bool:
    return Path(f"/proc/{pid}/environ").exists() and bool(Path(f"/proc/{pid}/cmdline").read_bytes())


@pytest.mark.timed
def test_expired_watchdog_resets_its_node_and_no_other(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    wait_until(lambda: len(cluster.find_processes("n1")) >= 4)
    before = {node: (cluster.init_pid(node), cluster.service_pid(node)) for node in ("n1", "n2")}
    (cluster.home("n1") / "hang").touch()
    wait_until(lambda: cluster.events("watchdog_reset", "n1"))
    wait_until(lambda: len(cluster.events("node_up", "n1")) == 2)
    assert not is_alive(before["n1"][0])
    assert not is_alive(before["n1"][1])
    assert (cluster.init_pid("n2"), cluster.service_pid("n2")) == before["n2"]
    assert is_alive(before["n2"][1])
    (reset,), (_, again) = cluster.events("watchdog_reset"), cluster.events("node_up", "n1")
    assert again["t"] >= reset["t"] + 0.1, "a machine takes time to boot"
    assert not [beat for beat in cluster.beats("n1") if reset["t"] + 0.01 < beat < again["t"] - 0.01]
    assert [beat for beat in cluster.beats("n2") if reset["t"] < beat < again["t"]]
    assert cluster.events("node_died") == []


def test_all_nodes_may_be_reset_at_once(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2", "n3")
    for node in ("n1", "n2", "n3"):
        (cluster.home(node) / "hang").touch()
    for node in ("n1", "n2", "n3"):
        wait_until(lambda node=node: len(cluster.events("node_up", node)) == 2)  # type: ignore[misc]
    assert len(cluster.events("watchdog_reset")) == 3
    assert cluster.events("node_died") == []


def test_properly_closed_watchdog_does_not_reset(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1")
    assert call_cluster(cluster.directory, {"do": "status"})["nodes"]["n1"]["watchdog_s"] <= 1.0
    (cluster.home("n1") / "close").touch()
    wait_until(lambda: call_cluster(cluster.directory, {"do": "status"})["nodes"]["n1"]["watchdog_s"] is None)
    time.sleep(1.2)
    assert cluster.events("watchdog_reset") == []
    assert is_alive(cluster.service_pid("n1"))


def test_services_die_with_a_killed_init(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    services = {node: cluster.service_pid(node) for node in ("n1", "n2")}
    for _ in range(3):
        up = len(cluster.events("node_up", "n1"))
        os.kill(cluster.init_pid("n1"), signal.SIGKILL)
        wait_until(lambda up=up: len(cluster.events("node_up", "n1")) > up)  # type: ignore[misc]
        assert not is_alive(services["n1"])
        wait_until(lambda: cluster.service_pid("n1") not in (0, services["n1"]))
        services["n1"] = cluster.service_pid("n1")
    assert {event["code"] for event in cluster.events("node_died", "n1")} == {-signal.SIGKILL}
    assert is_alive(services["n2"])
    assert len(cluster.events("node_up", "n2")) == 1


def test_init_that_cannot_be_started_is_tried_again(cluster: LocalClusterProcess) -> None:
    cluster.start("n1", init="import sys; sys.exit(3)")
    wait_until(lambda: len(cluster.events("node_died", "n1")) >= 2)
    assert cluster.events("node_died")[0]["code"] == 3


def test_clean_shutdown_lasts_until_it_is_powered_on(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    (cluster.home("n1") / "halt").touch()
    wait_until(lambda: cluster.events("node_off", "n1"))
    wait_until(lambda: cluster.find_processes("n1") == [])
    time.sleep(0.4)
    status = call_cluster(cluster.directory, {"do": "status"})["nodes"]
    assert status["n1"] == {"power": "off", "pid": None, "watchdog_s": None}
    assert status["n2"]["power"] == "on"
    with pytest.raises(LocalClusterError, match="n1 is off"):
        cluster.set_power("n1", "reset")
    (cluster.home("n1") / "halt").unlink()
    assert cluster.set_power("n1", "on") == {"ok": True}
    wait_until(lambda: len(cluster.events("node_up", "n1")) == 2)


def test_power_off_is_complete_when_it_is_answered(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    assert cluster.set_power("n1", "off") == {"ok": True}
    assert cluster.find_processes("n1") == []
    assert cluster.set_power("n1", "off") == {"ok": True}
    time.sleep(0.4)
    assert len(cluster.events("node_up", "n1")) == 1
    assert cluster.events("watchdog_reset") == cluster.events("node_died") == []
    cluster.set_power("n1", "on")
    wait_until(lambda: len(cluster.events("node_up", "n1")) == 2)
    init = cluster.init_pid("n1")
    assert cluster.set_power("n1", "on") == {"ok": True}
    assert cluster.init_pid("n1") == init
    assert cluster.set_power("n1", "reset") == {"ok": True}
    assert not is_alive(init)
    wait_until(lambda: len(cluster.events("node_up", "n1")) == 3)
    assert len(cluster.events("node_up", "n2")) == 1


def test_invalid_requests_are_refused(cluster: LocalClusterProcess) -> None:
    with pytest.raises(ClusterNotRunningError, match="no local cluster runs in"):
        cluster.set_power("n1", "off")
    cluster.start_and_wait("n1")
    with pytest.raises(LocalClusterError, match=r"no node n9 \(known: n1\)"):
        cluster.set_power("n9", "off")
    with pytest.raises(LocalClusterError, match="unknown request"):
        cluster.set_power("n1", "sideways")


def test_second_cluster_in_a_directory_is_refused(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1")
    second = cluster.start("n1")
    assert second.wait(10) == 1
    assert second.stderr is not None
    complaint = second.stderr.read()
    assert f"a local cluster already runs in {cluster.directory} (pid {cluster.up_processes[0].pid})" in complaint
    assert complaint.count("\n") == 1
    assert is_alive(cluster.service_pid("n1"))


@pytest.mark.parametrize("stubborn", [False, True])
def test_shutdown_leaves_nothing_behind(cluster: LocalClusterProcess, stubborn: bool) -> None:
    cluster.start_and_wait("n1", "n2")
    if stubborn:
        (cluster.home("n1") / "stubborn").touch()
    (site,) = cluster.up_processes
    site.terminate()
    wait_until(lambda: cluster.events("node_off", "n2"))
    if stubborn:
        assert cluster.find_processes("n1") != []
        site.send_signal(signal.SIGINT)  # the second one kills the nodes at once
    assert site.wait(10) == 0
    assert cluster.find_processes("n1", "n2") == []
    assert len(cluster.events("node_off")) == (1 if stubborn else 2)
    assert len(cluster.events("cluster_down")) == 1
    assert not (cluster.directory / "cluster.sock").exists()
    assert not (cluster.home("n1") / "watchdog.sock").exists()


def test_node_without_a_watchdog_is_never_reset(cluster: LocalClusterProcess) -> None:
    cluster.home("n1").mkdir(parents=True)
    (cluster.home("n1") / "no_watchdog").touch()
    cluster.start_and_wait("n1")
    status = call_cluster(cluster.directory, {"do": "status"})["nodes"]["n1"]
    assert (status["power"], status["watchdog_s"]) == ("on", None)


def test_leftovers_of_a_killed_cluster_die_at_the_next_start(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    init, service, other = cluster.init_pid("n1"), cluster.service_pid("n1"), cluster.service_pid("n2")
    cluster.up_processes[0].kill()
    cluster.up_processes[0].wait()
    wait_until(lambda: not is_alive(init))
    assert is_alive(service), "there is no process to kill it"
    cluster.start_and_wait("n1")  # n2 is no longer a node of this cluster, but its processes are left
    assert not is_alive(service)
    assert not is_alive(other)
    (killed,) = cluster.events("leftovers_killed")
    assert killed["processes"] >= 2


def test_crashed_cluster_leaves_no_process_behind(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    (cluster.directory / "fragile").touch()
    os.kill(cluster.init_pid("n1"), signal.SIGKILL)
    (site,) = cluster.up_processes
    assert site.wait(10) == 1
    assert cluster.find_processes("n1", "n2") == []
