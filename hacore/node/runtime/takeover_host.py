"""Runs the takeover table on a real machine: all the time in a pair, and once for ``hacore recover``."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import NoReturn

import msgspec

from hacore.core.daemons.takeover import (
    ObservePair,
    PairObservation,
    PairSettings,
    QueryPeerPower,
    Takeover,
    TakeoverStep,
    confirm_others_off,
    distrust_replicas,
)
from hacore.core.documents.schema import MEMBERS, SETTINGS, STATUS, dump
from hacore.core.documents.validation import leave_out_invalid
from hacore.core.errors import HacoreError, RefusedError, StoreError
from hacore.core.protocol.locks import heartbeat_key
from hacore.core.protocol.requests import Clock, Committed, Handlers, RowFired, Snapshot, run_requests
from hacore.core.protocol.table import Action
from hacore.core.protocol.tables import takeover_table as protocol
from hacore.linux.clock import now_s
from hacore.linux.file_access import replace_private
from hacore.linux.peer_socket import has_carrier
from hacore.linux.systemd_status import SystemdNotifier
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import load_config, state_path
from hacore.node.fence_agents import FenceDevice, PowerError, power_off, query_status
from hacore.node.history.history_store import record_command
from hacore.node.runtime import etcd_member
from hacore.node.runtime.crm_host import MONITOR_INTERVAL_S, MONITOR_TIMEOUT_S, DeviceMonitor
from hacore.node.runtime.lease_messages import PeerDirectory, ping_peers

ROUND_S = 1.0
CALL_TIMEOUT_S = 1.0
POWER_OFF_TIMEOUT_S = 60.0
RETURN_INTERVAL_S = 10.0
BY_HAND = "if the other machine is off, run `hacore recover`"
MESSAGES = {
    "takeover.watching.current": "the store works",
    "takeover.watching.rejoin": "the other machine has continued alone; rejoining its store",
    "takeover.watching.maybe_old": f"waiting for the other machine, which may have newer data; {BY_HAND}",
    "takeover.watching.wait": "no quorum; a takeover needs a silent peer, a running etcd here, and an armed cluster",
    "takeover.suspecting.wait": f"the other machine is silent, but may return, or its devices fail; {BY_HAND}",
    "takeover.held.continue": "switching the other machine off",
    "takeover.watching.force": "making this machine's etcd member the only one",
    "takeover.watching.release": "starting etcd",
}
"""What operators see, by row."""


def run_takeover(directory: Path) -> NoReturn:
    """Watch the other machine of a pair for ever. Raises RefusedError in any other cluster."""
    if not load_config(directory).is_pair:
        raise RefusedError("this machine belongs to no pair; see docs/howto/two-machines.md")
    systemd = SystemdNotifier()

    def report(text: str) -> None:
        print(text, file=sys.stderr, flush=True)
        systemd.notify(text)

    host = TakeoverHost(directory, report)
    systemd.notify("examining the store")
    while True:
        began_s = now_s()
        with etcd_member.lock_member():
            host.run_round()
        time.sleep(max(ROUND_S / 10, began_s + ROUND_S - now_s()))


def refuse_second_store(directory: Path) -> None:
    """Raise RefusedError if each machine of a pair has a store of its own, as after a wrong `hacore recover`."""
    if all(map(etcd_member.is_only_voter, (etcd_member.read_own_address(), _find_peer_address(directory)))):
        raise RefusedError(
            "both machines have continued alone; to give up this machine's store, run "
            "`systemctl stop etcd` and `hacore join --replace`"
        )


def _find_peer_address(directory: Path) -> str:
    hosts = map(etcd_member.find_host, etcd_member.load_backend(directory).endpoints)
    return next(host for host in hosts if host != etcd_member.read_own_address())


def read_note() -> PairSettings | None:
    """Return what was noted with this machine's member being current; None if the member is not current."""
    try:
        return msgspec.json.decode(etcd_member.CURRENT_FILE.read_bytes(), type=PairSettings)
    except (OSError, msgspec.DecodeError):
        return None


class TakeoverHost:
    """Answers the requests of :class:`Takeover`. ``report`` gets each new step and problem."""

    def __init__(self, directory: Path, report: Callable[[str], object]) -> None:
        self._directory, self._report, self._last_text = directory, report, ""
        self._node, self._address = load_config(directory).node, etcd_member.read_own_address()
        self._store = etcd_member.open_member(directory, self._address, CALL_TIMEOUT_S)
        self._snapshot = Snapshot({}, 0)
        self._monitors: list[DeviceMonitor] = []
        self._takeover = Takeover()
        self._steps: dict[Action, Callable[[], object]] = {
            protocol.NOTE_CURRENT: self._note_current,
            protocol.HOLD_MEMBER: etcd_member.hold_member,
            protocol.RELEASE_MEMBER: etcd_member.release_member,
            protocol.SWITCH_PEER_OFF: self._switch_peer_off,
            protocol.RECORD_DECISION: partial(etcd_member.record_decision, may_be_old=False),
            protocol.FORCE_MEMBER: etcd_member.force_member,
            protocol.CONFIRM_OTHERS_OFF: self._confirm_others_off,
            protocol.CLEAR_DECISION: etcd_member.clear_decision,
            protocol.REJOIN_STORE: self._rejoin,
        }

    def run_round(self) -> None:
        """Run one round of the table. The caller must have locked the member."""
        handlers: Handlers = {
            Clock: lambda _: now_s(),
            ObservePair: self._observe,
            QueryPeerPower: self._query_power,
            TakeoverStep: self._take_step,
            RowFired: lambda fired: self._report_once(MESSAGES.get(fired.row, self._last_text)),
        }
        run_requests(self._takeover.run_steps(), handlers)

    def _report_once(self, text: str) -> None:
        if text != self._last_text:
            self._last_text = text
            self._report(text)

    def _observe(self, _: ObservePair) -> PairObservation:
        """Examine as little as the table needs, because each silent machine costs a timeout."""
        has_decision, is_held, noted = etcd_member.DECISION_FILE.exists(), etcd_member.HOLD_FILE.exists(), read_note()
        if has_decision or is_held:
            return PairObservation(has_decision=has_decision, is_held=is_held, noted=noted)
        if self._read_documents():
            return PairObservation(member_confirms=True, noted=noted)
        peer_answers = noted is not None and self._is_answering(noted.peer)
        if (noted is None or peer_answers) and self._is_excluded():
            etcd_member.CURRENT_FILE.unlink(missing_ok=True)  # it exists only after a wrong confirmation
            return PairObservation(is_excluded=True)
        if noted is None:
            return PairObservation()
        self._monitor_devices(noted)
        return PairObservation(
            member_runs=bool(etcd_member.ask_for_members(self._address)),
            peer_answers=peer_answers,
            has_link=has_carrier(self._address),
            noted=noted,
        )

    def _is_answering(self, peer: str) -> bool:
        pongs = ping_peers(PeerDirectory.load(state_path(self._directory, self._node)), self._node)
        return peer in pongs and bool(pongs[peer].addresses)

    def _is_excluded(self) -> bool:
        address = _find_peer_address(self._directory)
        return etcd_member.has_quorum(self._directory, address) and etcd_member.is_only_voter(address)

    def _read_documents(self) -> bool:
        """Return whether this machine's member has confirmed a read."""
        with suppress(StoreError):
            if isinstance(answer := self._store.read((MEMBERS, SETTINGS, STATUS, heartbeat_key(""))), Snapshot):
                self._snapshot = answer
                return True
        return False

    def _monitor_devices(self, settings: PairSettings) -> None:
        devices = [dump(device) for device in chain.from_iterable(settings.devices)]
        if devices != [monitor.device for monitor in self._monitors]:
            self._monitors = [DeviceMonitor(settings.peer, device) for device in devices]
        for monitor in self._monitors:
            # A later "off" counts only after an "on", so a peer that returns must be noticed soon.
            monitor.query_if_due(RETURN_INTERVAL_S if monitor.has_missed_report() else MONITOR_INTERVAL_S)

    def _query_power(self, _: QueryPeerPower) -> frozenset[str]:
        def query(device: FenceDevice) -> str:
            with suppress(PowerError, OSError):
                return query_status(device, now_s() + MONITOR_TIMEOUT_S)
            return ""

        with ThreadPoolExecutor() as pool:
            return frozenset(pool.map(query, [monitor.device for monitor in self._monitors])) - {""}

    def _take_step(self, step: TakeoverStep) -> bool:
        try:
            self._steps[step.action]()
        except (HacoreError, OSError) as problem:
            self._report_once(str(problem))
            time.sleep(ROUND_S)  # the table may try again in the same round
            return False
        return True

    def _note_current(self) -> None:
        settings = PairSettings.of(leave_out_invalid(self._snapshot), self._node)
        if settings != self._takeover.seen.noted:
            replace_private(etcd_member.CURRENT_FILE, msgspec.json.encode(settings))
        self._monitor_devices(settings)

    def _switch_peer_off(self) -> None:
        noted = self._takeover.seen.noted
        assert noted, "only a current member takes over"
        recently_on = [monitor.device for monitor in self._monitors if monitor.is_recently_on()]
        power_off(dump(noted.devices), now_s() + POWER_OFF_TIMEOUT_S, recently_on)

    def _confirm_others_off(self) -> None:
        store = etcd_member.open_member(self._directory, self._address, OPERATOR_TIMEOUT_S, etcd_member.FORCED_PORT)
        with closing(store):
            if not isinstance(snapshot := store.read(("",)), Snapshot):
                raise StoreError(f"the forced etcd member does not answer: {snapshot.reason}")
            writes = confirm_others_off(snapshot, self._node)
            if etcd_member.may_be_old():
                writes |= distrust_replicas(snapshot)
            for key, value in writes.items():  # one by one, because etcd limits the size of a transaction
                if not isinstance(store.transact({}, {key: value}), Committed):
                    raise StoreError(f"the forced etcd member has not confirmed the write of {key}")
            record_command(store, "a takeover of the store, with all other machines off", self._node)

    def _rejoin(self) -> None:
        peer_url = etcd_member.format_url(_find_peer_address(self._directory), etcd_member.CLIENT_PORT)
        admin = etcd_member.open_admin(self._directory, [peer_url])
        if etcd_member.DATA_DIRECTORY.exists() and not etcd_member.find_member(admin.list_members(), self._address):
            etcd_member.put_data_aside(is_outdated=True)
        etcd_member.add_member(admin, self._node, self._address)
