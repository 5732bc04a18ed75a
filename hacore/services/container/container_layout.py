"""The images and volumes that containers need on a node, and the data that they would leave behind.

The answers refuse a start, or warn operators. None of them shows whether a container runs, or has ended.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.operations.driver import NotProvisionedError, ServiceError, as_service_error
from hacore.linux import procfs
from hacore.services import engines
from hacore.services.container.container_engine import CALL_TIMEOUT_S, Engine
from hacore.services.data_paths import is_expendable, select_data
from hacore.services.execution.helper_process import HelperTimeoutError, run

FSTAB = "/etc/fstab"


class Volume(Struct, frozen=True):
    """A volume or bind mount of a container."""

    source: str
    """An absolute path, the name of a volume, or "" for an anonymous volume."""
    target: str
    holds_data: bool
    """False if it is read-only, or in memory."""


class Layout(Struct, frozen=True):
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
        """Read a service of the output of ``compose config``. A volume with a driver or a device counts as shared."""
        volumes = [Volume("", target.partition(":")[0], holds_data=False) for target in service.get("tmpfs", ())]
        for mount in service.get("volumes", ()):
            source = mount.get("source", "")
            declared = project.get("volumes", {}).get(source, {})
            options = declared.get("driver_opts", {})
            directory = _get_bound_directory(options)
            is_shared = declared.get("driver", "local") != "local" or (options and not directory)
            holds_data = not (is_shared or mount.get("read_only") or mount["type"] == "tmpfs")
            volumes.append(Volume(directory or declared.get("name", source), mount["target"], holds_data))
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


def _get_bound_directory(options: Mapping[str, str]) -> str:
    """Return the directory of a volume that is only a bind mount; "" for other volumes."""
    return options.get("device", "") if {"bind", "rbind"} & {*options.get("o", "").split(",")} else ""


def _list_paths(engine: Engine, source: str) -> list[str]:
    """Return the directory of a volume, as written and without symbolic links; none if the engine manages it."""
    if source and not source.startswith("/"):
        with suppress(ServiceError):  # the start creates it
            options = json.loads(engine.call("volume", "inspect", "--format={{json .Options}}", source))
            source = _get_bound_directory(options or {})
    if not source.startswith("/"):
        return []
    resolved = run(engine.sid, ("realpath", "-m", source), CALL_TIMEOUT_S)  # a helper, because NFS may hang
    return [source, *resolved.output.splitlines()]


def require_mounts(engine: Engine, layouts: Sequence[Layout]) -> None:
    """Raise :class:`ServiceError` if a volume's file system is not mounted: the containers would find no data."""
    with as_service_error(engine.sid):
        for source in sorted({volume.source for layout in layouts for volume in layout.volumes}):
            for path in _list_paths(engine, source):
                if point := find_unmounted(path):
                    raise ServiceError(
                        f"the file system of {path} is not mounted",
                        engine.sid,
                        advice=f"run `mount {shlex.quote(point)}`",
                    )


def require_images(engine: Engine, layouts: Sequence[Layout]) -> None:
    """Raise :class:`NotProvisionedError` if this node lacks an image."""
    for image in sorted({layout.image for layout in layouts}):
        try:
            engine.call("image", "inspect", "--format={{.Id}}", image)
        except HelperTimeoutError:
            raise
        except ServiceError as problem:
            advice = f"run `{engine.program} pull {shlex.quote(image)}`"
            raise NotProvisionedError(replace(problem.reason, advice=advice)) from None


def list_data(engine: Engine, layout: Layout) -> list[str]:
    """Return the :attr:`DataSources.places` of a container that is yet to be created."""
    declared: dict[str, object] = {}
    with suppress(ServiceError):  # the image may be missing
        declared = json.loads(engine.call("image", "inspect", "--format={{json .Config.Volumes}}", layout.image)) or {}
    targets = {volume.target.rstrip("/") for volume in layout.volumes}
    implicit = [Volume("", target, holds_data=True) for target in declared if target.rstrip("/") not in targets]
    return _locate_data(engine, implicit + layout.volumes)


def list_data_of_command(sid: str, program: str, words: Sequence[str]) -> list[str]:
    """Return the same for a command such as ``podman run``, but only by its options."""
    return _locate_data(Engine(sid, {"engine": program}), Layout.of_options("", words).volumes)


def list_data_of_containers(sid: str, holds: Collection[str]) -> list[str]:
    """Return the same for the existing containers that belong to these holds."""
    places = []
    for container in engines.list_containers():
        if {*container.names}.isdisjoint(holds):
            continue
        engine = Engine(sid, {"engine": container.engine})
        with suppress(ServiceError):  # it may just have been removed
            mounts = json.loads(engine.call("container", "inspect", "--format={{json .Mounts}}", container.id))
            for mount in mounts:
                if source := mount.get("Name") or mount["Source"]:
                    places += _locate_data(engine, [Volume(source, mount["Destination"], mount["RW"])])
    return places


def _locate_data(engine: Engine, volumes: Iterable[Volume]) -> list[str]:
    places = []
    for volume in volumes:
        if not volume.holds_data or is_expendable(volume.target):
            continue
        if not volume.source:
            places.append(f"the anonymous volume {volume.target}")
        elif volume.source.startswith("/"):
            is_configuration = not select_data([volume.target])
            places += [] if is_configuration else select_data([volume.source])
        else:
            places += _locate_volume(engine, volume.source)
    return places


def _locate_volume(engine: Engine, name: str) -> list[str]:
    """Return the directory of a named volume; none if a driver or a device provides it, which counts as shared."""
    try:
        about = json.loads(engine.call("volume", "inspect", "--format={{json .}}", name))
    except ServiceError:  # the start creates it
        return [f"the volume {name}"]
    options = about.get("Options") or {}
    if directory := _get_bound_directory(options):
        return select_data([directory])
    return [] if about["Driver"] != "local" or "device" in options else [about["Mountpoint"]]


def find_unmounted(path: str) -> str:
    """Return a mount point of /etc/fstab that contains the path, but is not mounted; else "". Raises OSError."""
    lines = (line.split() for line in procfs.read_text(FSTAB).splitlines())
    points = {Path(words[1]) for words in lines if words[1:] and not words[0].startswith("#")}
    mounted = {Path(mount.point) for mount in procfs.read_mounts("self")}
    needed = (point for point in points - mounted if point.is_absolute() and Path(path).is_relative_to(point))
    return min((str(point) for point in needed if point.resolve() not in mounted), default="")
