"""The processes of the containers, guests and units that a service holds outside its own control groups."""

from __future__ import annotations

from collections.abc import Collection
from functools import cached_property

from hacore.core.documents.hold_names import ContainerName, GuestName, UnitName, select_holds
from hacore.linux.control_group import ControlGroup, find_root
from hacore.services import engines
from hacore.services.engines import ListedContainer
from hacore.services.workloads import CONTAINER, list_workloads, name_workloads


class HeldProcesses:
    """Those of the holds with these names, for one stop. The engines are asked at the first use, and only then."""

    def __init__(self, names: Collection[str]) -> None:
        self._names = set(select_holds(names, ContainerName, GuestName, UnitName))

    @cached_property
    def containers(self) -> list[ListedContainer]:
        """The held containers that existed at the first use."""
        if not select_holds(self._names, ContainerName):
            return []
        return [container for container in engines.list_containers() if self._names.intersection(container.names)]

    @cached_property
    def _cgroups(self) -> list[ControlGroup]:
        root = find_root()
        if not (root and self._names):
            return []
        return [ControlGroup(root / group) for group in list_workloads() if self._is_held(group)]

    def _is_held(self, group: str) -> bool:
        if found := CONTAINER.search(group):
            return any(container.id == found[1] for container in self.containers)
        return not self._names.isdisjoint(name_workloads([group]))

    def list_pids(self) -> set[int]:
        """Return the processes that the holds have now. Raises OSError."""
        return {pid for cgroup in self._cgroups for pid in cgroup.pids()}
