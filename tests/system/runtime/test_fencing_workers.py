"""What a CRM reports about the fence devices of other nodes. The agent is a script, whose outlet is a file."""

import os
import threading
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TypeVar
from unittest.mock import Mock

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.settings_document import FenceDevice
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.power_requests import (
    CollectPowerOnOutcomes,
    CollectPowerOutcomes,
    CollectPowerReports,
    PowerOff,
    PowerOn,
    PowerOutcome,
    PowerReport,
    QueryPower,
)
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.linux.clock import now_s
from hacore.node.runtime import fencing_workers
from hacore.node.runtime.fencing_workers import FencingWorkers
from tests.support.fence_agent import write_fence_agent
from tests.support.waiting import wait_for, wait_for_threads

A = TypeVar("A")

DEVICE = dump(FenceDevice("fence_ipmilan"))
PATIENCE_S = 100.0
AGENT = """
outlet=$(dirname "$0")/outlet
case "$action $(cat "$outlet")" in
    *broken) exit 1 ;;
    "status on" | "status stuck") echo Status: ON ;;
    "status off") echo Status: OFF; exit 2 ;;
    "off off") echo Success: Already OFF ;;
    "off on" | "on off") echo "$action" > "$outlet" ;;
esac
"""


def collect_one(collect: Callable[[], Sequence[A]]) -> A:
    [answer] = wait_for("the agent", collect, PATIENCE_S)
    return answer


class Fencing:
    """The workers of alpha, which can switch beta. The outlet is ``on``, ``off``, ``stuck`` or ``broken``."""

    def __init__(self, home: Path) -> None:
        self.outlet = home / "outlet"
        self.device = DEVICE
        self.workers = FencingWorkers(threading.Event(), home)

    def watch_living_node(self) -> None:
        """Let beta write two heartbeats, and query its device after each."""
        for revision in (1, 2):
            self.observe_heartbeat(revision)
            self.query()

    def observe_heartbeat(self, revision: int) -> None:
        documents = {
            SETTINGS: Document({"fencing": {"beta": [[self.device]]}}, revision),
            heartbeat_key("beta"): Document({}, revision),
        }
        self.workers.monitor_devices("alpha", Snapshot(documents, revision))
        wait_for_threads("monitor beta")

    def query(self) -> PowerReport:
        self.workers.query_power(QueryPower("beta", [self.device]))
        return collect_one(lambda: self.workers.collect_reports(CollectPowerReports()))

    def power_off(self) -> PowerOutcome:
        self.workers.power_off(PowerOff("beta", 7, now_s() + PATIENCE_S, [[self.device]], number=3))
        return collect_one(lambda: self.workers.collect_outcomes(CollectPowerOutcomes()))

    def power_on(self) -> str:
        """Return why that has failed; "" if it has not."""
        self.workers.power_on(PowerOn("beta", now_s() + PATIENCE_S, [[self.device]], 1))
        return collect_one(lambda: self.workers.collect_power_ons(CollectPowerOnOutcomes())).reason


@pytest.fixture
def fencing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Fencing:
    write_fence_agent(tmp_path / DEVICE["agent"], AGENT, ["ip"])
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    return Fencing(tmp_path)


def test_node_is_switched_off_and_on(fencing: Fencing) -> None:
    fencing.outlet.write_text("on")
    assert fencing.power_off() == PowerOutcome("beta", 7, off=True, level=1, number=3)
    assert fencing.query().states == ("off",)
    assert fencing.power_on() == ""
    assert fencing.query().states == ("on",)


@pytest.mark.parametrize("outlet", ["stuck", "broken"])
def test_failed_power_off_is_no_evidence(fencing: Fencing, outlet: str) -> None:
    fencing.outlet.write_text(outlet)
    assert not fencing.power_off().off
    assert "off" not in fencing.query().states


@pytest.mark.parametrize("error", [BlockingIOError, KeyError])
def test_unexpected_error_of_a_power_off_is_no_evidence(
    fencing: Fencing, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    monkeypatch.setattr(fencing_workers, "power_off", Mock(side_effect=error))
    outcome = fencing.power_off()
    assert not outcome.off
    assert error.__name__ in outcome.reason


def test_failed_power_on_is_reported(fencing: Fencing) -> None:
    fencing.outlet.write_text("broken")
    assert fencing.power_on()


@pytest.mark.parametrize(("while_alive", "counts"), [("on", True), ("off", False), ("broken", False)])
def test_off_counts_only_after_an_on_while_the_node_was_alive(fencing: Fencing, while_alive: str, counts: bool) -> None:
    fencing.outlet.write_text(while_alive)
    fencing.watch_living_node()
    assert ("beta" in fencing.workers.list_powered(0.0)) == counts
    fencing.outlet.write_text("off")
    assert fencing.query().were_on == (counts,)
    assert fencing.power_off().off == counts


def test_off_while_the_node_is_alive_voids_an_earlier_on(fencing: Fencing) -> None:
    """The device controls another machine by now."""
    fencing.outlet.write_text("on")
    fencing.watch_living_node()
    fencing.outlet.write_text("off")
    assert fencing.query().were_on == (True,)
    for revision in (3, 4):  # the first of them may have been written before the query
        fencing.observe_heartbeat(revision)
    assert fencing.query().were_on == (False,)
    assert not fencing.power_off().off


def test_on_does_not_count_for_a_device_with_another_address(fencing: Fencing) -> None:
    fencing.outlet.write_text("on")
    fencing.watch_living_node()
    fencing.outlet.write_text("off")
    fencing.device = dump(FenceDevice("fence_ipmilan", {"ip": "mistyped"}))
    fencing.observe_heartbeat(3)
    assert fencing.query().were_on == (False,)
    assert not fencing.power_off().off
