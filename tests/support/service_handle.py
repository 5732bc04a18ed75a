"""Call the driver of one service, in this process or in another, without repeating its id and configuration."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hacore.core.operations.driver import Config, ServiceError, StartRefusedError
from hacore_lab.testing import ServiceCalls

DRIVER = """
import json, sys, msgspec
from pathlib import Path
from hacore.core.operations.driver import ServiceError
from hacore_lab.testing import ServiceCalls
for line in sys.stdin:
    do, sid, *arguments = json.loads(line)
    try:
        answer = getattr(ServiceCalls(Path(sys.argv[1]), sys.argv[2]), do)(sid, *arguments)
        print(json.dumps([msgspec.to_builtins(answer, enc_hook=str), ""]), flush=True)
    except ServiceError as problem:
        print(json.dumps([type(problem).__name__, str(problem)]), flush=True)
"""


def fails(pattern: str) -> AbstractContextManager[pytest.ExceptionInfo[ServiceError]]:
    """Expect a :class:`ServiceError` whose message matches."""
    return pytest.raises(ServiceError, match=pattern)


@dataclass
class ServiceHandle:
    """``call`` gets the name of a method of :class:`ServiceCalls`, and its arguments."""

    call: Callable[..., Any]
    sid: str
    config: Config

    def __call__(self, method: str, *arguments: object) -> Any:
        return self.call(method, self.sid, self.config, *arguments)

    def with_settings(self, **settings: object) -> ServiceHandle:
        return ServiceHandle(self.call, self.sid, {**self.config, **settings})

    def start(self) -> ServiceHandle:
        self("start")
        return self

    def probe(self) -> Any:
        return self("probe")

    def stop(self, timeout_s: float | None = None) -> None:
        """Stop the service, and assert that a probe agrees."""
        self("stop", timeout_s)
        assert self.probe() is False

    def find_escape(self) -> str:
        """Return why the service is not contained; "" if it is."""
        answer = self("check_containment")
        return "" if answer.is_contained else str(answer.reason)


def open_local(home: Path, sid: str, config: Config | None = None) -> ServiceHandle:
    """Return a service of node1, whose driver runs in this process."""
    calls = ServiceCalls(home, "node1")
    return ServiceHandle(lambda method, *arguments: getattr(calls, method)(*arguments), sid, config or {})


def parse_answer(line: str) -> Any:
    """Return the result in a line that DRIVER has printed, or raise its error."""
    answer, problem = json.loads(line)
    if problem:
        raise (StartRefusedError if answer == "StartRefusedError" else ServiceError)(problem)
    return SimpleNamespace(**answer) if isinstance(answer, dict) else answer


class DriverProcess:
    """A process that calls drivers on request, and keeps its files in ``home``. ``python`` is its interpreter."""

    def __init__(self, python: Sequence[str], home: object = "/run/hacore") -> None:
        command = [*python, "-c", DRIVER, str(home), "node1"]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, *request: object) -> Any:
        """See :class:`ServiceHandle`. A struct in the answer becomes an object with the same attributes."""
        assert self.process.stdout
        print(json.dumps(request), file=self.process.stdin, flush=True)
        return parse_answer(self.process.stdout.readline())

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()
