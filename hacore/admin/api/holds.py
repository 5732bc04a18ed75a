"""Which command lines need a declaration of what their service ``holds``."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from os.path import realpath

from hacore.core.documents.schema import NOTHING, Resource
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.operations.driver import Part, ServiceError

_NEEDS = {
    "(?:docker|podman)(?:-compose)?": ("container", "use the type container, or declare --holds container:NAME"),
    "nerdctl|ctr": (NOTHING, "a stop cannot find its containers, so use the type container with Docker or Podman"),
    "virsh|virt-install": ("guest", "use the type libvirt, or declare --holds guest:NAME"),
    "qm|pct": ("guest", "use the type vm or ct, or declare --holds guest:ID"),
    "lxc|lxc-start|incus": ("guest", "declare --holds guest:NAME"),
    r"systemd-mount|mount(?:\.[\w.-]+)?(?!\s+\|)": (  # `mount | grep` only lists
        "mount",
        "use `hacore add --disk` or the type ocf with heartbeat:Filesystem, or declare --holds mount:/DIRECTORY",
    ),
}
"""By program: the kind of declaration that a call of it needs, and the advice if that is missing."""
_BEFORE_PROGRAM = r"""^|[\s;&|(`'"]|bin/|(?:^|[;&|(\n]|exec\s)\s*[^\s=]*/"""
"""Any word may be a program, because wrappers such as sudo take one as an argument. But a path such as /var/lib/docker
counts only where a command begins, or in a directory of programs."""
_ROOTLESS_CALL = rf"""(?:{_BEFORE_PROGRAM})(podman(?:-compose)?|(?:virsh|virt-install)(?!.*qemu:///system))['"]?\s"""
"""These programs give each user an engine of their own."""
_CALL_AS_ROOT = r"(?<![\w.-])sudo(?: +-n)? +[\w/-]+"
"""A program that sudo runs as root. Other options of sudo may name a user, or keep the user's engine."""
_EXEC_SETTINGS = (
    *("ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost"),
    *("ExecReload", "ExecStop", "ExecStopPost"),
)
_QUADLET_LINE = re.compile(r"\S*podman ; argv\S+ (run .*--cgroups[= ]split|rm ).*")
"""Quadlet's commands, as systemd shows them. Their container stays in the control group of its unit."""


def check_holds(sid: str, resource: Resource) -> None:
    """Raise RefusedError if a command line calls an engine or ``mount``, and the service does not declare the result.

    Only the words of the line itself count. What a script creates is found when it starts, and is a warning.
    """
    from hacore.services.registry import list_parts

    for name in resource.holds:
        _check_name(sid, name)
    kinds = {name.partition(":")[0] for name in resource.holds}
    with suppress(ServiceError):  # the service may be invalid or not installed here, which other checks report
        for part in list_parts(sid, resource.config):
            for line in _list_command_lines(part):
                _check_line(sid, line, kinds, part.config.get("user") or "root")


def refuse_second_holder(sid: str, managed: Mapping[str, Resource]) -> None:
    """Raise RefusedError if another of the managed services declares what this one holds."""
    for other, resource in managed.items():
        if other != sid and (shared := ({*resource.holds} & {*managed[sid].holds}) - {NOTHING}):
            raise RefusedError(
                f"{other} holds {min(shared)}, so with {sid} it could be on two nodes; make both one group"
            )


def _check_name(sid: str, name: str) -> None:
    """Raise InvalidInputError for an address or a mount that the kernel writes otherwise: no stop would find it."""
    kind, _, given = name.partition(":")
    wanted = realpath(given) if kind == "mount" else given
    if kind == "address":
        try:
            wanted = str(ip_address(given))
        except ValueError as problem:
            raise InvalidInputError.about(sid, str(problem)) from None
    if given != wanted:
        raise InvalidInputError.about(sid, f"write {name} as {kind}:{wanted}")


def _list_command_lines(part: Part) -> Iterator[str]:
    """Yield the command of a ``proc``, or those that this machine has for a unit and its parts. Raises ServiceError."""
    from hacore.services import systemctl
    from hacore.services.registry import list_exclusive_uses
    from hacore.services.unit.unit_reader import split_names

    if part.sid.startswith("proc:"):
        command = part.config.get("command", "")
        yield " ".join(command) if isinstance(command, list) else command
    elif part.sid.startswith("unit:"):
        with suppress(ServiceError):  # without systemd, the other members must still be checked
            names = list_exclusive_uses(part.sid, part.config)[1:]
            for unit in systemctl.show(part.sid, names, ["ConsistsOf"]):
                names += split_names(unit, "ConsistsOf")
            for unit in systemctl.show(part.sid, names, _EXEC_SETTINGS):
                # The path comes first, because the prefix @ gives the program another name in its arguments.
                yield from re.findall(r"path=(.*) ; ignore_errors=", "\n".join(unit.values()))


def _check_line(sid: str, line: str, kinds: set[str], user: str) -> None:
    if policy := re.search(r"\b(?:docker|podman)\s.*--restart[=\s'\"]+(always|unless-stopped|on-failure)", line):
        raise RefusedError.about(
            sid, f"only hacore may start it, but it sets the restart policy {policy[1]}; remove --restart"
        )
    if NOTHING in kinds or _QUADLET_LINE.fullmatch(line):
        return
    if user != "root" and (call := re.search(_ROOTLESS_CALL, re.sub(_CALL_AS_ROOT, "", line))):
        raise RefusedError(
            f"{sid} calls {call[1]} as {user}, and a stop cannot find the containers and guests of users, so it could "
            f"run twice; run it as root, or if it leaves nothing, declare --holds {NOTHING}"
        )
    for programs, (kind, advice) in _NEEDS.items():
        call = re.search(rf"(?:{_BEFORE_PROGRAM})({programs})['\"]?\s", line)
        if call and kind not in kinds:
            raise RefusedError(
                f"{sid} calls {call[1]}, whose work may outlast its stop, so it could run twice; {advice}; if it "
                f"leaves nothing, declare --holds {NOTHING}"
            )
