"""The campaign draws overlapping steps from a seed, excuses few of them, and shrinks a failure."""

import pytest

from tests.system.sites.sequences import ACTIVE, ROLES, STANDBY, WEIGHTS, Step, draw_sequence, may_need_person, shrink
from tests.system.sites.steps import ACTIONS

POWER_LOSS = Step(0, "power_loss", ACTIVE, None)


@pytest.mark.parametrize("node_count", [2, 3])
def test_seeds_draw_each_action_and_a_lasting_fault_in_half_of_the_sequences(node_count):
    sequences = [draw_sequence(seed, node_count) for seed in range(200)]
    assert sequences == [draw_sequence(seed, node_count) for seed in range(200)]
    assert {len(steps) for steps in sequences} == {2, 3}
    assert [sum(step.duration_s is None for step in steps) for steps in sequences] == [0, 1] * 100
    assert {step.action for steps in sequences for step in steps} == WEIGHTS.keys() == ACTIONS.keys()
    assert {step.role for steps in sequences for step in steps} == {*ROLES[:node_count]}


@pytest.mark.parametrize(
    ("lasting", "action", "role", "node_count", "is_excused"),
    [
        (POWER_LOSS, "pause", STANDBY, 3, True),
        (POWER_LOSS, "reinstall", ACTIVE, 3, True),
        (POWER_LOSS, "reinstall", STANDBY, 3, False),
        (POWER_LOSS, "reboot", STANDBY, 3, False),
        (POWER_LOSS, "reboot", STANDBY, 2, True),
        (POWER_LOSS, "kill_node", STANDBY, 2, True),
        (POWER_LOSS, "kill_lrm", STANDBY, 2, False),
        (POWER_LOSS, "freeze_lrm", STANDBY, 2, False),
        (POWER_LOSS, "lost_disk", STANDBY, 2, False),
        (Step(0, "lost_disk", ACTIVE, None), "pause", ACTIVE, 2, False),
        (Step(0, "power_loss", ACTIVE, 30), "pause", ACTIVE, 2, False),
    ],
)
def test_person_is_needed_only_if_no_node_could_start_safely(lasting, action, role, node_count, is_excused):
    assert may_need_person([lasting, Step(1, action, role, 6)], node_count) == is_excused


def test_failure_is_shrunk_to_the_steps_that_it_needs():
    move = Step(2, "move", STANDBY, 2)
    steps = [POWER_LOSS, Step(1, "crash", ACTIVE, 2), move]
    assert shrink(steps, lambda fewer: POWER_LOSS in fewer and move in fewer) == [POWER_LOSS, move]
    assert shrink(steps, lambda fewer: move in fewer) == [move]
    assert shrink(steps, lambda _: False) == steps
