"""Finds the running services that a command would stop, and that would then stay down because the stop cannot end."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from hacore.admin.api.store_access import describe_service
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.reported_findings import check_reports
from hacore.core.errors import RefusedError
from hacore.core.findings.codes import Finding, WarningCode

if TYPE_CHECKING:
    from hacore.core.manager.dry_run import Plan


class StuckStops:
    """The findings that would keep a stop from completing. Each ``find_`` method returns the reasons by service."""

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self._hanging_mounts: dict[str, Finding] = {}
        """By node."""
        self._pinned_disks: dict[str, Finding] = {}
        """By service."""
        for finding in check_reports(view):
            if finding.code is WarningCode.MOUNT_HANGING:
                self._hanging_mounts.setdefault(finding.subject, finding)
            elif finding.code is WarningCode.DISK_PINNED:
                self._pinned_disks.setdefault(finding.subject, finding)

    @property
    def is_empty(self) -> bool:
        """Whether no stop is known to fail. The caller then needs no plan, which takes long in a large cluster."""
        return not (self._hanging_mounts or self._pinned_disks)

    def list_causes(self, stopped: Iterable[str]) -> dict[str, Finding]:
        """Return the finding for each of these services that could not stop, and for those that stop with them."""
        placement = self._view.state.placement
        running = [sid for sid in stopped if placement.is_running(sid)]
        causes = {}
        for sid in placement.add_dependents(running):
            node = self._view.manager.services[sid].node
            if sid in self._pinned_disks:
                causes[sid] = self._pinned_disks[sid]
            elif node in self._hanging_mounts and placement.resource(sid).shared_storage:
                causes[sid] = self._hanging_mounts[node]
        return causes

    def find_in_stops(self, stopped: Iterable[str]) -> dict[str, str]:
        return _describe_causes(self.list_causes(stopped))

    def find_in_restarts(self, restarted: Iterable[str]) -> dict[str, str]:
        """Return the reasons for restarts in place. These wait for no file server, but the stops of dependents do."""
        placement = self._view.state.placement
        running = [sid for sid in restarted if placement.is_running(sid)]
        pinned = {sid: self._pinned_disks[sid] for sid in running if sid in self._pinned_disks}
        dependents = [dependent for sid in running for dependent in placement.rules.required_by.get(sid, ())]
        return _describe_causes(pinned | self.list_causes(dependents))

    def find_in_moves(self, moved: Iterable[str], *, may_be_live: bool) -> dict[str, str]:
        if self.is_empty:  # then no driver need be imported
            return {}
        placement = self._view.state.placement
        stopped = [sid for leader in moved for sid in placement.rules.companions(leader)]
        if may_be_live:
            stopped = [sid for sid in stopped if not describe_service(sid, placement.resource(sid).config).can_migrate]
        return self.find_in_stops(stopped)

    def find_in_drain(self, node: str) -> dict[str, str]:
        local = [sid for sid, record in self._view.manager.services.items() if record.node == node]
        return self.find_in_moves(local, may_be_live=True)

    def find_in_plan(self, expected: Plan) -> dict[str, str]:
        """Return the reasons for the moves that the master would begin by itself."""
        stuck: dict[str, str] = {}
        for event in expected.events:
            if event.kind == "service_state" and event.fields["to"] in {"migrate", "relocate"}:
                stuck |= self.find_in_moves([event.fields["sid"]], may_be_live=event.fields["to"] == "migrate")
        return stuck


def _describe_causes(causes: Mapping[str, Finding]) -> dict[str, str]:
    return {sid: f"would stay down: {cause.text}" for sid, cause in causes.items()}


def refuse_stuck(stuck: Mapping[str, str], outcome: str = "nothing is moved") -> None:
    """Raise RefusedError for the first of these reasons, if there is one."""
    for sid, reason in stuck.items():
        raise RefusedError(f"{outcome}, because {sid} {reason}")
