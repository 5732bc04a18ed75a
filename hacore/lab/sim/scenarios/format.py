"""Scenarios: the initial state of a cluster, a sequence of commands, and the expected events.

The format is JSON; :class:`Scenario` has its keys. :mod:`hacore.lab.sim.scenarios.reader` reads and checks a file.
"""

from __future__ import annotations

from typing import Any

import msgspec

from hacore.lab.sim.state.load_stats import GIB

COMMAND_INTERVAL_LOOPS = 5
"""The number of loops between two lists of commands."""


class ScenarioError(ValueError):
    """The scenario is invalid; the message names the problem and its location."""


class NodeAtStart(msgspec.Struct, forbid_unknown_fields=True):
    """A node's power and network (``on`` or ``off``), its cpus, and its memory in bytes."""

    power: str = "off"
    network: str = "off"
    maxcpu: float = 24
    maxmem: float = 128 * GIB


class ServiceAtStart(msgspec.Struct, forbid_unknown_fields=True):
    node: str
    state: str = "disabled"
    max_restart: int = 1
    max_relocate: int = 1
    failback: int = 1
    priority: int = 0


class ServiceLoad(msgspec.Struct, omit_defaults=True):
    """A service's size (``maxcpu``, ``maxmem``) and its measured load (``cpu``, ``mem``)."""

    maxcpu: float | None = None
    maxmem: float | None = None
    cpu: float | None = None
    mem: float | None = None


class Scenario(msgspec.Struct, forbid_unknown_fields=True):
    nodes: dict[str, NodeAtStart]
    commands: list[list[str]]
    name: str = ""
    purpose: str = ""
    """What the scenario demonstrates, in one sentence."""
    services: dict[str, ServiceAtStart] = {}
    settings: dict[str, dict[str, Any]] = {}
    rules: list[dict[str, Any]] = []
    manager_status: dict[str, Any] = {}
    running: dict[str, dict[str, int]] = {}
    """The services that run at the start, by node."""
    static_stats: dict[str, ServiceLoad] | None = None
    dynamic_stats: dict[str, ServiceLoad] | None = None
    expect: list[dict[str, Any]] = []

    @property
    def loop_s(self) -> int:
        """The duration of a loop, the unit in which commands are scheduled and rounds are skipped."""
        return max(20, 2 * len(self.nodes))
