"""Reads and changes the cluster's documents on behalf of an operator."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path
from typing import TypeAlias, TypeVar

from hacore.core.documents.document_codec import dump
from hacore.core.documents.validation import keep_unread_parts, leave_out_invalid
from hacore.core.errors import OUTAGE_ADVICE, StoreError, StoreUnavailableError
from hacore.core.protocol.description_requests import ServiceDescription
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.linux.file_access import read_head
from hacore.node.config.directory import OPERATOR_TIMEOUT_S
from hacore.node.config.machine import load_config
from hacore.node.history.history_store import commit_change, record_command
from hacore.node.stores import Store

MAX_ATTEMPTS = 100
"""How often a change is tried. A conflict means that another writer succeeded, so few attempts are needed."""

WITNESS_ORIGIN = "witness"

A = TypeVar("A")
Report: TypeAlias = Callable[[str], object]
"""Gets one line of text per step of a long operation."""


def report_nothing(_: str) -> None:
    """Drop a line of progress."""


class StoreConnection:
    """An open store, and the cluster's directory. Each subclass adds the methods of ``Cluster`` for one subject."""

    def __init__(self, directory: Path, store: Store, on_progress: Report = report_nothing) -> None:
        self.directory, self.store, self.on_progress = directory, store, on_progress


def open_as_operator(directory: Path) -> Store:
    """Open the store of the cluster in ``directory``. Raises StoreError, with the command that may fix the problem."""
    backend = load_config(directory).store
    if not backend.exists(directory):
        raise StoreError(
            f"no cluster in {directory}",
            "give its directory (`hacore -C DIR ...` or HACORE_DIR), "
            "or create one: `hacore cluster create --help` for several machines, `hacore local up` for a trial here",
        )
    if is_keyless_witness(directory):
        raise StoreError("this machine is a witness, which has no password for the store", "run this on a node")
    return backend.open(directory, OPERATOR_TIMEOUT_S)


def is_keyless_witness(directory: Path) -> bool:
    """Whether this machine has joined as a witness, and has not got the keys of a node since."""
    return read_head(directory / "origin") == WITNESS_ORIGIN and not (directory / "password").exists()


def record_in_history(directory: Path, command: str, machine: str = "") -> None:
    """Record a command that changes no document. Prints a warning if the store does not answer."""
    with connect_store(directory) as store:
        record_command(store, command, machine)


def connect_store(directory: Path) -> closing[Store]:
    """Open the store for a ``with`` statement. Raises StoreError."""
    return closing(open_as_operator(directory))


def has_cluster(directory: Path) -> bool:
    """Whether there is a cluster in ``directory``. Also true if that cannot be determined."""
    return load_config(directory).store.exists(directory)


def describe_service(sid: str, config: Mapping[str, JSON]) -> ServiceDescription:
    """Return the driver's description. The drivers are imported on first use, so that other commands start quickly."""
    from hacore.services import registry

    return registry.describe_service(sid, config)


def read(store: Store) -> Snapshot:
    """Read all documents, without their invalid parts. Raises StoreError and DocumentError."""
    return leave_out_invalid(read_unchecked(store))


def read_unchecked(store: Store, prefix: str = "") -> Snapshot:
    """Read the documents as they are, by default all. Raises StoreError if the store does not answer."""
    answer = store.read((prefix,))
    if isinstance(answer, Unavailable):
        raise StoreUnavailableError(
            f"the store did not answer: {answer.reason}", f"nothing was changed; {OUTAGE_ADVICE}"
        )
    return answer


def update(store: Store, key: str, change: Callable[[Snapshot], A], depends_on: tuple[str, ...] = ()) -> A:
    """Replace one document with the result of ``change``, which gets all documents, and return the new one.

    The transaction fails if the document or one in ``depends_on`` has changed since it was read; then ``change`` is
    called again with the new documents. If ``change`` raises an exception, nothing is written.
    Invalid parts of the document are not shown to ``change``, and remain as they are.

    Raises StoreError, whose message states whether the document may have been changed, and ArgumentError for a value
    that cannot be stored.
    """
    return update_all(store, lambda seen: {key: change(seen)}, depends_on)[key]


def update_all(
    store: Store, change: Callable[[Snapshot], Mapping[str, A]], depends_on: tuple[str, ...] = (), *, prefix: str = ""
) -> Mapping[str, A]:
    """Do the same as :func:`update` for several documents, in one transaction. ``change`` returns them by key.

    It gets only the documents whose keys begin with ``prefix``.
    """
    for _ in range(MAX_ATTEMPTS):
        seen = read_unchecked(store, prefix)
        valid = leave_out_invalid(seen)
        new = change(valid)
        values = {key: keep_unread_parts(key, seen[key].value, valid[key].value, dump(new[key])) for key in new}
        if all(value == seen[key].value for key, value in values.items()):
            return new
        answer = commit_change(store, seen, values, depends_on)
        if isinstance(answer, Committed):
            return new
        names = " and ".join(f"'{key}'" for key in new)
        if isinstance(answer, Unavailable):
            raise StoreUnavailableError(
                f"the store did not answer: {answer.reason}",
                f"{names} may or may not have been changed; check it before you try again; {OUTAGE_ADVICE}",
            )
    raise StoreUnavailableError(
        f"{names} was changed by others {MAX_ATTEMPTS} times in a row", "nothing was changed, try again"
    )
