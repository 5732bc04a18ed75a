"""Which events of a daemon become entries of the history."""

from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.observer import REPEAT_AFTER_S, DaemonObserver


def test_failure_that_recurs_at_each_check_is_recorded_rarely() -> None:
    observer = DaemonObserver("n1")

    def is_recorded(at_s: float, event: str = "operation_failed", sid: str = "ocf:a", problem: str = "code 5") -> bool:
        return bool(observer.observe(EmitEvent(event, {"sid": sid, "problem": problem}), None, at_s))

    assert is_recorded(0)
    assert is_recorded(1, sid="ocf:b")
    assert not is_recorded(6)
    assert is_recorded(REPEAT_AFTER_S)
    assert is_recorded(REPEAT_AFTER_S + 1, problem="code 6")
    assert is_recorded(REPEAT_AFTER_S + 2, "service_started")
    assert is_recorded(REPEAT_AFTER_S + 3, problem="code 6")
