"""Lasting problems of the store are reported once, with their reason."""

from collections.abc import Iterable

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Committed, Unavailable
from hacore.node.reports.log import StoreHealth

GOOD, SLOW, FAILED = (Committed(1), 0.01), (Committed(1), 0.5), (Unavailable("no leader"), 0.3)


def observe(calls: Iterable[tuple[object, float]]) -> list[EmitEvent]:
    """Return the events for one call per second."""
    events: list[EmitEvent] = []
    health = StoreHealth(Timing(), events.append)
    for began_s, (answer, took_s) in enumerate(calls):
        health.observe(answer, began_s, began_s + took_s)
    return events


def test_brief_problems_are_not_reported() -> None:
    assert observe([*[FAILED] * 3, *[GOOD] * 10, *[SLOW] * 3, *[GOOD] * 10] * 3) == []


def test_each_outage_and_its_end_are_reported_once() -> None:
    expected = [EmitEvent("store_unavailable", {"reason": "no leader"}), EmitEvent("store_recovered", {})]
    assert observe([*[FAILED] * 30, *[GOOD] * 30] * 2) == expected * 2


def test_successful_reads_do_not_hide_failing_writes() -> None:
    assert [event.event for event in observe([GOOD, GOOD, FAILED] * 20)] == ["store_unavailable"]


def test_outage_of_a_slow_store_is_reported_too() -> None:
    events = observe([*[SLOW] * 10, *[FAILED] * 10])
    assert events == [EmitEvent("store_slow", {"took_s": 0.5}), EmitEvent("store_unavailable", {"reason": "no leader"})]
