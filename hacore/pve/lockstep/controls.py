"""Controls of the lockstep simulator: power, network and init systems."""

from __future__ import annotations

from hacore.daemons.assignments import NodeDuties
from hacore.documents.schema import RELEASE_MODES, SETTINGS, LrmStatus, Settings, Status, dump, lrm_key, parse
from hacore.pve.lockstep.daemon_slots import DaemonRunner, DaemonSlot
from hacore.pve.lockstep.hardware import Hardware


class LockstepControls:
    """Applies a scenario's commands to nodes and daemons."""

    def __init__(self, hardware: Hardware, daemons: DaemonRunner) -> None:
        self.hardware, self.daemons = hardware, daemons

    def set_power(self, node: str, *, on: bool) -> None:
        self.hardware.set_power(node, on=on)

    def set_network(self, node: str, *, on: bool) -> None:
        self.hardware.hosts[node].connected = on

    def set_file_system(self, node: str, aspect: str, *, works: bool) -> None:
        setattr(self.hardware.hosts[node], {"rw": "readable", "update": "current"}[aspect], works)

    def skip_rounds(self, kind: str, rounds: int) -> None:
        self.daemons.rounds_to_skip[kind] = rounds

    def shut_down(self, node: str, how: str) -> None:
        self.hardware.hosts[node].shutdown_kind = how
        self._send_signal(self.daemons.slots[node]["lrm"], how)

    def restart_lrm(self, node: str) -> None:
        self._send_signal(self.daemons.slots[node]["lrm"], "restart")

    def clear_results(self, slot: DaemonSlot) -> None:
        """Delete the outcomes published by an earlier LRM: an LRM of Proxmox VE HA keeps them in memory only."""
        store, key = self.hardware.store, lrm_key(slot.node)
        if slot.kind == "lrm" and store[key].value:
            self.hardware.write(key, {**store[key].value, "results": {}})

    def stop_crm(self, node: str) -> None:
        self.daemons.slots[node]["crm"].signals.add("shutdown")

    def start_crm(self, node: str) -> None:
        crm = self.daemons.slots[node]["crm"]
        if crm.daemon is None:
            self.daemons.start(crm)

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
