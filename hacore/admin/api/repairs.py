"""Repairs what no daemon may repair by itself: invalid documents, a damaged store, and outdated replicas."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator
from pathlib import Path

from msgspec.structs import replace

from hacore.admin.api.arguments import require_node
from hacore.admin.api.change_checks import ChangeChecks
from hacore.admin.api.configuration import READ_KEYS, Draft
from hacore.admin.api.disk_removals import refuse_disk_removals
from hacore.admin.api.setting_text import SettingText, parse_document_text
from hacore.admin.api.store_access import StoreConnection, read_unchecked, update
from hacore.admin.explain.document_repair import (
    NEVER_DELETED,
    REMOVED,
    check_document,
    format_set_command,
    get_part,
    replace_part,
)
from hacore.admin.explain.document_view import list_replicas
from hacore.admin.machine.etcd_space import make_room
from hacore.admin.machine.first_documents import check_timing_names
from hacore.core.documents.document_catalog import find_entry
from hacore.core.documents.document_keys import DYNAMIC_STATS, RESOURCES, SETTINGS, STATIC_STATS, STATUS
from hacore.core.documents.document_types import Repair
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, status_of
from hacore.core.documents.redaction import mask_document, refuse_masks
from hacore.core.documents.replica_records import ReplicaRecord, read_current, record_key
from hacore.core.documents.stored_format import has_present_format
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import OUTAGE_ADVICE, InvalidInputError, NotFoundError, RefusedError, StoreUnavailableError
from hacore.core.manager.dry_run import with_documents
from hacore.core.protocol import previous_release
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Snapshot, Unavailable
from hacore.interlock.locks import agent_lock_key
from hacore.linux.clock import time_of_day_s
from hacore.node.config.machine import load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.history.history_store import commit_change, record_command
from hacore.proxmox.backend import MAKE_TIMEOUT_S, PmxcfsBackend
from hacore.proxmox.pmxcfs import HISTORY_DIRECTORY, PmxcfsStore


class Documents:
    """The result of ``Cluster.documents``. A ``key`` names a document, a ``path`` of names and indexes a part of it.

    Methods raise NotFoundError if there is no such document or part. Changes raise InvalidInputError if another part
    would become invalid, and RefusedError if the other methods of the API would refuse the change, too.
    """

    def __init__(self, cluster: StoreConnection) -> None:
        self._cluster, self._store = cluster, cluster.store

    def list_keys(self) -> list[str]:
        """Return the keys of all documents, sorted."""
        return sorted(read_unchecked(self._store).documents)

    def read(self, key: str, path: tuple[str, ...] = (), *, secrets: bool = False) -> JSON:
        """Return a document or a part of it. Without ``secrets``, passwords and environment variables are masked."""
        document = _get_document(read_unchecked(self._store), key)
        return get_part(document if secrets else mask_document(key, document), path)

    def delete(self, key: str, path: tuple[str, ...] = ()) -> bool:
        """Delete a document or a part of it, and return whether the document has changed."""
        return self.replace(key, path, REMOVED)

    def replace(self, key: str, path: tuple[str, ...], value: JSON) -> bool:
        """Replace a document or a part of it, and return whether the document has changed.

        ``stats/static`` and ``stats/dynamic`` can also be created.
        """
        seen = read_unchecked(self._store)
        if isinstance(value, SettingText):
            value = parse_document_text(key, seen[key].value, path, str(value))
        if key in NEVER_DELETED and not path and (value is REMOVED or value is None):  # a store deletes what is null
            raise RefusedError(f"{key} cannot be deleted as a whole; replace it: `{format_set_command(key, ())}`")
        kind = find_entry(key)
        repair = kind.repair if kind else Repair.DELETE
        is_deletion = not path and value is REMOVED
        if repair is Repair.NONE or (repair is Repair.DELETE and not is_deletion):
            problem = f"{key} cannot be changed: it is no document of hacore, or only its daemons write it"
            raise RefusedError(f"{problem}; if a document is invalid, `hacore status` shows the command for its repair")
        refuse_masks(value, key, *path)
        if key in {STATIC_STATS, DYNAMIC_STATS} and seen[key].revision == 0 and value is not REMOVED:
            document: JSON = {}
        else:
            document = _get_document(seen, key)
        if key == SETTINGS and path[:-1] == ("timing",) and value is not REMOVED and isinstance(document, dict):
            check_timing_names(path[-1:])
            document = {"timing": {}, **document}  # an empty timing is not stored
        new = replace_part(document, path, value)
        invalid_before = check_document(key, document)
        if found := [part for part in check_document(key, new) if part not in invalid_before]:
            raise InvalidInputError(f"nothing was changed, because the result is invalid: {found[0]}")
        if key == STATUS and isinstance(new, dict) and has_present_format(seen):
            new = previous_release.lock_out(new)
        draft = Draft(DocumentFilter().apply(seen), DocumentFilter().apply(with_documents(seen, {key: new})))
        _add_repaired_services(seen[RESOURCES].value, draft)
        refuse_disk_removals(draft)
        ChangeChecks(self._cluster).run(draft)
        locks = (agent_lock_key(node) for node in draft.old.nodes if node not in draft.nodes)
        answer = commit_change(self._store, seen, {key: new}, (*READ_KEYS, *locks))
        if isinstance(answer, Unavailable):
            raise StoreUnavailableError(
                f"the store did not answer: {answer.reason}",
                f"see `hacore cluster document {shlex.quote(key)}`; {OUTAGE_ADVICE}",
            )
        if not isinstance(answer, Committed):
            raise StoreUnavailableError("the cluster has changed meanwhile", "nothing was written, try again")
        return bool(new != seen[key].value)


class Repairer(StoreConnection):
    """The methods of ``Cluster`` for repairs."""

    def documents(self) -> Documents:
        """Return direct access to the documents in the store."""
        return Documents(self)

    def accept_loss(self, name: str, node: str) -> None:
        """Declare the outdated replica of ``name`` on ``node`` as the only current one.

        The writes it has missed are lost.

        Raises RefusedError if the node has no replica or a current one, or if another node may be using the data.
        """

        def change(snapshot: Snapshot) -> ReplicaRecord:
            require_node(snapshot, node)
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

        update(self.store, record_key(name), change, (STATUS,))
        record_command(self.store, f"node accept-loss {name} {node}", node)


def _add_repaired_services(stored: JSON, new: Draft) -> None:
    """Add the unreadable services whose repair keeps their definition to the old ones, in the state ignored.

    So they pass the guards for a service that comes under management, but an old mistake in the definition does not
    block the repair.
    """
    for sid in new.services.keys() - new.old.services:
        entry = stored.get(sid) if isinstance(stored, dict) else None
        if isinstance(entry, dict) and entry.get("config", {}) == new.services[sid].config:
            new.old.services[sid] = replace(new.services[sid], state="ignored")


def _get_document(snapshot: Snapshot, key: str) -> JSON:
    if snapshot[key].revision == 0:
        raise NotFoundError(f"there is no document {key}; run `hacore cluster document` for a list")
    return snapshot[key].value


def repair_store(directory: Path, off: Collection[str] = ()) -> Iterator[str]:
    """Make room in a full etcd, or repair a damaged store on pmxcfs. Yields a line about each step.

    On pmxcfs, it raises RefusedError if another node cannot be reached and is not among those that are ``off``, because
    only that node may have the newest state. On etcd, it raises StoreError and OperationFailedError.
    """
    config = load_config(directory)
    if isinstance(config.store, EtcdBackend):
        yield from make_room(directory, config.store)
        return
    if not isinstance(config.store, PmxcfsBackend):
        raise RefusedError("only a store on etcd or pmxcfs is repaired in this way; run `hacore doctor`")
    path = Path(config.store.path)
    if absent := sorted({*PmxcfsStore.read_process_group(path, MAKE_TIMEOUT_S).absent}.difference(off)):
        raise RefusedError(
            f"pmxcfs is stopped or unreachable on {', '.join(absent)}, where services may run; start it there, or "
            f"switch the node off and add `--off {absent[0]}`"
        )
    for part in (path, path / HISTORY_DIRECTORY):
        copy = state_path(directory, config.node) / f"damaged-{part.name}-{time_of_day_s():.0f}.zip"
        if (revision := PmxcfsStore.repair(part, copy, MAKE_TIMEOUT_S)) is not None:
            yield f"{part}: kept revision {revision}; the damaged files are in {copy}"
