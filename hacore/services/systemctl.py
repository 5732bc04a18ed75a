"""Calls of ``systemctl`` on behalf of the service ``sid``."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import TypeAlias

from hacore.linux.file_access import replace_file
from hacore.services.execution.helper_process import run

CALL_TIMEOUT_S = 10.0
"""How long systemd may take to answer."""
STARTER_PROPERTIES = ("WantedBy", "RequiredBy", "BoundBy", "UpheldBy", "TriggeredBy")
"""The properties that list the units that start this one."""

UnitProperties: TypeAlias = dict[str, str]
"""A unit's properties as systemd reports them. Missing ones are empty; lists of commands have a line per command."""


def call(sid: str, *arguments: str) -> str:
    """Return the output of systemctl. Raises :class:`ServiceError`."""
    environment = {"LC_ALL": "C.UTF-8", "TZ": "UTC"}
    result = run(sid, ("systemctl", "--no-ask-password", *arguments), CALL_TIMEOUT_S, environment)
    return result.require_success(f"systemctl {arguments[0]}", sid)


def queue_stops(sid: str, units: Collection[str], *options: str) -> None:
    """Queue the stops of the units, if there are any. Raises :class:`ServiceError`."""
    if units:
        call(sid, "stop", "--no-block", *options, "--", *units)


def start_slice(sid: str, name: str) -> None:
    """Start a slice that systemd does not stop at a shutdown, which would stop its units before hacore does."""
    if not (file := Path("/run/systemd/system", name)).exists():
        replace_file(file, b"[Unit]\nDefaultDependencies=no\n", 0o644)
    call(sid, "start", name)


def show(sid: str, units: Collection[str], names: Collection[str]) -> list[UnitProperties]:
    """Return the properties ``names`` of each unit. Raises :class:`ServiceError`."""
    if not units:
        return []
    output = call(sid, "show", "--property", ",".join(names), "--", *units)
    return [_parse(section, names) for section in output.split("\n\n", len(units) - 1)]


def list_starting(sid: str) -> set[str]:
    """Return the units whose job is a start or a restart. Raises :class:`ServiceError`."""
    jobs = map(str.split, call(sid, "list-jobs", "--no-legend", "--full").splitlines())
    return {job[1] for job in jobs if job[2:3] in (["start"], ["restart"])}


def find_automatic(sid: str, units: Collection[str]) -> set[str]:
    """Return those units that systemd starts by itself: for another unit, a timer, a socket or the bus."""
    reasons = (*STARTER_PROPERTIES, "BusName")
    return {unit["Id"] for unit in show(sid, units, ("Id", *reasons)) if any(unit[name] for name in reasons)}


def _parse(section: str, names: Collection[str]) -> UnitProperties:
    properties, name = dict.fromkeys(names, ""), ""
    for line in section.splitlines():
        key, _, value = line.partition("=")
        if key in properties:
            name = key
            properties[name] = f"{properties[name]}\n{value}".strip()
        elif name:  # an argument of a command contains a newline
            properties[name] += f" {line}"
    return properties
