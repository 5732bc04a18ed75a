"""Repairs what no daemon may repair by itself: invalid documents, a damaged store, and outdated replicas."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from hacore.api.arguments import check_arguments, require_member
from hacore.api.store_access import StoreConnection, describe_service, read_unchecked, update
from hacore.config.machine import load_config, state_path
from hacore.config.store_backends import MAKE_TIMEOUT_S, PmxcfsBackend
from hacore.documents.node_reports import (
    REPLICAS_REPORT,
    ReplicaRecord,
    ReplicaReport,
    advise_acceptance,
    read_current,
    record_key,
)
from hacore.documents.redaction import mask_document, refuse_masks
from hacore.documents.schema import MEMBERS, NOT_RUNNING_STATES, RESOURCES, STATUS, members_of, status_of
from hacore.documents.validation import DocumentFilter, InvalidPart, find_invalid_parts, type_of
from hacore.drivers.stores import Store
from hacore.drivers.stores.pmxcfs import HISTORY_DIRECTORY, PmxcfsStore
from hacore.errors import InvalidInputError, NotFoundError, RefusedError, StoreUnavailableError
from hacore.explain.cluster_status import ReplicaStatus
from hacore.explain.operator_changes import commit_change, record_command
from hacore.linux.clock import time_of_day_s
from hacore.manager.dry_run import check_change, with_documents
from hacore.protocol.requests import JSON, Committed, Document, Snapshot, Unavailable

REMOVED = object()
"""Stands for a value that is to be deleted."""

NEVER_DELETED = frozenset({RESOURCES, STATUS, MEMBERS})
"""Documents that contain what only an operator can know. Without them, services and nodes would be forgotten."""


@check_arguments
class Documents:
    """The result of ``Cluster.documents``. A ``key`` names a document, a ``path`` of names and indexes a part of it.

    Methods raise NotFoundError if there is no such document or part. Changes raise InvalidInputError if another part
    would become invalid, and RefusedError if the other methods of the API would refuse the change, too.
    """

    def __init__(self, store: Store) -> None:
        self._store = store

    def list_keys(self) -> list[str]:
        """Return the keys of all documents, sorted."""
        return sorted(read_unchecked(self._store).documents)

    def read(self, key: str, path: tuple[str, ...] = (), *, secrets: bool = False) -> JSON:
        """Return a document or a part of it. Without ``secrets``, passwords and environment variables are masked."""
        document = _get_document(read_unchecked(self._store), key)
        return _get_part(document if secrets else mask_document(key, document), path)

    def delete(self, key: str, path: tuple[str, ...] = ()) -> None:
        """Delete a document or a part of it."""
        self.replace(key, path, REMOVED)

    def replace(self, key: str, path: tuple[str, ...], value: JSON) -> None:
        """Replace a document or a part of it."""
        if key in NEVER_DELETED and not path and (value is REMOVED or value is None):  # a store deletes what is null
            raise RefusedError(f"{key} cannot be deleted as a whole; replace it: `{_set_command(key, ())}`")
        is_of_daemon = key.startswith(("lock/", "heartbeat/", "machine/"))
        if type_of(key) is None and (path or value is not REMOVED or is_of_daemon):
            raise RefusedError(f"{key} cannot be changed: it is no document of hacore, or only its daemons write it")
        refuse_masks(value, key, *path)
        seen = read_unchecked(self._store)
        new = _replace(_get_document(seen, key), path, value)
        invalid_before = _invalid_parts(key, seen[key].value)
        if found := [part for part in _invalid_parts(key, new) if part not in invalid_before]:
            raise InvalidInputError(f"nothing was changed, because the result is invalid: {found[0]}")
        if all(part.path for part in invalid_before):  # otherwise the change repairs a whole document
            before, after = (DocumentFilter().apply(each) for each in (seen, with_documents(seen, {key: new})))
            check_change(before, after, describe_service)
        answer = commit_change(self._store, seen, {key: new})
        if isinstance(answer, Unavailable):
            raise StoreUnavailableError(
                f"the store did not answer: {answer.reason}; see `hacore document show {key}`, then try again"
            )
        if not isinstance(answer, Committed):
            raise StoreUnavailableError(f"'{key}' was changed meanwhile; nothing was changed, try again")


def repair_command(snapshot: Snapshot, part: InvalidPart) -> str:
    """Return the command that repairs an invalid part.

    It deletes the part if the document is valid without it. It never deletes what only an operator can know: members,
    the requested state of a service, and services.
    """
    if part.key.startswith(record_key("")):  # without a record, an outdated replica would count as current
        return advise_acceptance(part.key.removeprefix(record_key("")))
    document, path = snapshot[part.key].value, tuple(map(str, part.path))
    if missing := re.search("missing required field `(.+?)`", part.reason):
        return _set_command(part.key, (*path, missing[1]))
    if isinstance(entry := _get_part(document, path), dict):  # its fields may be valid one by one
        fields = ((*path, name) for name in entry)
        path = next((field for field in fields if _can_delete(part.key, document, field)), path)
        is_service = (part.key, path[:-1]) in {(RESOURCES, ()), (STATUS, ("services",))}
    else:
        is_service = False
    only_operators_know = is_service or path[-1:] == ("state",) or (not path and part.key in NEVER_DELETED)
    if only_operators_know or not _can_delete(part.key, document, path):
        return _set_command(part.key, path)
    return f"hacore document delete {shlex.join((part.key, *path))}"


def _set_command(key: str, path: tuple[str, ...]) -> str:
    return f"hacore document set {shlex.join((key, *path))} VALUE"


def _can_delete(key: str, document: JSON, path: tuple[str, ...]) -> bool:
    """Whether the part at ``path`` would no longer be invalid, and nothing else would be."""
    before, after = (_invalid_parts(key, value) for value in (document, _replace(document, path, REMOVED)))
    return len(after) < len(before)


def _get_part(value: JSON, path: tuple[str, ...]) -> JSON:
    for name in path:
        value = value[_index_of(value, name)]
    return value


def _get_document(snapshot: Snapshot, key: str) -> JSON:
    if snapshot[key].revision == 0:
        raise NotFoundError(f"there is no document {key}; run `hacore document show` for a list")
    return snapshot[key].value


def _index_of(value: JSON, name: str) -> str | int:
    """Return the key or index that is written as ``name``."""
    if isinstance(value, dict) and name in value:
        return name
    if isinstance(value, list) and name.isdecimal() and int(name) < len(value):
        return int(name)
    names = value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ()
    raise NotFoundError(f"there is no {name}" + f", only {', '.join(map(str, names))}" * bool(names))


def _replace(value: JSON, path: tuple[str, ...], new: object) -> JSON:
    """Return the value with the part at ``path`` replaced or removed."""
    if not path:
        return None if new is REMOVED else new
    name, *deeper = path
    if isinstance(value, dict) and not deeper and new is not REMOVED:
        return {**value, name: new}
    index = _index_of(value, name)
    part = _replace(value[index], tuple(deeper), new)
    changed = {**(value if isinstance(value, dict) else dict(enumerate(value))), index: part}
    if new is REMOVED and not deeper:
        del changed[index]
    return changed if isinstance(value, dict) else [*changed.values()]


def _invalid_parts(key: str, value: JSON) -> tuple[InvalidPart, ...]:
    return find_invalid_parts(Snapshot({key: Document(value, 1)}, 1))


@dataclass(frozen=True)
class StoreRepair:
    """A directory that was repaired, the revision that was kept, and where the damaged files are saved."""

    path: str
    revision: int
    copy: str


def repair_store(directory: Path, off: Collection[str] = ()) -> list[StoreRepair]:
    """Repair the store and its history, as far as they are damaged. ``off``: nodes that are switched off.

    Raises RefusedError if another node cannot be reached, because only that node may have the newest state.
    """
    config = load_config(directory)
    if not isinstance(config.store, PmxcfsBackend):
        raise RefusedError("only a store on pmxcfs is repaired in this way; run `hacore doctor`")
    path, repairs = Path(config.store.path), []
    if absent := sorted({*PmxcfsStore.read_process_group(path, MAKE_TIMEOUT_S).absent}.difference(off)):
        raise RefusedError(
            f"pmxcfs is stopped or unreachable on {', '.join(absent)}, where services may run; start it there, or "
            f"switch the node off and add `--off {absent[0]}`"
        )
    for part in (path, path / HISTORY_DIRECTORY):
        copy = state_path(directory, config.node) / f"damaged-{part.name}-{time_of_day_s():.0f}.zip"
        if (revision := PmxcfsStore.repair(part, copy, MAKE_TIMEOUT_S)) is not None:
            repairs.append(StoreRepair(str(part), revision, str(copy)))
    return repairs


def list_replicas(snapshot: Snapshot) -> Iterator[ReplicaStatus]:
    """Yield the replicas of all services. The last report of an offline node only shows where replicas are."""
    status = status_of(snapshot)
    for sid, name in sorted((sid, name) for sid, names in status.replicas.items() for name in names):
        current = read_current(snapshot, name)
        reports = {
            node: report for node in members_of(snapshot) if (report := REPLICAS_REPORT.read(snapshot, node).get(name))
        }
        named = (node for report in reports.values() if isinstance(report, ReplicaReport) for node in report.nodes)
        for node in sorted({*named, *reports, *(current or ())}):
            report = reports.get(node) if status.nodes.get(node) in {"online", "maintenance"} else None
            device, problem = (None, report) if isinstance(report, str) else (report, None)
            yield ReplicaStatus(name, sid, node, current is None or node in current, device, problem)


def accept_loss(cluster: StoreConnection, name: str, node: str) -> None:
    """Declare the outdated replica of ``name`` on ``node`` as the only current one. The writes it has missed are lost.

    Raises RefusedError if the node has no replica or a current one, or if another node may be using the data.
    """

    def change(snapshot: Snapshot) -> ReplicaRecord:
        require_member(snapshot, node)
        if (current := read_current(snapshot, name)) is None:
            raise NotFoundError(f"there is no record of replicas of {name}; see `hacore status`")
        if node in current:
            raise RefusedError(f"the replica of {name} on {node} is current already; see `hacore status`")
        replicas = [replica for replica in list_replicas(snapshot) if replica.name == name]
        if current and not any(name in names for names in status_of(snapshot).replicas.values()):
            raise RefusedError(
                f"no service uses {name}, so another node may be primary unnoticed; add the service first"
            )
        if replicas and node not in {replica.node for replica in replicas}:
            raise RefusedError(f"{node} has no replica of {name}; see `hacore status`")
        for other in (replica for replica in replicas if replica.node != node):
            record = status_of(snapshot).services.get(other.service)
            if record and record.state not in NOT_RUNNING_STATES and record.node != node:
                advice = f"wait until {record.node} is fenced, or run `hacore stop {other.service}`"
                raise RefusedError(f"{other.service} may still run on {record.node}; {advice}")
            if other.device and other.device.is_primary:
                raise RefusedError(f"{other.node} is still primary for {name}; demote it first")
        return ReplicaRecord([node])

    update(cluster.store, record_key(name), change, (STATUS,))
    record_command(cluster.store, f"replica accept-loss {name} {node}", node)
