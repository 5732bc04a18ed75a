"""The document ``format``: in which format the store is, and the steps by which the master converts it.

Each daemon reports the format that its version writes. When all nodes have reported the present one, the master

1. raises ``number``, so that each older version refuses the store from now on,
2. writes the results of the migrations, and counts the complete ones in ``migrating_from``.

Each step is one transaction, and follows from the documents alone. So any master continues after an interruption.

A daemon that meets a newer format treats it like an invalid ``resources``: it takes no lock, and starts and stops
nothing. An LRM that has its lock keeps renewing it, so its services keep running, and its node is not reset.
"""

from __future__ import annotations

from typing import Annotated

import msgspec
from msgspec import Struct

from hacore.core.documents.document_codec import dump, read_if_valid
from hacore.core.documents.document_keys import FORMAT_KEY, MEMBERS, STATUS, UPDATE
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.migrations import FIRST_FORMAT, FORMAT, list_changes, migrate
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import update_of
from hacore.core.documents.progress import progress_key, read_progress
from hacore.core.protocol import previous_release
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot, Transact

MAX_BATCH_DOCUMENTS = 32
"""How many documents one step writes. etcd takes 128 operations in a transaction."""
MAX_BATCH_BYTES = 256 * 1024
"""How much one step writes, unless that is a single document. etcd takes 1.5 MiB in a request."""

_Number = Annotated[int, msgspec.Meta(ge=FIRST_FORMAT)]


class StoredFormat(Struct, frozen=True, omit_defaults=True):
    """The document. Each later version must keep the meaning of ``number``."""

    number: _Number
    """A version whose own format is lower must not use the store."""
    migrating_from: _Number | None = None
    """During a migration: the last format to which all documents have been converted."""

    @property
    def complete(self) -> int:
        """The last format to which all documents have been converted."""
        return min(self.migrating_from or self.number, self.number)


def format_of(snapshot: Snapshot) -> StoredFormat:
    """Return the store's format. One without a number may have data of any earlier release, so it needs each step."""
    return read_if_valid(snapshot, FORMAT_KEY, StoredFormat) or StoredFormat(FIRST_FORMAT)


def has_present_format(snapshot: Snapshot) -> bool:
    """Whether the previous release can no longer use the store."""
    return format_of(snapshot).number >= FORMAT


def make_format_documents() -> dict[str, JSON]:
    """Return the documents that give a new store the present format."""
    return {FORMAT_KEY: dump(StoredFormat(FORMAT)), STATUS: previous_release.lock_out({})}


def convert_snapshot(snapshot: Snapshot) -> Snapshot:
    """Return the documents as they will be after the migration. Only their values count, and not their revisions."""
    values = migrate(_get_values(snapshot), format_of(snapshot).complete)
    return Snapshot({key: Document(value, snapshot.revision) for key, value in values.items()}, snapshot.revision)


def explain_newer_format(number: int, subject: str = "the store") -> str:
    """Return why this version cannot use data of this format; "" if it can."""
    if number <= FORMAT:
        return ""
    return (
        f"{subject} has format {number}, but this version of hacore knows only the formats up to {FORMAT}; "
        "install the newer version that has written it"
    )


def explain_newer_store(snapshot: Snapshot) -> str:
    """Return the same for a store, whatever else a later version has put into its document."""
    match snapshot[FORMAT_KEY].value:
        case {"number": int(number)}:
            return explain_newer_format(number)
    return ""


def list_outdated_nodes(snapshot: Snapshot) -> list[str]:
    """Return the nodes that may still run the previous release. One that is off counts with its last report."""
    if has_present_format(snapshot):
        return []
    return [node for node in node_names_of(snapshot) if not has_reported_format(snapshot, node)]


def has_reported_format(snapshot: Snapshot, node: str) -> bool:
    """Whether both daemons of the node have reported the present format when they last ran."""
    return all(number is not None and number >= FORMAT for number in _read_reports(snapshot, node))


def has_run_previous_release(snapshot: Snapshot, node: str) -> bool:
    """Whether a daemon of the node had the previous release when it last ran."""
    return previous_release.FORMAT in _read_reports(snapshot, node)


def list_unsupported_nodes(snapshot: Snapshot) -> list[str]:
    """Return the nodes that have last run a version before the previous release."""
    return [
        node
        for node in list_outdated_nodes(snapshot)
        if any(number is not None and number < previous_release.FORMAT for number in _read_reports(snapshot, node))
    ]


def explain_unsupported_nodes(snapshot: Snapshot) -> str:
    """Return why this version must not run in the cluster yet; "" if it may."""
    nodes = list_unsupported_nodes(snapshot)
    if not nodes:
        return ""
    return (
        f"hacore on {join_names(nodes)} was older than {previous_release.VERSION} when it last ran, and cannot work "
        f"together with this version; update all nodes to {previous_release.VERSION} first"
    )


def _read_reports(snapshot: Snapshot, node: str) -> list[int | None]:
    """Return the formats of the node's CRM and LRM; None for one that has never reported."""
    rounds = [read_progress(snapshot, progress_key(node, daemon)) for daemon in ("crm", "lrm")]
    return [last.format if last else None for last in rounds]


def can_migrate(valid: Snapshot) -> bool:
    """Whether the store needs a migration, and that would disturb no node and no update. Raises DocumentError."""
    if format_of(valid).complete >= FORMAT:
        return False
    if has_present_format(valid):
        return True
    if list_outdated_nodes(valid) or update_of(valid).node:
        return False
    # The command for the last update still belongs to the previous release, and waits until services have returned.
    return not any(record.state in {"migrate", "relocate"} for record in status_of(valid).services.values())


def plan_migration_step(unchecked: Snapshot) -> Transact:
    """Return the next transaction of the migration, given the documents with their invalid parts."""
    stored = format_of(unchecked)
    checked_keys = [FORMAT_KEY]
    if stored.number < FORMAT:
        # A rollback begins with a write of ``update``, on condition that the status is unchanged. So only one succeeds.
        checked_keys += [UPDATE, MEMBERS]
        writes = {
            FORMAT_KEY: dump(StoredFormat(FORMAT, stored.complete)),
            STATUS: previous_release.lock_out(unchecked[STATUS].value or {}),
        }
    elif changes := list_changes(_get_values(unchecked), stored.complete):
        checked_keys.append(MEMBERS)
        writes = _select_batch(changes)
    elif stored.complete + 1 < FORMAT:
        writes = {FORMAT_KEY: dump(StoredFormat(FORMAT, stored.complete + 1))}
    else:
        writes = {FORMAT_KEY: dump(StoredFormat(FORMAT))}
    return Transact({key: unchecked[key].revision for key in (*checked_keys, *writes)}, writes)


def _select_batch(changes: dict[str, JSON]) -> dict[str, JSON]:
    """Return the first of the changes, as many as fit into one transaction of any store."""
    batch: dict[str, JSON] = {}
    size = 0
    for key, value in changes.items():
        size += len(msgspec.json.encode(value))
        if len(batch) == MAX_BATCH_DOCUMENTS or (batch and size > MAX_BATCH_BYTES):
            break
        batch[key] = value
    return batch


def _get_values(snapshot: Snapshot) -> dict[str, JSON]:
    return {key: document.value for key, document in snapshot.documents.items() if document.value is not None}
