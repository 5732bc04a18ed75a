"""Repeats one inspection in the background, and keeps its result in the form in which it is published."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterable
from typing import cast

from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_types import Lifetime
from hacore.core.documents.node_reports import InspectionResult
from hacore.core.findings.codes import Finding
from hacore.core.findings.phrases import join_texts
from hacore.core.protocol.reasons import Cause, Reason, make_printable
from hacore.core.protocol.requests import JSON
from hacore.linux.tasks import BackgroundTask
from hacore.node.reporter.inspection import BaseInspection, FactInspection, Inspection
from hacore.services import known_secrets

OVERDUE_S = 60.0
"""An inspection that takes longer counts as failed."""
SHORTEST_INTERVAL_S = 5.0
"""How soon a change of the node's services repeats an inspection."""
MAX_TEXT_LENGTH = 1000
MAX_FINDINGS_BYTES = 8 * 1024
MAX_FACT_BYTES = 32 * 1024
"""Both are per inspection, so that one with many results displaces no other."""


class InspectionRunner:
    """Runs an inspection. ``changed`` is set when that has a new result."""

    def __init__(self, inspection: BaseInspection, changed: threading.Event) -> None:
        self.inspection = inspection
        self._changed = changed
        self._task = BackgroundTask(self._inspect, inspection.purpose)
        self._duties: NodeDuties | None = None
        self._inputs: object = None
        self._inspected_inputs: object = None
        """Those with which the last run began."""
        self._last = InspectionResult()
        self._has_succeeded = False

    @property
    def is_pending(self) -> bool:
        """Whether the first run has neither a result nor a failure yet."""
        return not (self._has_succeeded or self._task.failure)

    @property
    def _is_lasting(self) -> bool:
        """Whether the last result counts until there is a new one."""
        return isinstance(self.inspection, FactInspection) and self.inspection.fact.lifetime is not Lifetime.BOOT

    @property
    def result(self) -> InspectionResult:
        """What to publish now."""
        error = self._task.failure
        if not error:
            return self._last
        kept = InspectionResult(fact=self._last.fact) if self._is_lasting else InspectionResult()
        return replace(kept, failed_purpose=self.inspection.purpose, error=error)

    def take_over(self, published: InspectionResult, *, is_from_this_boot: bool) -> None:
        """Keep the result of an earlier process until the first run ends, so that a reload seems to end no problem."""
        if is_from_this_boot:
            self._last = published
        elif self._is_lasting:
            self._last = InspectionResult(fact=published.fact)

    def observe(self, duties: NodeDuties) -> None:
        """Begin a run if one is due. Does not wait."""
        if duties is not self._duties:
            self._duties = duties
            self._inputs = _list_inputs(duties)
        self._task.report_if_overdue(OVERDUE_S)
        interval_s = self.inspection.interval_s
        if self._inputs != self._inspected_inputs:
            interval_s = min(interval_s, SHORTEST_INTERVAL_S)
        self._task.start_if_due(interval_s)

    def _inspect(self) -> None:
        duties = self._duties
        assert duties
        self._inspected_inputs = _list_inputs(duties)
        if isinstance(self.inspection, FactInspection):
            result = encode_fact(self.inspection.read(duties))
        else:
            result = encode_findings(cast(Inspection, self.inspection).find(duties), duties)
        is_new = result != self._last
        self._last = result
        self._has_succeeded = True
        if is_new:
            self._changed.set()


def _list_inputs(duties: NodeDuties) -> object:
    """Return what an inspection may depend on, besides the machine."""
    runs = [(sid, record.request_id, record.running, duties.resources.get(sid)) for sid, record in duties.local_records]
    return runs, duties.settings


def encode_fact(value: object) -> InspectionResult:
    """Return the result with this fact. Raises ValueError if it is too large, because a part of it would be untrue."""
    text = json.dumps(dump(value))
    if len(text) > MAX_FACT_BYTES:
        raise ValueError(f"the result has {len(text)} bytes, but at most {MAX_FACT_BYTES} fit")
    return InspectionResult(fact=json.loads(text))  # stores accept no tuples


def encode_findings(findings: Iterable[Finding], duties: NodeDuties) -> InspectionResult:
    """Return the result with as many of the findings as fit, without secrets."""
    encoded = [_encode_finding(finding) for finding in findings]
    kept = encoded[:1]
    for entry in encoded[1:]:
        if len(json.dumps([*kept, entry])) > MAX_FINDINGS_BYTES:
            remark = f"{len(encoded) - len(kept)} more problems of this kind are not shown"
            kept[-1]["cause"] = join_texts("; ", kept[-1].get("cause"), remark)
            break
        kept.append(entry)
    subjects = {entry["subject"] for entry in kept}
    request_ids = {sid: record.request_id for sid, record in duties.local_records if sid in subjects}
    return InspectionResult(json.loads(json.dumps(kept)), request_ids)  # stores accept no tuples


def _encode_finding(finding: Finding) -> dict[str, JSON]:
    fields = dump(finding)
    del fields["text"]  # readers derive it
    del fields["failure"]  # it may quote a service
    for name in ("problem", "cause", "outlook", "remedy"):
        fields[name] = _hide_secrets(fields[name], finding)
    encoded = {}
    for name, value in fields.items():
        if value and isinstance(value, str):
            encoded[name] = make_printable(value[:MAX_TEXT_LENGTH])
        elif value:
            encoded[name] = value
    return encoded


def _hide_secrets(text: str, finding: Finding) -> str:
    if known_secrets.mask(text) == text:
        return text
    # A password such as "postgres" may be a part of the subject or the item, where a mask would give it away.
    # Advice keeps such names, and has room for all steps of a remedy.
    return known_secrets.make_public(Reason(Cause.OTHER, finding.subject, "", advice=text)).advice
