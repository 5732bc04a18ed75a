"""Caches that a master keeps between decisions, so that it does not recompute what cannot have changed.

They never change a decision. Each cached value is stored with the inputs from which it was computed, and computed again
when one of them differs. In most decisions most services are skipped: their last step changed nothing, and all its
inputs are the same.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

import msgspec
from msgspec import Struct

from hacore.core.documents.node_reports import LOAD_REPORT, PRESENCE_REPORT, sizes_of, usages_of
from hacore.core.documents.rules import NO_RULES, CompiledRules, compile_rules, rules_of
from hacore.core.documents.schema import (
    DYNAMIC_STATS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATIC_STATS,
    STATUS,
    DocumentCache,
    DynamicStats,
    LrmStatus,
    NodeFailure,
    Resource,
    ServiceRecord,
    StaticStats,
    Status,
    lrm_key,
    lrm_of,
    members_of,
    resources_of,
    settings_of,
    status_of,
)
from hacore.core.documents.service_facts import Describer, collect_facts, get_facts_basis
from hacore.core.documents.unowned import Unowned, join_unowned
from hacore.core.manager.node_checks import read_checks
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.manager.placement.capacity import NO_BUDGET, Budget, Load, make_budget
from hacore.core.manager.placement.filters import Placement
from hacore.core.protocol.requests import Busy, ServiceFacts, Snapshot


class NodeCondition(Struct, frozen=True):
    """The state of a node, as far as the steps of its services depend on it."""

    online: bool
    in_maintenance: bool
    is_maintenance_requested: bool
    lost: bool
    """Offline for longer than the offline delay, unknown, or defective."""
    overdue: bool
    """Offline for longer than a reboot may take, or defective."""
    fenced: bool
    """Its lock is held for fencing."""
    powered_off: bool
    """Verified to be off, and its lock has not been written since."""
    lrm: LrmStatus


VersionFunction: TypeAlias = Callable[[Placement, str], tuple[int, ...]]
"""Returns a version that changes whenever the placement changes as far as a service depends on it."""


class SkippedStep(Struct, frozen=True):
    """The inputs of a step that changed nothing."""

    record: ServiceRecord
    resource: Resource
    condition: NodeCondition
    version_of: VersionFunction | None
    """How far the step depended on the placement; None if it did not."""
    version: tuple[int, ...]
    """The result of ``version_of`` at that step."""


class _Figures(Struct, frozen=True):
    static: StaticStats
    dynamic: DynamicStats
    budget: Budget


def _differ_only_in_nodes(old: dict[str, Resource], new: dict[str, Resource]) -> bool:
    if old.keys() != new.keys():
        return False
    changed = (sid for sid in new if new[sid] is not old[sid])
    return all(msgspec.structs.replace(old[sid], node=new[sid].node) == new[sid] for sid in changed)


class DecisionCache(DocumentCache):
    """The caches of one CRM, kept for its whole process run. Not thread-safe."""

    def __init__(self) -> None:
        super().__init__()
        self._rules: tuple[tuple[int, frozenset[str]], CompiledRules] = (-1, frozenset()), NO_RULES
        self._facts: tuple[object, dict[str, ServiceFacts]] = None, {}
        self._figures: tuple[object, _Figures] = None, _Figures(StaticStats(), DynamicStats(), NO_BUDGET)
        self._service_settings: tuple[dict[str, Resource], dict[str, Resource]] = {}, {}
        self._conditions: dict[str, NodeCondition] = {}
        self.skipped_steps: dict[str, SkippedStep] = {}
        """By service: the inputs of its last step, if that step changed nothing."""
        self._skip_basis: object = None
        no_load = Load("basic", (), StaticStats(), DynamicStats())
        self._placement: tuple[Sequence[object], Placement] = (), Placement(NO_RULES, no_load, {})

    # -------------------------------------------------------------------------------------------------- documents

    def status(self, snapshot: Snapshot) -> Status:
        """The manager status. Raises DocumentError."""
        return self.read(snapshot, STATUS, self._status)

    def _status(self, snapshot: Snapshot) -> Status:
        try:
            raw = snapshot[STATUS].value or {}
            records = self.read_entries(STATUS, raw.get("services", {}), ServiceRecord)
            return msgspec.structs.replace(msgspec.convert({**raw, "services": {}}, Status), services=records)
        except (msgspec.ValidationError, TypeError, AttributeError):
            return status_of(snapshot)  # raises a DocumentError that names the problem

    def resources(self, snapshot: Snapshot) -> dict[str, Resource]:
        """The services' configuration. Raises DocumentError."""
        return self.read(snapshot, RESOURCES, self._resources)

    def _resources(self, snapshot: Snapshot) -> dict[str, Resource]:
        try:
            return self.read_entries(RESOURCES, snapshot[RESOURCES].value or {}, Resource)
        except (msgspec.ValidationError, TypeError, AttributeError):
            return resources_of(snapshot)

    def lrm(self, snapshot: Snapshot, node: str) -> LrmStatus:
        """The published status of the node's LRM. Raises DocumentError."""
        return self.read(snapshot, lrm_key(node), lambda documents: lrm_of(documents, node))

    def presence(self, snapshot: Snapshot, node: str) -> dict[str, str]:
        """The node's answers about new services of other nodes. Raises DocumentError."""
        return self.read(snapshot, PRESENCE_REPORT.key(node), lambda documents: PRESENCE_REPORT.read(documents, node))

    def facts(self, snapshot: Snapshot, describe: Describer) -> dict[str, ServiceFacts]:
        """The facts of all services, for dry runs. A CRM requests them from its host."""
        if (basis := get_facts_basis(snapshot)) != self._facts[0]:
            self._facts = basis, collect_facts(snapshot, describe)
        return self._facts[1]

    def rules(self, snapshot: Snapshot, members: frozenset[str]) -> CompiledRules:
        """The compiled rules. Raises DocumentError."""
        basis = snapshot[RULES].revision, members
        if basis != self._rules[0]:
            self._rules = basis, compile_rules(rules_of(snapshot), members)
        return self._rules[1]

    def budget(self, snapshot: Snapshot, rules: CompiledRules) -> Budget:
        """The sizes and priorities that limit placement. Raises DocumentError."""
        return self._read_figures(snapshot, rules).budget

    def _read_figures(self, snapshot: Snapshot, rules: CompiledRules) -> _Figures:
        keys = (RESOURCES, RULES, SETTINGS, STATIC_STATS, DYNAMIC_STATS, *map(LOAD_REPORT.key, members_of(snapshot)))
        if (basis := {key: snapshot[key].revision for key in keys}) != self._figures[0]:
            resources = self.resources(snapshot)
            static = sizes_of(snapshot, resources)
            budget = make_budget(static, resources, rules, settings_of(snapshot).memory_ratio)
            self._figures = basis, _Figures(static, usages_of(snapshot), budget)
        return self._figures[1]

    # ----------------------------------------------------------------------------------------- nodes and placement

    def intern_condition(self, node: str, current: NodeCondition) -> NodeCondition:
        """Return the node's condition as the same object for as long as it has not changed."""
        cached = self._conditions.setdefault(node, current)
        if cached != current:
            cached = self._conditions[node] = current
        return cached

    def placement(
        self, snapshot: Snapshot, rules: CompiledRules, status: Status, overcome_failures: frozenset[NodeFailure]
    ) -> Placement:
        """The current placement of all services. Raises DocumentError."""
        online = status.online_nodes()
        leaving = (node for node in online if self.lrm(snapshot, node).is_stop_overdue)
        draining = frozenset(online).intersection(status.maintenance).union(leaving)
        recent_failures = status.node_failures() - overcome_failures
        figures = self._read_figures(snapshot, rules)
        static, dynamic = figures.static, figures.dynamic
        budget = figures.budget.hold_back(status.held_back)
        checks = read_checks(snapshot, rules)
        settings = self.read(snapshot, SETTINGS, settings_of)
        resources = self._read_service_settings(snapshot)
        usage = dynamic if settings.scheduler == "dynamic" else None
        busy, unowned = self._find_busy(snapshot, status), self.find_unowned(snapshot, status)
        # Whole documents are compared, so that a filter may use any setting.
        failures, crashing = status.failures, status.list_crashing()
        reports = (checks, busy, unowned, failures, crashing)
        basis = (rules, settings, resources, static, budget, usage, recent_failures, online, draining, reports)
        cached_basis, placement = self._placement
        if basis == cached_basis:
            placement.update(status.services)
            return placement
        placement = Placement(
            rules,
            Load(settings.scheduler, online, static, dynamic),
            status.services,
            recent_failures,
            resources=resources,
            settings=settings,
            budget=budget,
            checks=checks,
            draining=draining,
            busy=busy,
            unowned=unowned,
            failures=failures,
            crashing=crashing,
            version=placement.version + 1,
        )
        self._placement = basis, placement
        return placement

    def find_unowned(self, snapshot: Snapshot, status: Status) -> dict[str, Unowned]:
        """The services that side effects keep on their node. Raises DocumentError."""
        lrms = {node: self.lrm(snapshot, node) for node in status.nodes}
        return join_unowned(snapshot, lrms, status.services, self.resources(snapshot))

    def _find_busy(self, snapshot: Snapshot, status: Status) -> dict[str, Busy]:
        """Return the locks that nodes in operation report for their own services."""
        nodes = [node for node in members_of(snapshot) if status.nodes.get(node) in HEALTHY_NODE_STATES]
        return {
            sid: busy
            for node in nodes
            for sid, busy in self.lrm(snapshot, node).busy.items()
            if sid in status.services and status.services[sid].node == node
        }

    def _read_service_settings(self, snapshot: Snapshot) -> dict[str, Resource]:
        """Return the resources, as the same object for as long as only their nodes change, which each move does."""
        resources = self.resources(snapshot)
        last_read, unchanged = self._service_settings
        if resources is not last_read:
            if not _differ_only_in_nodes(last_read, resources):
                unchanged = resources
            self._service_settings = resources, unchanged
        return unchanged

    # ---------------------------------------------------------------------------------------------- skipped steps

    def set_skip_basis(self, basis: object) -> None:
        """Set the inputs that the steps of all services share. If they have changed, no step can be skipped."""
        if basis != self._skip_basis:
            self._skip_basis = basis
            self.skipped_steps.clear()
