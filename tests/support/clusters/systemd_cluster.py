"""Clusters of machines that boot systemd, and run hacore from its unit as real servers do."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Generic, TypedDict, TypeVar, Unpack

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.admin.machine.template import format_config
from hacore.core.findings.codes import WarningCode
from hacore.node.config.machine import SYSTEM_DIRECTORY
from tests.support.cluster_operator import CommandError, ServiceOptions, has_condition
from tests.support.etcd.member import EtcdMember
from tests.support.etcd.network import Network
from tests.support.machine import Machine
from tests.support.waiting import wait_for

T = TypeVar("T")
M = TypeVar("M", bound=Machine)


class ClusterTiming(TypedDict, total=False):
    """The options of `hacore cluster create` that choose the timing."""

    preset: str
    timing: Mapping[str, object]


MAX_WAIT_S = 150.0
QUICK_TIMING = ClusterTiming(preset="fast", timing={"watchdog_s": 16, "timing.store_timeout": "1s"})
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

    def wait_for_status(self, machine: M, what: str, condition: Callable[[ClusterStatus], object]) -> ClusterStatus:
        """Return the first status on the machine that meets the condition. The store need not answer meanwhile."""

        def find() -> ClusterStatus | None:
            status = machine.operator.try_status() if machine.is_on() else None
            return status if status and condition(status) else None

        return self.wait_for(f"{what}, in the status on {machine.name}", find)

    def wait_for_warning(self, machine: M, code: WarningCode, subject: str, *names: str) -> None:
        """Wait until `hacore status` shows this warning with all these names, whether or not the store answers."""

        def is_shown() -> bool:
            return machine.is_on() and has_condition(machine.operator.list_warnings(), code, subject, *names)

        self.wait_for(f"the warning {code} about '{subject}' with {names} on {machine.name}", is_shown)

    def retry(self, command: Callable[[], T]) -> T:
        """Repeat a command of the operator until it succeeds, and return its answer."""

        def attempt() -> T | None:
            try:
                return command()
            except CommandError as error:
                print(error)
                return None

        return self.wait_for("the success of a command", attempt)

    def wait_until_off(self, machine: M) -> None:
        self.wait_for(f"{machine.name} to go down", lambda: not machine.is_on())

    def describe(self) -> str:
        """Return the status and the latest logs, for the message of a failed test."""
        script = "hacore status || true; journalctl -u 'hacore*' -n 30; journalctl -u etcd -n 3 | cut -c -400"
        logs = [machine.run(script).stdout for machine in self.running_machines().values()]
        return "\n".join([f"these machines are on: {[*self.running_machines()]}", *logs])


class TwoNodeCluster(SystemdCluster[M]):
    """The nodes ``a`` and ``b``, with an etcd outside of them."""

    def __init__(
        self,
        path: Path,
        cleanup: ExitStack,
        create_machine: Callable[[str, Path, Sequence[str]], M],
        timing: ClusterTiming = QUICK_TIMING,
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
        self.b.operator.create_cluster("a", "b", **timing)
        self.run_on_both("systemctl enable --now hacore || ! journalctl -u hacore")
        self.wait_for_status(self.b, "both nodes", _are_both_online)

    def run_on_both(self, script: str) -> None:
        for machine in self.both:
            machine.run_ok(script)

    def add(self, sid: str, **options: Unpack[ServiceOptions]) -> None:
        """Add a service on ``a``, without waiting for its start."""
        options["no_wait"] = True
        self.a.operator.add(sid, node="a", **options)

    def find_node(self, sid: str) -> M | None:
        """Return the machine on which the service is running, if both nodes are online."""
        status = self.b.operator.try_status()  # the store may not answer right after a cable was plugged in
        if status and _are_both_online(status) and status.service_states[sid] is ServiceState.RUNNING:
            return self.machines[status.services[sid].node]
        return None

    def is_running(self, sid: str) -> bool:
        """Whether the status on ``b`` shows the service as running."""
        return self.b.operator.status().service_states.get(sid) is ServiceState.RUNNING

    def is_started(self, sid: str) -> bool:
        """Whether that status shows the start of the service as complete, even without any evidence of life."""
        return self.b.operator.status().service_states.get(sid) in {ServiceState.RUNNING, ServiceState.UNMONITORED}


def _are_both_online(status: ClusterStatus) -> bool:
    return [*status.node_states.values()] == [NodeState.ONLINE] * 2
