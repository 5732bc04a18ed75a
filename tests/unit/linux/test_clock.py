"""The node's clock while a time daemon slews. A test must not slew this machine, so the kernel's clocks are faked."""

import json
import time
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.protocol.watchdog_requests import Accepted
from hacore.linux.clock import now_s
from hacore.linux.unix_socket import connect
from hacore.node.watchdogs.multiplexer_socket import WatchdogServer


class KernelClocks:
    """The three clocks as man 2 clock_gettime describes them."""

    def __init__(self) -> None:
        self.times_s = dict.fromkeys((time.CLOCK_BOOTTIME, time.CLOCK_MONOTONIC, time.CLOCK_MONOTONIC_RAW), 1000.0)

    def run(self, duration_s: float, slew_ppm: float) -> None:
        self.times_s[time.CLOCK_MONOTONIC_RAW] += duration_s
        for clock in (time.CLOCK_BOOTTIME, time.CLOCK_MONOTONIC):
            self.times_s[clock] += duration_s * (1 + slew_ppm / 1e6)

    def suspend(self, duration_s: float) -> None:
        self.times_s[time.CLOCK_BOOTTIME] += duration_s


@pytest.fixture
def clocks(monkeypatch: pytest.MonkeyPatch) -> KernelClocks:
    clocks = KernelClocks()
    monkeypatch.setattr(time, "clock_gettime", clocks.times_s.__getitem__)
    return clocks


@pytest.mark.parametrize("slew_ppm", [83333, -83333])
def test_slewing_does_not_change_a_duration(clocks: KernelClocks, slew_ppm: float) -> None:
    began_s = now_s()
    clocks.run(20, slew_ppm)
    assert now_s() - began_s == pytest.approx(20)


def test_time_in_suspend_counts(clocks: KernelClocks) -> None:
    began_s = now_s()
    clocks.suspend(60)
    assert now_s() - began_s == pytest.approx(60)


def test_deadline_keeps_its_meaning_between_versions(clocks: KernelClocks, tmp_path: Path) -> None:
    """An earlier version sends and reads only deadline_s, on CLOCK_BOOTTIME."""
    clocks.run(3600, 83333)
    deadline_s = clocks.times_s[time.CLOCK_BOOTTIME] + 10
    path = tmp_path / "mux.sock"
    with closing(WatchdogServer(path)) as mux, connect(path, 5.0) as link:
        link.sendall(json.dumps({"n": 1, "do": "open", "deadline_s": deadline_s}).encode() + b"\n")
        message = mux.receive(now_s() + 5)
        assert message
        assert message.deadline_s == pytest.approx(now_s() + 10)
        mux.reply(message.client, Accepted(message.deadline_s))
        link.settimeout(5.0)
        assert json.loads(link.recv(1000))["deadline_s"] == pytest.approx(deadline_s)
