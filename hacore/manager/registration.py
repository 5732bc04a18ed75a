"""Which machine is a node. Locks, heartbeats and freezes name a node, so only one machine may use that name.

    machine/NODE    the registered machine. Each transaction of the node's daemons is conditional on this document
    refused/NODE    the last machines that were refused, written by themselves

A registration neither expires nor is released, because frozen services run without any sign of life. It passes to
another machine only on evidence that the registered one has ended: the same hardware has booted again, or an operator
has confirmed it. Both can be wrong, so the node's heartbeat must also have stopped.
"""

from __future__ import annotations

import msgspec

from hacore.documents.schema import dump, lrm_of, status_of
from hacore.errors import RefusedError
from hacore.manager.timing_change import TimingChange
from hacore.protocol.locks import ChangeTracker, Lock, agent_lock_key, heartbeat_key
from hacore.protocol.requests import Snapshot, Transact

MAX_LATE_HEARTBEATS = 2
"""The last heartbeats of CRM and LRM may take effect after their machine has ended."""
MAX_REFUSALS = 8
REFUSAL_SHOWN_S = 300.0
"""How long after its last attempt a refused machine is reported."""


class MachineRefusedError(RefusedError):
    """The node belongs to another machine."""


class Machine(msgspec.Struct, frozen=True):
    """One boot of a machine."""

    instance: str
    """Stays the same when hacore restarts, and differs between any two machines that run at the same time."""
    hostname: str
    """Only displayed: a clone has the same."""
    firmware_id: str
    """A digest of the firmware's UUID or serial number; empty if there is none."""
    mac_addresses: list[str]
    directory: str
    """Distinguishes nodes that share their hardware."""

    def has_hardware_of(self, other: Machine) -> bool:
        """Whether both are boots of one machine, so that the earlier one has ended.

        Some mainboards share one UUID, so the network cards count, too. A card may have failed, or been added.
        """
        fewer, more = sorted((set(self.mac_addresses), set(other.mac_addresses)), key=len)
        is_equal = (self.firmware_id, self.directory) == (other.firmware_id, other.directory) and fewer <= more
        return is_equal and bool(self.firmware_id or fewer)

    def __str__(self) -> str:
        return f"{self.hostname} ({', '.join(self.mac_addresses) or self.directory})"


class RefusedMachine(msgspec.Struct, frozen=True):
    """The last attempt of a machine to run as a node."""

    machine: Machine
    at_s: float
    """The machine's time of day. It is only displayed."""
    has_seen_node: bool
    """Whether the node ran elsewhere during this boot of the machine, which therefore is no reboot of the node."""


def machine_key(node: str) -> str:
    return f"machine/{node}"


def refused_key(node: str) -> str:
    return f"refused/{node}"


def machine_of(snapshot: Snapshot, node: str) -> Machine | None:
    """Return the registered machine; None if the document is absent or invalid."""
    try:
        return msgspec.convert(snapshot[machine_key(node)].value, Machine)
    except msgspec.ValidationError:
        return None


def refusals_of(snapshot: Snapshot, node: str) -> list[RefusedMachine]:
    try:
        return msgspec.convert(snapshot[refused_key(node)].value, list[RefusedMachine])
    except msgspec.ValidationError:
        return []


def find_refused_machines(snapshot: Snapshot, node: str, time_of_day_s: float) -> list[str]:
    """Describe the machines that have recently tried to run as the node."""
    refusals = refusals_of(snapshot, node)
    return sorted({str(refusal.machine) for refusal in refusals if time_of_day_s - refusal.at_s < REFUSAL_SHOWN_S})


def advise_refused_machine(node: str) -> str:
    return (
        "on a clone, run `systemctl disable --now hacore`; on new hardware, switch the old machine off and run "
        f"`hacore member replace {node}`"
    )


class Registration:
    """The attempt of a machine to register as a node, before any of its daemons starts.

    ``is_confirmed``: an operator has confirmed that the registered machine is off. ``is_reload``: this machine has just
    run the node's daemons, possibly of a version that does not register.
    """

    def __init__(self, node: str, machine: Machine, *, is_confirmed: bool = False, is_reload: bool = False) -> None:
        self.node, self.machine, self._is_confirmed, self._is_reload = node, machine, is_confirmed, is_reload
        self._tracker = ChangeTracker()
        self._heartbeats: set[int] = set()

    def decide(self, snapshot: Snapshot, now_s: float) -> Transact | None:
        """Return the transaction that registers the machine; None if it must wait. Raises MachineRefusedError.

        The transaction is empty if the machine is registered. ``now_s`` must have been read after the snapshot arrived.
        """
        key, heartbeat, lock = machine_key(self.node), heartbeat_key(self.node), agent_lock_key(self.node)
        if self._is_registered(snapshot):
            return Transact()
        self._tracker.observe(snapshot, (key, heartbeat), now_s)
        self._heartbeats.add(snapshot[heartbeat].revision)
        if reason := self.explain_refusal(snapshot):
            raise MachineRefusedError(f"{reason}; {advise_refused_machine(self.node)}")
        is_first = machine_of(snapshot, self.node) is None and (self._is_reload or not snapshot[heartbeat].revision)
        if not (is_first or self._is_silent(snapshot, now_s)):
            return None
        return Transact(
            {name: snapshot[name].revision for name in (key, heartbeat, lock)},
            {key: dump(self.machine), refused_key(self.node): dump(self._other_refusals(snapshot)) or None},
        )

    def record_outage(self) -> None:
        """Restart the wait: while the store was unavailable, a running node could not write either."""
        self._tracker = ChangeTracker()

    def explain_refusal(self, snapshot: Snapshot) -> str:
        """Return why the machine must not register, however long it waits; "" if there is no such reason."""
        if self._is_registered(snapshot):
            return ""
        registered = machine_of(snapshot, self.node)
        if registered and not (self._is_confirmed or self.machine.has_hardware_of(registered)):
            return f"another machine is running as {self.node}, or may be: {registered}"
        return f"another machine is running as {self.node}" if self._has_seen_node(snapshot) else ""

    def report_refusal(self, snapshot: Snapshot, time_of_day_s: float) -> Transact:
        """Return the transaction that records the refusal, for operators and for the machine's next attempt."""
        key, own = refused_key(self.node), RefusedMachine(self.machine, time_of_day_s, self._has_seen_node(snapshot))
        refusals = [*self._other_refusals(snapshot), own][-MAX_REFUSALS:]
        return Transact({key: snapshot[key].revision}, {key: dump(refusals)})

    def _is_registered(self, snapshot: Snapshot) -> bool:
        registered = machine_of(snapshot, self.node)
        return registered is not None and registered.instance == self.machine.instance

    def _other_refusals(self, snapshot: Snapshot) -> list[RefusedMachine]:
        refusals = refusals_of(snapshot, self.node)
        return [refusal for refusal in refusals if refusal.machine.instance != self.machine.instance]

    def _has_seen_node(self, snapshot: Snapshot) -> bool:
        earlier = [] if self._is_confirmed else refusals_of(snapshot, self.node)
        return len(self._heartbeats) > 1 + MAX_LATE_HEARTBEATS or any(
            refusal.has_seen_node for refusal in earlier if refusal.machine.instance == self.machine.instance
        )

    def _is_silent(self, snapshot: Snapshot, now_s: float) -> bool:
        """Whether the node counts as offline. If services may run there, that takes the lifetime of its lock."""
        change, lock = TimingChange(snapshot), Lock.from_document(snapshot[agent_lock_key(self.node)])
        timing, results = change.in_use.get(self.node, change.target), lrm_of(snapshot, self.node).results
        may_run = lock.owner == self.node or any(
            (record.node, record.state) == (self.node, "freeze") and results.get(record.request_id) != "success"
            for record in status_of(snapshot).services.values()
        )
        silent_s = min(self._tracker.unchanged_s(key(self.node), now_s) for key in (machine_key, heartbeat_key))
        return silent_s >= (max(lock.lifetime_s, timing.lock_ttl_s) if may_run else timing.offline_s)
