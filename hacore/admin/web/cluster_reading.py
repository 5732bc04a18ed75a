"""One read of the cluster, and all that the status page shows of it. No document is passed on as it is."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.history import HistoryReport, has_entries_about, report_history, search_history
from hacore.admin.api.status_reader import ClusterMonitor, StatusReader, build_status
from hacore.admin.api.store_access import has_cluster
from hacore.admin.api.store_outage import diagnose_outage
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_rows import build_service_row, list_requests
from hacore.admin.explain.why import Answer, explain
from hacore.core.errors import StoreError
from hacore.core.findings.phrases import join_texts
from hacore.node.config.machine import ConfigError
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.history.history_store import read_history

MAX_ENTRIES = 500
"""How many of the latest selected entries of the history the page lists."""


class Events(Struct, frozen=True):
    """The entries of the history that a filter selects."""

    subject: str
    """The service or node that the filter names; "" if it is other text."""
    report: HistoryReport


class ClusterReading(Struct, frozen=True):
    """The cluster at one moment. The status, the events and the explanations all come from it, so they agree."""

    status: dict[str, object]
    """The ``report``; or the ``problem``, with the answers of the ``peers``. Scripts rely on these fields."""
    lines: dict[str, object] = {}
    """What `hacore status` prints besides the report: its ``rows`` and ``requests``, as of ``read_at_s``."""
    view: ClusterView | None = None
    """None if the store cannot be read."""
    history: ClusterHistory | None = None
    problem: str = ""
    """Why the view or the history is missing."""

    def explain(self, subject: str) -> Answer:
        """Return the answer of `hacore why SUBJECT`. Raises NotFoundError and StoreError."""
        if self.view is None:
            raise StoreError(self.problem)
        if self.history is None:
            answer = explain(self.view, ClusterHistory(), subject)
            return replace(answer, missing=(f"the history ({self.problem})",))
        return explain(self.view, self.history, subject)

    def select_events(self, text: str) -> Events:
        """Return the entries of `hacore history TEXT`; or, if it is no name, those with the text. Raises StoreError."""
        if self.view is None or self.history is None:
            raise StoreError(self.problem)
        if text in {"", *self.view.services, *self.view.nodes} or has_entries_about(self.history, text):
            return Events(text, report_history(self.history, text, 0.0, MAX_ENTRIES))
        return Events("", search_history(self.history, text, MAX_ENTRIES))


def take_reading(monitor: ClusterMonitor) -> ClusterReading:
    """Read the store; if that fails, ask the nodes directly."""
    try:
        try:
            return monitor.read(_read_store)
        except StoreError as problem:
            return ClusterReading(_describe_outage(monitor.directory, str(problem)), problem=str(problem))
    except ConfigError as problem:
        return ClusterReading({"problem": str(problem)}, problem=str(problem))


def _read_store(reader: StatusReader) -> ClusterReading:
    view = reader.read_view()
    history = None
    problem = ""
    try:
        history = read_history(reader.store)
    except StoreError as error:  # the present state needs no history
        problem = str(error)
    status = build_status(view)
    past = history or ClusterHistory()
    rows = [build_service_row(view, past, sid, state) for sid, state in status.service_states.items()]
    lines = {"rows": rows, "requests": list(list_requests(view)), "read_at_s": view.time_of_day_s}
    return ClusterReading({"report": status.to_json()}, lines, view, history, problem)


def _describe_outage(directory: Path, problem: str) -> dict[str, object]:
    if not has_cluster(directory):
        return {"problem": problem, "has_no_cluster": True}
    outage = diagnose_outage(directory)
    advice = join_texts("; ", outage.problem.outlook, outage.problem.remedy) if outage.peers else ""
    return {"problem": problem, "peers": outage.peers, "advice": advice, "problems": [outage.problem]}
