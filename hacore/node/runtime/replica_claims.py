"""Run the replica table on a real store. A device's writes wait for :func:`claim`, so this module imports little."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from hacore.core.daemons import replica_runs
from hacore.core.documents.replica_records import record_key
from hacore.core.protocol.requests import Handlers, RequestGenerator, run_requests
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.store_requests import Conflict, Read, Snapshot, Transact
from hacore.node.stores import Store, call_store

A = TypeVar("A")


def run_on_store(requests: RequestGenerator[A], store: Store, handlers: Handlers) -> A:
    """Run a generator of :mod:`hacore.core.daemons.replica_runs`. ``handlers`` answer all but the store's requests."""
    call = partial(call_store, store)
    return run_requests(requests, {Read: call, Transact: call, RowFired: lambda _: None, **handlers})


def claim(store: Store, node: str, name: str, on_wait: Callable[[str], object]) -> bool:
    """Make the node's replica the only current one, and return whether the record has changed. Raises RefusedError.

    ``on_wait`` gets each new reason to wait.
    """
    last_reason = ""
    is_changed = False
    record = None

    def read(request: Read) -> object:
        nonlocal record
        answer = call_store(store, request)
        if isinstance(answer, Snapshot):
            record = answer[record_key(name)].value
        return answer

    def transact(request: Transact) -> object:
        nonlocal is_changed
        answer = call_store(store, request)
        if not isinstance(answer, Conflict):  # a write without an answer may have taken effect
            is_changed |= request.writes.get(record_key(name), record) != record
        return answer

    def wait(request: replica_runs.AwaitRetry) -> None:
        nonlocal last_reason
        if request.reason != last_reason:
            on_wait(last_reason := request.reason)
        time.sleep(request.duration_s)

    run_on_store(replica_runs.claim(node, name), store, {Read: read, Transact: transact, replica_runs.AwaitRetry: wait})
    return is_changed
