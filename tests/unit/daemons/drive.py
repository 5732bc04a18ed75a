"""Run a daemon's generator with answers from a test."""

from collections.abc import Callable
from typing import Any, TypeVar

from hacore.core.protocol.requests import Request, RequestGenerator, RowFired

A = TypeVar("A")


def drive(requests: RequestGenerator[A], answer: Callable[[Request[Any]], Any]) -> tuple[A, list[Request[Any]]]:
    """Run a generator to its end. Returns its result, and all its requests."""
    asked: list[Request[Any]] = []
    next_answer: Any = None
    while True:
        try:
            request = requests.send(next_answer)
        except StopIteration as end:
            return end.value, asked
        asked.append(request)
        next_answer = answer(request)


def fired_rows(requests: list[Request[Any]]) -> list[str]:
    """Return the rows that fired, in order."""
    return [request.row for request in requests if isinstance(request, RowFired)]
