"""Builds the status of an LRM, and reads one field of all its reports."""

from typing import Any

from msgspec.structs import replace

from hacore.core.documents.lrm_status import NO_SERVICE_REPORT, LrmStatus, RequestAnswer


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
