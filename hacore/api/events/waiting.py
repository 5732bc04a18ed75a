"""The answer of ``hacore why waiting`` from the store, and what traces add to it."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from hacore.documents.schema import RESOURCES, STATUS, members_of
from hacore.documents.validation import DocumentFilter
from hacore.errors import NotFoundError
from hacore.explain.cluster_history import ClusterHistory
from hacore.explain.pending import explain_pending
from hacore.explain.timeline import Timeline
from hacore.explain.why import Answer, describe_last_changes, describe_missing_traces, require_service
from hacore.explain.wording import format_time
from hacore.linux.clock import time_of_day_s
from hacore.protocol.locks import MANAGER_LOCK_KEY, Lock
from hacore.protocol.requests import Snapshot


def explain_waiting(history: ClusterHistory, unchecked: Snapshot, sid: str, *, has_master: bool) -> Answer:
    """Explain what a service, or with "" the cluster, waits for by the current documents. Raises NotFoundError."""
    documents, now_s = DocumentFilter().apply(unchecked), time_of_day_s()
    if sid and documents[RESOURCES].value == unchecked[RESOURCES].value:
        require_service(documents, sid)
    answer = explain_pending(Timeline.of_snapshot(unchecked, now_s), sid)
    short, owner = answer.short, Lock.from_document(unchecked[MANAGER_LOCK_KEY]).owner
    if not has_master and (owner or (documents[STATUS].value or {}).get("services")) and "no master" not in short:
        absence = f"{owner} is master, but does not renew its lock" if owner else "there is no master"
        short = f"{sid or 'the cluster'} waits: {absence}, so no decisions are made. By the last known states, {short}"
    then = sorted([*answer.then, *(describe_last_changes(history, sid) if sid else ())], key=lambda step: step.at)
    return Answer(short, now_s, None, tuple(dict.fromkeys(then)), format_time(now_s))


def add_present_traces(answer: Answer, traces: Timeline | None, sid: str, unchecked: Snapshot) -> Answer:
    """Add to :func:`explain_waiting` what the end of the traces shows, and name the traces that are missing."""
    if traces:
        with suppress(NotFoundError):
            traced = explain_pending(traces, sid)
            offset_s = traces.to_time_of_day_s(traced.at) - traced.at
            answer = merge_answers(answer, traced, offset_s, "" if traced.short in answer.short else traced.short)
    members = members_of(DocumentFilter().apply(unchecked))
    return replace(answer, missing=describe_missing_traces(sorted({*members} - {*(traces.nodes if traces else ())})))


def merge_answers(answer: Answer, traced: Answer, offset_s: float, detail: str) -> Answer:
    """Add the evidence of ``traced``, whose times are ``offset_s`` before the time of day."""
    steps = [replace(step, at=step.at + offset_s) for step in traced.then]
    known = {step.text for step in steps}
    then = sorted([*steps, *(step for step in answer.then if step.text not in known)], key=lambda step: step.at)
    first = traced.first and replace(traced.first, at=traced.first.at + offset_s)
    return replace(answer, first=first, then=tuple(then), detail=detail)
