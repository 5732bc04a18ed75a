"""A CRM's requests to the fence devices, and their outcomes."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from msgspec import Struct

from hacore.core.documents.document_codec import dump
from hacore.core.documents.manager_status import PowerRecord, Status
from hacore.core.documents.power_cuts import PowerCut, find_cut_level, power_cut_key, power_cut_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.evidence.reset import find_power_off_limit_s
from hacore.core.protocol.power_requests import CollectPowerOnOutcomes, PowerOn
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent, WallClock
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import agent_lock_key
from hacore.interlock.master_interlock import MasterInterlock

CUT_REPORT_S = 600.0
"""For how long a CRM tries to record a power cut. Later, an operator may have switched the machine on and off again."""


class UnrecordedCut(Struct, frozen=True):
    """A power cut that a CRM must still record, and until when it tries that."""

    cut: PowerCut
    until_s: float


class PowerOffs:
    """The power-offs that a CRM has requested.

    An outcome is valid while the node's lock is as it was before the request, and no other CRM has been master.
    """

    def __init__(self, interlock: MasterInterlock, retry_pause_s: float) -> None:
        self._interlock = interlock
        self._retry_pause_s = retry_pause_s
        self.revisions: dict[str, int] = {}
        """The nodes whose power-off was requested, and the revision of each node's lock before that."""
        self.verified: set[str] = set()
        """Those of them that are verified to be off."""
        self._retries_s: dict[str, float] = {}
        """By node: when a power-off that has failed may be requested again."""
        self._pending = 0
        """How many power-offs are still without an outcome, including those that no longer matter."""
        self._commanded: dict[str, int] = {}
        """By node: the revision of its lock at the last power-off that an operator has asked for."""
        self._cuts: dict[str, UnrecordedCut] = {}
        """By node. In a pair, the store takes the record only after the takeover that follows the power-off."""

    def request(self, node: str, until_s: float, levels: JSON, *, is_commanded: bool) -> RequestGenerator[None]:
        self._pending += 1
        if is_commanded:
            self._commanded[node] = self.revisions[node]
        yield EmitEvent("power_off_asked", {"node": node})
        yield from self._interlock.power_off(node, until_s, levels)

    def collect_outcomes(self, own_node: str, now_s: float) -> RequestGenerator[None]:
        if not self._pending:
            return
        outcomes = yield from self._interlock.collect_power_outcomes()
        for outcome in outcomes:
            self._pending -= 1
            if outcome.level:  # even if it comes too late to be evidence
                is_commanded = self._commanded.get(outcome.target) == outcome.revision
                cut = PowerCut(own_node, round((yield from ask(WallClock())), 1), outcome.level, is_commanded)
                self._cuts[outcome.target] = UnrecordedCut(cut, now_s + CUT_REPORT_S)
                yield EmitEvent("power_cut", {"node": outcome.target, "level": outcome.level})
            if outcome.off and self.revisions.get(outcome.target) == outcome.revision:
                self.verified.add(outcome.target)
                yield EmitEvent("powered_off", {"node": outcome.target, "was_off": not outcome.level})
            else:
                self._retries_s[outcome.target] = now_s + self._retry_pause_s
                reason = outcome.reason or "the answer came too late"
                yield EmitEvent("power_off_failed", {"node": outcome.target, "reason": reason})

    def report_cuts(self, snapshot: Snapshot, now_s: float) -> dict[str, JSON]:
        """Return the records of the power cuts that the snapshot lacks."""
        self._cuts = {
            node: unrecorded
            for node, unrecorded in self._cuts.items()
            if now_s < unrecorded.until_s and power_cut_of(snapshot, node) != unrecorded.cut
        }
        return {power_cut_key(node): dump(unrecorded.cut) for node, unrecorded in self._cuts.items()}

    def record_confirmation(self, node: str, revision: int) -> None:
        """Treat a node as powered off, because an operator has confirmed that at this revision of its lock."""
        self.forget([node])
        self.revisions[node] = revision
        self.verified.add(node)

    def forget_outdated(self, snapshot: Snapshot, now_s: float) -> None:
        """Forget the nodes whose lock has changed since the request, and those that are due for another attempt."""
        self.forget(
            node
            for node, revision in self.revisions.items()
            if snapshot[agent_lock_key(node)].revision != revision or now_s >= self._retries_s.get(node, inf)
        )

    def forget(self, nodes: Iterable[str]) -> None:
        for node in tuple(nodes):
            self.revisions.pop(node, None)
            self._retries_s.pop(node, None)
            self.verified.discard(node)


class PowerOns:
    """The power-ons that a CRM has decided. Only this process requests them, so each is requested at most once."""

    def __init__(self) -> None:
        self.decided: dict[str, PowerRecord] = {}
        """By node: its record in a decision that may have been written."""
        self._pending = 0
        """How many requests are still without an outcome."""

    def find_due(self, snapshot: Snapshot, status: Status) -> str:
        """Return a node whose power-on the store has recorded, and that still has its devices; "" if there is none."""
        recorded = (node for node, record in self.decided.items() if status.power.get(node) == record)
        return next((node for node in recorded if find_cut_level(snapshot, node)), "")

    def request(self, node: str, snapshot: Snapshot, now_s: float) -> RequestGenerator[None]:
        del self.decided[node]
        self._pending += 1
        levels = dump(settings_of(snapshot).fencing[node])
        yield EmitEvent("power_on_asked", {"node": node})
        yield PowerOn(node, now_s + find_power_off_limit_s(levels), levels, find_cut_level(snapshot, node))

    def collect_outcomes(self) -> RequestGenerator[None]:
        if not self._pending:
            return
        outcomes = yield from ask(CollectPowerOnOutcomes())
        for outcome in outcomes:
            self._pending -= 1
            if outcome.reason:
                yield EmitEvent("power_on_failed", {"node": outcome.target, "reason": outcome.reason})
            else:
                yield EmitEvent("powered_on", {"node": outcome.target})
