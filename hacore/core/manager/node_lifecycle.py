"""When a node may start or restart: its update, a change of its timing, and the registration of its machine.

The checks before, during and after a package update are here; :mod:`hacore.admin.api.update` performs the update.

A node changes its timing by restarting its daemons, as for an update, so its watchdog is closed at that moment. Each
lock names its owner's lifetime, and no CRM takes it sooner. So every mix of timings is *safe*, as the proof shows.

But a node with short timeouts would consider a node with long rounds lost. Such timings are joined by a *bridge*, which
has the shorter rounds and the longer timeouts. Nodes restart one at a time, and each records the timing that it uses.

Locks, heartbeats and freezes name a node, so only one machine may use that name.

    machine/NODE    the registered machine. Each transaction of the node's daemons is conditional on this document
    refused/NODE    the last machines that were refused, written by themselves

A registration neither expires nor is released, because frozen services run without any sign of life. It passes to
another machine only on evidence that the registered one has ended: the same hardware has booted again, or an operator
has confirmed it. Both can be wrong, so the node's heartbeat must also have stopped.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from types import SimpleNamespace

from msgspec import Struct
from msgspec.structs import asdict, replace

from hacore.core.documents.document_codec import dump, read_if_valid
from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.lrm_status import agent_lock_of, lrm_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import update_of
from hacore.core.documents.resources import resources_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.stored_format import has_present_format
from hacore.core.errors import RefusedError
from hacore.core.protocol import previous_release
from hacore.core.protocol.durations import (
    REQUIREMENTS,
    Timing,
    TimingError,
    min_offline_s,
    min_pause_watchdog_s,
    min_watchdog_s,
)
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Snapshot, Transact
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key

_STATES_AWAITING_NODE = frozenset({"request_start", "recovery"})
STABLE_STATES = _STATES_AWAITING_NODE | {"started", "stopped"}
"""States that a service may keep for ever."""
HEALTHY_NODE_STATES = frozenset({"online", "maintenance"})
"""States of a node whose heartbeat the master sees."""


def refusal_reason(snapshot: Snapshot, node: str) -> str:
    """Why ``node`` cannot be updated now, and what to do about it; "" if it can."""
    return next(_refusal_reasons(snapshot, node), "")


def _refusal_reasons(snapshot: Snapshot, node: str) -> Iterator[str]:
    status = status_of(snapshot)
    node_names = node_names_of(snapshot)
    if node not in node_names:
        yield f"{node} is not a node of this cluster: {', '.join(node_names)}"
    if other := update_of(snapshot).node:
        yield (
            f"{other} is being updated, and only one node may be updated at a time; "
            f"if that update was interrupted, check {other}, then run `hacore node update {other} --clear`"
        )
    if status.disarm:
        yield "the cluster is paused; run `hacore cluster resume`"
    if not Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner and (status.services or resources_of(snapshot)):
        yield "no node manages the cluster at present; see `hacore status`"
    if status.nodes.get(node) not in HEALTHY_NODE_STATES and status.services:
        yield f"{node} is not online; see `hacore why {node}`"
    for sid, record in sorted(status.services.items()):
        if node in {record.node, record.target}:
            if record.state == "error":
                yield f"{sid} is FAILED; see `hacore why {sid}`, then run `hacore stop {sid}`"
            if record.state not in STABLE_STATES:
                yield f"{sid} is between two states; wait until `hacore status` shows it as running or stopped"


def has_released_lock(snapshot: Snapshot, node: str) -> bool:
    """Whether an LRM that exited had released its node: it closes the watchdog first, and frees the lock last."""
    return agent_lock_of(snapshot, node).owner != node


def may_run_services(snapshot: Snapshot, node: str) -> bool:
    """Whether the node holds its lock, or has a frozen service whose stop it has not reported."""
    lrm = lrm_of(snapshot, node)
    return not has_released_lock(snapshot, node) or any(
        (record.node, record.state) == (node, "freeze") and lrm.get_answer(record.request_id).result != "success"
        for record in status_of(snapshot).services.values()
    )


def first_difference(before: Snapshot, snapshot: Snapshot, node: str) -> str:
    """The first difference from the state before the update; "" if there is none."""
    return next(_differences(before, snapshot, node), "")


def _differences(before: Snapshot, snapshot: Snapshot, node: str) -> Iterator[str]:
    status = status_of(snapshot)
    old = status_of(before).services
    new = status.services
    lrm = lrm_of(snapshot, node)
    old_resources = resources_of(before)
    resources = resources_of(snapshot)
    changed = {sid for sid in old_resources if sid in resources and resources[sid].state != old_resources[sid].state}
    for sid, old_record in sorted(old.items()):
        if old_record.node != node or old_record.state in _STATES_AWAITING_NODE:
            continue
        if sid in changed and (sid not in new or new[sid].state in STABLE_STATES):
            continue  # an operator has requested another state meanwhile
        if sid not in new:
            yield f"{sid} is no longer managed"
        elif new[sid].node != node:
            yield f"{sid} is on {new[sid].node}"
        elif new[sid].state == "freeze" and old_record.state != "freeze":
            yield f"{sid} is still left alone for the update"
        elif new[sid].state != old_record.state:
            yield f"{sid} has another status than before"
        # One that was starting may have become healthy, and a backup may have stopped one that was running.
        elif old_record.running and not new[sid].running and not lrm.get_report(sid).busy:
            yield f"{sid} is not running"
    if lrm.mode == "restart":
        yield "hacore has not yet reported that it is back"
    has_services = node in status.find_nodes_with("started")
    if has_services and (lrm.mode not in {"active", "maintenance"} or has_released_lock(snapshot, node)):
        yield "hacore does not monitor its services yet"
    if new and status.nodes.get(node) not in HEALTHY_NODE_STATES:
        yield "it is not online"


def explain_upgrade_wait(snapshot: Snapshot, node: str) -> str:
    """Return which service of the node is still left alone because of a package upgrade; "" if none is."""
    reports = lrm_of(snapshot, node).services
    waiting = (sid for sid, report in reports.items() if report.busy and report.busy.is_upgrade)
    return next((f"{sid} waits for the end of its package upgrade" for sid in waiting), "")


def timing_key(node: str) -> str:
    """The key under which a node records the timing of its daemons."""
    return f"timing/{node}"


def _with_slowest_rounds(own: Timing, timings: Collection[Timing]) -> SimpleNamespace:
    """Return the values of ``own`` with the slowest rounds of these timings. They need not form a valid timing."""
    slowest = {name: max(getattr(timing, name) for timing in timings) for name in ("round_s", "heartbeat_s")}
    return SimpleNamespace(**asdict(own) | slowest)


def can_coexist(one: Timing, other: Timing) -> bool:
    """Whether each of two timings meets all requirements with the rounds of the other."""
    return all(
        holds(_with_slowest_rounds(own, [peer]))
        for own, peer in ((one, other), (other, one))
        for holds in REQUIREMENTS.values()
    )


def make_bridge(target: Timing, others: Collection[Timing]) -> Timing:
    """Return a timing that can coexist with ``target`` and all ``others``.

    It has the target's ``call_timeout_s``, because the old one may be too short to reach the store at all.
    """
    timings = (target, *others)
    slowest = _with_slowest_rounds(target, timings)
    offline_s = max(min_offline_s(slowest), *(timing.offline_s for timing in timings))
    return replace(
        target,
        round_s=min(timing.round_s for timing in timings),
        heartbeat_s=min(timing.heartbeat_s for timing in timings),
        watchdog_s=max(
            min_watchdog_s(slowest), min_pause_watchdog_s(slowest), *(timing.watchdog_s for timing in timings)
        ),
        offline_s=offline_s,
        offline_delay_s=max(offline_s + target.outage_s, *(timing.offline_delay_s for timing in timings)),
        lock_ttl_s=0.0,
    )


class TimingChange:
    """How far the nodes are from the configured timing. Raises TimingError if that timing is invalid."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._status = status_of(snapshot)
        self.target = Timing.from_settings(settings_of(snapshot).timing)
        self.in_use = _read_records(snapshot)
        self._frozen = self._status.find_nodes_with("freeze")
        online = {node for node, state in self._status.nodes.items() if state in HEALTHY_NODE_STATES}
        # Without services, no master updates the states of nodes, and no order is needed.
        self._active = sorted(self._frozen) + sorted(online - self._frozen) if self._status.services else []
        """The nodes that count, in their order. One that has not resumed its services comes first."""

    def next_timing(self, node: str) -> Timing:
        """Return the timing with which the node's daemons must start now."""
        others = {self.in_use[other] for other in self._active if other != node and other in self.in_use}
        needs_bridge = not all(can_coexist(self.target, other) for other in others)
        return make_bridge(self.target, others) if needs_bridge else self.target

    @property
    def pending(self) -> list[str]:
        """The nodes that count, and use another timing than the configured one."""
        return [node for node in self._active if self.in_use.get(node, self.target) != self.target]

    @property
    def unrecorded(self) -> list[str]:
        """The nodes that count, and whose record of their timing is missing or invalid."""
        return [node for node in self._active if node not in self.in_use]

    def is_restart_due(self, node: str) -> bool:
        """Whether the node must restart its daemons now."""
        if node not in self._active:
            return self._can_advance(node) and update_of(self._snapshot).node != node
        return node == self._find_next_node() and not self.find_obstacle()

    def find_obstacle(self) -> str:
        """Return why the next node cannot restart now; "" if it can, or if the change is complete."""
        if not (node := self._find_next_node()):
            return ""
        if others := self.unrecorded:
            return f"{others[0]} has not recorded its timing; update or reload hacore there: hacore node update --help"
        if self._frozen and self._status.disarm is None and not update_of(self._snapshot).node:
            return "" if node in self._frozen else f"{min(self._frozen)} has not resumed its services yet"
        if self._status.shutdown:  # a restart would freeze the services that must stop
            return "the cluster is shut down"
        return refusal_reason(self._snapshot, node)

    def describe(self) -> str:
        """Return the progress in one sentence; "" if the change is complete."""
        node = self._find_next_node()
        is_online = self._status.nodes.get(node) in HEALTHY_NODE_STATES
        activity = "restarts its daemons" if is_online else "is not online, and its services wait for it"
        step = self.find_obstacle() or f"{node} {activity}"
        return f"the new timing is not yet in use on {', '.join(sorted(self.pending))}: {step}" if self.pending else ""

    def _find_next_node(self) -> str:
        return next(filter(self._can_advance, self._active), "")

    def _can_advance(self, node: str) -> bool:
        """Whether a restart gives the node the target, or removes it as an obstacle: so it restarts at most twice."""
        own = self.in_use.get(node, self.target)
        return own != self.target and (
            self.next_timing(node) == self.target
            or not can_coexist(own, self.target)
            or own.hardware_s != self.target.hardware_s  # its watchdog may not support the one in use
        )


def _read_records(snapshot: Snapshot) -> Mapping[str, Timing]:
    records = {}
    for node in node_names_of(snapshot):
        if isinstance(value := snapshot[timing_key(node)].value, dict):
            with suppress(TimingError):
                records[node] = Timing.from_settings(value)
    return records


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
        change = TimingChange(snapshot)
        lock = agent_lock_of(snapshot, self.node)
        timing = change.in_use.get(self.node, change.target)
        may_run = may_run_services(snapshot, self.node)
        silent_s = min(self._tracker.unchanged_s(key(self.node), now_s) for key in (machine_key, heartbeat_key))
        return silent_s >= (max(lock.lifetime_s, timing.lock_ttl_s) if may_run else timing.offline_s)
