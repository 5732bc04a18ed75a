"""Whole nodes for tests: machines with hacore's unit, an etcd member and a service, from this checkout.

When a watchdog expires, every process of its machine is killed, etcd included; then the machine boots again.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Self

from hacore.admin.api.cluster_settings import SETTINGS as OPERATOR_SETTINGS
from hacore.core.membership.etcd_member import DATA_DIRECTORY, ETCD_DIRECTORY, format_settings, format_url
from hacore.core.membership.machine_requests import CLIENT_PORT, PEER_PORT
from hacore.core.protocol.durations import PRESETS, Timing
from hacore.linux.procfs import read_process
from hacore.node.config.directory import read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.stores.etcd import EtcdStore
from hacore.node.watchdogs.watchdog_info import LOG_PATH
from hacore_lab.local.emulated_cluster import NODE_VARIABLE
from tests.support.cluster_operator import CommandError, Operator
from tests.support.clusters.fake_clocks import NodeClocks
from tests.support.clusters.namespace_machines import NamespaceMachines
from tests.support.clusters.nodes import HacoreNodes
from tests.support.etcd.cluster import call_member
from tests.support.etcd.releases import ETCD
from tests.support.machine import HostMachine, Machine, format_file
from tests.support.processes import run_captured
from tests.support.repository import ROOT
from tests.support.watchdog_machine import format_passed_test

BOOT_S = 14.0
"""Longer than a lock's lifetime: a node that reboots faster keeps its lock and its service, without a failover."""
ETCD_UNIT = """
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/sh /opt/etcd.sh
Restart=always
RestartSec=1
"""


def format_unit(name: str, text: str) -> str:
    """Return the lines of a machine's preparation that write NAME.service, and let each boot start it."""
    wanted = f"echo Wants={name}.service >> run/units/multi-user.target\n"
    return format_file(f"/opt/units/{name}.service", text) + wanted


def _is_retransmitting(pid: int, port: int) -> bool:
    """Whether an established connection from or to the port waits for an acknowledgement, in the process's network."""
    sockets = (line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:])
    return any(
        state == "01" and f"{port:04X}" in {local[-4:], remote[-4:]} and int(retransmissions, 16)
        for _, local, remote, state, _, _, retransmissions, *_ in sockets
    )


class NamespaceCluster(HacoreNodes, NamespaceMachines):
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
        for machine in self.machines.values():  # without a cluster, the daemons would start and exit in a loop
            machine.run_ok("systemctl enable --now --no-block hacore")

    def _create_machine(self, node: str, path: Path, command_prefix: list[str], prepare: str) -> Machine:
        self.home(node).mkdir(mode=0o700, parents=True, exist_ok=True)
        return HostMachine(node, path, command_prefix, prepare)

    def _format_preparation(self, node: str) -> str:
        variables = "".join(f'Environment="{name}={value}"\n' for name, value in self._make_environment(node).items())
        script = f'mount --mkdir --bind "{self.config_dir(node)}" etc/hacore\n'
        script += format_file(f"/{LOG_PATH}", format_passed_test("FUSE watchdog"))
        script += format_file("/opt/units/hacore.service.d/test.conf", f"[Service]\n{variables}")
        if node in self.members:
            script += f'mount --mkdir -o bind,ro "{Path(ETCD).parent}" ".{Path(ETCD).parent}"\n'
            script += format_file("/opt/etcd.sh", f"exec {shlex.join(self._etcd_command(node))}")
            script += format_unit("etcd", ETCD_UNIT)
        return script

    def _make_environment(self, node: str) -> dict[str, Path]:
        """Return the variables of the node's daemons."""
        clocks = self._clocks.make_environment(node) if self._clocks else {}
        return {"PYTHONPATH": ROOT, NODE_VARIABLE: self.home(node), **clocks}

    def _etcd_command(self, node: str) -> list[str]:
        delay = f"--inject=fsync,fdatasync:delay_exit={self.fsync_delay_s}s"
        slow_disk = ["strace", "-f", "--seccomp-bpf", "-o", os.devnull, "--trace=fsync,fdatasync", delay]
        return [
            *("env", *(f"{name}={value}" for name, value in self._make_etcd_settings(node).items())),
            *("nice", "-n", "-20"),  # as docs/install.md#busy-services asks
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
                '[watchdog]\ndevice = "auto"\n'
            )

    def _try_create(self) -> bool:
        """Create the cluster. That fails until etcd has a leader."""
        names = {field.name: name for name, field in OPERATOR_SETTINGS.items()}
        timing = {names.get(name, name): value for name, value in self.settings.items()}
        # Without the variable, the command would not be that of an exported build.
        command = ["env", f"PYTHONPATH={ROOT}", "hacore"]
        operator = Operator(lambda words: self.machines["node1"].run(shlex.join([*command, *words])))
        try:
            operator.create_cluster(*self.nodes, timing=timing)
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
        describe = partial(NamespaceMachines.format_timeline, self)
        return Operator(lambda words: run_captured(self.hacore_command(node, *words)), describe)

    def has_failed_over(self, node: str) -> bool:
        return NamespaceMachines.has_failed_over(self, node)  # that needs no store

    def timing(self) -> Timing:
        return timing_of(read_settings(self.config_dir("node1")))

    # ---------------------------------------------------------------------------------------------------- faults

    def set_clocks(self, node: str, wall_s: int = 0, boottime_s: int = 0) -> None:
        """Set the offset of the wall clock, or of CLOCK_BOOTTIME, for the node's daemons."""
        assert self._clocks, "this fault needs has_fake_clocks"
        self._clocks.set(node, wall_s, boottime_s)

    def kill_node(self, node: str) -> None:
        """Kill `daemon node`, and so every daemon. The watchdog then resets the node."""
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
