"""Map the documents of the store to the model's fields."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Any

from hacore.core.documents.document_keys import RESOURCES, STATUS, lrm_key
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.resources import resources_of
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, agent_lock_key
from tests.conformance.formulas import Values


@dataclass(frozen=True)
class Documents:
    """The store at one moment."""

    snapshot: Snapshot
    values: Values
    request_ids: dict[str, str]
    """By each service that has a record."""

    def get_lock(self, node: str) -> dict[str, Any]:
        return self.snapshot[agent_lock_key(node)].value or {}

    def get_lock_revision(self, node: str) -> int:
        return self.snapshot[agent_lock_key(node)].revision


def is_listed(node: str, peers: Collection[str] | None) -> bool:
    """Whether the node's clock counts for a lock. A lock without peers expires on every clock."""
    return not peers or node in peers


class DocumentMapper:
    """Maps the snapshots of one run. Most differ only in their locks, so the other fields are cached."""

    def __init__(self, nodes: Collection[str]) -> None:
        self._nodes = nodes
        self._keys = (STATUS, RESOURCES, *map(lrm_key, nodes))
        self._cache: dict[tuple[int, ...], tuple[Values, dict[str, str]]] = {}

    def map(self, snapshot: Snapshot) -> Documents:
        revisions = tuple([snapshot[key].revision for key in self._keys])
        if revisions not in self._cache:
            request_ids = {sid: record.request_id for sid, record in status_of(snapshot).services.items()}
            self._cache[revisions] = self._map_records(snapshot), request_ids
        values, request_ids = self._cache[revisions]
        return Documents(snapshot, values | self._map_locks(snapshot), request_ids)

    def _map_records(self, snapshot: Snapshot) -> Values:
        status, lrms = status_of(snapshot), {node: lrm_of(snapshot, node) for node in self._nodes}
        records = status.services.items()
        return {
            "mode": {(n,): lrm.mode or "none" for n, lrm in lrms.items()},
            "generation": {(n,): lrm.generation for n, lrm in lrms.items()},
            "node_state": {(n,): status.nodes.get(n, "unknown") for n in self._nodes},
            "maintenance_requested": {(n,): n in status.maintenance for n in self._nodes},
            "disarm": {(): status.disarm.state if status.disarm else "armed"},
            "state": {(s,): record.state for s, record in records},
            "node_of": {(s,): record.node for s, record in records},
            "target": {(s,): record.target or None for s, record in records},
            "acknowledged": {(s,): record.generation for s, record in records},
            "published_outcome": {(s,): lrms[it.node].get_answer(it.request_id).result or "none" for s, it in records},
            "named_holder": {(s,): lrms[it.node].get_answer(it.request_id).holder or None for s, it in records},
            "registered": {(s,): s.startswith("guest:") for s in {*status.services, *resources_of(snapshot)}},
            "arrived": {(s,): record.arrived for s, record in records},
            "followed": {(s,): record.followed for s, record in records},
            "handed_over": {(s,): record.handed_over for s, record in records},
            "requested_state": {(s,): resource.state for s, resource in resources_of(snapshot).items()},
        }

    def _map_locks(self, snapshot: Snapshot) -> Values:
        def get_owner(key: str) -> Any:
            return (snapshot[key].value or {}).get("owner") or None

        def name_owner(node: str) -> str:
            return {None: "free", node: "lrm", FENCING_OWNER: "fencing"}[get_owner(agent_lock_key(node))]

        return {
            "lock": {(n,): name_owner(n) for n in self._nodes},
            "manager_lock_owner": {(): get_owner(MANAGER_LOCK_KEY)},
        }
