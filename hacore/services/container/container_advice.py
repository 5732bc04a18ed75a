"""Warnings for operators about the data of containers. No node acts on them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress

from hacore.core.operations.driver import ServiceError
from hacore.linux.shared_storage import is_local
from hacore.services.container.container_engine import Engine, Layout, Volume, list_volume_paths

_NO_DATA = re.compile(r"(/var)?/(run|dev|proc|sys)(/.*)?")


def describe_local_data(engine: Engine, layout: Layout) -> Iterator[str]:
    """Yield the data that a restart or a move would leave behind, in clauses that follow the service's id."""
    declared: dict[str, object] = {}
    with suppress(ServiceError):  # the image may be missing
        declared = json.loads(engine.call("image", "inspect", "--format={{json .Config.Volumes}}", layout.image)) or {}
    targets = {volume.target.rstrip("/") for volume in layout.volumes}
    implicit = [Volume("", target, holds_data=True) for target in declared if target.rstrip("/") not in targets]
    for source, target, _ in sorted(volume for volume in implicit + layout.volumes if volume.holds_data):
        if not source:
            yield f"{target} is an anonymous volume, which is empty after each start; mount shared storage there"
        elif paths := list_volume_paths(engine, source):
            if is_local(path := paths[-1]) and not _NO_DATA.fullmatch(path):
                yield f"{path} is writable and on a local disk, so its data does not move unless the group mounts that"
        elif not _is_shared_volume(engine, source):
            yield f"each node has its own volume {source}, so its data does not move"


def _is_shared_volume(engine: Engine, name: str) -> bool:
    with suppress(ServiceError):
        return engine.call("volume", "inspect", "--format={{.Driver}} {{len .Options}}", name).strip() != "local 0"
    return False
