"""Type a guide of docs/recipes/ on the lab's machines, and inject faults while a client writes."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import TypeAlias

from hacore.linux.clock import now_s
from tests.support.doc_commands import read_steps
from tests.support.processes import run_in_background
from tests.system.engines.lab import EngineCluster, EngineMachine

ROUNDS = int(os.environ.get("HACORE_TEST_ROUNDS", "5"))
WRITE_INTERVAL_S, SAMPLE_INTERVAL_S = 0.2, 0.1

_PREAMBLE = 'cd\napt-get() { shift 2; dpkg --status "$@" > /dev/null; }\n'
"""The machines have no package mirror, so ``apt-get install -y`` only checks that the packages are installed."""

Fault: TypeAlias = Callable[[EngineCluster, EngineMachine], AbstractContextManager[EngineMachine]]
"""Lasts as long as its context. Gets the service's machine, and yields the one that must serve during the fault."""


def follow(cluster: EngineCluster, guide: str | Path, names: Mapping[str, str]) -> str:
    """Type the numbered sections of a guide, with ``names`` replaced, and return the output of the last one.

    alpha and beta are the machines a and b, and 10.0.0.0/24 is their network.
    """
    places = {"on each machine": cluster.both, "on alpha only": [cluster.a], "on beta only": [cluster.b]}
    names = {**names, "10.0.0.": f"{cluster.net.subnet}.", "alpha": "a", "beta": "b"}
    outputs = [
        machine.run_ok(_PREAMBLE + script) for place, script in read_steps(guide, names) for machine in places[place]
    ]
    return outputs[-1]


@contextmanager
def isolate(cluster: EngineCluster, machine: EngineMachine) -> Iterator[EngineMachine]:
    """Unplug the machine's cable. It keeps the shared directory, and boots again if it has been reset."""
    number = cluster.both.index(machine)
    cluster.net.unplug(number)
    yield cluster.both[1 - number]
    if not machine.is_on():
        machine.boot()
    cluster.net.heal()


@contextmanager
def cut_power(cluster: EngineCluster, machine: EngineMachine) -> Iterator[EngineMachine]:
    """Also unplug the cable, because the machine's addresses would still answer."""
    with isolate(cluster, machine) as other:
        machine.power_off()
        yield other


def stop_units(units: str) -> Fault:
    """Return the fault that stops an engine, which must not affect the service."""

    @contextmanager
    def stop_engine(_: EngineCluster, machine: EngineMachine) -> Iterator[EngineMachine]:
        machine.run_ok(f"systemctl stop {units}")
        yield machine
        machine.run_ok(f"systemctl reset-failed; systemctl start {units}")  # Docker allows three starts per minute

    return stop_engine


@dataclass
class Workload:
    """A client of a service, and an observer of its copies. Neither asks hacore."""

    cluster: EngineCluster
    sid: str
    write: Callable[[int], bool]
    """Sends a number, and returns within a few seconds whether the service has confirmed it."""
    read: Callable[[], set[int]]
    """Returns the numbers that the service has stored."""
    parts: Mapping[str, Callable[[EngineMachine], bool]]
    """By name: whether a machine has this part of the service. These are called often, so they start no programs."""
    confirmed: list[int] = field(default_factory=list)
    overlaps: set[str] = field(default_factory=set)
    """The parts that were seen on both machines at once."""
    _stopped: threading.Event = field(default_factory=threading.Event)

    def check_faults(self, faults: Sequence[Fault]) -> None:
        """Inject each fault on the service's node, and let that node return: no second copy, and no lost write."""
        with run_in_background(self._stopped, self._write, self._observe):
            machine = self._wait_until_settled()
            for fault in [*faults] * ROUNDS:
                with fault(self.cluster, machine) as server:
                    self.wait_for_writes(server)
                machine = self._wait_until_settled()
                assert not self.overlaps, f"two copies of {self.overlaps}\n{self.cluster.describe()}"
                assert not (lost := {*self.confirmed} - self.read()), f"lost writes: {lost}"

    def wait_for_writes(self, machine: EngineMachine) -> None:
        """Wait until the machine has all parts, and further writes have been confirmed."""
        self.cluster.wait_for(f"{self.sid} on {machine.name}", lambda: all(has(machine) for has in self.parts.values()))
        enough = len(self.confirmed) + 10
        self.cluster.wait_for("confirmed writes", lambda: len(self.confirmed) >= enough)

    def _wait_until_settled(self) -> EngineMachine:
        machine = self.cluster.wait_for("both nodes and the service", lambda: self.cluster.find_node(self.sid))
        self.wait_for_writes(machine)
        return machine

    def _write(self) -> None:
        for number in count(1):
            if self._stopped.wait(WRITE_INTERVAL_S):
                return
            if self.write(number):
                self.confirmed.append(number)

    def _observe(self) -> None:
        a, b = self.cluster.both
        while not self._stopped.wait(SAMPLE_INTERVAL_S):
            # The third sample excludes a move between the first two.
            if doubled := {name for name, has in self.parts.items() if has(a) and has(b) and has(a)}:
                self.overlaps |= doubled
                print(
                    f"{now_s()}: two copies of {doubled}; last resets:", a.watchdog.expired_s(), b.watchdog.expired_s()
                )
