"""What a simulated node meets besides the store: messages of its peers, fencing devices, and clones of its machine.

Fencing devices work, fail, hang or answer late. They never report a wrong power state that counts as evidence.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.registration import MachineBoot, MachineRefusedError, Registration
from hacore.core.evidence.reset import Device, explain_doubtful_switch, explain_remaining_power
from hacore.core.protocol.lease_requests import AskPeers, LeaseMessage, SendAgreement
from hacore.core.protocol.power_requests import (
    CollectPowerOnOutcomes,
    CollectPowerOutcomes,
    CollectPowerReports,
    PowerOff,
    PowerOn,
    PowerOnOutcome,
    PowerOutcome,
    PowerReport,
    QueryPower,
)
from hacore.core.protocol.properties import ONE_LOCK_OWNER
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed
from hacore_lab.sim.node_state import LATE_PROBABILITY, Node, SimProcess
from hacore_lab.sim.simulator_control import SimulatorControl
from hacore_lab.sim.simulator_core import Task

DEVICE_BEHAVIOURS = ("works", "works", "fails", "hangs", "late")
"""The possible behaviours of a device; each request draws one."""
MAX_SWITCH_S, MAX_STATUS_S, MAX_LATE_S = 1.5, 0.5, 30.0
"""How long a device may take to power off a node, and how long a late device may. ``MAX_STATUS_S`` limits the time
until it then reads the power state, and the time until its answer arrives."""
QUERY_TIMEOUT_S = 20.0
REGISTRATION_RETRY_S = 1.0


def fencing_setting(nodes: Iterable[str]) -> JSON:
    """Return the ``fencing`` setting that gives every node a device."""
    return {node: [[{"agent": "fence_ipmilan"}]] for node in nodes}


class FenceDevices(Struct):
    """One fencing device per node. A device completes a request even if the requesting process has ended."""

    sim: SimulatorControl
    behaviours: Sequence[str] = DEVICE_BEHAVIOURS
    power_on_behaviours: Sequence[str] = ()
    """Those for a power-on, if they are others."""
    device: Device = Device("fence_ipmilan", is_off_credible=True)
    min_late_s: float = 0.0
    """How long a late power-off takes at least."""

    def make_handlers(self) -> dict[type, Callable[[SimProcess, Any], object]]:
        return {
            QueryPower: lambda *args: self.sim.run_task(self.query_power(*args)),
            CollectPowerReports: self.collect_reports,
            PowerOff: lambda *args: self.sim.run_task(self.power_off(*args)),
            CollectPowerOutcomes: self.collect_outcomes,
            PowerOn: lambda *args: self.sim.run_task(self.power_on(*args)),
            CollectPowerOnOutcomes: self.collect_power_ons,
        }

    def query_power(self, process: SimProcess, request: QueryPower) -> Task:
        sim = self.sim
        node = sim.nodes[request.target]
        behaviour = sim.rng.choice(self.behaviours)
        sim.log(process, f"queries the power of {node.name}; the device's behaviour: {behaviour}")
        has_been_on = self.device.is_off_credible
        yield sim.rng.uniform(0, MAX_STATUS_S)
        if behaviour == "fails":  # with an error, or because it controls a spare machine
            state = sim.rng.choice(("", "off"))
            has_been_on = False
        elif behaviour == "hangs":
            state = ""
            yield QUERY_TIMEOUT_S
        else:
            state = "on" if node.is_on else "off"
            yield sim.rng.uniform(0, QUERY_TIMEOUT_S if behaviour == "late" else MAX_STATUS_S)
        if process.alive:
            count = len(request.devices)
            ended_s = sim.read_clock(process.node)
            process.power_reports.append(PowerReport(node.name, (state,) * count, (has_been_on,) * count, ended_s))
            if state == "off":
                sim.wake(process)

    def collect_reports(self, process: SimProcess, _: CollectPowerReports) -> object:
        ended = tuple(process.power_reports)
        process.power_reports = []
        return ended

    def power_off(self, process: SimProcess, request: PowerOff) -> Task:
        sim = self.sim
        node = sim.nodes[request.target]
        behaviour = sim.rng.choice(self.behaviours)
        sim.log(process, f"powers off {node.name}, revision {request.revision}; the device's behaviour: {behaviour}")
        was_on = node.is_on
        if behaviour == "fails":
            reason = "the device failed"
            yield sim.rng.uniform(0, MAX_STATUS_S)
        elif behaviour == "hangs":
            reason = "no answer in time"
            yield max(0.0, request.until_s - sim.read_clock(process.node))
        else:
            doubt = explain_doubtful_switch(self.device, was_off=not was_on)
            limits_s = (self.min_late_s, MAX_LATE_S) if behaviour == "late" else (0.0, MAX_SWITCH_S)
            switch_s = sim.rng.uniform(*limits_s)
            sim.checker.on_power_cut(node, was_on=was_on)
            sim.schedule(switch_s, self._switch_off, node)
            yield switch_s + sim.rng.uniform(0, MAX_STATUS_S)
            reason = doubt or explain_remaining_power(["on" if node.is_on else "off"])
            yield sim.rng.uniform(0, MAX_STATUS_S)
        if process.alive:
            level = 1 if was_on and not reason else 0
            outcome = PowerOutcome(node.name, request.revision, not reason, reason, level, request.number)
            process.power_outcomes.append(outcome)
            sim.wake(process)

    def collect_outcomes(self, process: SimProcess, _: CollectPowerOutcomes) -> object:
        ended = tuple(process.power_outcomes)
        process.power_outcomes = []
        return ended

    def power_on(self, process: SimProcess, request: PowerOn) -> Task:
        sim = self.sim
        node = sim.nodes[request.target]
        behaviour = sim.rng.choice(self.power_on_behaviours or self.behaviours)
        sim.log(process, f"powers on {node.name}; the device's behaviour: {behaviour}")
        sim.checker.on_power_on(node)
        if behaviour == "fails":
            reason = "the device failed"
            yield sim.rng.uniform(0, MAX_STATUS_S)
        elif behaviour == "hangs":
            reason = "no answer in time"
            yield max(0.0, request.until_s - sim.read_clock(process.node))
        else:
            yield sim.rng.uniform(0, MAX_LATE_S if behaviour == "late" else MAX_SWITCH_S)
            sim.switch_on(node.name)
            reason = ""
        if process.alive:
            process.power_on_outcomes.append(PowerOnOutcome(node.name, reason))
            sim.wake(process)

    def collect_power_ons(self, process: SimProcess, _: CollectPowerOnOutcomes) -> object:
        ended = tuple(process.power_on_outcomes)
        process.power_on_outcomes = []
        return ended

    def _switch_off(self, node: Node) -> None:
        if node.is_on:
            self.sim.power_off(node.name, "fencing device")
            self.sim.power_on_later(node.name)


MAX_DELAY_S = 10.0
"""A message on a broken link may still arrive, up to this much later."""


class PeerNetwork(SimulatorControl):
    """Delivers requests and agreements, late or never if the link between their nodes is broken."""

    def _ask_peers(self, lrm: SimProcess, request: AskPeers) -> None:
        def arrive(peer: Node) -> None:
            if crm := peer.daemons.get("crm"):
                crm.lease_messages[lrm.node.name] = lrm, request.number
                self.wake(crm)

        for peer in filter(None, map(self.nodes.get, request.peers)):
            self._send_message(lrm.node, peer, arrive)

    def _send_agreement(self, crm: SimProcess, request: SendAgreement) -> None:
        lrm = crm.requesters[request.peer]
        self.checker.on_lease_agreed(crm, lrm.node)
        self._send_message(
            crm.node, lrm.node, lambda _: lrm.lease_messages.update({crm.node.name: (crm, request.number)})
        )

    def _collect_messages(self, process: SimProcess, _: object) -> object:
        messages = process.lease_messages
        process.lease_messages = {}
        process.collected_s = self.unskipped_s
        process.requesters = {node: sender for node, (sender, _) in messages.items()}
        return tuple(LeaseMessage(node, number) for node, (_, number) in messages.items())

    def _send_message(self, source: Node, target: Node, arrive: Callable[[Node], object]) -> None:
        if source.can_reach(target):
            self.schedule(self.rng.expovariate(1 / self.latency_s), arrive, target)
        elif self.rng.random() < LATE_PROBABILITY:
            self.schedule(self.rng.uniform(0, MAX_DELAY_S), lambda: source.can_reach(target) and arrive(target))


class Clones(Struct):
    """Runs the registrations of cloned nodes and of their clones, which compete for the node's name.

    A node registers only once it has been cloned, or if that ends its report of side effects. Otherwise its daemons
    start as soon as it boots, which leaves more room for races with the fencing of its last boot.
    """

    sim: SimulatorControl
    registering: set[str] = set()
    """The nodes that register at each boot."""

    def boot_clone(self, original: Node, duration_s: float, *, shares_hardware_ids: bool = False) -> None:
        """Let a clone try to register for this time. The run raises ViolationError if the clone succeeds."""
        sim = self.sim
        name = original.name
        if name not in self.registering:
            self.registering.add(name)
            self._try_once(Registration(name, _identify(original, name), is_reload=True), original)
        clone = Node(f"clone {sim.next_number()} of {name}", powered=True)
        sim.schedule(duration_s, setattr, clone, "powered", False)
        fail = partial(sim.checker.fail, ONE_LOCK_OWNER, f"a clone runs as {name}")
        sim.run_task(self._register(name, clone, name if shares_hardware_ids else clone.name, fail))

    def boot_original(self, node: Node, start_daemons: Callable[[], None]) -> None:
        reports = self.sim.store.get(lrm_key(node.name)).get("services", {})
        has_side_effects = any(report.get("side_effects") for report in reports.values())
        if node.name in self.registering or has_side_effects:
            self.sim.run_task(self._register(node.name, node, node.name, start_daemons))
        else:
            start_daemons()

    def _register(self, name: str, host: Node, firmware_id: str, on_success: Callable[[], None]) -> Task:
        sim = self.sim
        boot = host.boot_number
        machine = _identify(host, firmware_id)
        registration = Registration(name, machine)
        while host.is_in_boot(boot):
            try:
                if not sim.can_reach_store(host) or host.store_refuses or host.store_is_full:
                    registration.record_outage()
                elif self._try_once(registration, host):
                    on_success()
                    return
            except MachineRefusedError as problem:
                sim.log(host.name, problem)
                sim.commit(None, registration.report_refusal(sim.store.read(), sim.now))
                registration = Registration(name, machine)  # the process exits, and the init system restarts it
            yield REGISTRATION_RETRY_S

    def _try_once(self, registration: Registration, host: Node) -> bool:
        request = registration.decide(self.sim.store.read(), self.sim.read_clock(host))
        return request is not None and isinstance(self.sim.commit(None, request), Committed)


def _identify(host: Node, firmware_id: str) -> MachineBoot:
    return MachineBoot(f"{host.boot_id}/1", host.name, firmware_id, [], "/etc/hacore")
