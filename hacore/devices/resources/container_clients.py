"""Services that only attach to a container: the container belongs to its engine, and survives SIGKILL to the client."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import PurePath

from hacore.devices.proc import Process
from hacore.devices.resources import process_search
from hacore.devices.resources.base import ResourceError

CLIENTS = frozenset({"docker", "docker-compose", "podman", "nerdctl", "ctr"})


def refuse_container_clients(sid: str, processes: Iterable[Process]) -> None:
    """Raise :class:`ResourceError` if killing these processes may leave a container running.

    Call this before the kill, so that the next attempt finds the client, too.
    """
    for process in processes:
        if (program := PurePath(process_search.command_line(process)[0]).name) in CLIENTS:
            raise ResourceError(f"{sid}: killing {program} would not end its container, so only a reset can")
