"""Run the replica table on a real store. A device's writes wait for :func:`claim`, so this module imports little."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from hacore.core.daemons import replica_runs
from hacore.core.protocol.requests import (
    Handlers,
    Read,
    RequestGenerator,
    RowFired,
    Transact,
    run_requests,
)
from hacore.node.stores import Store, call_store

A = TypeVar("A")


def run_on_store(requests: RequestGenerator[A], store: Store, handlers: Handlers) -> A:
    """Run a generator of :mod:`hacore.core.daemons.replica_runs`. ``handlers`` answer all but the store's requests."""
    call = partial(call_store, store)
    return run_requests(requests, {Read: call, Transact: call, RowFired: lambda _: None, **handlers})


def claim(store: Store, node: str, name: str, on_wait: Callable[[str], object]) -> None:
    """Make the node's replica the only current one. Raises RefusedError. ``on_wait`` gets each new reason to wait."""
    last_reason = ""

    def wait(request: replica_runs.AwaitRetry) -> None:
        nonlocal last_reason
        if request.reason != last_reason:
            on_wait(last_reason := request.reason)
        time.sleep(request.duration_s)

    run_on_store(replica_runs.claim(node, name), store, {replica_runs.AwaitRetry: wait})
