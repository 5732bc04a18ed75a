"""Each command of systemctl is checked, and a stop that hangs ends with a kill."""

import pytest

from hacore.core.errors import OperationFailedError
from hacore.core.membership.machine_requests import Systemctl
from hacore.core.membership.unit_control import start_unit, stop_unit
from tests.unit.core.membership.scripted_machine import ScriptedMachine


def test_unit_that_stops_in_time_is_not_killed(machine: ScriptedMachine) -> None:
    machine.run(stop_unit("etcd", 3))
    assert machine.asked == [Systemctl(("stop", "etcd"), 3)]


def test_stop_that_hangs_is_killed_and_must_then_succeed(machine: ScriptedMachine) -> None:
    machine.failing = {"stop etcd"}
    with pytest.raises(OperationFailedError, match="`systemctl stop etcd` failed"):
        machine.run(stop_unit("etcd", 3))
    assert machine.effects == ["stop etcd", "kill --signal=KILL etcd", "stop etcd"]


def test_unit_starts_with_its_new_files_and_at_every_boot(machine: ScriptedMachine) -> None:
    machine.run(start_unit("etcd"))
    assert machine.effects == ["daemon-reload", "enable etcd", "start etcd"]


def test_unit_does_not_start_with_its_old_files(machine: ScriptedMachine) -> None:
    machine.failing = {"daemon-reload"}
    with pytest.raises(OperationFailedError, match="daemon-reload"):
        machine.run(start_unit("etcd"))
    assert machine.effects == ["daemon-reload"]
