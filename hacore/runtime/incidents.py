"""Notice incidents, and have the node's traces copied after each, because they are rotated within an hour."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hacore.documents.schema import STATUS, DocumentError, status_summary_of
from hacore.history.observer import OUTAGE_EVENTS
from hacore.protocol.requests import EmitEvent, Request, Snapshot
from hacore.trace import incident_files

ABSENT_STATES = frozenset({"unknown", "fence"})


class IncidentKeeper:
    """Copies the traces in ``home`` when ``delay_s`` have passed since an incident, so that they show its end, too.

    An incident is an outage of this node's LRM, or the loss of any node. A lost node copies its traces when it is back.
    """

    def __init__(self, node: str, home: Path, delay_s: float) -> None:
        self._home, self._delay_s = home, delay_s
        self._states: Mapping[str, str] = {node: "online"}
        self._revision = 0
        self._thread: threading.Thread | None = None

    def observe(self, request: Request[Any], answer: object) -> None:
        """Schedule a copy if the request shows an incident. Never waits, and raises nothing."""
        if isinstance(request, EmitEvent) and request.event in OUTAGE_EVENTS:
            self._schedule_copy()
        elif isinstance(answer, Snapshot) and answer[STATUS].revision != self._revision:
            self._revision, before = answer[STATUS].revision, self._states
            with suppress(DocumentError):
                self._states = status_summary_of(answer).nodes
            lost = (node for node, state in self._states.items() if state in ABSENT_STATES)
            if any(before.get(node, "unknown") not in ABSENT_STATES for node in lost):
                self._schedule_copy()

    def _schedule_copy(self) -> None:
        if not (self._thread and self._thread.is_alive()):
            self._thread = threading.Timer(self._delay_s, self._copy)
            self._thread.daemon = True
            with suppress(RuntimeError):  # no thread can be started
                self._thread.start()

    def _copy(self) -> None:
        """A process of its own accesses the disk: see :mod:`hacore.trace.trace_file`."""
        with suppress(OSError):
            command = [sys.executable, "-I", "-S", incident_files.__file__, str(self._home)]
            subprocess.run(command, stdin=subprocess.DEVNULL, start_new_session=True, check=False)
