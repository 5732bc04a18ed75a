"""Explains events from the cluster's history in the store, and from traces."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from hacore.admin.api.arguments import check_arguments
from hacore.admin.api.status_reader import StatusReader
from hacore.admin.api.store_access import connect_store, has_cluster, read_unchecked
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.pending import explain_pending, explain_waiting
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.trace_evidence import LOOKBACK_S, NotInTraceError
from hacore.admin.explain.why import (
    Answer,
    Incident,
    Question,
    describe_missing_traces,
    explain,
    explain_traced,
    find_in_history,
    find_in_traces,
)
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import NotFoundError, StoreError
from hacore.linux.clock import time_of_day_s
from hacore.node.config.machine import ConfigError, load_config
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.history.history_store import read_history
from hacore.node.stores import Store
from hacore.node.trace.incident_files import find_copies
from hacore.node.trace.reader import TraceError, merge_traces, read_traces

A = TypeVar("A")


def find_traces(directory: Path) -> Path:
    """Return the directory with the traces of this machine, or of all nodes of a local cluster."""
    return Path(load_config(directory).state or directory)


@check_arguments
class Explainer:
    """The result of ``Cluster.why``. Its answers are from the store, and traces add details.

    The traces are those in ``places``, or of :func:`find_traces`. They alone answer if the store is down or has no such
    event, or if ``places`` show another one. Each method reads everything again. It raises NotFoundError if there is
    no such event, and TraceError if neither the store nor traces can be read.
    """

    def __init__(self, directory: Path, places: Sequence[Path] = ()) -> None:
        self._directory, self._places = directory, places

    def fenced(self, node: str) -> Answer:
        """Explain why the node was fenced last: what failed first, and what followed."""
        return self._explain(Question.FENCED, node)

    def outage(self, node: str) -> Answer:
        """Explain the last time that the node's LRM had its lease extended, killed its services, or resumed."""
        return self._explain(Question.OUTAGE, node)

    def moved(self, sid: str) -> Answer:
        """Explain why the service moved to another node last."""
        return self._explain(Question.MOVED, sid)

    def waiting(self, sid: str = "") -> Answer:
        """Explain what the service, or else the whole cluster, waits for; with ``places``, at the end of the traces."""

        def read(store: Store) -> tuple[ClusterView, ClusterHistory]:
            view = StatusReader(self._directory, store).read_view()
            history = ClusterHistory()
            with suppress(StoreError):
                history = read_history(store)
            return view, history

        def explain_end(timeline: Timeline) -> Answer:
            return replace(explain_pending(timeline, sid), missing=describe_missing_traces(timeline.missing_nodes))

        found = None if self._places else self._ask_store(read)
        if not isinstance(found, tuple):
            return self._answer_from_traces(explain_end, found)
        return explain_waiting(*found, sid, self._read_optional_traces())

    def _explain(self, question: Question, subject: str) -> Answer:
        def read(store: Store) -> tuple[ClusterHistory, Incident]:
            history, documents = read_history(store), DocumentFilter().apply(read_unchecked(store))
            return history, find_in_history(history, documents, question, subject, time_of_day_s())

        def explain_last_traced(timeline: Timeline) -> Answer:
            return explain_traced(timeline, find_in_traces(timeline, question, subject))

        found = self._ask_store(read)
        if not isinstance(found, tuple):
            return self._answer_from_traces(explain_last_traced, found)
        history, incident = found
        timeline = self._read_traces_since(incident.span_s[0])
        if timeline and self._places:
            with suppress(NotInTraceError):
                traced = find_in_traces(timeline, question, subject)
                if not (incident.covers(traced.entry.at_s) or traced.covers(incident.entry.at_s)):
                    return explain_traced(timeline, traced)
        return explain(history, incident, timeline)

    def _ask_store(self, ask: Callable[[Store], A]) -> A | Exception | None:
        """Return the answer, or why there is none; None if the directory has no cluster."""
        try:
            if not has_cluster(self._directory):
                return None
            with connect_store(self._directory) as store:
                return ask(store)
        except (NotFoundError, StoreError, ConfigError) as problem:
            return problem

    def _answer_from_traces(self, from_traces: Callable[[Timeline], Answer], problem: Exception | None) -> Answer:
        """Answer from the traces alone. ``problem`` is why the store has no answer."""
        try:
            answer = from_traces(self._read_traces(self._places or [find_traces(self._directory)]))
        except (TraceError, NotInTraceError) as failure:
            if problem is None or self._places:
                raise
            if isinstance(problem, NotFoundError):
                raise problem from None
            raise type(failure)(f"{failure}; the history cannot be read either: {problem}") from None
        if problem is None or self._places:
            return answer
        reason = "which lacks this event" if isinstance(problem, NotFoundError) else f"which cannot be read ({problem})"
        return replace(answer, missing=(f"the history in the store, {reason}", *answer.missing))

    def _read_traces_since(self, at_s: float) -> Timeline | None:
        """Return the current traces; if they were rotated since a time of day, the copies that were kept after it."""
        traces = self._read_optional_traces()
        if traces and not traces.reaches_back_to(traces.from_time_of_day(at_s - LOOKBACK_S)):
            places = self._places or [find_traces(self._directory)]
            with suppress(TraceError, OSError):
                return self._read_traces(copy for place in places for copy in find_copies(place, at_s))
        return traces

    def _read_optional_traces(self) -> Timeline | None:
        """Return None if this machine has no traces that this user can read."""
        if self._places:
            return self._read_traces(self._places)
        with suppress(TraceError):
            return self._read_traces([find_traces(self._directory)])
        return None

    @staticmethod
    def _read_traces(places: Iterable[Path]) -> Timeline:
        try:
            traces = read_traces(places)
        except OSError as problem:
            raise TraceError(f"{problem.filename}: {problem.strerror}") from None
        return Timeline.of(traces, merge_traces(traces))
