"""Reasons in the reports of earlier and later releases."""

import msgspec

from hacore.core.protocol.previous_release import convert_for_reading
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Problem


def test_code_and_field_of_a_later_release_are_read() -> None:
    stored = {"code": "eclipse", "subject": "proc:web", "text": "it is dark", "until_s": 1}
    assert msgspec.convert(stored, Reason) == Reason(Cause.OTHER, "proc:web", "it is dark")


def test_report_without_a_reason_shows_its_text() -> None:
    text = "proc:web: it has no user; run `useradd app`"
    status = convert_for_reading("lrm/a", {"problems": {"proc:web": {"reason": text, "at_s": 1.0}}})
    assert msgspec.convert(status["services"]["proc:web"]["problem"], Problem).reason.describe("proc:web") == text


def test_subject_is_left_out_only_if_it_was_named() -> None:
    reason = Reason(Cause.FAILED, "proc:web", "it has ended", "one\ntwo", "fix it")
    assert reason.describe("proc:web") == "it has ended: 'one | two'"
    assert reason.describe_with_advice("group:shop") == "proc:web: it has ended: 'one | two'; fix it"
