"""Holds of the kind ``container``: a container of root's Docker or Podman, or all containers of a Compose project."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters
from hacore.services import engines
from hacore.services.holds.kind import HoldKind, select_present
from hacore.services.workloads import CONTAINER, LXC_OR_PROXMOX_GUEST, is_of_root, list_workloads


class ContainerKind(HoldKind):
    """Names are ``container:NAME``, with the name of a container or a project, or the id of a container."""

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        ids = _list_running_ids()
        containers = engines.list_containers()
        present = set[str]()
        for container in containers:
            if container.is_running or container.id in ids:
                present.update(container.names)
        held = select_present(names, present)
        # Only its engine has the name of a container, so one that runs without its engine may be any.
        if ids - {container.id for container in containers}:
            doubt = Unknown("containers run, but their engine does not answer", "start it")
            return {name: held.get(name, doubt) for name in names}
        return held

    def check_starters(self, names: Collection[str], /) -> Starters:
        return engines.check_starters(names)


def _list_running_ids() -> set[str]:
    """Return the ids of root's containers that have processes, by the kernel's control groups."""
    # The containers in a guest belong to an engine in that guest. Docker inside an LXC guest once looked like
    # containers whose engine is down, which failed the stop of each service that declares a container.
    groups = (group for group in list_workloads() if is_of_root(group) and not LXC_OR_PROXMOX_GUEST.match(group))
    return {found[1] for found in map(CONTAINER.search, groups) if found}
