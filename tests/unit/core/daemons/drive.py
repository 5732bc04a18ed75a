"""Run a daemon's generator with answers from a test."""

from collections import defaultdict
from collections.abc import Callable
from typing import Any, TypeVar

from hacore.core.protocol.requests import Request, RequestGenerator, run_requests
from hacore.core.protocol.round_requests import RowFired

A = TypeVar("A")


def drive(requests: RequestGenerator[A], answer: Callable[[Request[Any]], Any]) -> tuple[A, list[Request[Any]]]:
    """Run a generator to its end. Returns its result, and all its requests."""
    asked: list[Request[Any]] = []
    return run_requests(requests, defaultdict(lambda: answer), lambda request, _: asked.append(request)), asked


def select(requests: list[Request[Any]], kind: type[A]) -> list[A]:
    return [request for request in requests if isinstance(request, kind)]


def fired_rows(requests: list[Request[Any]]) -> list[str]:
    """Return the rows that fired, in order."""
    return [request.row for request in select(requests, RowFired)]
