"""Temporary signal handlers."""

import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager


@contextmanager
def handle_signals(numbers: Iterable[int], handler: Callable[[int], object]) -> Iterator[None]:
    """Call ``handler`` with the number of each of these signals that arrives during the block."""
    before = {number: signal.signal(number, lambda arrived, _: handler(arrived)) for number in numbers}
    try:
        yield
    finally:
        for number, old in before.items():
            signal.signal(number, old)
