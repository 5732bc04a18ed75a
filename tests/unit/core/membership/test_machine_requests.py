"""A poll ends with its condition, or with its timeout."""

import pytest

from hacore.core.membership.machine_requests import poll
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock
from tests.unit.core.membership.scripted_machine import ScriptedMachine


@pytest.mark.parametrize(("true_at_s", "is_met"), [(100, True), (105, True), (106, False)])
def test_condition_is_checked_until_the_timeout(machine: ScriptedMachine, true_at_s: float, is_met: bool) -> None:
    def is_due() -> RequestGenerator[bool]:
        return (yield from ask(Clock())) >= true_at_s

    assert machine.run(poll(is_due, 5)) is is_met
