"""What the takeover of a pair concludes from the fence devices of its peer."""

import os
from pathlib import Path

import pytest

from hacore.core.daemons.takeover import QueryPeerPower
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.membership.machine_requests import MonitorDevices, QueryDevices, SwitchOff
from hacore.linux.clock import now_s
from hacore.node.fence_agents import PowerError
from hacore.node.runtime import fencing_workers
from hacore.node.runtime.takeover_host import PeerDevices
from tests.support.fence_agent import write_fence_agent
from tests.support.waiting import wait_for_threads

ON, DEAD = "echo Status: ON", "exit 1"
OFF = "test $action = off && echo Success: Already OFF && exit; echo Status: OFF; exit 2"


@pytest.mark.parametrize(
    ("agent", "while_alive", "counts"),
    [
        ("fence_ipmilan", [ON], True),
        ("fence_ipmilan", [ON, OFF, ON], True),
        ("fence_ipmilan", [ON, OFF], False),
        ("fence_ipmilan", [DEAD], False),
        ("fence_vmware_rest", [ON], False),
    ],
)
def test_device_that_returns_late_counts_by_its_earlier_reports(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, agent: str, while_alive: list[str], counts: bool
) -> None:
    """The peer loses its power with its device, which reports off an hour later. The daemon has restarted meanwhile."""

    def monitor(answered_s: float) -> None:
        devices.handlers[MonitorDevices](MonitorDevices("beta", levels, answered_s=answered_s))
        wait_for_threads("monitor beta")

    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    devices, levels = PeerDevices(tmp_path, tmp_path / "history"), [[FenceDevice(agent)]]
    for script in while_alive:
        write_fence_agent(tmp_path / agent, script)
        monitor(now_s())
        devices.handlers[QueryPeerPower](QueryPeerPower())
        monitor(now_s())
    write_fence_agent(tmp_path / agent, OFF)
    monkeypatch.setattr(fencing_workers, "now_s", lambda: now_s() + 3600)
    devices = PeerDevices(tmp_path, tmp_path / "history")
    monitor(0.0)
    assert devices.handlers[QueryPeerPower](QueryPeerPower()) == ({"off"} if counts else set())
    if counts:
        devices.handlers[SwitchOff](SwitchOff(levels, 60.0))
    else:
        with pytest.raises(PowerError, match="nothing to switch off"):
            devices.handlers[SwitchOff](SwitchOff(levels, 60.0))


@pytest.mark.parametrize(("script", "state"), [(ON, "on"), (OFF, "off"), (DEAD, "")])
def test_device_that_fails_is_neither_on_nor_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, state: str
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    write_fence_agent(tmp_path / "fence_ipmilan", script)
    query = PeerDevices(tmp_path, tmp_path / "history").handlers[QueryDevices]
    assert query(QueryDevices([FenceDevice("fence_ipmilan")])) == [state]
