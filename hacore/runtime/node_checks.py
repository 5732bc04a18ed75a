"""Run node checks, each in a thread of its own, while the LRM's rounds continue."""

from __future__ import annotations

import threading
from collections import deque

from hacore.documents.checks import CheckResult, parse_check
from hacore.drivers.checks import run_check
from hacore.protocol.requests import CollectCheckResults, RunCheck
from hacore.runtime.request_loop import drain


class CheckRunner:
    """Runs the checks of one node. ``wake`` is set when a run has ended that is awaited."""

    def __init__(self, node: str, wake: threading.Event) -> None:
        self.node, self.wake = node, wake
        self._results: deque[tuple[str, CheckResult]] = deque()

    def start(self, request: RunCheck) -> None:
        threading.Thread(target=self._run, args=(request,), name=f"check {request.name}", daemon=True).start()

    def collect_results(self, _: CollectCheckResults) -> dict[str, tuple[str, str]]:
        return {name: (result.outcome, result.reason) for name, result in drain(self._results)}

    def _run(self, request: RunCheck) -> None:
        try:
            result = run_check(parse_check(request.check, request.name), {"HACORE_NODE_NAME": self.node})
        except Exception as problem:  # without a result, the check would never run again
            result = CheckResult("unknown", type(problem).__name__)
        self._results.append((request.name, result))
        if request.is_awaited:
            self.wake.set()
