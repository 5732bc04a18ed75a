"""Runs generators of requests on real devices, and records each request with its answer in the trace."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

from hacore.protocol.requests import Request, RequestGenerator

if TYPE_CHECKING:  # a claim of a replica has no trace, and must start quickly
    from hacore.trace.recorder import Trace

A = TypeVar("A")

Handlers = dict[type[Request[Any]], Callable[[Any], Any]]
"""The function that answers each type of request."""


def run_requests(requests: RequestGenerator[A], handlers: Handlers, trace: Trace | None) -> A:
    """Run a generator of requests until it ends, and return its result."""
    answer: Any = None
    while True:
        try:
            request = requests.send(answer)
        except StopIteration as end:
            result: A = end.value
            return result
        answer = handlers[type(request)](request)
        if trace:
            trace.write_request(request, answer)
