"""Which command lines need a declaration of what their service ``holds``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address

from hacore.core.documents.schema import NOTHING, Resource
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.operations.driver import Part, ServiceError

_NEEDS = {
    "docker|podman|(?:docker|podman)-compose": ("container:NAME", "the type container"),
    "virsh": ("guest:NAME", "the type libvirt"),
    "qm|pct": ("guest:ID", "the type vm or ct"),
    r"mount(?:\.\w+)?": ("mount:/DIRECTORY", "`hacore add --disk`, or the type ocf with heartbeat:Filesystem"),
}
"""By program: the declaration that a call of it needs, and what manages the same without a command line."""
_EXEC_SETTINGS = (
    *("ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost"),
    *("ExecReload", "ExecStop", "ExecStopPost"),
)
_QUADLET_LINE = re.compile(r"\S*podman (run .*--cgroups[= ]split.*|rm [^;&|]*)")
"""The commands that Quadlet generates. Their container stays in the control group of its unit."""


def check_holds(sid: str, resource: Resource) -> None:
    """Raise RefusedError if a command line calls an engine or ``mount``, and the service does not declare the result.

    Only the words of the line itself count. What a script creates is found when it starts, and is a warning.
    """
    from hacore.services.registry import list_parts

    for name in resource.holds:
        _check_address(sid, name)
    kinds = {name.partition(":")[0] for name in resource.holds}
    with suppress(ServiceError):  # the service may be invalid or not installed here, which other checks report
        for part in list_parts(sid, resource.config):
            for line in _list_command_lines(part):
                _check_line(sid, line, kinds)


def _check_address(sid: str, name: str) -> None:
    """Raise InvalidInputError for an address that the kernel writes otherwise, because a stop would never find it."""
    if name.startswith("address:"):
        try:
            wanted = f"address:{ip_address(name.removeprefix('address:'))}"
        except ValueError as problem:
            raise InvalidInputError(f"{sid}: {problem}") from None
        if name != wanted:
            raise InvalidInputError(f"{sid}: write {name} as {wanted}")


def _list_command_lines(part: Part) -> Iterator[str]:
    """Yield the command of a ``proc``, or the commands that this machine has for a unit. Raises ServiceError."""
    from hacore.services import systemctl
    from hacore.services.registry import list_exclusive_uses

    if part.sid.startswith("proc:"):
        command = part.config.get("command", "")
        yield " ".join(command) if isinstance(command, list) else command
    elif part.sid.startswith("unit:"):
        with suppress(ServiceError):  # without systemd, the other members must still be checked
            for unit in systemctl.show(part.sid, list_exclusive_uses(*part)[1:], _EXEC_SETTINGS):
                yield from re.findall(r"argv\[\]=(.*) ; ignore_errors=", "\n".join(unit.values()))


def _check_line(sid: str, line: str, kinds: set[str]) -> None:
    if policy := re.search(r"\b(?:docker|podman)\s.*--restart[=\s'\"]+(always|unless-stopped|on-failure)", line):
        raise RefusedError(
            f"{sid}: only hacore may start it, but it sets the restart policy {policy[1]}; remove --restart"
        )
    if NOTHING in kinds or _QUADLET_LINE.fullmatch(line):
        return
    for programs, (form, alternative) in _NEEDS.items():
        call = re.search(rf"(?:^|[\s;&|(`'\"]|bin/)({programs})['\"]?\s", line)
        if call and form.partition(":")[0] not in kinds:
            raise RefusedError(
                f"{sid} calls {call[1]}, whose work may outlast its stop, so it could run twice; use {alternative}, or "
                f"declare what it holds with --holds {form}, or with --holds {NOTHING}"
            )
