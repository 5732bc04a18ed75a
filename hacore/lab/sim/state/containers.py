"""The container engine of a simulated node: each service that a driver has started has a container while it runs.

While the engine is unreachable, the service's own process, the engine's client, has ended. Only the attribution of
side effects then shows that the service has not.
"""

from __future__ import annotations

from collections.abc import Collection

from hacore.evidence import side_effects
from hacore.evidence.side_effects import Record, Scene, SideEffect, StopBeginning, Survey

_ROOT_GROUP, _SOCKET = "/sys/fs/cgroup", "/run/docker.sock"
_WORDS = side_effects.split_words("/usr/bin/docker run --rm image")


class ContainerEngine:
    """The containers of the services in ``running``, and the records that a real driver keeps of their starts."""

    def __init__(self, running: Collection[str]) -> None:
        self._running = running
        self._containers: dict[str, tuple[SideEffect, float]] = {}
        """By service, each with its start time. Only the order of times matters, so they count the starts."""
        self._records: dict[str, Record] = {}
        self._starts = 0

    def has_container(self, sid: str) -> bool:
        return sid in self._running and sid in self._containers

    def record_start(self, sid: str) -> None:
        """Create the container of a service that has just been started, and record what has appeared."""
        record = self._records[sid] = Record("", self._starts, set(), [], hands_over=True, engine=_SOCKET)
        self._starts += 1
        group = f"{_ROOT_GROUP}/system.slice/docker-{self._starts}.scope"
        self._containers[sid] = SideEffect("control group", group), self._starts
        record.appeared = list(side_effects.find_suspects(self._observe_scene(sid)).items())

    def find_remains(self, sid: str) -> set[SideEffect]:
        """Return the containers that keep a service on the node, after its client has ended."""
        return side_effects.find_remains(self._observe_scene(sid), StopBeginning())

    def find_remains_of_kill(self, sid: str) -> set[SideEffect]:
        """Return the same after a stop that has found no client, and so could not end the container."""
        stop = side_effects.begin_stop(self._observe_scene(sid), has_processes=False, is_attached=False)
        self._records[sid], stop = side_effects.discount_stop(self._records[sid], stop)
        return side_effects.find_remains(self._observe_scene(sid), stop)

    def _observe_scene(self, sid: str) -> Scene:
        users = [user for user in self._containers if user in self._running]
        record, survey = self._records[sid], Survey({}, dict(self._containers[user] for user in users))
        new = side_effects.drop_explained(side_effects.find_newer(record, _WORDS, survey), record.managed, _ROOT_GROUP)
        return Scene(record, _WORDS, new, {user: self._records[user] for user in users if user != sid})
