"""Decides whether a container that has the name of a hold is the service's own, so that hacore may end it.

Compose names a project after its directory, so /srv/shop and /home/ann/shop both have the project ``shop``. A project
is therefore the service's only if it was started from a place that the service's definition names.

A container without that evidence may still be a second copy. So it counts as present, and is reported.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from os.path import normpath, realpath
from pathlib import Path

from msgspec import Struct

from hacore.core.operations.driver import Part, ServiceError
from hacore.core.protocol.requests import JSON
from hacore.linux.file_access import read_head
from hacore.services import engines, systemd
from hacore.services.engines import ListedContainer
from hacore.services.execution.helper_process import run

_FILES_LABEL = "com.docker.compose.project.config_files"
_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"
_WORD = re.compile(r"""[^\s;&|=:"'()]+""")
_COMPOSE_CALL = re.compile(r"\b(docker|podman)[ -]compose\b")


class Definition(Struct, frozen=True):
    """What a service's configuration and units state on this node."""

    texts: Sequence[str] = ()
    """Its settings, command lines, directories and variables."""

    @classmethod
    def read(cls, parts: Collection[Part], units: Collection[str]) -> Definition:
        """Return the definition of these parts, which manage these units. What cannot be read is no evidence."""
        texts = [text for part in parts for text in _list_texts(dict(part.config))]
        with suppress(ServiceError):
            texts += _list_unit_texts(units)
        return cls(texts)

    def owns(self, container: ListedContainer, hold: str) -> bool:
        """Whether a container that has the name of this hold is shown to be the service's."""
        name = hold.removeprefix("container:")
        if name in {container.id, container.id[:12], container.unit}:
            return True
        if not container.project:
            return self._creates_container(name)
        labels = _read_labels(container)
        if labels is None:
            return False
        if _FILES_LABEL in labels:
            return self._names_project(labels.get(_DIRECTORY_LABEL, "/"), labels[_FILES_LABEL].split(","))
        return name == container.name and self._creates_container(name)  # only its image is from Compose

    def _creates_container(self, name: str) -> bool:
        """Whether the name means a single container. For a service that calls Compose, it may mean a project."""
        text = "\n".join(self.texts)
        is_named = re.search(rf"""(--name[= ]|\bstart (-\S+ )*)["']?{re.escape(name)}(?![\w.-])""", text)
        return bool(is_named) or not _COMPOSE_CALL.search(text)

    def _names_project(self, directory: str, files: Sequence[str]) -> bool:
        """Whether it names a file of the project, its directory, or a file in that, such as a script."""
        places = {Path(directory), *(Path(directory, file) for file in files)} - {Path("/")}
        paths = self._list_paths()
        if not paths.isdisjoint(places):  # this needs no disk, which may hang
            return True
        named = set()
        for path in paths:
            with suppress(OSError, ValueError):  # any word of a command line may look like a path
                resolved = Path(realpath(path, strict=True))
                named.add(resolved.parent if resolved.is_file() else resolved)
        return not named.isdisjoint(Path(realpath(place)) for place in places)

    def _list_paths(self) -> set[Path]:
        """Return the absolute paths, and the relative ones below each of these."""
        words = {word for text in self.texts for word in (text, *_WORD.findall(text))}
        absolute = {word for word in words if word.startswith("/")}
        relative = {word for word in words - absolute if "/" in word}
        joined = {f"{directory}/{word}" for directory in ("", *absolute) for word in relative}
        return {Path(normpath(path)) for path in absolute | joined}


def list_running(hold: str) -> list[ListedContainer]:
    """Return the containers that run under the name of a hold, whether or not they are the service's."""
    return [container for container in engines.list_containers() if container.is_running and hold in container.names]


def list_foreign(hold: str, definition: Definition) -> list[ListedContainer]:
    """Return those of :func:`list_running` that hacore must not end."""
    return [container for container in list_running(hold) if not definition.owns(container, hold)]


def stop_own(hold: str, definition: Definition) -> None:
    """Stop the containers of a hold that are the service's. Raises :class:`ServiceError` if any other one runs."""
    foreign = []
    for container in list_running(hold):
        if definition.owns(container, hold):
            engines.run_stop_command(hold, container.stop_command)
        else:
            foreign.append(container)
    refuse_foreign(hold, foreign)


def refuse_foreign(hold: str, foreign: Sequence[ListedContainer]) -> None:
    """Raise :class:`ServiceError` about the first of these containers, if there are any."""
    if foreign:
        text = f"hacore does not end {foreign[0].name}, because only its name shows that it belongs to {hold}"
        raise ServiceError(text, advice="if it is unrelated, give that container or project another name")


def _read_labels(container: ListedContainer) -> Mapping[str, str] | None:
    """Return the labels of a container; None if its engine does not answer."""
    command = (container.engine, "container", "inspect", "--format={{json .Config.Labels}}", container.id)
    with suppress(ServiceError, ValueError):
        labels: dict[str, str] | None = json.loads(run(container.engine, command, engines.CALL_TIMEOUT_S).output)
        return labels
    return None


def _list_texts(value: JSON) -> Iterator[str]:
    """Yield the texts in a setting. A list is a command line."""
    if isinstance(value, dict):
        for inner in value.values():
            yield from _list_texts(inner)
    elif isinstance(value, list):
        yield " ".join(map(str, value))
    else:
        yield str(value)


def _list_unit_texts(names: Collection[str]) -> Iterator[str]:
    """Yield the texts of these units, and of those that they pull in. Raises :class:`ServiceError`."""
    if not names:
        return
    subject = min(names)
    related = [name for unit in systemd.read_units(subject, names) for name in (*unit.dependencies, *unit.consists_of)]
    for unit in systemd.read_units(subject, systemd.merge_names(names, related)):
        yield unit.working_directory.lstrip("!-")
        yield from unit.environment
        yield from (read_head(Path(file)) for file, _may_be_missing in unit.environment_files)
        yield from (command.line for command in (*unit.start_commands, *unit.exec_stop))
