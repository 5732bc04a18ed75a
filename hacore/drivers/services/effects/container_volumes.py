"""Where the containers of a ``container`` service keep their data, and whether another node would find it."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Any, NamedTuple

from hacore.drivers.services.base import ServiceError
from hacore.drivers.services.effects.container_engine import Engine
from hacore.linux.shared_storage import is_local

_NO_DATA = re.compile(r"(/var)?/(run|dev|proc|sys)(/.*)?")


class Volume(NamedTuple):
    """A volume or bind mount of a container."""

    source: str
    """An absolute path, the name of a volume, or "" for an anonymous volume."""
    target: str
    holds_data: bool
    """False if it is read-only, or in memory."""


class Layout(NamedTuple):
    """The image and the volumes of a container, before it is created."""

    image: str
    volumes: list[Volume]

    @classmethod
    def of_options(cls, image: str, options: Sequence[str]) -> Layout:
        """Read the options of ``docker run``."""
        words = [part for word in options for part in re.split(r"(?<=^-v)=?(?=.)|^(--[\w-]+)=", word) if part]
        return cls(image, [volume for option, value in pairwise(words) if (volume := _parse_option(option, value))])

    @classmethod
    def of_compose(cls, image: str, service: Mapping[str, Any], project: Mapping[str, Any]) -> Layout:
        """Read a service of the output of ``compose config``. A volume with a driver or options counts as shared."""
        volumes = [Volume("", target.partition(":")[0], holds_data=False) for target in service.get("tmpfs", ())]
        for mount in service.get("volumes", ()):
            declared = project.get("volumes", {}).get(source := mount.get("source", ""), {})
            is_shared = declared.get("driver", "local") != "local" or "driver_opts" in declared
            holds_data = not (is_shared or mount.get("read_only") or mount["type"] == "tmpfs")
            volumes.append(Volume(declared.get("name", source), mount["target"], holds_data))
        return cls(image, volumes)


def _parse_option(option: str, value: str) -> Volume | None:
    if option in {"-v", "--volume"}:
        source, target, flags, *_ = (*value.split(":"), "") if ":" in value else ("", value, "")
        return Volume(source, target, "ro" not in flags.split(","))
    if option == "--tmpfs":
        return Volume("", value.partition(":")[0], holds_data=False)
    if option != "--mount":
        return None
    fields = {key: text for key, _, text in (field.partition("=") for field in value.split(","))}
    source = fields.get("source") or fields.get("src", "")
    target = fields.get("target") or fields.get("dst") or fields.get("destination", "")
    is_exempt = fields.keys() & {"ro", "readonly", "volume-opt", "volume-driver"} or fields.get("type") == "tmpfs"
    return Volume(source, target, not is_exempt)


def describe_local_data(engine: Engine, layout: Layout) -> Iterator[str]:
    """Yield the data that a restart or a move would leave behind, in clauses that follow the service's id."""
    declared: dict[str, object] = {}
    with suppress(ServiceError):  # the image may be missing
        declared = json.loads(engine.call("image", "inspect", "--format={{json .Config.Volumes}}", layout.image)) or {}
    targets = {volume.target.rstrip("/") for volume in layout.volumes}
    implicit = [Volume("", target, holds_data=True) for target in declared if target.rstrip("/") not in targets]
    for source, target, holds_data in sorted(implicit + layout.volumes):
        if holds_data and not source:
            yield f"{target} is an anonymous volume, which is empty after each start; mount shared storage there"
        elif holds_data and source.startswith("/") and is_local(source) and not _NO_DATA.fullmatch(source):
            yield f"{source} is writable and on a local disk, so its data does not move unless the group mounts that"
        elif holds_data and not source.startswith("/") and not _is_shared_volume(engine, source):
            yield f"each node has its own volume {source}, so its data does not move"


def _is_shared_volume(engine: Engine, name: str) -> bool:
    with suppress(ServiceError):
        return engine.call("volume", "inspect", "--format={{.Driver}} {{len .Options}}", name).strip() != "local 0"
    return False
