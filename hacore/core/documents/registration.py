"""The registration of a machine as a node.

Locks, heartbeats and freezes name a node, so only one machine may use that name.

    machine/NODE    the registered machine. Each transaction of the node's daemons is conditional on this document
    refused/NODE    the last machines that were refused, written by themselves

A registration neither expires nor is released, because frozen services run without any sign of life. It passes to
another machine only on evidence that the registered one has ended: the same hardware has booted again, or an operator
has confirmed it. Both can be wrong, so the node's heartbeat must also have stopped.
"""

from __future__ import annotations

from msgspec import Struct

from hacore.core.documents.document_codec import dump, read_if_valid
from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.lrm_status import agent_lock_of, may_run_services
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.stored_format import has_present_format
from hacore.core.documents.timing_records import read_timing_records
from hacore.core.errors import RefusedError
from hacore.core.protocol import previous_release
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Snapshot, Transact
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import agent_lock_key

MAX_LATE_HEARTBEATS = 2
"""The last heartbeats of CRM and LRM may take effect after their machine has ended."""
MAX_REFUSALS = 8
REFUSAL_SHOWN_S = 300.0
"""How long after its last attempt a refused machine is reported."""


class MachineRefusedError(RefusedError):
    """The node belongs to another machine."""


class MachineBoot(Struct, frozen=True):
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

    def has_hardware_of(self, other: MachineBoot) -> bool:
        """Whether both are boots of one machine, so that the earlier one has ended.

        Some mainboards share one UUID, so the network cards count, too. A card may have failed, or been added.
        """
        fewer, more = sorted((set(self.mac_addresses), set(other.mac_addresses)), key=len)
        is_equal = (self.firmware_id, self.directory) == (other.firmware_id, other.directory) and fewer <= more
        return is_equal and bool(self.firmware_id or fewer)

    def __str__(self) -> str:
        identity = ", ".join(self.mac_addresses) or self.directory
        return f"{self.hostname} ({identity})"


class RefusedMachine(Struct, frozen=True):
    """The last attempt of a machine to run as a node."""

    machine: MachineBoot
    at_s: float
    """The machine's time of day. It is only displayed."""
    has_seen_node: bool
    """Whether the node ran elsewhere during this boot of the machine, which therefore is no reboot of the node."""


def refused_key(node: str) -> str:
    return f"refused/{node}"


def machine_of(snapshot: Snapshot, node: str) -> MachineBoot | None:
    """Return the registered machine; None if the document is absent or invalid."""
    return read_if_valid(snapshot, machine_key(node), MachineBoot)


def refusals_of(snapshot: Snapshot, node: str) -> list[RefusedMachine]:
    return read_if_valid(snapshot, refused_key(node), list[RefusedMachine]) or []


def find_refused_machines(snapshot: Snapshot, node: str, time_of_day_s: float) -> list[str]:
    """Describe the machines that have recently tried to run as the node."""
    refusals = refusals_of(snapshot, node)
    return sorted({str(refusal.machine) for refusal in refusals if time_of_day_s - refusal.at_s < REFUSAL_SHOWN_S})


def advise_refused_machine(node: str) -> str:
    return (
        "if the refused machine is a clone, run `systemctl disable --now hacore` on it; if it has new hardware, "
        f"make sure that the old machine is off, and run `hacore node add {node} --replace` on the refused one"
    )


class Registration:
    """The attempt of a machine to register as a node, before any of its daemons starts.

    ``is_confirmed``: an operator has confirmed that the registered machine is off. ``is_reload``: this machine has just
    run the node's daemons, so it need not wait if the registration is lost.
    """

    def __init__(self, node: str, machine: MachineBoot, *, is_confirmed: bool = False, is_reload: bool = False) -> None:
        self.node = node
        self.machine = machine
        self._is_confirmed = is_confirmed
        self._is_reload = is_reload
        self._tracker = ChangeTracker()
        self._heartbeats: set[int] = set()

    def decide(self, snapshot: Snapshot, now_s: float) -> Transact | None:
        """Return the transaction that registers the machine; None if it must wait. Raises MachineRefusedError.

        The transaction is empty if nothing is missing. ``now_s`` must have been read after the snapshot arrived.
        """
        key = machine_key(self.node)
        heartbeat = heartbeat_key(self.node)
        lock = agent_lock_key(self.node)
        if self._is_registered(snapshot):
            return Transact()
        self._tracker.observe(snapshot, (key, heartbeat), now_s)
        self._heartbeats.add(snapshot[heartbeat].revision)
        if reason := self.explain_refusal(snapshot):
            raise MachineRefusedError(f"{reason}; {advise_refused_machine(self.node)}")
        is_first = machine_of(snapshot, self.node) is None and (self._is_reload or not snapshot[heartbeat].revision)
        if not (is_first or self._is_silent(snapshot, now_s)):
            return None
        refusals = dump(self._other_refusals(snapshot)) or None
        writes = {key: dump(self.machine), refused_key(self.node): refusals}
        if not has_present_format(snapshot):
            writes |= previous_release.mark_registration(self.node, self.machine.instance)
        return Transact({name: snapshot[name].revision for name in (key, heartbeat, lock)}, writes)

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
        key = refused_key(self.node)
        own = RefusedMachine(self.machine, time_of_day_s, self._has_seen_node(snapshot))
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
        configured = Timing.from_settings(settings_of(snapshot).timing)
        lock = agent_lock_of(snapshot, self.node)
        timing = read_timing_records(snapshot).get(self.node, configured)
        may_run = may_run_services(snapshot, self.node)
        silent_s = min(self._tracker.unchanged_s(key(self.node), now_s) for key in (machine_key, heartbeat_key))
        return silent_s >= (max(lock.lifetime_s, timing.lock_ttl_s) if may_run else timing.offline_s)
