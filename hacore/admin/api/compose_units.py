"""The Compose project that a unit brings up, as Compose itself resolves it with the unit's settings."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from msgspec import Struct

from hacore.core.operations.driver import ServiceError
from hacore.linux.file_access import read_head
from hacore.services import engines
from hacore.services.container import ContainerDriver
from hacore.services.container.container_engine import Engine
from hacore.services.systemd import UnitProperties

_UP = re.compile(
    r"(?:\S*sh -c (?:cd (?P<directory>\S+?) *(?:&&|;) *)?(?:exec )?|\S*env )?"
    r"(?P<client>(?:\S*/)?(?P<engine>docker|podman)[ -]compose)(?P<options>(?: [^\s;&|]+)*?) up"
    r"(?P<arguments>(?: [^\s;&|]+)*)"
)
_DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")


class ComposeProject(Struct, frozen=True):
    """A project whose files this machine has."""

    name: str
    policies: list[str]
    """The restart policies of its containers."""
    file: str
    """The file from which the type ``container`` would run the same project; "" if there is none."""


def find_project(unit: UnitProperties) -> ComposeProject | None:
    """Return the project of a unit whose ``ExecStart=`` is ``compose up``; None if there is none, or it is unknown."""
    calls = (_UP.fullmatch(command.line) for command in unit.exec_start)
    call = next(filter(None, calls), None)
    if not call or unit.user not in {"", "root"}:  # root must not run a program with the variables of a user
        return None
    directory = Path("/", unit.working_directory.removeprefix("!"), call["directory"] or "")
    variables = _read_variables(unit)
    options = _expand(call["options"], variables).split()
    resolved = engines.resolve_compose_project([*call["client"].split(), *options], str(directory), variables)
    if not (name := re.search(r"(?m)^name: \W?([\w-]+)", resolved)):
        return None
    file = ""
    starts_all_services = all(word.startswith("-") for word in call["arguments"].split())
    if call["engine"] == "docker" and starts_all_services:
        files = (str(path) for path in _list_main_files(directory, options))
        file = next((path for path in files if _resolve_as_container(name[1], path) == resolved), "")
    return ComposeProject(name[1], engines.list_compose_policies(resolved), file)


def _read_variables(unit: UnitProperties) -> dict[str, str]:
    assignments = list(unit.environment)
    for file, _may_be_missing in unit.environment_files:
        lines = re.findall(r"""(?m)^\s*(\w+)\s*=\s*(["']?)(.*?)\2\s*$""", read_head(Path(file)))
        assignments += [f"{name}={value}" for name, _quote, value in lines]
    return dict(assignment.partition("=")[::2] for assignment in assignments)


def _expand(text: str, variables: Mapping[str, str]) -> str:
    return re.sub(r"\$\{?(\w+)\}?", lambda found: variables.get(found[1], ""), text)


def _list_main_files(directory: Path, options: Sequence[str]) -> Iterator[Path]:
    words = [part for option in options for part in option.split("=", 1)]
    named = [value for option, value in pairwise(words) if option in {"-f", "--file"}]
    return filter(Path.is_file, (directory / name for name in named[:1] or _DEFAULT_FILES))


def _resolve_as_container(name: str, file: str) -> str:
    """Return the project that the service ``container:NAME`` would run from this file; "" if it is invalid."""
    sid = f"container:{name}"
    with suppress(ServiceError):
        ContainerDriver.validate(sid, {"compose": file})
        files = [f"--file={path}" for path in Engine(sid, {"compose": file}).list_files()]
        return engines.resolve_compose_project(["docker", "compose", f"--project-name={name}", *files], "/", {})
    return ""
