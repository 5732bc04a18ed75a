"""Whole nodes for tests: each has a network and a PID namespace, an etcd member, the daemons, a watchdog, a service.

A node's watchdog and power supply are those of a local cluster's site, which runs outside all of them: when a watchdog
expires, every process of its node is killed, etcd included, and nothing else; then the node boots again.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hacore.devices.clock import now_s
from hacore.devices.process_tree import descendants
from hacore.devices.store import StoreError
from hacore.devices.store.etcd import EtcdStore
from hacore.protocol.timing import Timing
from hacore.runtime.cluster import create, read_settings, timing_of
from hacore.runtime.config import CONFIG_NAME
from tests.cluster.fake_clocks import NodeClocks
from tests.etcd.cluster import call_member
from tests.etcd.network import Network
from tests.etcd.releases import ETCD
from tests.runtime.process_cluster import ROOT, ProcessCluster, run_hacore

PEER_PORT, CLIENT_PORT = 2380, 2379
BOOT_S = 14.0
"""Longer than a lock's lifetime: a node that reboots faster keeps its lock and its service, without a failover."""


class NamespaceCluster(ProcessCluster):
    """Three nodes in ``path``, each with a service. They use the default timing for etcd, changed by ``timing``."""

    def __init__(self, path: Path, timing: Mapping[str, Any] | None = None, *, boot_s: float = BOOT_S) -> None:
        self.directory, self.boot_s = (path / "cluster").resolve(), boot_s
        self.nodes = ["node1", "node2", "node3"]
        self.services = {f"proc:service{number}": node for number, node in enumerate(self.nodes, 1)}
        self.detector_dir, self.stderr_path = path / "overlap_detector", path / "errors"
        self.detector_dir.mkdir()
        self.up_processes = []
        self.net = Network(len(self.nodes))
        self.urls = tuple(f"http://{self.net.address(number)}:{CLIENT_PORT}" for number in range(len(self.nodes)))
        self.store = EtcdStore(self.urls, 5.0)
        self.settings = timing or {}
        self.clocks = NodeClocks(path, self.nodes)

    # ---------------------------------------------------------------------------------------- start and stop

    def start(self) -> None:
        """Power on all nodes, create a cluster, and wait until every service runs."""
        for node in self.nodes:
            self._configure(node)
        self.bring_up()
        self.wait_for("etcd to answer", self._try_create)
        self.configure({sid: self.make_service(sid, node) for sid, node in self.services.items()})
        self.settle()

    def close(self) -> None:
        try:
            super().close()
        finally:
            self.net.close()

    def bring_up(self) -> None:
        plan = self.directory / "plan.json"
        commands = {node: self._host_command(number, node) for number, node in enumerate(self.nodes)}
        plan.write_text(json.dumps({"directory": str(self.directory), "boot_s": self.boot_s, "commands": commands}))
        with self.stderr_path.open("ab") as errors:
            command = [sys.executable, "-m", "tests.cluster.local_cluster", str(plan)]
            self.up_processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors, cwd=ROOT))
        self.wait_for("the emulated hardware to start", self.is_up)

    def _host_command(self, number: int, node: str) -> list[str]:
        """Return the command that starts the node's machine: namespaces, and the boot script in them."""
        space = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "--propagation", "private"]
        run = [*self.clocks.command_prefix(node), sys.executable, "-m", "hacore"]
        daemons = shlex.join([*run, "-C", str(self.config_dir(node)), "node", node])
        etcd = shlex.join(self._etcd_command(number, node))
        boot = f"cd {shlex.quote(str(ROOT))}; while :; do {etcd}; sleep 1; done & until {daemons}; do sleep 1; done"
        return [*self.net.command_prefix(number), *space, "sh", "-c", boot]

    def _etcd_command(self, number: int, node: str) -> list[str]:
        address = self.net.address(number)
        peers = [f"{name}=http://{self.net.address(other)}:{PEER_PORT}" for other, name in enumerate(self.nodes)]
        return [
            *(ETCD, "--name", node, "--data-dir", str(self.config_dir(node) / "etcd"), "--pre-vote=true"),
            *("--listen-client-urls", f"http://{address}:{CLIENT_PORT}", "--advertise-client-urls", self.urls[number]),
            *("--listen-peer-urls", f"http://{address}:{PEER_PORT}"),
            *("--initial-advertise-peer-urls", f"http://{address}:{PEER_PORT}", "--initial-cluster", ",".join(peers)),
            *("--logger", "zap", "--log-outputs", str(self.config_dir(node) / "etcd.log")),
        ]

    def _configure(self, node: str) -> None:
        """Write a configuration in which each node prefers its own etcd member."""
        own = self.urls[self.nodes.index(node)]
        endpoints = json.dumps([own, *(url for url in self.urls if url != own)])
        self.config_dir(node).mkdir(parents=True)
        (self.config_dir(node) / CONFIG_NAME).write_text(
            f'node = "{node}"\nstate = "{self.home(node)}"\n[store]\nengine = "etcd"\nendpoints = {endpoints}\n'
        )

    def _try_create(self) -> bool:
        with suppress(StoreError):  # until etcd has a leader
            create(self.config_dir("node1"), self.nodes, self.settings)
            return True
        return False

    # -------------------------------------------------------------------------------------------- operating it

    def config_dir(self, node: str) -> Path:
        """Return the configuration directory of a node."""
        return self.directory / "etc" / node

    def run_hacore(self, *args: str) -> subprocess.CompletedProcess[str]:
        return run_hacore(self.config_dir("node1"), *args)

    def timing(self) -> Timing:
        return timing_of(read_settings(self.config_dir("node1")))

    # ---------------------------------------------------------------------------------------------------- faults

    def unplug(self, node: str) -> None:
        """Unplug the node's network cable, until :meth:`heal`."""
        self.net.unplug(self.nodes.index(node))

    def heal(self) -> None:
        self.net.heal()

    def suspend(self, node: str) -> None:
        """Stop every process of the node, while its watchdog keeps running."""
        for pid in self._node_pids(node):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)

    def power_off(self, node: str) -> None:
        """Cut the node's power; it stays off until it is powered on."""
        self.set_power(node, "off")

    def kill_daemons(self, node: str) -> None:
        """Kill every daemon of the node; its service keeps running, unguarded, until the watchdog resets the node."""
        for pid in self.daemon_pids(node):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def fail_over(self, node: str, fault: Callable[[str], None]) -> float:
        """Inject a fault, wait until all services run elsewhere, and return after how many seconds the last was up."""
        before, began_s = self.running_services(), now_s()
        fault(node)
        self.wait_for(f"the services of {node} to run elsewhere", lambda: self._has_failed_over(node))
        ups: list[float] = [event["t"] for event in self.detector_events("up") if event["t"] > began_s]
        others = {sid: at for sid, at in before.items() if at[0] != node}
        assert others.items() <= self.running_services().items(), (
            f"services of other nodes were touched{self.format_timeline()}"
        )
        return max(ups) - began_s

    def restore_placement(self) -> None:
        """End all faults, and move each service back to its own node."""
        self.heal()
        self.settle()
        for sid, node in self.services.items():
            if self.running_services()[sid][0] != node:
                self.run_ok("relocate", sid, node, "--wait", "30")
        self.settle()

    def _has_failed_over(self, node: str) -> bool:
        running = self.running_services()
        return running.keys() == self.services.keys() and node not in {where for where, _ in running.values()}

    def etcd_leader(self) -> tuple[str, int]:
        """Return the node with the leading etcd member, and its pid; all members must be healthy."""
        for node, url in zip(self.nodes, self.urls, strict=True):
            status = call_member(url, "maintenance/status", {})
            if status["leader"] == status["header"]["member_id"]:
                return node, self._etcd_pid(node)
        raise AssertionError("etcd has no leader")

    def _etcd_pid(self, node: str) -> int:
        for pid in self._node_pids(node):
            with suppress(OSError):
                if Path(f"/proc/{pid}/comm").read_text() == "etcd\n":
                    return pid
        raise AssertionError(f"{node} has no etcd")

    def _node_pids(self, node: str) -> list[int]:
        init = self.host_status()[node]["pid"]
        return descendants(init) if init else []
