"""Simulated fencing devices, which work, fail, hang or answer late. They never report a wrong power state."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from hacore.evidence.reset import Device, explain_doubtful_switch, explain_remaining_power
from hacore.lab.sim.simulator_core import SimulatorCore
from hacore.lab.sim.state.processes import Node, Process
from hacore.protocol.requests import JSON, CollectPowerOutcomes, PowerOff, PowerOutcome

DEVICE_BEHAVIOURS = ("works", "works", "fails", "hangs", "late")
"""The possible behaviours of a device; each request draws one."""
MAX_SWITCH_S, MAX_STATUS_S, MAX_LATE_S = 1.5, 0.5, 30.0
"""How long a device may take to power off a node, and how long a late device may. ``MAX_STATUS_S`` limits the time
until it then reads the power state, and the time until its answer arrives."""
_DEVICE = Device("fence_sim", is_bmc=True, was_recently_on=True, outlets=1)


def fencing_setting(nodes: Iterable[str]) -> JSON:
    """Return the ``fencing`` setting that gives every node a device."""
    return {node: [[{"agent": "fence_sim"}]] for node in nodes}


class FenceDevices:
    """One fencing device per node. A device completes a request even if the requesting process has ended."""

    def __init__(self, sim: SimulatorCore) -> None:
        self.sim = sim
        self.behaviours: Sequence[str] = DEVICE_BEHAVIOURS

    def power_off(self, process: Process, request: PowerOff) -> tuple[bool, None]:
        rng, node = self.sim.rng, self.sim.nodes[request.target]
        behaviour = rng.choice(self.behaviours)
        self.sim.log(
            process, f"powers off {node.name}, revision {request.revision}; the device's behaviour: {behaviour}"
        )
        if behaviour == "fails":
            self._report(process, request, "the device failed", rng.uniform(0, MAX_STATUS_S))
        elif behaviour == "hangs":
            self._report(process, request, "no answer in time", request.until_s - self.sim.read_clock(process.node))
        else:
            doubt = explain_doubtful_switch(_DEVICE, was_off=not node.powered)
            switch_s = rng.uniform(0, MAX_LATE_S if behaviour == "late" else MAX_SWITCH_S)
            self.sim.schedule(switch_s, lambda: self._switch_off(node))
            self.sim.schedule(switch_s + rng.uniform(0, MAX_STATUS_S), lambda: self._verify(process, request, doubt))
        return False, None

    def collect_outcomes(self, process: Process, _: CollectPowerOutcomes) -> tuple[bool, Any]:
        ended, process.power_outcomes = tuple(process.power_outcomes), []
        return False, ended

    def _switch_off(self, node: Node) -> None:
        if node.powered:
            self.sim.power_off(node.name, "fencing device")
            self.sim.power_on_later(node.name)

    def _verify(self, process: Process, request: PowerOff, doubt: str) -> None:
        """Read the power state, and report it after a delay."""
        reason = doubt or explain_remaining_power(["on" if self.sim.nodes[request.target].powered else "off"])
        self._report(process, request, reason, self.sim.rng.uniform(0, MAX_STATUS_S))

    def _report(self, process: Process, request: PowerOff, reason: str, delay_s: float) -> None:
        def arrive() -> None:
            if process.alive:
                process.power_outcomes.append(PowerOutcome(request.target, request.revision, not reason, reason))
                self.sim.wake(process)

        self.sim.schedule(max(0.0, delay_s), arrive)
