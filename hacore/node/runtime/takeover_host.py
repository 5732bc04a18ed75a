"""The process of the takeover daemon on a real machine, and the fence devices of its peer."""

from __future__ import annotations

import sys
import time
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import NoReturn

from msgspec import DecodeError, json

from hacore.core.daemons.takeover import QueryPeerPower, Takeover
from hacore.core.documents.document_codec import dump
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.errors import RefusedError
from hacore.core.evidence.reset import PowerFinding, PowerHistory, is_explicit
from hacore.core.membership.departure import leave_pair
from hacore.core.membership.etcd_member import CURRENT_FILE
from hacore.core.membership.machine_requests import MonitorDevices, QueryDevices, SwitchOff
from hacore.core.membership.takeover_steps import ROUND_S, TakeoverSteps
from hacore.core.protocol.requests import Handlers
from hacore.linux.clock import now_s
from hacore.linux.file_access import replace_private
from hacore.linux.systemd_status import SystemdNotifier
from hacore.linux.tasks import map_in_parallel
from hacore.node.config.machine import SYSTEM_DIRECTORY, load_config, state_path
from hacore.node.fence_agents import PartlyOnError, PowerError, power_off, query_status
from hacore.node.runtime.fencing_workers import MONITOR_INTERVAL_S, MONITOR_TIMEOUT_S, DeviceMonitor
from hacore.node.runtime.member_host import EtcdMemberHost, lock_etcd_member, run_steps

RETRY_INTERVAL_S = 10.0
"""How often a device is queried until it reports on. Only then does a later "off" count."""
HISTORY_FILE = Path(CURRENT_FILE).with_name("power-history.json")


def run_takeover(directory: Path) -> NoReturn:
    """Watch the other machine of a pair for ever. Raises RefusedError in any other cluster."""
    if not load_config(directory).is_pair:
        raise RefusedError("this machine belongs to no pair; see docs/two-machines.md")
    systemd = SystemdNotifier()

    def report(text: str) -> None:
        print(text, file=sys.stderr, flush=True)
        systemd.notify(text)

    host = EtcdMemberHost(directory, report, PeerDevices(directory).handlers)
    steps = TakeoverSteps(load_config(directory).node, Takeover())
    systemd.notify("examining the store")
    while True:
        began_s = now_s()
        with lock_etcd_member():
            host.run(steps.run_round())
        time.sleep(max(ROUND_S / 10, began_s + ROUND_S - now_s()))


def _query_devices(request: QueryDevices) -> list[str]:
    def query(device: FenceDevice) -> str:
        try:
            return query_status(dump(device), now_s() + MONITOR_TIMEOUT_S)
        except PartlyOnError:
            return "on"
        except (PowerError, OSError):
            return ""

    return map_in_parallel(query, request.devices)


def run_departure(directory: Path) -> None:
    """Give up this machine's vote for its shutdown, if it belongs to a pair that can spare it."""
    if load_config(directory).is_pair:
        with lock_etcd_member():
            run_steps(directory, leave_pair(Takeover()))


class PeerDevices:
    """Answers the requests to the fence devices of the other machine.

    Their histories are kept in a file until the next boot. Otherwise a restart would forget that a lost peer was on.
    """

    def __init__(self, directory: Path = SYSTEM_DIRECTORY, history_file: Path = HISTORY_FILE) -> None:
        self._home, self._history_file = state_path(directory, load_config(directory).node), history_file
        self._monitors: list[DeviceMonitor] = []
        self.handlers: Handlers = {
            MonitorDevices: self._monitor_devices,
            QueryPeerPower: self._query_power,
            QueryDevices: _query_devices,
            SwitchOff: self._switch_off,
        }

    def _monitor_devices(self, request: MonitorDevices) -> list[PowerHistory]:
        devices = [dump(device) for device in chain.from_iterable(request.levels)]
        if devices != [monitor.device for monitor in self._monitors]:
            saved = self._load_histories()
            self._monitors = [DeviceMonitor(request.target, device, self._home) for device in devices]
            for monitor in self._monitors:
                monitor.history = saved.get(repr(monitor.device), monitor.history)
        for monitor in self._monitors:
            if request.snapshot:
                monitor.observe_heartbeat(request.snapshot)
            monitor.note_alive(request.answered_s)
            monitor.query_if_due(MONITOR_INTERVAL_S if monitor.history.has_been_on() else RETRY_INTERVAL_S)
        with suppress(OSError):
            replace_private(self._history_file, json.encode({repr(it.device): it.history for it in self._monitors}))
        return [monitor.history for monitor in self._monitors]

    def _load_histories(self) -> dict[str, PowerHistory]:
        with suppress(OSError, DecodeError):
            return json.decode(self._history_file.read_bytes(), type=dict[str, PowerHistory])
        return {}

    def _query_power(self, _: QueryPeerPower) -> frozenset[str]:
        def query(monitor: DeviceMonitor) -> str:
            state = monitor.query()
            # After any other "off", the member would be stopped again and again, for a power-off that cannot succeed.
            is_credible = is_explicit(monitor.device) and monitor.history.has_been_on()
            return state if state == "on" or is_credible else ""

        return frozenset(map_in_parallel(query, self._monitors)) - {""}

    def _switch_off(self, request: SwitchOff) -> PowerFinding:
        were_on = [monitor.device for monitor in self._monitors if monitor.history.has_been_on()]
        return power_off(dump(request.levels), now_s() + request.timeout_s, were_on)
