"""Holds of the kind ``container``: a container of root's Docker or Podman, or all containers of a Compose project.

Only the containers of ``compose up`` are monitored, not those of ``compose run``. The kernel shows which of them run,
so the engine is asked only after a change. How a container with ``--rm`` has ended shows only in the events of its
engine. Docker keeps the last 256, and none from before its own restart; without the event, the service is restarted.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Unknown
from hacore.core.operations.driver import Starters
from hacore.linux.clock import boot_time_s, time_of_day_s
from hacore.services import engines
from hacore.services.container_ownership import Definition, stop_own
from hacore.services.engines import PODMAN_RESTART_UNIT, ContainerEnd, ListedContainer
from hacore.services.holds.hold import SideEffect, UnknownHoldError
from hacore.services.workloads import (
    CONTAINER,
    LXC_OR_PROXMOX_GUEST,
    is_of_root,
    list_running_containers,
    list_workloads,
)

_UNNAMED = Unknown("containers run, but their engine does not answer", "start it")


class _ContainerMemory:
    """What this process knows of the containers, so that it need not ask their engines for each probe."""

    def __init__(self) -> None:
        self.known: Mapping[str, ListedContainer] = {}
        """By id: the last answers of the engines. Threads replace this as a whole."""
        self.watched: dict[str, Mapping[str, ListedContainer]] = {}
        """By hold and id: what the last probe of its service has seen. That may be renamed or removed since."""

    def ask_engines(self, running: Collection[str]) -> Collection[str]:
        """Update the known containers, and return the engines that have answered."""
        answers = engines.ask_engines()
        known = {id_: old for id_, old in self.known.items() if id_ in running and old.engine not in answers}
        for containers in answers.values():
            known |= {container.id: container for container in containers}
        self.known = known
        return answers.keys()


_memory = _ContainerMemory()


class ContainerHold(SideEffect):
    """The container or the project with this name, or the container with this id.

    The kernel shows which containers run. An engine is asked only for their names, and for why one has ended.
    """

    def observe(self, _sid: str, /) -> str:
        ids = self.survey.read(_list_running_ids)
        containers = self.survey.read(engines.list_containers)
        for container in containers:
            # After `docker rename`, the stop command misses the container, and a start would create a second one.
            is_own = self.name in container.names or container.id in self._get_watched()
            if is_own and (container.is_running or container.id in ids):
                return self.name
        # Only its engine has the name of a container, so one that runs without its engine may be any.
        if ids - {container.id for container in containers}:
            raise UnknownHoldError(_UNNAMED.text, advice=_UNNAMED.advice)
        return ""

    def check_starters(self, _sid: str, /) -> Starters:
        containers = self.survey.read(engines.list_containers)
        return Starters.join(_check_policy(container) for container in containers if self.name in container.names)

    def is_evident(self) -> bool:
        running = list_running_containers()
        if not running <= _memory.known.keys():
            _memory.ask_engines(running)
        return any(container.id in running for container in self._list_known())

    def observe_activity(self, seen: Collection[str] | None, since_s: float, /) -> Activity | Unknown:
        running = list_running_containers()
        members = self._list_members()
        activity = _describe_activity(members, running, since_s)
        is_current = running <= _memory.known.keys() and all(old.id in running for old in members if old.is_running)
        if is_current and _is_steady(activity, seen):
            self._watch(members, activity.active)
            return activity
        answered = _memory.ask_engines(running)
        members = self._list_members()
        activity = _describe_activity(members, running, since_s)
        ended = {*(seen or ())}.difference(activity.active)
        if silent := {piece.partition("/")[0] for piece in ended}.difference(answered):
            return Unknown(f"{min(silent)} does not answer", "start it")
        if not (seen or activity.active or running <= _memory.known.keys()):
            return _UNNAMED
        if seen is None:  # a one-shot container may have ended before the first probe
            ended = {_name_piece(member) for member in members if _has_begun(member, since_s)} & {*activity.completed}
            earlier = []  # those of the previous run had the same names, and were stopped
        else:
            earlier = [old for old in self._get_watched().values() if _name_piece(old) in ended]
        self._watch([*earlier, *members], {*activity.active, *ended})
        return _add_ends(activity, (old for old in self._get_watched().values() if _name_piece(old) in ended))

    def stop_copy(self) -> None:
        """Stop the containers that the name alone identifies, such as those of a Quadlet."""
        stop_own(self.name, Definition())

    def _get_watched(self) -> Mapping[str, ListedContainer]:
        return _memory.watched.get(self.name, {})

    def _watch(self, containers: Iterable[ListedContainer], pieces: Collection[str]) -> None:
        watched = {container.id: container for container in containers if _name_piece(container) in pieces}
        _memory.watched[self.name] = watched

    def _list_known(self) -> list[ListedContainer]:
        return [container for container in _memory.known.values() if self.name in container.names]

    def _list_members(self) -> list[ListedContainer]:
        """Return the containers that must keep running. A renamed one keeps the name under which it was seen."""
        known = _memory.known
        members = {container.id: container for container in self._list_known() if _is_member(container, self.target)}
        for watched in self._get_watched().values():
            if watched.id in known:
                members[watched.id] = replace(known[watched.id], name=watched.name)
        return [*members.values()]


def _check_policy(container: ListedContainer) -> Starters:
    """Return the container's restart policy as a starter, if it is one."""
    if container.is_of_quadlet:
        # The policy of a .kube file is a default, and restarts containers only while their unit runs.
        is_starter = container.starts_at_boot()
        advice = f"run `systemctl disable {PODMAN_RESTART_UNIT}`, or give the pod restartPolicy: Never and restart it"
    else:
        is_starter = container.has_policy
        advice = f"remove that setting, and run `{container.engine} update --restart=no {shlex.quote(container.name)}`"
    if not is_starter:
        return Starters(())
    stops = (container.stop_command,) if container.is_running else ()
    cause = f"the container {container.name} has the restart policy {container.policy}"
    return Starters((cause,), stops, advice=(advice,))


def _is_member(container: ListedContainer, name: str) -> bool:
    """Whether a container that has this name must keep running. A one-off container is no member of its project."""
    is_only_by_project = name == container.project and container.project != container.name
    return not (container.is_one_off and is_only_by_project)


def _name_piece(container: ListedContainer) -> str:
    """Return a name that outlasts the container, because Compose replaces a container to update its image."""
    return f"{container.engine}/{container.name}"


def _describe_activity(members: Collection[ListedContainer], running: Collection[str], since_s: float) -> Activity:
    """Return the activity of containers that their engines have just listed, or that the kernel shows."""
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
        elif _has_begun(container, since_s):  # an older one may no longer be in the Compose file
            crashed.append(_name_piece(container))
    is_pending = any(container.is_new for container in members)
    return Activity(tuple(active), tuple(completed), tuple(crashed), is_pending)


def _has_begun(container: ListedContainer, since_s: float) -> bool:
    """Whether the container was started after this time of CLOCK_BOOTTIME."""
    now_at_s = time_of_day_s()
    return now_at_s - (boot_time_s() - since_s) <= container.started_at_s <= now_at_s


def _is_steady(activity: Activity, seen: Collection[str] | None) -> bool:
    """Whether all pieces run that were seen, and no other has crashed or is about to begin."""
    return seen is not None and {*seen} <= {*activity.active} and not (activity.crashed or activity.is_pending)


def _add_ends(activity: Activity, ended: Iterable[ListedContainer]) -> Activity:
    """Add what the events of the engines show about containers that have just ended."""
    finished = []
    crashed = [*activity.crashed]
    for container in ended:
        end = engines.find_end(container)
        if end is ContainerEnd.STOPPED:  # many servers then exit with 0
            crashed.append(_name_piece(container))
        elif end is ContainerEnd.SUCCEEDED and not container.has_ports:
            finished.append(_name_piece(container))
    return replace(activity, finished=tuple(finished), crashed=tuple(crashed))


def _list_running_ids() -> set[str]:
    """Return the ids of root's containers that have processes, by the kernel's control groups."""
    # The containers in a guest belong to an engine in that guest. Docker inside an LXC guest once looked like
    # containers whose engine is down, which failed the stop of each service that declares a container.
    groups = (group for group in list_workloads() if is_of_root(group) and not LXC_OR_PROXMOX_GUEST.match(group))
    return {found[1] for found in map(CONTAINER.search, groups) if found}
