"""Machines whose services have an overlap detector, and their faults."""

from __future__ import annotations

import json
import os
import signal
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hacore.linux.clock import now_s
from hacore.linux.procfs import descendants, read_file
from hacore.node.trace.format import HARDWARE_EVENTS_FILE
from tests.support.clusters.nodes import FATAL_ERROR, Nodes
from tests.support.etcd.network import Network
from tests.support.machine import Machine, needs_machines
from tests.support.needs import check_needs
from tests.support.power_supply import PowerSupply
from tests.support.processes import run_in_background, signal_all


class NamespaceMachines(Nodes, ABC):
    """A :class:`Machine` for each node, which is the home of one service. Each sees ``path`` under the same name."""

    def __init__(self, path: Path, boot_s: float, node_count: int = 3) -> None:
        check_needs(*(requirement.mark for requirement in needs_machines))
        super().__init__(path, boot_s, node_count)
        self.path = path
        self.services = {f"proc:service{number}": node for number, node in enumerate(self.nodes, 1)}
        self._cleanup = ExitStack()
        self.net = self._cleanup.enter_context(closing(Network(node_count)))
        self.machines: dict[str, Machine] = {}
        self.power: dict[str, PowerSupply] = {}
        self._power_events: list[tuple[float, str, str]] = []
        """The time, the event and the node."""

    def close(self) -> None:
        self._cleanup.close()

    def bring_up(self) -> None:
        """Boot all machines for the first time."""
        hardware = Path(self._cleanup.enter_context(TemporaryDirectory()))  # no machine may see the disk of another
        for number, node in enumerate(self.nodes):
            prepare = f'mount --mkdir --rbind "{self.path}" ".{self.path}"\n{self._format_preparation(node)}'
            self._power_events.append((now_s(), "node_up", node))
            machine = self._create_machine(node, hardware, self.net.command_prefix(number), prepare)
            self.machines[node] = self._cleanup.enter_context(closing(machine))
            self.power[node] = PowerSupply(machine, partial(self._cut_power, node), self.boot_s)
        self._cleanup.callback(self._check_journals)
        self._cleanup.callback(self._write_hardware_log)
        stopped = threading.Event()
        firmwares = [partial(power.run_firmware, stopped) for power in self.power.values()]
        self._cleanup.enter_context(run_in_background(stopped, *firmwares))

    def _cut_power(self, node: str) -> None:
        was_on = self.machines[node].is_on()
        self.machines[node].power_off()
        if was_on:
            self._power_events.append((now_s(), "power_off", node))

    def _write_hardware_log(self) -> None:
        """Write when each machine went down. Without that, the check of the traces finds no needless or late reset."""
        events = self._power_events.copy()
        for node, machine in self.machines.items():
            events += [(time_s, "watchdog_reset", node) for time_s in machine.watchdog.list_resets_s()]
        with (self.directory / HARDWARE_EVENTS_FILE).open("w") as log:
            for time_s, event, node in sorted(events):
                print(json.dumps({"t": time_s, "event": event, "node": node}), file=log)

    def _check_journals(self) -> None:
        for node, machine in self.machines.items():
            _, crash, details = machine.read_journal().partition(FATAL_ERROR)
            assert not crash, f"{node}: {crash}{details[:3000]}"

    @abstractmethod
    def _create_machine(self, node: str, path: Path, command_prefix: list[str], prepare: str) -> Machine: ...

    @abstractmethod
    def _format_preparation(self, node: str) -> str:
        """Return the script that runs before each boot, in the directory that becomes the root."""

    def set_power(self, node: str, to: str) -> None:
        if to == "on":
            self.power[node].switch_on()
        else:
            self.power[node].switch_off()

    def host_status(self) -> dict[str, dict[str, Any]]:
        pids = {node: machine.find_parent_pid() for node, machine in self.machines.items()}
        return {node: {"power": "on" if pid else "off", "pid": pid} for node, pid in pids.items()}

    def list_resets(self) -> list[str]:
        resets = []
        for node, machine in self.machines.items():
            resets += [(time_s, node) for time_s in machine.watchdog.list_resets_s()]
        return [node for _, node in sorted(resets)]

    def send_signal(self, pid: int, number: int) -> None:
        (node,) = (node for node in self.nodes if pid in self.list_pids(node))
        os.kill(pid, number)
        self.machines[node].deaths.expect(number)

    def format_timeline(self) -> str:
        return f"{super().format_timeline()}\nresets: {self.list_resets()}"

    def find_init(self, node: str) -> str:
        """Return the pid of the node's first process; "" if the node is off."""
        with suppress(OSError, IndexError):
            if self.machines[node].find_parent_pid():
                return str(self.machines[node].init_pid())
        return ""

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
