"""The result of ``Cluster.status()``. The fields are the keys of ``hacore status --json``."""

from __future__ import annotations

from typing import Any

from msgspec import Struct, to_builtins

from hacore.documents.schema import Command, Disarm, Refusal
from hacore.explain.cluster_view import (
    ClusterView,
    InvalidDocument,
    LocalPower,
    MasterStatus,
    NodeStatus,
    ReplicaStatus,
    SecondCopy,
    ServiceStatus,
)
from hacore.explain.conditions import Condition, Severity, find_conditions


class ClusterStatus(Struct, frozen=True):
    """The cluster at one revision of its store. Check ``outdated`` before you rely on a state."""

    revision: int
    local_cluster: LocalPower | None
    """None for a local cluster that is not running."""
    master: MasterStatus
    nodes: dict[str, NodeStatus]
    services: dict[str, ServiceStatus]
    second_copies: list[SecondCopy]
    commands: list[Command]
    """The commands that no master has processed yet."""
    refusals: list[Refusal]
    disarm: Disarm | None
    shutdown: bool
    """Whether all services are stopped by `hacore shutdown`."""
    infeasible_rules: dict[str, list[str]]
    """By rule: why it is not followed."""
    invalid: list[InvalidDocument]
    replicas: list[ReplicaStatus] = []
    warnings: list[Condition] = []

    @property
    def needs_master(self) -> bool:
        """Whether there is anything to manage. Otherwise no master is elected."""
        return bool(self.services or self.commands or self.disarm)

    @property
    def outdated(self) -> list[Condition]:
        """Why the states of nodes and services are only the last known ones; empty if they are current."""
        return [warning for warning in self.warnings if warning.code.severity is Severity.OUTDATED]

    def to_json(self) -> dict[str, Any]:
        """Return the JSON form, in which ``warnings`` has the texts and ``warning_details`` also the codes."""
        return {
            **to_builtins(self),
            "outdated": [warning.text for warning in self.outdated],
            "warnings": [warning.text for warning in self.warnings],
            "warning_details": to_builtins(self.warnings),
        }


def build_status(view: ClusterView) -> ClusterStatus:
    """Return the status, with those conditions that are warnings."""
    return ClusterStatus(
        revision=view.snapshot.revision,
        local_cluster=view.local_cluster,
        master=view.master,
        nodes=view.nodes,
        services=view.services,
        second_copies=view.second_copies,
        commands=view.commands,
        refusals=view.manager.refusals,
        disarm=view.manager.disarm,
        shutdown=view.manager.shutdown,
        infeasible_rules=dict(view.rules.infeasible),
        invalid=view.invalid,
        replicas=view.replicas,
        warnings=[condition for condition in find_conditions(view) if condition.code.is_warning],
    )
