"""Holds of the kind ``container``: a container of root's Docker or Podman, or all containers of a Compose project."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters
from hacore.linux.clock import now_s, time_of_day_s
from hacore.services import engines
from hacore.services.engines import ListedContainer
from hacore.services.holds.kind import HoldKind, select_present
from hacore.services.workloads import (
    CONTAINER,
    LXC_OR_PROXMOX_GUEST,
    is_of_root,
    list_running_containers,
    list_workloads,
)

_UNNAMED = Unknown("containers run, but their engine does not answer", "start it")


class ContainerKind(HoldKind):
    """Names are ``container:NAME``, with the name of a container or a project, or the id of a container.

    The kernel shows which containers run. An engine is asked only for their names, and for why one has ended.
    """

    def __init__(self) -> None:
        self._known: Mapping[str, ListedContainer] = {}
        """By id: the last answers of the engines. Threads replace this as a whole."""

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
            return {name: held.get(name, _UNNAMED) for name in names}
        return held

    def is_evident(self, name: str) -> bool:
        running = list_running_containers()
        if not running <= self._known.keys():
            self._ask_engines(running)
        return any(container.id in running for container in self._list_known(name))

    def observe_activity(self, name: str, seen: Collection[str], since_s: float, /) -> Activity | Unknown:
        running = list_running_containers()
        members = self._list_members(name)
        active = [_name_piece(container) for container in members if container.id in running]
        is_complete = running <= self._known.keys() and not any(container.is_new for container in members)
        if seen and is_complete and {*seen} <= {*active}:
            return Activity(tuple(active))
        answered = self._ask_engines(running)
        activity = _describe_activity(self._list_members(name), running, since_s)
        for piece in sorted({*seen}.difference(activity.active)):
            engine = piece.partition("/")[0]
            if engine not in answered:
                return Unknown(f"{engine} does not answer", "start it")
        return activity if seen or activity.active or running <= self._known.keys() else _UNNAMED

    def stop_copy(self, name: str) -> None:
        for container in engines.list_containers():
            if container.is_running and name in container.names:
                engines.run_stop_command(name, (container.engine, "stop", container.id))

    def _ask_engines(self, running: Collection[str]) -> Collection[str]:
        """Update the known containers, and return the engines that have answered."""
        answers = engines.ask_engines()
        known = {id_: old for id_, old in self._known.items() if id_ in running and old.engine not in answers}
        for containers in answers.values():
            known |= {container.id: container for container in containers}
        self._known = known
        return answers.keys()

    def _list_known(self, name: str) -> list[ListedContainer]:
        return [container for container in self._known.values() if name in container.names]

    def _list_members(self, name: str) -> list[ListedContainer]:
        """Return the containers that must keep running. Those of `compose run` count only by their own names."""
        known = self._list_known(name)
        return [container for container in known if not container.is_one_off or name == f"container:{container.name}"]

    def check_starters(self, names: Collection[str], /) -> Starters:
        return engines.check_starters(names)


def _name_piece(container: ListedContainer) -> str:
    """Return a name that outlasts the container, because Compose replaces a container to update its image."""
    return f"{container.engine}/{container.name}"


def _describe_activity(members: Collection[ListedContainer], running: Collection[str], since_s: float) -> Activity:
    """Return the activity of containers that their engines have just listed, or that the kernel shows."""
    now_at_s = time_of_day_s()
    since_at_s = now_at_s - (now_s() - since_s)
    active = []
    completed = []
    crashed = []
    for container in members:
        if container.is_running or container.id in running:
            active.append(_name_piece(container))
        elif container.is_new:
            continue
        elif container.exit_code == 0 and not container.has_ports:
            completed.append(_name_piece(container))
        elif since_at_s <= container.started_at_s <= now_at_s:  # an older one may no longer be in the Compose file
            crashed.append(_name_piece(container))
    is_pending = any(container.is_new for container in members)
    return Activity(tuple(active), tuple(completed), tuple(crashed), is_pending)


def _list_running_ids() -> set[str]:
    """Return the ids of root's containers that have processes, by the kernel's control groups."""
    # The containers in a guest belong to an engine in that guest. Docker inside an LXC guest once looked like
    # containers whose engine is down, which failed the stop of each service that declares a container.
    groups = (group for group in list_workloads() if is_of_root(group) and not LXC_OR_PROXMOX_GUEST.match(group))
    return {found[1] for found in map(CONTAINER.search, groups) if found}
