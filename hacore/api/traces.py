"""Finds and reads the traces from which ``hacore.trace.explain`` explains events."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from hacore.config.machine import load_config
from hacore.trace.history import History
from hacore.trace.merge import merge_traces
from hacore.trace.reader import read_traces


def find_traces(directory: Path) -> Path:
    """Return the directory with the traces of this machine, or of all nodes of a local cluster."""
    return Path(load_config(directory).state or directory)


def read_history(directory: Path, places: Sequence[Path] = ()) -> History:
    """Merge the traces in ``places``, by default those of :func:`find_traces`. Raises TraceError."""
    traces = read_traces(places or [find_traces(directory)])
    return History.of(traces, merge_traces(traces))
