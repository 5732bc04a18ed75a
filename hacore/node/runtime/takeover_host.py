"""The process of the takeover daemon on a real machine, and the fence devices of its peer."""

from __future__ import annotations

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import NoReturn

from hacore.core.daemons.takeover import QueryPeerPower, Takeover
from hacore.core.documents.schema import dump
from hacore.core.errors import RefusedError
from hacore.core.membership.etcd_member import read_own_address
from hacore.core.membership.machine_requests import MonitorDevices, SwitchOff
from hacore.core.membership.takeover_steps import ROUND_S, TakeoverSteps
from hacore.core.protocol.requests import Handlers
from hacore.linux.clock import now_s
from hacore.linux.systemd_status import SystemdNotifier
from hacore.node.config.machine import load_config
from hacore.node.fence_agents import FenceDevice, PowerError, power_off, query_status
from hacore.node.runtime.crm_host import MONITOR_INTERVAL_S, MONITOR_TIMEOUT_S, DeviceMonitor
from hacore.node.runtime.member_host import MemberHost, lock_member

RETURN_INTERVAL_S = 10.0


def run_takeover(directory: Path) -> NoReturn:
    """Watch the other machine of a pair for ever. Raises RefusedError in any other cluster."""
    if not load_config(directory).is_pair:
        raise RefusedError("this machine belongs to no pair; see docs/howto/two-machines.md")
    systemd = SystemdNotifier()

    def report(text: str) -> None:
        print(text, file=sys.stderr, flush=True)
        systemd.notify(text)

    host = MemberHost(directory, report, PeerDevices().handlers)
    steps = TakeoverSteps(load_config(directory).node, host.run(read_own_address()), Takeover())
    systemd.notify("examining the store")
    while True:
        began_s = now_s()
        with lock_member():
            host.run(steps.run_round())
        time.sleep(max(ROUND_S / 10, began_s + ROUND_S - now_s()))


class PeerDevices:
    """Answers the requests to the fence devices of the other machine."""

    def __init__(self) -> None:
        self._monitors: list[DeviceMonitor] = []
        self.handlers: Handlers = {
            MonitorDevices: self._monitor_devices,
            QueryPeerPower: self._query_power,
            SwitchOff: self._switch_off,
        }

    def _monitor_devices(self, request: MonitorDevices) -> None:
        devices = [dump(device) for device in chain.from_iterable(request.levels)]
        if devices != [monitor.device for monitor in self._monitors]:
            self._monitors = [DeviceMonitor(request.target, device) for device in devices]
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

    def _switch_off(self, request: SwitchOff) -> None:
        recently_on = [monitor.device for monitor in self._monitors if monitor.is_recently_on()]
        power_off(dump(request.levels), now_s() + request.timeout_s, recently_on)
