"""A local cluster and its nodes as real processes: resets, crashes, power control and restarts."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.node_queries import ClusterNotRunningError, LocalClusterError, call_cluster
from hacore.linux.clock import read_slew_s
from hacore.linux.procfs import read_file
from tests.support.clusters.process_cluster import ProcessNodes
from tests.support.processes import python_words
from tests.support.repository import ROOT
from tests.support.waiting import wait_until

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


class LocalClusterProcess(ProcessNodes):
    """A local cluster in its own process."""

    def start(self, *nodes: str, init: str = INIT_SOURCE) -> subprocess.Popen[bytes]:
        command = python_words(CLUSTER_SOURCE, self.directory, init, *nodes)
        with self.stderr_path.open("wb") as complaints:
            site = subprocess.Popen(command, env=os.environ | {"PYTHONPATH": str(ROOT)}, stderr=complaints)
        self.up_processes.append(site)
        return site

    def start_and_wait(self, *nodes: str) -> None:
        """Start the cluster and wait until all nodes are up."""
        for node in nodes:
            (self.home(node) / "up").unlink(missing_ok=True)
        self.start(*nodes)
        wait_until(lambda: all((self.home(node) / "up").exists() and self.service_pid(node) for node in nodes))

    def wait_for_boot(self, node: str, number: int) -> None:
        wait_until(lambda: len(self.events("node_up", node)) == number)

    def tell(self, node: str, order: str) -> None:
        """Create a file that the node's init looks for."""
        (self.home(node) / order).touch()

    def init_pid(self, node: str) -> int:
        return int(self.host_status()[node]["pid"] or 0)

    def list_processes(self, node: str) -> list[int]:
        """Return the living processes of a node, found by their environment."""
        mark = f"HACORE_NODE={self.home(node)}".encode()
        return [pid for pid in self.find_processes() if mark in (read_file(f"/proc/{pid}/environ") or b"").split(b"\0")]

    def events(self, name: str, node: str | None = None) -> list[dict[str, Any]]:
        events = self.hardware_events(name) if (self.directory / "events.jsonl").exists() else []
        return [event for event in events if node is None or event["node"] == node]

    def service_pid(self, node: str) -> int:
        try:
            return int((self.home(node) / "service").read_text() or 0)
        except FileNotFoundError:
            return 0

    def beats(self, node: str) -> list[float]:
        """Return when the node's service was last alive, on the node's clock, to hundredths of a second."""
        return [float(line) - read_slew_s() for line in (self.home(node) / "beats").read_text().splitlines()]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalClusterProcess]:
    (directory := tmp_path / ("a directory with a name too long for sockets " * 3)).mkdir()
    with closing(LocalClusterProcess(directory, boot_s=0.2)) as cluster:
        yield cluster


def is_alive(pid: int) -> bool:
    return Path(f"/proc/{pid}/environ").exists() and bool(Path(f"/proc/{pid}/cmdline").read_bytes())


@pytest.mark.timed
def test_expired_watchdog_resets_its_node_and_no_other(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    wait_until(lambda: len(cluster.list_processes("n1")) >= 4)
    before = {node: (cluster.init_pid(node), cluster.service_pid(node)) for node in ("n1", "n2")}
    cluster.tell("n1", "hang")
    wait_until(lambda: cluster.events("watchdog_reset", "n1"))
    cluster.wait_for_boot("n1", 2)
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
        cluster.tell(node, "hang")
    for node in ("n1", "n2", "n3"):
        cluster.wait_for_boot(node, 2)
    assert len(cluster.events("watchdog_reset")) == 3
    assert cluster.events("node_died") == []


def test_properly_closed_watchdog_does_not_reset(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1")
    assert cluster.host_status()["n1"]["watchdog_s"] <= 1.0
    cluster.tell("n1", "close")
    wait_until(lambda: cluster.host_status()["n1"]["watchdog_s"] is None)
    time.sleep(1.2)
    assert cluster.events("watchdog_reset") == []
    assert is_alive(cluster.service_pid("n1"))


def test_services_die_with_a_killed_init(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    services = {node: cluster.service_pid(node) for node in ("n1", "n2")}
    for _ in range(3):
        up = len(cluster.events("node_up", "n1"))
        os.kill(cluster.init_pid("n1"), signal.SIGKILL)
        cluster.wait_for_boot("n1", up + 1)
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
    cluster.tell("n1", "halt")
    wait_until(lambda: cluster.events("node_off", "n1"))
    wait_until(lambda: cluster.list_processes("n1") == [])
    time.sleep(0.4)
    status = cluster.host_status()
    assert status["n1"] == {"power": "off", "pid": None, "watchdog_s": None}
    assert status["n2"]["power"] == "on"
    with pytest.raises(LocalClusterError, match="n1 is off"):
        cluster.set_power("n1", "reset")
    (cluster.home("n1") / "halt").unlink()
    cluster.set_power("n1", "on")
    cluster.wait_for_boot("n1", 2)


def test_power_off_is_complete_when_it_is_answered(cluster: LocalClusterProcess) -> None:
    cluster.start_and_wait("n1", "n2")
    assert call_cluster(cluster.directory, {"do": "power", "node": "n1", "to": "off"}) == {"ok": True}
    assert cluster.list_processes("n1") == []
    cluster.set_power("n1", "off")
    time.sleep(0.4)
    assert len(cluster.events("node_up", "n1")) == 1
    assert cluster.events("watchdog_reset") == cluster.events("node_died") == []
    cluster.set_power("n1", "on")
    cluster.wait_for_boot("n1", 2)
    init = cluster.init_pid("n1")
    cluster.set_power("n1", "on")
    assert cluster.init_pid("n1") == init
    cluster.set_power("n1", "reset")
    assert not is_alive(init)
    cluster.wait_for_boot("n1", 3)
    assert len(cluster.events("node_up", "n2")) == 1


def test_invalid_requests_are_refused(cluster: LocalClusterProcess) -> None:
    with pytest.raises(ClusterNotRunningError, match="no local cluster runs in"):
        cluster.set_power("n1", "off")
    cluster.start_and_wait("n1")
    with pytest.raises(LocalClusterError, match=r"no node n9 \(known: n1\)"):
        cluster.set_power("n9", "off")
    with pytest.raises(LocalClusterError, match="unknown request"):
        cluster.set_power("n1", "sideways")


@pytest.mark.parametrize("stubborn", [False, True])
def test_shutdown_leaves_nothing_behind(cluster: LocalClusterProcess, stubborn: bool) -> None:
    cluster.start_and_wait("n1", "n2")
    if stubborn:
        cluster.tell("n1", "stubborn")
    (site,) = cluster.up_processes
    site.terminate()
    wait_until(lambda: cluster.events("node_off", "n2"))
    if stubborn:
        assert cluster.list_processes("n1") != []
        site.send_signal(signal.SIGINT)  # the second one kills the nodes at once
    assert site.wait(10) == 0
    assert cluster.find_processes() == []
    assert len(cluster.events("node_off")) == (1 if stubborn else 2)
    assert len(cluster.events("cluster_down")) == 1
    assert not (cluster.directory / "cluster.sock").exists()
    assert not (cluster.home("n1") / "watchdog.sock").exists()


def test_node_without_a_watchdog_is_never_reset(cluster: LocalClusterProcess) -> None:
    cluster.home("n1").mkdir(parents=True)
    cluster.tell("n1", "no_watchdog")
    cluster.start_and_wait("n1")
    status = cluster.host_status()["n1"]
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
    assert cluster.find_processes() == []
