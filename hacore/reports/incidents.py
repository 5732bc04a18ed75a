"""Notice incidents, and have the node's traces copied after each, because they are rotated within an hour."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hacore.documents.schema import STATUS, DocumentError, status_summary_of
from hacore.explain.observer import OUTAGE_EVENTS
from hacore.linux.background_task import BackgroundTask
from hacore.linux.clock import time_of_day_s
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
        self._is_due, self._copier = False, BackgroundTask(self._copy)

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
        self._is_due = True
        self._copier.start()

    def _copy(self) -> None:
        """A process of its own accesses the disk: see :mod:`hacore.trace.trace_file`."""
        while self._is_due:
            self._is_due = False
            time.sleep(self._delay_s)
            command = [sys.executable, "-I", "-S", incident_files.__file__, str(self._home), str(time_of_day_s())]
            subprocess.run(command, stdin=subprocess.DEVNULL, start_new_session=True, check=False)
