"""Run the replica table on a real store. A device's writes wait for :func:`claim`, so this module imports little."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from hacore.core.daemons import replica_runs
from hacore.core.protocol.requests import (
    Handlers,
    Read,
    RequestGenerator,
    RowFired,
    Transact,
    Unavailable,
    run_requests,
)
from hacore.node.stores import Store, StoreError

A = TypeVar("A")


def run_on_store(requests: RequestGenerator[A], store: Store, handlers: Handlers) -> A:
    """Run a generator of :mod:`hacore.core.daemons.replica_runs`. ``handlers`` answer all but the store's requests."""

    def call_store(request: Read | Transact) -> object:
        try:
            if isinstance(request, Read):
                return store.read(request.prefixes)
            return store.transact(request.checks, request.writes)
        except StoreError as problem:
            return Unavailable(str(problem))

    return run_requests(requests, {Read: call_store, Transact: call_store, RowFired: lambda _: None, **handlers})


def claim(store: Store, node: str, name: str, on_wait: Callable[[str], object]) -> None:
    """Make the node's replica the only current one. Raises RefusedError. ``on_wait`` gets each new reason to wait."""
    last_reason = ""

    def wait(request: replica_runs.AwaitRetry) -> None:
        nonlocal last_reason
        if request.reason != last_reason:
            on_wait(last_reason := request.reason)
        time.sleep(request.duration_s)

    run_on_store(replica_runs.claim(node, name), store, {replica_runs.AwaitRetry: wait})
