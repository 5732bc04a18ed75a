"""Clusters of machines that boot systemd, and run hacore from its unit as real servers do."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Generic, TypeVar

from hacore.admin.machine.template import format_config
from hacore.node.config.machine import SYSTEM_DIRECTORY
from tests.support.etcd.member import EtcdMember
from tests.support.etcd.network import Network
from tests.support.machine import Machine
from tests.support.waiting import wait_for

T = TypeVar("T")
M = TypeVar("M", bound=Machine)

MAX_WAIT_S = 150.0
QUICK_TIMING = "--preset fast --set watchdog_s=16 --set timing.store_timeout=1s"
"""A quarter of ``watchdog_s`` is the time for kills, which must suffice for container engines on a busy machine."""


class SystemdCluster(Generic[M]):
    """Machines on one network, which has a place for each of ``names``. ``cleanup`` removes them."""

    def __init__(self, cleanup: ExitStack, names: Sequence[str]) -> None:
        self._cleanup, self._names = cleanup, names
        self.net = cleanup.enter_context(closing(Network(len(names))))
        self.machines: dict[str, M] = {}

    def add_machine(self, name: str, path: Path, create: Callable[[str, Path, Sequence[str]], M]) -> M:
        """Boot a machine in its place. ``create`` gets the name, the path, and the prefix that enters the network."""
        machine = create(name, path, self.net.command_prefix(self._names.index(name)))
        self.machines[name] = self._cleanup.enter_context(closing(machine))
        return machine

    def running_machines(self) -> dict[str, M]:
        return {name: machine for name, machine in self.machines.items() if machine.is_on()}

    def reset_machines(self) -> set[str]:
        """Return the machines whose watchdog has expired."""
        return {name for name, machine in self.machines.items() if machine.watchdog.expired_s()}

    def wait_for(self, what: str, condition: Callable[[], T | None]) -> T:
        """Return the first true value of the condition. It is checked rarely, because it usually runs commands."""
        return wait_for(what, condition, MAX_WAIT_S, interval_s=0.5, describe=self.describe)

    def wait_for_success(self, machine: M, test: str) -> None:
        """Wait until the shell command succeeds on the machine."""
        self.wait_for(f"`{test}` on {machine.name}", lambda: machine.has(test))

    def wait_until_off(self, machine: M) -> None:
        self.wait_for(f"{machine.name} to go down", lambda: not machine.is_on())

    def describe(self) -> str:
        """Return the status and the latest logs, for the message of a failed test."""
        script = "hacore status || true; journalctl -u 'hacore*' -n 30; journalctl -u etcd -n 3 | cut -c -400"
        logs = [machine.run(script).stdout for machine in self.running_machines().values()]
        return "\n".join([f"these machines are on: {[*self.running_machines()]}", *logs])


class TwoNodeCluster(SystemdCluster[M]):
    """The nodes ``a`` and ``b``, with an etcd outside of them. ``timing`` has options of `hacore cluster create`."""

    def __init__(
        self,
        path: Path,
        cleanup: ExitStack,
        create_machine: Callable[[str, Path, Sequence[str]], M],
        timing: str = QUICK_TIMING,
    ) -> None:
        super().__init__(cleanup, ("a", "b"))
        host = f"http://{self.net.outside}"
        self.etcd = cleanup.enter_context(EtcdMember(path, "etcd", f"{host}:2379", f"{host}:2380"))
        self.a, self.b = self.both = [self.add_machine(name, path, create_machine) for name in self._names]
        with self.etcd.connect():
            pass  # it answers now
        risks = 'accepted_risks = ["plain-http", "no-authentication"]'
        for name, machine in self.machines.items():
            config = f"{risks}\n{format_config(SYSTEM_DIRECTORY, node=name, endpoints=[self.etcd.url])}"
            machine.run_ok(f"mkdir -p {SYSTEM_DIRECTORY}; printf %s {shlex.quote(config)} > /etc/hacore/hacore.toml")
        self.b.run_ok(f"hacore cluster create --node a --node b {timing}")
        self.run_on_both("systemctl enable --now hacore || ! journalctl -u hacore")
        self.wait_for("both nodes", lambda: self.b.has("test $(hacore status | grep -cE '^[ab] +online') = 2"))

    def run_on_both(self, script: str) -> None:
        for machine in self.both:
            machine.run_ok(script)

    def read_status(self) -> Any:
        """Return the status. It lacks nodes and services while the store does not answer."""
        return json.loads(self.b.run_ok("hacore status --json || true"))

    def add(self, sid: str, options: str = "") -> None:
        """Add a service on ``a``, without waiting for its start."""
        self.a.run_ok(f"hacore add {sid} --node a --no-wait {options}")

    def find_node(self, sid: str) -> M | None:
        """Return the machine on which the service is running, if both nodes are online."""
        status = self.read_status()
        if "nodes" not in status:  # the store has not answered, as right after a cable was plugged in
            return None
        is_online = [node["state"] for node in status["nodes"].values()] == ["online"] * 2
        service = status["services"][sid]
        return self.machines[service["node"]] if is_online and service["state"] == "running" else None

    def read_state(self, sid: str) -> list[str]:
        """Return the service's state and its stored state, such as running and started."""
        service = json.loads(self.b.run_ok("hacore status --json"))["services"].get(sid)
        return [service["state"], service["protocol_state"]] if service else []
