"""Idle daemons take turns, so that each CRM reads just after the renewals whose age it counts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.turns import time_to_turn_s
from hacore.core.protocol.durations import Timing

TIMING = Timing(outage_s=8.0, call_timeout_s=0.25)


def make_crm(state: str) -> Crm:
    crm = Crm("node1", TIMING)
    crm.stepper.state = state
    return crm


@pytest.mark.parametrize("time_of_day_s", [1000.75, 1001.0, 1001.875])
def test_lrms_renew_then_the_master_and_then_the_other_crms_read(time_of_day_s: float) -> None:
    daemons = Lrm("node1", TIMING), Lrm("node2", TIMING), make_crm("master"), make_crm("standby")
    turns_s = [time_of_day_s + time_to_turn_s(daemon, 0.0, time_of_day_s) for daemon in daemons]
    assert turns_s == [1002.0, 1002.0, 1002.25, 1002.5]


@pytest.mark.parametrize(("call_s", "turn_s"), [(0.01, 0.25), (0.09375, 0.375), (1.0, 0.5)])
def test_master_waits_longer_for_the_renewals_while_the_store_is_slow(call_s: float, turn_s: float) -> None:
    master = make_crm("master")
    master.call_timeout.record(0.0, call_s, is_answered=True)
    assert time_to_turn_s(master, call_s, 1000.0) == turn_s


@given(st.floats(-1e10, 1e10))
def test_turn_comes_within_a_heartbeat_whatever_the_clock_shows(time_of_day_s: float) -> None:
    assert 0 <= time_to_turn_s(make_crm("standby"), 0.0, time_of_day_s) <= TIMING.heartbeat_s
