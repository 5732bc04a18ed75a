"""Decides whether a container that has the name of a hold is the service's own, so that hacore may end it.

Compose names a project after its directory, so /srv/shop and /home/ann/shop both have the project ``shop``. A project
is therefore the service's only if it was started from a place that the service's definition names.

A container without that evidence may still be a second copy. So it counts as present, and is reported.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from os.path import normpath, realpath
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.hold_names import ContainerName
from hacore.core.operations.driver import Config, Part, ServiceError
from hacore.core.protocol.requests import JSON
from hacore.linux.file_access import read_head
from hacore.services import engines, systemd
from hacore.services.engines import ListedContainer
from hacore.services.execution.helper_process import run

_FILES_LABEL = "com.docker.compose.project.config_files"
_DIRECTORY_LABEL = "com.docker.compose.project.working_dir"
_QUOTE_OR_COMMENT = re.compile(r"""('[^']*'|"(?:\\.|[^"\\])*"|\\.)|(?<![^\s;&|(])#[^\n]*""", re.DOTALL)
_VARIABLE = re.compile(r"\$(\w+)|\$\{(\w+)(?::?-([^}]*))?\}")
_ASSIGNMENT = re.compile(r"""^\s*(\w+)\s*=[ \t]*(["']?)(.*?)\2\s*$""", re.MULTILINE)
_COMPOSE_CALL = re.compile(r"\b(docker|podman)[ -]compose\b")


class Definition(Struct, frozen=True):
    """What a service's configuration and units state on this node."""

    texts: Sequence[str] = ()
    """Its settings, command lines, directories and variables."""
    paths: frozenset[Path] = frozenset()
    """Its working directories, and the paths that its settings and commands use."""

    @classmethod
    def read(cls, parts: Collection[Part], units: Collection[str]) -> Definition:
        """Return the definition of these parts, which manage these units. What cannot be read is no evidence."""
        texts = [text for part in parts for text in _list_texts(dict(part.config))]
        paths = [path for part in parts for path in _list_config_paths(part.config)]
        with suppress(ServiceError):
            for unit in _read_related_units(units):
                files = [read_head(Path(file)) for file, _may_be_missing in unit.environment_files]
                assignments = [*unit.environment, *files]
                commands = (*unit.start_commands, *unit.exec_stop)
                texts += [*assignments, *(command.line for command in commands)]
                variables = {name: value for text in assignments for name, _quote, value in _ASSIGNMENT.findall(text)}
                directory = Path(unit.working_directory.lstrip("!-") or "/")
                paths.append(directory)
                for command in commands:
                    paths += _list_command_paths([command.program, *command.arguments[1:]], directory, variables)
        return cls(texts, frozenset(Path(normpath(path)) for path in paths if path.is_absolute()))

    def owns(self, container: ListedContainer, hold: str) -> bool:
        """Whether a container that has the name of this hold is shown to be the service's."""
        [name] = ContainerName.list_targets([hold])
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
        if not self.paths.isdisjoint(places):  # this needs no disk, which may hang
            return True
        named = set()
        for path in self.paths:
            with suppress(OSError, ValueError):  # any word of a command line may look like a path
                resolved = Path(realpath(path, strict=True))
                named.add(resolved.parent if resolved.is_file() else resolved)
        return not named.isdisjoint(Path(realpath(place)) for place in places)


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


def _read_related_units(names: Collection[str]) -> Iterator[systemd.UnitProperties]:
    """Yield these units, and those that they pull in. Raises :class:`ServiceError`."""
    if not names:
        return
    subject = min(names)
    related = [name for unit in systemd.read_units(subject, names) for name in (*unit.dependencies, *unit.consists_of)]
    yield from systemd.read_units(subject, systemd.merge_names(names, related))


def _list_config_paths(config: Config) -> Iterator[Path]:
    """Yield the paths that a part's settings use. Any setting may be a command."""
    settings = dict(config)
    directory = Path(str(settings.pop("directory", "/")))
    variables = _select_texts(settings.pop("environment", None))
    yield directory
    for value in _select_texts(settings.pop("parameters", None)).values():
        words = [value] if value.startswith("/") else _split_script(value)
        yield from _list_command_paths(words, directory, variables)
    for setting in settings.values():
        if isinstance(setting, list):
            yield from _list_command_paths(map(str, setting), directory, variables)
        elif isinstance(setting, str):
            yield from _list_command_paths(_split_script(setting), directory, variables)


def _select_texts(table: JSON) -> dict[str, str]:
    """Return the entries of a table that are texts; a secret in a file is none."""
    entries = table if isinstance(table, dict) else {}
    return {name: value for name, value in entries.items() if isinstance(value, str)}


def _list_command_paths(words: Iterable[str], directory: Path, environment: Mapping[str, str]) -> Iterator[Path]:
    """Yield the paths that a command uses if it starts in this directory.

    A variable counts only if the command expands it, or if Compose reads it.
    """
    variables = dict(environment)
    outside_subshells = []
    previous = ""
    for word in words:
        expanded = _VARIABLE.sub(lambda found: variables.get(found[1] or found[2]) or found[3] or found[0], word)
        if re.fullmatch("-[a-z]*c", previous):  # as for sh and su
            yield from _list_command_paths(_split_script(word), directory, variables)
        elif re.fullmatch("[();<>|&]+", word):
            for character in word:
                if character == "(":
                    outside_subshells.append(directory)
                elif character == ")" and outside_subshells:
                    directory = outside_subshells.pop()
        elif assignment := re.fullmatch(r"(\w+)=(.*)", expanded, re.DOTALL):
            variables[assignment[1]] = assignment[2]
        elif previous == "cd":
            directory /= expanded
            yield directory
        elif _VARIABLE.fullmatch(word) and re.search(r"(^|\s)-\S+\s", expanded):  # a variable with options
            yield from _list_command_paths(_split_script(expanded), directory, {})
        elif "/" in expanded or previous == "--project-directory":
            yield directory / re.sub(r"^(--[\w-]+=|-\w=?)", "", expanded)
        previous = word
    for name, value in variables.items():
        if name.startswith("COMPOSE_"):
            yield from (directory / path for path in value.split(":") if "/" in path)


def _split_script(text: str) -> Iterator[str]:
    """Yield the words and operators of a shell's text, without comments, and up to a quote that is not closed."""
    code = _QUOTE_OR_COMMENT.sub(r"\1", text).replace("\\\n", "")
    lexer = shlex.shlex(code, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    lexer.commenters = ""  # shlex would also begin a comment within a word
    with suppress(ValueError):
        yield from lexer
