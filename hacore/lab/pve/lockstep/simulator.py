"""The lockstep simulator: daemons run their rounds one after the other, and a round takes no time.

It has the timing of Proxmox VE HA's own test simulator, so that events can be compared. In each loop, every node's CRM
runs one round, then its LRM, and then the watchdogs are checked. There is one hardware clock, and one clock per daemon,
in whole seconds. A round starts at the time of the hardware clock, and advances the daemon's clock by one second.
Commands run between loops.
"""

from __future__ import annotations

from hacore.daemons.assignments import NodeDuties
from hacore.documents.schema import RELEASE_MODES, SETTINGS, LrmStatus, Settings, Status, dump, lrm_key, parse
from hacore.lab.pve.lockstep.hardware import DAEMON_CLASSES, DaemonSlot, Hardware
from hacore.lab.sim.operators import Operator
from hacore.lab.sim.scenarios.format import COMMAND_INTERVAL_LOOPS, Scenario, ScenarioError
from hacore.lab.sim.state.events import EventLog

END_DELAY_S = 500
"""The time from the last command to the end of a run."""
MAX_DURATION_S = 10_000


class LockstepSimulator:
    """One run of a scenario."""

    def __init__(self, scenario: Scenario) -> None:
        if any(rule.get("type") == "node-check" for rule in scenario.rules):
            raise ScenarioError("Proxmox VE HA has no node checks; use the profile hacore")
        self.scenario, self.loop_s = scenario, scenario.loop_s
        self.rounds_to_skip = dict.fromkeys(DAEMON_CLASSES, 0)
        """How many rounds all daemons of a kind still have to skip."""
        self.hardware = Hardware(scenario)

    def run(self) -> EventLog:
        """Run the scenario, and return its events. Raises ScenarioError if it takes longer than ``MAX_DURATION_S``."""
        hardware, operator, lists = self.hardware, Operator(self.hardware), iter(self.scenario.commands)
        last_s, loops, resume_s = 0, 0, 0
        while True:
            self._run_loop()
            if hardware.now_s < resume_s:
                continue
            loops += 1
            if loops % COMMAND_INTERVAL_LOOPS != 1:
                continue
            commands = next(lists, None)
            if commands is None:
                if hardware.now_s - last_s > END_DELAY_S:
                    return hardware.events
                continue
            for command in commands:
                last_s = hardware.now_s
                resume_s = max(resume_s, hardware.now_s + operator.run_command(command, self))
            if hardware.now_s > MAX_DURATION_S:
                raise ScenarioError(f"the scenario takes longer than {MAX_DURATION_S} s")

    def _run_loop(self) -> None:
        hardware, begin_s = self.hardware, self.hardware.now_s
        for node, slots in hardware.slots.items():
            for slot in slots.values():
                if slot.daemon and not self.rounds_to_skip[slot.kind]:
                    self._run_round(slot)
                if slot.daemon and (self.rounds_to_skip[slot.kind] or not hardware.can_reach_documents(node)):
                    slot.daemon.last_busy_s += self.loop_s  # a skipped round does not count as an idle round
            self._check_watchdogs()
        self.rounds_to_skip = {kind: max(0, rounds - 1) for kind, rounds in self.rounds_to_skip.items()}
        hardware.now_s = max(hardware.now_s, begin_s + self.loop_s)
        for slot in (slot for slots in hardware.slots.values() for slot in slots.values()):
            slot.clock_s = hardware.now_s

    def _run_round(self, slot: DaemonSlot) -> None:
        assert slot.daemon is not None
        hardware = self.hardware
        slot.clock_s = hardware.now_s
        if slot.new and hardware.can_reach_documents(slot.node):
            slot.new = False
            self._clear_results(slot)
        sleep = hardware.answer_requests(slot, slot.daemon.run_round())
        hardware.violation_log.check_single_owner()
        slot.clock_s += 1
        hardware.now_s = max(hardware.now_s, slot.clock_s)
        if sleep is None:
            hardware.handle_exit(slot)

    def _clear_results(self, slot: DaemonSlot) -> None:
        """Delete the outcomes published by an earlier LRM: an LRM of Proxmox VE HA keeps them in memory only."""
        store, key = self.hardware.store, lrm_key(slot.node)
        if slot.kind == "lrm" and store[key].value:
            self.hardware.write(key, {**store[key].value, "results": {}})

    def _check_watchdogs(self) -> None:
        for node in self.hardware.slots:
            if self.hardware.has_watchdog_expired(node):
                self.hardware.set_power(node, on=False)
                self.hardware.log_event("hardware", "watchdog_reset", {"node": node})

    # ------------------------------------------------------------------------------- the commands of a scenario

    def set_power(self, node: str, *, on: bool) -> None:
        self.hardware.set_power(node, on=on)

    def set_network(self, node: str, *, on: bool) -> None:
        self.hardware.hosts[node].connected = on

    def set_file_system(self, node: str, aspect: str, *, works: bool) -> None:
        setattr(self.hardware.hosts[node], {"rw": "readable", "update": "current"}[aspect], works)

    def skip_rounds(self, kind: str, rounds: int) -> None:
        self.rounds_to_skip[kind] = rounds

    def shut_down(self, node: str, how: str) -> None:
        self.hardware.hosts[node].shutdown_kind = how
        self._send_signal(self.hardware.slots[node]["lrm"], how)

    def restart_lrm(self, node: str) -> None:
        self._send_signal(self.hardware.slots[node]["lrm"], "restart")

    def stop_crm(self, node: str) -> None:
        self.hardware.slots[node]["crm"].signals.add("shutdown")

    def start_crm(self, node: str) -> None:
        crm = self.hardware.slots[node]["crm"]
        if crm.daemon is None:
            self.hardware.start(crm)

    def _send_signal(self, lrm: DaemonSlot, signal: str) -> None:
        """Send a signal to an LRM, and publish its new mode, as an LRM of Proxmox VE HA does in its signal handler."""
        if lrm.daemon is None or lrm.signals:
            return
        lrm.signals.add(signal)
        if not self.hardware.can_reach_documents(lrm.node):
            return
        store = self.hardware.store
        settings = parse(store[SETTINGS], Settings, SETTINGS, Settings())
        own = parse(store[lrm_key(lrm.node)], LrmStatus, lrm_key(lrm.node), LrmStatus())
        duties = NodeDuties(lrm.node, Status(), {}, own, settings)
        if own.mode == "maintenance" or (signal != "restart" and settings.shutdown_policy == "migrate"):
            mode = "maintenance"
        else:
            mode = "restart" if signal == "restart" or duties.policy_freezes({signal}) else "shutdown"
        new_status = LrmStatus(mode, own.generation + (mode in RELEASE_MODES), own.results)
        self.hardware.write(lrm_key(lrm.node), dump(new_status))
