"""Builds the status of an LRM, and reads one field of all its reports."""

from typing import Any

from msgspec.structs import replace

from hacore.core.documents.lrm_status import NO_SERVICE_REPORT, JobWait, LrmStatus, RequestAnswer, ServiceReport
from hacore.core.documents.manager_status import CrashLoop
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Busy, Health, HoldsReport, HoldState, Problem, RunningAction, StopKill


def add_report(status: LrmStatus, sid: str, request_id: str = "", **fields: Any) -> LrmStatus:
    """Return the status with these fields of the service's report, and of its answer to the request."""
    answer_fields = {name: fields.pop(name) for name in RequestAnswer.__struct_fields__ if name in fields}
    report = replace(status.get_report(sid), **fields)
    if answer_fields:
        assert request_id
        answer = replace(status.get_answer(request_id), **answer_fields)
        report = replace(report, answers=report.answers | {request_id: answer})
    return replace(status, services=status.services | {sid: report})


def make_lrm_status(sid: str, request_id: str = "", *, mode: str = "", generation: int = 0, **fields: Any) -> LrmStatus:
    """Return a status with one report: see :func:`add_report`."""
    return add_report(LrmStatus(mode, generation), sid, request_id, **fields)


def list_results(status: LrmStatus) -> dict[str, str]:
    """Return the outcomes by request id."""
    return {request_id: answer.result for request_id, answer in status.answers.items() if answer.result}


def list_reported(status: LrmStatus, field: str) -> dict[str, Any]:
    """Return a field of the reports by service, where it differs from its default."""
    values = {sid: getattr(report, field) for sid, report in status.services.items()}
    return {sid: value for sid, value in values.items() if value != getattr(NO_SERVICE_REPORT, field)}


def make_full_status() -> LrmStatus:
    """Return a status in which no field of the report on ``group:shop`` has its default, and a second report."""
    reason = Reason(Cause.FAILED, "proc:web", "it has ended", "no space left", "delete files")
    answer = RequestAnswer(
        result="down",
        holder="n2",
        is_not_running=True,
        health={"proc:web": Health("unhealthy", "exit code 1", reason, RunningAction("stop", 2.0, 60.0))},
        crash_loop=CrashLoop(3, reason, 4, is_looping=True, is_down=True),
        wait=JobWait(reason, 5.0),
    )
    shop = ServiceReport(
        answers={"7": answer},
        version=6,
        check_version=8,
        busy=Busy("backup", is_paused=True),
        side_effects=["mount:/srv"],
        holds=HoldsReport({"mount:/data": HoldState.MISSING}, is_adopted=True, starter=reason),
        problem=Problem(reason, 9.0, tries=1, is_cleanup=True, is_lasting=True),
        exits=10,
        member_exits={"proc:web": 11},
        cleared=["12"],
        start_id="7 at 13.000",
        kills=[StopKill("proc:web", "its stop has timed out", 14.0)],
    )
    db = ServiceReport(answers={"15": RequestAnswer("success")}, version=16)
    return LrmStatus("restart", 17, {"group:shop": shop, "proc:db": db}, is_leaving=True)
