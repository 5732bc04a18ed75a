"""Sequences of faults that once ran a guest twice. Each needs a precise moment, which single random faults miss."""

from __future__ import annotations

from collections.abc import Callable

from hacore.core.documents.resources import Resource
from hacore_lab.sim.faults.workload import Workload
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator import Simulator

GUEST_SID = "guest:vm7"
MAX_REMOVAL_S = 3.0
"""A service that stays removed for longer could lose its record, and then nothing guards it."""
MAX_CUT_S = 30.0
REFUSAL_ROW = "worker.begin.wrong_node"


class GuestFaults(Workload):
    """Adds the kinds that move or start a guest without hacore, and that remove a service during its live move."""

    def __init__(self, sim: Simulator) -> None:
        super().__init__(sim)
        self.row_hooks: dict[str, Callable[..., object]] = {}
        """By row: what happens when it fires next."""
        self.actions |= {
            "outside_move": self._move_guest,
            "unknown_holder": self._hide_holder,
            "removed_move": self._remove_during_move,
        }

    def clear_hooks(self) -> None:
        """Drop the hooks. A removed service is added at once, because it would lose its record after the refusal."""
        if add_again := self.row_hooks.get(REFUSAL_ROW):
            add_again()
        self.row_hooks.clear()

    def _run_guest_on(self, target: Node) -> str:
        """Move a guest to the node and start it, as far as Proxmox VE and the assumption *Outside moves* allow.

        Returns the guest, or "". The first call adds a guest to a cluster that has none.
        """
        services = self.services
        if not (guests := [sid for sid in self.resources if sid.startswith("guest:")]):
            self.configure(GUEST_SID, Resource(self.rng.choice(self.node_names)))
            return ""
        sid = self.rng.choice(guests)
        record = self.records.get(sid)
        source = self.nodes.get(services.owners.get(sid, ""))
        if not (record and source and source.powered and target.powered and source.can_reach(target)):
            return ""
        is_excluded = target.name in {record["node"], *record.get("released_by", ())}
        has_remains = source.has_remains(sid) or any(
            sid in node.pending_writes | services.cached_writes[node.name] for node in self.nodes.values()
        )
        if is_excluded or has_remains or not services.move(source.name, sid):
            return ""
        services.owners[sid] = target.name
        target.running.add(sid)
        self.sim.checker.on_service_running(target, sid)
        return sid

    def _move_guest(self) -> str:
        node = self._draw_node()
        duration_s = self.rng.uniform(0, MAX_CUT_S)
        if not (sid := self._run_guest_on(node)):
            return ""
        text = f"{sid} is moved to {node.name} without hacore, and runs there"
        if self._flip_coin():
            return text
        duration = self._set_fault("cut_off", duration_s, node)
        return f"{text}; {node.name} is cut off {duration}"

    def _hide_holder(self) -> str:
        """Let the guest's node fail before it reports the move, and cut the holder off when the guest is recovered."""
        node = self._draw_node()
        duration_s = self.rng.uniform(0, MAX_CUT_S)
        if not (sid := self._run_guest_on(node)):
            return ""
        self.row_hooks["service.fence.fenced"] = lambda _: self._set_fault("cut_off", duration_s, node)
        failure = self._switch_off(self.records[sid]["node"], self.rng.uniform(10, 20))
        return f"{sid} is moved to {node.name} without hacore; {failure}; {node.name} is cut off at the next recovery"

    def _remove_during_move(self) -> str:
        """Kill the LRM when a live move has just succeeded, and remove the service until the next LRM has refused."""

        def remove(worker: SimProcess) -> None:
            sid = worker.machine.job.sid
            if (resource := self.resources.get(sid)) is None:
                return

            def add_again(*_: SimProcess) -> None:
                if sid not in self.resources:
                    self.configure(sid, resource)

            self.sim.schedule(0.0, self.sim.kill, worker.root)
            self.configure(sid, None)
            self.row_hooks[REFUSAL_ROW] = add_again
            self.sim.schedule(MAX_REMOVAL_S, add_again)

        self.row_hooks["worker.moving.done"] = remove
        return f"{self._move_service('migrate')}; the next live move ends with a killed LRM, a removal and a new add"
