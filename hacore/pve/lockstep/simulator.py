"""The lockstep simulator: daemons run their rounds one after the other, and a round takes no time.

It has the timing of Proxmox VE HA's own test simulator, so that events can be compared. In each loop, every node's CRM
runs one round, then its LRM, and then the watchdogs are checked. There is one hardware clock, and one clock per daemon,
in whole seconds. A round starts at the time of the hardware clock, and advances the daemon's clock by one second.
Commands run between loops.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from hacore.daemons.base import Daemon
from hacore.pve.daemons import PveCrm, PveLrm
from hacore.pve.lockstep.controls import LockstepControls
from hacore.pve.lockstep.daemon_slots import DaemonSlot
from hacore.pve.lockstep.hardware import Hardware
from hacore.pve.names import PVE_STATE_NAMES
from hacore.pve.tables import PVE_TABLES, pve_timing
from hacore.sim.events import EventLog
from hacore.sim.operators import Operator
from hacore.sim.processes import use_table_stepper
from hacore.sim.scenario import COMMAND_INTERVAL_LOOPS, Scenario, ScenarioError

DAEMON_CLASSES: dict[str, type[Daemon]] = {"crm": PveCrm, "lrm": PveLrm}
"""The daemons, in the order in which they run on a node."""
END_DELAY_S = 500
"""The time from the last command to the end of a run."""
MAX_DURATION_S = 10_000


class LockstepSimulator:
    """One run of a scenario."""

    def __init__(self, scenario: Scenario) -> None:
        self.scenario, self.loop_s = scenario, scenario.loop_s
        self.now_s = 0
        self.events = EventLog()
        self.row_counts: Counter[str] = Counter()
        """How often each row of a daemon or a worker fired, by its id."""
        self.nodes = sorted(scenario.nodes)
        self.slots = {node: {kind: DaemonSlot(kind, node) for kind in DAEMON_CLASSES} for node in self.nodes}
        self.rounds_to_skip = dict.fromkeys(DAEMON_CLASSES, 0)
        self.hardware = Hardware(scenario, self)
        self.operator, self.controls = Operator(self.hardware), LockstepControls(self.hardware, self)
        self.violation_log = self.hardware.violation_log

    def run(self) -> EventLog:
        """Run the scenario, and return its events. Raises ScenarioError if it takes longer than ``MAX_DURATION_S``."""
        lists = iter(self.scenario.commands)
        last_s, loops, resume_s = 0, 0, 0
        while True:
            self._run_loop()
            if self.now_s < resume_s:
                continue
            loops += 1
            if loops % COMMAND_INTERVAL_LOOPS != 1:
                continue
            commands = next(lists, None)
            if commands is None:
                if self.now_s - last_s > END_DELAY_S:
                    return self.events
                continue
            for command in commands:
                last_s = self.now_s
                resume_s = max(resume_s, self.now_s + self.operator.run_command(command, self.controls))
            if self.now_s > MAX_DURATION_S:
                raise ScenarioError(f"the scenario takes longer than {MAX_DURATION_S} s")

    def _run_loop(self) -> None:
        begin_s = self.now_s
        for node in self.nodes:
            for slot in self.slots[node].values():
                if slot.daemon and not self.rounds_to_skip[slot.kind]:
                    self._run_round(slot)
                if slot.daemon and (self.rounds_to_skip[slot.kind] or not self.hardware.can_reach_documents(node)):
                    slot.daemon.last_busy_s += self.loop_s  # a skipped round does not count as an idle round
            self._check_watchdogs()
        self.rounds_to_skip = {kind: max(0, rounds - 1) for kind, rounds in self.rounds_to_skip.items()}
        self.now_s = max(self.now_s, begin_s + self.loop_s)
        for slot in self.all_slots():
            slot.clock_s = self.now_s

    def all_slots(self) -> Iterable[DaemonSlot]:
        return (slot for slots in self.slots.values() for slot in slots.values())

    # --------------------------------------------------------------------------------------------------- daemons

    def start(self, slot: DaemonSlot) -> None:
        slot.signals.clear()
        daemon = use_table_stepper(DAEMON_CLASSES[slot.kind](slot.node, pve_timing(self.loop_s), PVE_TABLES))
        slot.daemon, slot.new = daemon, True
        self.log_event(slot, "daemon_state", {"from": "startup", "to": daemon.public_state})

    def log_event(self, slot: DaemonSlot, kind: str, fields: Mapping[str, Any]) -> None:
        if kind == "daemon_state":
            fields = {key: PVE_STATE_NAMES.get(state, state) for key, state in fields.items()}
        self.events.add(slot.clock_s, slot.actor, kind, fields)

    def _run_round(self, slot: DaemonSlot) -> None:
        assert slot.daemon is not None
        slot.clock_s = self.now_s
        if slot.new and self.hardware.can_reach_documents(slot.node):
            slot.new = False
            self.controls.clear_results(slot)
        sleep = self.hardware.answer_requests(slot, slot.daemon.run_round())
        self.violation_log.check_single_owner()
        slot.clock_s += 1
        self.now_s = max(self.now_s, slot.clock_s)
        if sleep is None:
            slot.daemon = None
            self.log_event(slot, "daemon_exit", {})
            self.hardware.handle_exit(slot)

    def kill(self, node: str) -> None:
        for slot in self.slots[node].values():
            if slot.daemon:
                slot.daemon = None
                self.log_event(slot, "daemon_killed", {})

    def _check_watchdogs(self) -> None:
        for node in self.nodes:
            if self.hardware.has_watchdog_expired(node):
                self.hardware.set_power(node, on=False)
                self.events.add(self.now_s, "hardware", "watchdog_reset", {"node": node})
