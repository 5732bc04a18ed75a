"""Reads and changes the cluster's documents for operators' commands."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import click

from hacore.documents.schema import dump
from hacore.documents.validation import keep_unread_parts, leave_out_invalid
from hacore.drivers.stores import Store, StoreError
from hacore.drivers.stores.encoding import UnstorableValueError
from hacore.protocol.requests import JSON, Committed, ServiceDescription, Snapshot, Unavailable

MAX_ATTEMPTS = 100
"""How often a change is tried. A conflict means that another writer succeeded, so few attempts are needed."""

A = TypeVar("A")


@contextmanager
def connect_store(directory: Path) -> Iterator[Store]:
    """Open the store of the cluster in ``directory``. Raises StoreError, with the command that may fix the problem."""
    from hacore.config.directory import OPERATOR_TIMEOUT_S
    from hacore.config.machine import open_store

    if not has_cluster(directory):
        raise StoreError(
            f"no cluster in {directory}; give its directory (`hacore -C DIR ...` or HACORE_DIR), "
            f"or create one: `hacore -C {directory} local up`"
        )
    store = open_store(directory, OPERATOR_TIMEOUT_S)
    try:
        yield store
    finally:
        store.close()


def has_cluster(directory: Path) -> bool:
    """Whether there is a cluster in ``directory``. Also true if that cannot be determined."""
    from hacore.config.machine import load_config

    return load_config(directory).store.exists(directory)


def describe_service(sid: str, config: Mapping[str, JSON]) -> ServiceDescription:
    """Return the driver's description. The drivers are imported on first use, so that other commands start quickly."""
    from hacore.drivers import services

    return services.describe_service(sid, config)


def read(store: Store) -> Snapshot:
    """Read all documents, without their invalid parts. Raises StoreError and DocumentError."""
    return leave_out_invalid(read_unchecked(store))


def read_unchecked(store: Store) -> Snapshot:
    """Read all documents as they are. Raises StoreError if the store does not answer."""
    answer = store.read(("",))
    if isinstance(answer, Unavailable):
        raise StoreError(f"the store did not answer: {answer.reason}; nothing was changed, try again")
    return answer


def update(store: Store, key: str, change: Callable[[Snapshot], A], depends_on: tuple[str, ...] = ()) -> A:
    """Replace one document with the result of ``change``, which gets all documents, and return the new one.

    The transaction fails if the document or one in ``depends_on`` has changed since it was read; then ``change`` is
    called again with the new documents. If ``change`` raises an exception, nothing is written. Invalid parts of the
    document are not shown to ``change``, and remain as they are.

    Raises StoreError, whose message tells whether the document may have been changed, and BadParameter if an option has
    a value that cannot be stored.
    """
    for _ in range(MAX_ATTEMPTS):
        seen = read_unchecked(store)
        valid = leave_out_invalid(seen)
        new = change(valid)
        value = keep_unread_parts(key, seen[key].value, valid[key].value, dump(new))
        if value == seen[key].value:
            return new
        try:
            answer = store.transact({each: seen[each].revision for each in (key, *depends_on)}, {key: value})
        except UnstorableValueError as problem:
            raise click.BadParameter(str(problem), param=_find_parameter(problem.text)) from None
        if isinstance(answer, Committed):
            return new
        if isinstance(answer, Unavailable):
            raise StoreError(
                f"the store did not answer: {answer.reason}; '{key}' may or may not have been changed; "
                f"check it, then try again"
            )
    raise StoreError(f"'{key}' was changed by others {MAX_ATTEMPTS} times in a row; nothing was changed, try again")


def _find_parameter(text: str) -> click.Parameter | None:
    """Return the option or argument of the current command that contains the text."""
    ctx = click.get_current_context()
    return next((it for it in ctx.command.params if text and _contains(ctx.params.get(it.name or ""), text)), None)


def _contains(value: Any, text: str) -> bool:
    if isinstance(value, str):
        return text in value
    parts = [*value, *value.values()] if isinstance(value, dict) else value if isinstance(value, list | tuple) else ()
    return any(_contains(part, text) for part in parts)
