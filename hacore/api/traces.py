"""Finds and reads traces, and explains events from them."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from hacore.api.arguments import check_arguments
from hacore.config.machine import load_config
from hacore.trace.explain.decisions import Answer, explain_fencing, explain_move
from hacore.trace.explain.last_outage import explain_outage
from hacore.trace.explain.pending import explain_pending
from hacore.trace.history import History
from hacore.trace.merge import merge_traces
from hacore.trace.reader import TraceError, read_traces


def find_traces(directory: Path) -> Path:
    """Return the directory with the traces of this machine, or of all nodes of a local cluster."""
    return Path(load_config(directory).state or directory)


@check_arguments
class Explainer:
    """The result of ``Cluster.why``. It needs no store, only the traces in ``places``, or of :func:`find_traces`.

    Each method reads the traces again. It raises TraceError if there are none or they cannot be read, and NotFoundError
    if they do not contain such an event.
    """

    def __init__(self, directory: Path, places: Sequence[Path] = ()) -> None:
        self._directory, self._places = directory, places

    def fenced(self, node: str) -> Answer:
        """Explain why the node was fenced last: what failed first, and what followed."""
        return explain_fencing(self._read_history(), node)

    def outage(self, node: str) -> Answer:
        """Explain the last time that the node's LRM had its lease extended, killed its services, or resumed."""
        return explain_outage(self._read_history(), node)

    def moved(self, sid: str) -> Answer:
        """Explain why the service moved to another node last."""
        return explain_move(self._read_history(), sid)

    def waiting(self, sid: str = "") -> Answer:
        """Explain what the service, or else the whole cluster, waits for at the end of the traces."""
        return explain_pending(self._read_history(), sid)

    def _read_history(self) -> History:
        try:
            traces = read_traces(self._places or [find_traces(self._directory)])
        except OSError as problem:
            raise TraceError(f"{problem.filename}: {problem.strerror}") from None
        return History.of(traces, merge_traces(traces))
