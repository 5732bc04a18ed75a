"""The results that an LRM stores, as another release has written them."""

import msgspec

from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Health, HoldState


def test_hold_in_a_state_of_a_later_release_is_unknown() -> None:
    assert msgspec.convert(["ended", "released"], list[HoldState]) == [HoldState.ENDED, HoldState.UNKNOWN]


def test_health_is_explained_by_its_reason_or_else_by_the_result_of_its_check() -> None:
    reason = Reason(Cause.FAILED, "proc:web", "it has exited")
    assert Health("failed", "an older text", reason).explain() == reason
    assert Health("unhealthy", "connection refused").explain().text == "connection refused"
