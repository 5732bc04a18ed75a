"""The trace of a CRM or an LRM. It hides secrets, and writes the lines that list many services as deltas."""

from __future__ import annotations

from copy import copy
from pathlib import Path
from typing import Any

from hacore.core.documents.redaction import DocumentHider, EncodedValue, hide_request, to_json_text
from hacore.core.protocol.description_requests import DescribeServices
from hacore.core.protocol.job_requests import FindCopies, Job
from hacore.core.protocol.requests import Request
from hacore.core.protocol.store_requests import Snapshot, Transact
from hacore.node.trace.format import request_line
from hacore.node.trace.tables_digest import TABLES_DIGEST
from hacore.node.trace.writer import PlainTrace


class Trace(PlainTrace):
    tables_digest = TABLES_DIGEST

    def __init__(self, path: Path, node: str, daemon: str) -> None:
        super().__init__(path, node, daemon)
        self._hider = DocumentHider()

    def for_job(self, job: Job) -> Trace:
        """Return this trace for a worker: its lines identify the job."""
        job_trace = copy(self)
        job_trace.source = {**self.source, "worker": job.sid, "request_id": job.request_id}
        return job_trace

    def _write_line(self, head: dict[str, Any], request: Request[Any], answer: object) -> None:
        if series := _name_series(request, answer):
            about = {"request": type(request).__name__, "series": series}
            self._writer.write(head | about, self._encode_content(request, answer))
        else:
            super()._write_line(head, hide_request(request), answer)

    def _encode_content(self, request: Request[Any], answer: object) -> dict[str, EncodedValue]:
        """Return the fields and the answer of a request, without secrets."""
        hidden: dict[str, EncodedValue] = {}
        if isinstance(request, Transact):
            line = request_line(request, answer)
            hidden["writes"] = {key: self._hider.hide_value(key, value) for key, value in request.writes.items()}
        else:
            line = request_line(hide_request(request), answer)
        if isinstance(answer, Snapshot):
            hidden["answer"] = {"Snapshot": self._hider.hide_snapshot(answer)}
        del line["request"]
        return {name: hidden[name] if name in hidden else to_json_text(value) for name, value in line.items()}


def _name_series(request: Request[Any], answer: object) -> str:
    """Return the series of a line that lists many services, and that resembles earlier ones; "" for other lines."""
    kind = type(request)
    if isinstance(request, Transact):
        return " ".join([kind.__name__, *request.writes])
    if isinstance(answer, Snapshot) or kind is DescribeServices or (isinstance(request, FindCopies) and request.own):
        return kind.__name__
    return ""
