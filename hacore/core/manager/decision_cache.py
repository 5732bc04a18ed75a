"""Caches that a master keeps between decisions, so that it does not recompute what cannot have changed.

They never change a decision. Each cached value is stored with the inputs from which it was computed, and computed again
when one of them differs. In most decisions most services are skipped: their last step changed nothing, and all its
inputs are the same.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.document_cache import DocumentCache
from hacore.core.documents.document_codec import T, convert, parse
from hacore.core.documents.document_keys import DYNAMIC_STATS, RESOURCES, RULES, SETTINGS, STATIC_STATS, STATUS
from hacore.core.documents.late_mounts import read_late_mounts
from hacore.core.documents.load_figures import DynamicStats, StaticStats
from hacore.core.documents.local_data import read_local_data
from hacore.core.documents.lrm_status import LrmStatus, is_from_this_boot
from hacore.core.documents.manager_status import (
    NodeFailure,
    ServiceRecord,
    Status,
    get_service_id,
    list_obsolete_services,
)
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import (
    LOAD_REPORT,
    PREREQUISITES_REPORT,
    PRESENCE_REPORT,
    Lack,
    sizes_of,
    usages_of,
)
from hacore.core.documents.resources import Resource
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import rules_of
from hacore.core.documents.service_facts import Describer, collect_facts, get_facts_basis
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.unowned import Unowned, join_unowned
from hacore.core.manager.node_checks import read_checks
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.manager.placement.capacity import Budget, make_budget
from hacore.core.manager.placement.filters import Placement
from hacore.core.manager.standbys import Standbys, select_failed_starts
from hacore.core.protocol.description_requests import ServiceFacts
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.store_requests import Snapshot


class NodeCondition(Struct, frozen=True):
    """The state of a node, as far as the steps of its services depend on it."""

    online: bool
    in_maintenance: bool
    is_maintenance_requested: bool
    lost: bool
    """Offline for longer than the offline delay, found off, unknown, or defective."""
    overdue: bool
    """Offline for longer than a reboot may take, or defective."""
    fenced: bool
    """Its lock is held for fencing."""
    powered_off: bool
    """Verified to be off, and its lock has not been written since."""
    lrm: LrmStatus
    is_evacuated: bool = False
    """Its healthy services are moved away for its fencing."""
    has_lost_network: bool = False


VersionFunction: TypeAlias = Callable[[Placement, str], object]
"""Returns a version that changes whenever the placement changes as far as a service depends on it."""


class SkippedStep(Struct, frozen=True):
    """The inputs of a step that changed nothing."""

    record: ServiceRecord
    resource: Resource
    condition: NodeCondition
    version_of: VersionFunction | None
    """How far the step depended on the placement; None if it did not."""
    version: object
    """The result of ``version_of`` at that step."""


class DecisionCache(DocumentCache):
    """The caches of one CRM, kept for its whole process run. Not thread-safe. All readers raise DocumentError."""

    def __init__(self) -> None:
        super().__init__()
        self._entries: dict[str, tuple[Mapping[str, JSON], Mapping[str, Any]]] = {}
        """By document: its entries when it was read last, as they were stored and decoded."""

    def intern(self, name: str, value: T) -> T:
        """Return the value as the same object for as long as it stays equal."""
        return self.recall(name, value, lambda: value)

    def _decode_entries(self, key: str, entries: JSON, kind: type[T]) -> dict[str, T]:
        """Decode a document's entries. Each one that has not changed remains the same object."""
        raw = convert(entries, dict[str, Any], key)
        old_raw, old = self._entries.get(key, ({}, {}))
        changed = {name: entry for name, entry in raw.items() if name not in old or entry != old_raw[name]}
        decoded = {**old, **convert(changed, dict[str, kind], key)}  # type: ignore[valid-type] # made at run time
        current = {name: decoded[name] for name in raw}
        self._entries[key] = raw, current
        return current

    def status(self, snapshot: Snapshot) -> Status:
        return self.read(snapshot, STATUS, self._decode_status)

    def _decode_status(self, snapshot: Snapshot) -> Status:
        raw = parse(snapshot[STATUS], dict[str, Any], STATUS)
        records = self._decode_entries(STATUS, raw.get("services", {}), ServiceRecord)
        return replace(convert(raw | {"services": {}}, Status, STATUS), services=records)

    def resources(self, snapshot: Snapshot) -> dict[str, Resource]:
        entries = snapshot[RESOURCES].value or {}
        return self.read(snapshot, RESOURCES, lambda _: self._decode_entries(RESOURCES, entries, Resource))

    def presence(self, snapshot: Snapshot, node: str) -> dict[str, str]:
        """The node's answers about new services of other nodes."""
        return self.read(snapshot, PRESENCE_REPORT.key(node), lambda documents: PRESENCE_REPORT.read(documents, node))

    def facts(self, snapshot: Snapshot, describe: Describer) -> dict[str, ServiceFacts]:
        """The facts of all services, for dry runs. A CRM requests them from its host."""
        return self.recall("facts", get_facts_basis(snapshot), lambda: collect_facts(snapshot, describe))

    def rules(self, snapshot: Snapshot, node_names: frozenset[str]) -> CompiledRules:
        return self.recall(
            "compiled rules",
            (snapshot[RULES].revision, node_names),
            lambda: compile_rules(rules_of(snapshot), node_names),
        )

    def figures(self, snapshot: Snapshot, rules: CompiledRules) -> tuple[Budget, StaticStats, DynamicStats]:
        """The limits of placement, the sizes, and the usage if the scheduler needs it."""

        def compute() -> tuple[Budget, StaticStats, DynamicStats]:
            resources = self.resources(snapshot)
            settings = settings_of(snapshot)
            sizes = sizes_of(snapshot, resources)
            usage = usages_of(snapshot) if settings.scheduler == "dynamic" else DynamicStats()
            return make_budget(sizes, resources, rules, settings.memory_ratio), sizes, usage

        keys = (RESOURCES, RULES, SETTINGS, STATIC_STATS, DYNAMIC_STATS, *map(LOAD_REPORT.key, node_names_of(snapshot)))
        return self.recall("figures", {key: snapshot[key].revision for key in keys}, compute)

    def placement(
        self, snapshot: Snapshot, rules: CompiledRules, status: Status, overcome_failures: frozenset[NodeFailure]
    ) -> Placement:
        """The placement of all services in ``status``."""
        online = frozenset(status.online_nodes())
        budget, sizes, usage = self.figures(snapshot, rules)
        leaving = (node for node in online if self.lrm(snapshot, node).is_leaving)
        resources = self.recall("service settings", snapshot[RESOURCES].revision, lambda: self._drop_nodes(snapshot))
        reports = {node: self._read_prerequisites(snapshot, node) for node in node_names_of(snapshot)}
        booted = (node for node in reports if not is_from_this_boot(snapshot, PREREQUISITES_REPORT.key(node), node))
        placement = Placement(
            rules,
            online,
            self.read(snapshot, SETTINGS, settings_of),
            sizes,
            usage,
            status.node_failures() - overcome_failures,
            resources,
            replace(budget, held_back=frozenset(status.held_back)),
            read_checks(snapshot, rules),
            online.intersection(status.maintenance).union(leaving),
            self._find_busy(snapshot, status),
            self.find_unowned(snapshot, status),
            status.failures,
            status.list_crashing(),
            Standbys(rules, resources, reports, frozenset(booted), select_failed_starts(status, resources)),
            self._find_lasting_nodes(snapshot, status),
            read_late_mounts(snapshot, reports, status.services, self.resources(snapshot)),
            read_local_data(snapshot, reports, resources),
        )
        return self.intern("placement", placement).update(status.services)

    def _read_prerequisites(self, snapshot: Snapshot, node: str) -> dict[str, Lack | str]:
        key = PREREQUISITES_REPORT.key(node)
        basis = snapshot[key].revision, list_obsolete_services(snapshot, key)
        return self.recall(key, basis, lambda: PREREQUISITES_REPORT.read(snapshot, node))

    def list_reported(self, snapshot: Snapshot, key: str) -> set[str]:
        """Return the services that have an entry in this report."""
        report = snapshot[key]
        return self.recall(f"services in {key}", report.revision, lambda: {*map(get_service_id, report.value or ())})

    def _drop_nodes(self, snapshot: Snapshot) -> dict[str, Resource]:
        """Return the resources without their nodes, so that a move does not replace the placement."""
        return self.intern(
            "no nodes", {sid: replace(resource, node="") for sid, resource in self.resources(snapshot).items()}
        )

    def find_unowned(self, snapshot: Snapshot, status: Status) -> dict[str, Unowned]:
        """The services that side effects keep on their node."""
        lrms = {node: self.lrm(snapshot, node) for node in status.nodes}
        return join_unowned(snapshot, lrms, status.services, self.resources(snapshot))

    def _find_lasting_nodes(self, snapshot: Snapshot, status: Status) -> frozenset[str]:
        working = {node for node, state in status.nodes.items() if state in HEALTHY_NODE_STATES}
        return frozenset(node for node in working - status.stuck.keys() if not self.lrm(snapshot, node).is_leaving)

    def _find_busy(self, snapshot: Snapshot, status: Status) -> dict[str, Busy]:
        """Return the locks that nodes in operation report for their own services."""
        return {
            sid: busy
            for node in node_names_of(snapshot)
            if status.nodes.get(node) in HEALTHY_NODE_STATES
            for sid, report in self.lrm(snapshot, node).services.items()
            if (busy := report.busy) and sid in status.services and status.services[sid].node == node
        }
