"""Services return to a node when it has been online for long enough since its last failure."""

from hacore.core.daemons.node_watch import FailureTimer
from hacore.core.documents.manager_status import NodeFailure
from hacore.core.protocol.durations import MAX_FAILBACK_DOUBLINGS, Timing

FENCED = NodeFailure("n1")


def test_timer_restarts_with_each_failure_and_while_the_node_is_offline() -> None:
    timer = FailureTimer()
    steps = [  # at, failures, whether the node is online, and for how long it has been healthy
        (100.0, 1, False, 0.0),
        (110.0, 1, True, 10.0),
        (150.0, 1, True, 50.0),
        (160.0, 1, False, 0.0),
        (190.0, 1, True, 30.0),
        (200.0, 2, True, 0.0),
        (260.0, 2, True, 60.0),
    ]
    for at_s, count, online, healthy_s in steps:
        timer.observe({"n1": {"": count}}, {"n1"} if online else set(), at_s)
        assert timer.find_elapsed(lambda _, wait_s=healthy_s: wait_s, at_s) == {FENCED}  # type: ignore[misc]
        assert timer.find_elapsed(lambda _, wait_s=healthy_s: wait_s + 1, at_s) == set()  # type: ignore[misc]
    timer.observe({}, {"n1"}, 300.0)
    assert timer.find_elapsed(lambda _: 0.0, 300.0) == set()


def test_wait_doubles_with_each_failure_up_to_a_limit() -> None:
    timing = Timing(failback_delay_s=60.0)
    assert [timing.failback_wait_s(failures) for failures in (1, 2, 3)] == [60.0, 120.0, 240.0]
    longest_s = timing.failback_wait_s(MAX_FAILBACK_DOUBLINGS + 1)
    assert timing.failback_wait_s(100) == longest_s < timing.failure_memory_s
