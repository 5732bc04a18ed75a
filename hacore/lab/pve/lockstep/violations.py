"""Safety properties (:mod:`hacore.protocol.properties`) that a run of the lockstep simulator violates.

They are checked after each step and reported at the end. Proxmox VE HA is known to violate some
(docs/differences-from-proxmox.md), so a violation does not end the run.
"""

from __future__ import annotations

from collections.abc import Callable

from hacore.documents.schema import STATUS
from hacore.lab.sim.state.services import Services
from hacore.lab.sim.state.store import MemoryStore
from hacore.protocol import properties
from hacore.protocol.properties import UNTOUCHED_STATES, PropertyDeclaration
from hacore.protocol.requests import Job


class ViolationLog:
    """The first violation of each property, by the property's name."""

    def __init__(self, services: Services, store: MemoryStore, read_clock: Callable[[], int]) -> None:
        self.services, self.store, self.read_clock = services, store, read_clock
        self.violations: dict[str, str] = {}

    def check_single_owner(self) -> None:
        """Called after each step."""
        everywhere = [sid for running in self.services.running.values() for sid in running]
        if len(set(everywhere)) < len(everywhere):
            sid = min(sid for sid in everywhere if everywhere.count(sid) > 1)
            self._add(properties.SINGLE_OWNER, f"{sid} runs on {' and '.join(self._find_nodes(sid))}")

    def on_service_action(self, job: Job, action: str) -> None:
        """A worker starts, stops or moves a service."""
        state = self._record_state(job.sid)
        if state in UNTOUCHED_STATES and not job.request_id.startswith("shutdown "):
            self._add(UNTOUCHED_STATES[state], f"{job.sid}: {action}, while its state is {state}")

    def on_recovery(self, sid: str, node: str) -> None:
        """The master recovers a service from a node that it considers fenced."""
        if sid in self.services.running.get(node, ()):
            self._add(properties.FENCE_BEFORE_RECOVER, f"{sid} is recovered, but still runs on {node}")

    def _record_state(self, sid: str) -> str:
        record = (self.store[STATUS].value or {}).get("services", {}).get(sid)
        return record["state"] if record else ""

    def _find_nodes(self, sid: str) -> list[str]:
        return [node for node, running in self.services.running.items() if sid in running]

    def _add(self, broken: PropertyDeclaration, text: str) -> None:
        self.violations.setdefault(broken.name, f"{text} (at {self.read_clock()} s)")
