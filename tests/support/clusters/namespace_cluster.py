"""Whole nodes for tests: each has namespaces, an etcd member, the daemons, a watchdog and a service.

A node's watchdog and power supply are those of a local cluster, which runs outside all of them: when a watchdog
expires, every process of its node is killed, etcd included, and nothing else; then the node boots again.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
import uuid
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Self

from hacore.admin.api.cluster_settings import SETTINGS as OPERATOR_SETTINGS
from hacore.core.membership.etcd_member import DATA_DIRECTORY, ETCD_DIRECTORY, format_settings, format_url
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.core.protocol.durations import PRESETS, Timing
from hacore.linux.clock import now_s
from hacore.linux.control_group import ControlGroup, find_cgroup
from hacore.linux.procfs import descendants, read_file, read_process
from hacore.node.config.directory import read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.stores.etcd import EtcdStore
from tests.support.cluster_operator import CommandError, Operator
from tests.support.clusters.fake_clocks import NodeClocks
from tests.support.clusters.process_cluster import ROOT, Machines, ProcessCluster
from tests.support.etcd.cluster import call_member
from tests.support.etcd.network import Network
from tests.support.etcd.releases import ETCD
from tests.support.processes import run_captured, signal_all

UNSHARE = ("unshare", "--pid", "--uts", "--ipc", "--cgroup", "--fork", "--kill-child", "--mount-proc")
BOOT_SCRIPT = str(Path(__file__).with_name("boot_namespaces.sh"))
REPORT_SCRIPT = str(Path(__file__).with_name("report_death.sh"))
BOOT_S = 14.0
"""Longer than a lock's lifetime: a node that reboots faster keeps its lock and its service, without a failover."""


def _is_retransmitting(pid: int, port: int) -> bool:
    """Whether an established connection from or to the port waits for an acknowledgement, in the process's network."""
    sockets = (line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:])
    return any(
        state == "01" and f"{port:04X}" in {local[-4:], remote[-4:]} and int(retransmissions, 16)
        for _, local, remote, state, _, _, retransmissions, *_ in sockets
    )


class NamespaceMachines(Machines, ABC):
    """Machines that share this computer's files, and their faults. Each is the home of one service.

    Each has its own name, network, processes, mounts and control group.
    """

    def __init__(self, path: Path, boot_s: float, node_count: int = 3) -> None:
        Machines.__init__(self, path, boot_s, node_count)  # not ProcessCluster's, which creates a store in SQLite
        self.services = {f"proc:service{number}": node for number, node in enumerate(self.nodes, 1)}
        self.net, self._cgroup = Network(node_count), f"hacore-test-{uuid.uuid4().hex}"
        self._cleanup = ExitStack()
        """What must go after the processes."""
        self._cleanup.callback(self._remove_namespaces)

    def close(self) -> None:
        with self._cleanup:
            super().close()

    def _remove_namespaces(self) -> None:
        self.net.close()
        if cgroup := self.find_cgroup():
            ControlGroup(cgroup).remove()

    def find_cgroup(self) -> Path | None:
        """Return the control group that has one for each node; None if this computer does not show it."""
        parent = find_cgroup("self")
        return parent and parent / self._cgroup

    def bring_up(self) -> None:
        plan = self.directory / "plan.json"
        commands = {
            node: [
                *self.net.command_prefix(number),
                *UNSHARE,
                "sh",
                BOOT_SCRIPT,
                node,
                self._cgroup,
                *self._boot_command(node),
            ]
            for number, node in enumerate(self.nodes)
        }
        plan.write_text(json.dumps({"directory": str(self.directory), "boot_s": self.boot_s, "commands": commands}))
        with self.stderr_path.open("ab") as errors:
            command = [sys.executable, "-m", "tests.support.clusters.local_cluster", str(plan)]
            self.up_processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors, cwd=ROOT))
        self.wait_for("the emulated hardware to start", self.is_up)

    @abstractmethod
    def _boot_command(self, node: str) -> list[str]:
        """Return the command of the node's first process."""

    def find_init(self, node: str) -> str:
        """Return the pid of the node's first process; "" if the node is off."""
        pid = self.host_status()[node]["pid"]
        children = read_file(f"/proc/{pid}/task/{pid}/children") if pid else None
        return (children or b"").decode().strip()

    def enter(self, node: str) -> list[str]:
        """Return the prefix of a command that runs on the node."""
        return ["nsenter", "--all", "--target", self.find_init(node)]

    def unplug(self, node: str, *, all_cables: bool = True) -> None:
        """Unplug the node's network cables, or only that of etcd's network, until :meth:`heal`."""
        if all_cables:
            self.net.unplug_second(self.nodes.index(node))
        self.net.unplug(self.nodes.index(node))

    def unplug_all_briefly(self, duration_s: float) -> None:
        """Unplug every cable for a while, as when the switch restarts."""
        for node in self.nodes:
            self.unplug(node)
        time.sleep(duration_s)
        self.heal()

    def heal(self) -> None:
        self.net.heal()

    def suspend(self, node: str) -> None:
        """Stop every process of the node, while its watchdog keeps running."""
        signal_all(self.list_pids(node), signal.SIGSTOP)

    def suspend_briefly(self, node: str, duration_s: float) -> None:
        """Stop every process of the node for a while, as a hypervisor may. The watchdog keeps running."""
        pids = self.list_pids(node)
        self.suspend(node)
        time.sleep(duration_s)
        signal_all(pids, signal.SIGCONT)

    def power_off(self, node: str) -> None:
        """Cut the node's power; it stays off until it is powered on."""
        self.set_power(node, "off")

    def time_failover(self, node: str, fault: Callable[[str], None]) -> float:
        """Inject a fault, wait until all services run elsewhere, and return after how many seconds the last was up."""
        began_s = now_s()
        fault(node)
        self.wait_for(f"the services of {node} to run elsewhere", lambda: self.has_failed_over(node))

        def find_starts_s() -> list[float]:
            return [float(event["t"]) for event in self.detector_events("up") if event["t"] > began_s]

        self.wait_for("a service to log its start", find_starts_s)  # it takes its lock before that
        return max(find_starts_s()) - began_s

    def fail_over(self, node: str, fault: Callable[[str], None]) -> float:
        """Like :meth:`time_failover`, and check that the services of other nodes keep running."""
        before = self.running_services()
        took_s = self.time_failover(node, fault)
        others = {sid: at for sid, at in before.items() if at[0] != node}
        assert others.items() <= self.running_services().items(), (
            f"services of other nodes were touched{self.format_timeline()}"
        )
        return took_s

    def has_failed_over(self, node: str) -> bool:
        running = self.running_services()
        return running.keys() == self.services.keys() and node not in {where for where, _ in running.values()}

    def list_pids(self, node: str) -> list[int]:
        init = self.host_status()[node]["pid"]
        return descendants(init) if init else []

    def find_pid(self, node: str, name: str) -> int:
        """Return the node's process with this name."""
        for pid in self.list_pids(node):
            if read_file(f"/proc/{pid}/comm") == f"{name}\n".encode():
                return pid
        raise AssertionError(f"{node} has no {name}")


class NamespaceCluster(NamespaceMachines, ProcessCluster):
    """Nodes in ``path``, of which the first three have an etcd member. They use etcd's timing, changed by ``timing``.

    etcd has the settings of `hacore cluster create`, changed by ``etcd_settings``, but neither TLS nor users.
    With ``fsync_delay_s``, each of etcd's flushes takes that much longer, as on a busy disk; that needs strace.
    With ``has_fake_clocks``, a test can call :meth:`set_clocks`; that needs a C compiler.

    Of their two networks, etcd uses only the first.
    """

    scheme = "http"

    def __init__(
        self,
        path: Path,
        timing: Mapping[str, Any] = PRESETS["fast"],
        *,
        boot_s: float = BOOT_S,
        etcd_settings: Mapping[str, str] = {},
        fsync_delay_s: float = 0.0,
        node_count: int = 3,
        has_second_network: bool = True,
        has_fake_clocks: bool = False,
        **service_settings: Any,
    ) -> None:
        self.service_settings = service_settings
        self.etcd_settings, self.fsync_delay_s = etcd_settings, fsync_delay_s
        super().__init__(path, boot_s, node_count)
        if has_second_network:
            self.net.add_second_network()
        self.members = self.nodes[:3]
        self.urls = tuple(
            f"{self.scheme}://{self.net.address(number)}:{CLIENT_PORT}" for number in range(len(self.members))
        )
        self.store = EtcdStore(self.urls, 5.0)
        self.settings = dict(timing)
        self._clocks = NodeClocks(path, self.nodes) if has_fake_clocks else None

    # ---------------------------------------------------------------------------------------- start and stop

    def start(self) -> None:
        """Power on all nodes, create a cluster, and wait until every service runs."""
        self.create_cluster()
        self.configure({sid: self.make_service(sid, node) for sid, node in self.services.items()})
        self.settle()

    @contextmanager
    def run(self) -> Iterator[Self]:
        """Start the cluster, and close it after the block. No service may have run twice."""
        with closing(self):
            self.start()
            yield self
            assert self.detector_events("overlap") == []

    def create_cluster(self) -> None:
        """Power on all nodes, and create a cluster without services."""
        self._configure_nodes()
        self.bring_up()
        self.wait_for("etcd to answer", self._try_create)
        (self.directory / "created").touch()

    def _boot_command(self, node: str) -> list[str]:
        clocks = self._clocks.command_prefix(node) if self._clocks else []
        run = [*clocks, *self.hacore_command(node, "daemon", "node", node)]
        boot = f"until {shlex.join(run)}; do report_death node; sleep 1; done"
        # Until there is a cluster, the daemons would start and exit in a loop, which takes all CPU with many nodes.
        boot = f"until [ -e {shlex.quote(str(self.directory / 'created'))} ]; do sleep 0.2; done; {boot}"
        if node in self.members:
            boot = f"while :; do {shlex.join(self._etcd_command(node))}; report_death etcd; sleep 1; done & {boot}"
        return ["sh", "-c", f"cd {shlex.quote(str(ROOT))}; . {shlex.quote(REPORT_SCRIPT)}; {boot}"]

    def _read_deaths(self) -> str:
        """Return only the consoles: here the local cluster is the parent of whole machines, which are no daemons."""
        return self._read_consoles()

    def _etcd_command(self, node: str) -> list[str]:
        delay = f"--inject=fsync,fdatasync:delay_exit={self.fsync_delay_s}s"
        slow_disk = ["strace", "-f", "--seccomp-bpf", "-o", os.devnull, "--trace=fsync,fdatasync", delay]
        return [
            *("env", *(f"{name}={value}" for name, value in self._make_etcd_settings(node).items())),
            *("nice", "-n", "-20"),  # as docs/howto/production.md asks
            *(slow_disk if self.fsync_delay_s else ()),
            *(ETCD, "--logger", "zap", "--log-outputs", str(self.config_dir(node) / "etcd.log")),
        ]

    def _make_etcd_settings(self, node: str) -> dict[str, str]:
        """Return the settings that `hacore cluster create` writes, with the node's paths, and its scheme in URLs."""
        addresses = {name: self.net.address(number) for number, name in enumerate(self.members)}
        text = format_settings(
            node, addresses[node], {name: format_url(at, PEER_PORT) for name, at in addresses.items()}
        )
        text = text.replace(DATA_DIRECTORY, str(self.config_dir(node) / "etcd"))
        text = text.replace(f"={ETCD_DIRECTORY}", f"={self.config_dir(node)}").replace("https:", f"{self.scheme}:")
        settings = dict(re.findall(r"^(\w+)=(.*)", text, re.MULTILINE))
        if self.scheme == "http":
            settings = {name: value for name, value in settings.items() if not re.search("CERT|_FILE", name)}
        return settings | {"ETCD_INITIAL_CLUSTER_STATE": "new", **self.etcd_settings}

    def _list_endpoints(self, node: str) -> list[str]:
        """Return etcd's URLs, that of the node's own member first."""
        return sorted(self.urls, key=lambda url: url != self.urls[self.nodes.index(node) % len(self.urls)])

    def _configure_nodes(self) -> None:
        for node in self.nodes:
            self.config_dir(node).mkdir(parents=True)
            (self.config_dir(node) / CONFIG_NAME).write_text(
                f'node = "{node}"\nstate = "{self.home(node)}"\naccepted_risks = ["plain-http", "no-authentication"]\n'
                f'[store]\nengine = "etcd"\nendpoints = {json.dumps(self._list_endpoints(node))}\n'
            )

    def _try_create(self) -> bool:
        """Create the cluster. That fails until etcd has a leader."""
        names = {field.name: name for name, field in OPERATOR_SETTINGS.items()}
        timing = {names.get(name, name): value for name, value in self.settings.items()}
        try:
            self.operator.create_cluster(*self.nodes, timing=timing)
        except CommandError:
            return False
        return True

    # -------------------------------------------------------------------------------------------- operating it

    def config_dir(self, node: str) -> Path:
        """Return the configuration directory of a node."""
        return self.directory / "etc" / node

    def hacore_command(self, node: str, *words: str) -> list[str]:
        """Return a command with the configuration of this node."""
        return [
            "env",
            f"PYTHONPATH={ROOT}",
            sys.executable,
            "-P",
            "-m",
            "hacore",
            "-C",
            str(self.config_dir(node)),
            *words,
        ]

    @property
    def operator(self) -> Operator:
        return self.operate("node1")

    def operate(self, node: str) -> Operator:
        """Return an operator who has the configuration of this node, but is outside of its namespaces."""
        describe = partial(Machines.format_timeline, self)
        return Operator(lambda words: run_captured(self.hacore_command(node, *words)), describe)

    def timing(self) -> Timing:
        return timing_of(read_settings(self.config_dir("node1")))

    # ---------------------------------------------------------------------------------------------------- faults

    def set_clocks(self, node: str, wall_s: int = 0, boottime_s: int = 0) -> None:
        """Set the offset of the wall clock, or of CLOCK_BOOTTIME, for the node's daemons."""
        assert self._clocks, "this fault needs has_fake_clocks"
        self._clocks.set(node, wall_s, boottime_s)

    def kill_node(self, node: str) -> None:
        """Kill `daemon node`, and so every daemon; its service keeps running until the watchdog resets the node."""
        self.send_signal(self.find_main_pid(node), signal.SIGKILL)

    def find_main_pid(self, node: str) -> int:
        """Return the pid of `daemon node`."""
        lrm = read_process(self.daemon_pid(node, "lrm"))
        assert lrm
        return lrm.parent

    def restore_placement(self) -> None:
        """End all faults, and move each service back to its own node."""
        self.heal()
        # An emulated reset leaves the node's sockets in the kernel, so its last heartbeat may arrive while it is off.
        self.wait_for("all nodes to boot", lambda: all(map(self.find_init, self.nodes)))
        self.settle()
        for sid, node in self.services.items():
            if self.running_services()[sid][0] != node:
                self.operator.move(sid, node, timeout=30)
        self.settle()
        self.wait_for("etcd to be redundant", self.is_etcd_redundant)

    def is_etcd_redundant(self) -> bool:
        """Whether every member follows the leader, and reaches every other.

        A node's daemons rejoin through other members, while TCP may delay its own member for seconds after an outage.
        A fault in that time would be a second one.
        """
        try:
            for url in self.urls:
                self._call_member(url, "kv/range", {"key": "AA=="})
        except OSError:
            return False
        return not any(_is_retransmitting(self.etcd_pid(node), PEER_PORT) for node in self.members)

    def etcd_leader(self) -> tuple[str, int]:
        """Return the node with the leading etcd member, and its pid; all members must be healthy."""
        for node, url in zip(self.members, self.urls, strict=True):
            status = self._call_member(url, "maintenance/status", {})
            if status["leader"] == status["header"]["member_id"]:
                return node, self.etcd_pid(node)
        raise AssertionError("etcd has no leader")

    def _call_member(self, url: str, path: str, message: dict[str, Any]) -> dict[str, Any]:
        return call_member(url, path, message)

    def etcd_pid(self, node: str) -> int:
        return self.find_pid(node, "etcd")
