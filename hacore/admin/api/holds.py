"""Which command lines need a declaration of what their service ``holds``."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address
from os.path import realpath
from shlex import quote
from typing import TYPE_CHECKING

from hacore.admin.api.refusals import ReplaceableError, Replacement, UndeclaredError, raise_refusals
from hacore.core.documents.hold_names import (
    NOTHING,
    AddressName,
    ContainerName,
    GuestName,
    MountName,
    list_kinds,
    parse_hold,
)
from hacore.core.documents.resources import Resource
from hacore.core.errors import InvalidInputError, RefusedError
from hacore.core.operations.driver import Part, ServiceError

if TYPE_CHECKING:
    from hacore.admin.api.compose_units import ComposeProject
    from hacore.services.systemd import UnitProperties

_NEEDS = {
    "(?:docker|podman)(?:-compose)?": (ContainerName.kind, "use the type container, or declare --holds container:NAME"),
    "nerdctl|ctr": (NOTHING, "a stop cannot find its containers, so use the type container with Docker or Podman"),
    "virsh|virt-install": (GuestName.kind, "use the type libvirt, or declare --holds guest:NAME"),
    "qm|pct": (GuestName.kind, "use the type vm or ct, or declare --holds guest:ID"),
    "lxc|lxc-start|incus": (GuestName.kind, "declare --holds guest:NAME"),
    r"systemd-mount|mount(?:\.[\w.-]+)?(?!\s+\|)": (  # `mount | grep` only lists
        MountName.kind,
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
_COMPOSE_CALL = re.compile(r"\bdocker[ -]compose ")
_PODMAN_LINE = re.compile(r"\S*podman ")
_QUADLET_LINE = re.compile(r"\S*podman (run .*--cgroups[= ]split|rm ).*")
"""Quadlet's commands. Their container stays in the control group of its unit."""


def check_holds(sid: str, resource: Resource) -> None:
    """Raise RefusedError if the service calls an engine or ``mount``, or pulls in a mount, without declaring that.

    Only the words of the line itself count. What a script creates is found when it starts, and is a warning.
    """
    from hacore.services.registry import list_parts

    for name in resource.holds:
        _check_name(sid, name)
    refusals: list[RefusedError] = []
    with suppress(ServiceError):  # the service may be invalid or not installed here, which other checks report
        for part in list_parts(sid, resource.config):
            if part.sid.startswith("proc:"):
                refusals += _check_proc(sid, part, resource.holds)
            elif part.sid.startswith("unit:"):
                with suppress(ServiceError):  # without systemd, the other members must still be checked
                    refusals += _check_units(sid, part, resource)
    raise_refusals(refusals)


def _check_name(sid: str, name: str) -> None:
    """Raise InvalidInputError for an address or a mount that the kernel writes otherwise: no stop would find it."""
    match parse_hold(name):
        case MountName(point):
            wanted = str(MountName(realpath(point)))
        case AddressName(address):
            try:
                wanted = str(AddressName(str(ip_address(address))))
            except ValueError as problem:
                raise InvalidInputError.about(sid, str(problem)) from None
        case _:
            return
    if name != wanted:
        raise InvalidInputError.about(sid, f"write {name} as {wanted}")


def _check_proc(sid: str, part: Part, holds: Collection[str]) -> Iterator[RefusedError]:
    command = part.config.get("command", "")
    line = " ".join(command) if isinstance(command, list) else command
    return _check_line(sid, line, list_kinds(holds), part.config.get("user") or "root")


def _check_units(sid: str, part: Part, resource: Resource) -> Iterator[RefusedError]:
    """Yield the refusals of a unit and its parts, as this machine has them. Raises ServiceError."""
    from hacore.admin.api import compose_units
    from hacore.services.registry import list_parts
    from hacore.services.unit.unit_containers import name_hold
    from hacore.services.unit.unit_mounts import list_pulled_in_mounts

    units = _read_units(part)
    mounts = list_pulled_in_mounts(part.sid, [unit.id for unit in units])
    kinds = list_kinds(resource.holds)
    lacks_containers = kinds.isdisjoint({ContainerName.kind, NOTHING})
    for unit in units:
        commands = (*unit.exec_condition, *unit.start_commands, *unit.exec_stop, *unit.exec_stop_post)
        lines = [command.line for command in commands]
        is_quadlet = bool(name_hold(unit)) and unit.user in {"", "root"}
        project = compose_units.find_project(unit)
        if project and project.policies:
            is_only_compose = len(units) == 1 and not mounts and all(map(_COMPOSE_CALL.search, lines))
            yield _refuse_policy(sid, part, unit.id, project, is_replaceable=is_only_compose)
        if project and lacks_containers:
            yield _refuse_project(sid, project)
        for line in lines:
            has_known_containers = project or (is_quadlet and _PODMAN_LINE.match(line))
            yield from _check_line(sid, line, {*kinds, ContainerName.kind} if has_known_containers else kinds, "root")
    provided = {*resource.holds, *_list_own_mounts(list_parts(sid, resource.config))}
    for hold, mount_unit in mounts.items():
        if NOTHING not in kinds and hold not in provided:
            yield _refuse_mount(sid, hold, mount_unit)


def _read_units(part: Part) -> list[UnitProperties]:
    """Return the properties of a service's units, of those that are ``PartOf=`` them, and of their helpers."""
    from hacore.services import systemd
    from hacore.services.registry import list_exclusive_uses

    names = list_exclusive_uses(part.sid, part.config)[1:]
    for unit in systemd.read_units(part.sid, names):
        names += sorted(unit.consists_of)
        names += sorted({*unit.bound_by} & {*unit.wants})
    return systemd.read_units(part.sid, dict.fromkeys(names))


def _list_own_mounts(parts: Sequence[Part]) -> set[str]:
    """Return the mounts that the service's disks provide. Those of a pool are known only while it is imported here."""
    from hacore.linux.procfs import read_mounts
    from hacore.services.holds.zfs_pool import name_pool_of
    from hacore.services.registry import describe_service

    holds = {name for part in parts for name in describe_service(part.sid, part.config).holds}
    points = MountName.list_targets(holds)
    points += [mount.point for mount in read_mounts("self") if name_pool_of(mount) in holds - {""}]
    return {str(MountName(realpath(point))) for point in points}


def _refuse_project(sid: str, project: ComposeProject) -> RefusedError:
    hold = str(ContainerName(project.name))
    return UndeclaredError(
        f"{sid} starts the Compose project {project.name}, which may outlast its stop, so it could run twice; "
        f"declare --holds {quote(hold)}",
        [hold],
    )


def _refuse_policy(sid: str, part: Part, unit: str, project: ComposeProject, *, is_replaceable: bool) -> RefusedError:
    text = (
        f"{sid}: only hacore may start it, but its Compose file sets the restart policy {project.policies[0]}; "
        f"remove that setting on every node, and restart {unit} where it runs"
    )
    if not (is_replaceable and project.file) or "unit" in part.config:
        return RefusedError(text)
    retirement = f"systemctl disable --now {quote(unit)} && docker compose --project-name {quote(project.name)} down"
    replacement = Replacement(part.sid, f"container:{project.name}", f"compose={project.file}", retirement)
    return ReplaceableError(f"{text}; or use the type container, which overrides that setting", replacement)


def _refuse_mount(sid: str, hold: str, mount_unit: str) -> RefusedError:
    return UndeclaredError(
        f"{sid} pulls in {mount_unit}, which stays mounted after its stop, so two nodes could write there; leave a "
        f"disk to hacore with --disk, or give {mount_unit} StopWhenUnneeded=yes on every node, and declare "
        f"--holds {quote(hold)}",
        [hold],
    )


def _check_line(sid: str, line: str, kinds: Collection[str], user: str) -> Iterator[RefusedError]:
    if policy := re.search(r"\b(?:docker|podman)\s.*--restart[=\s'\"]+(always|unless-stopped|on-failure)", line):
        yield RefusedError.about(
            sid, f"only hacore may start it, but it sets the restart policy {policy[1]}; remove --restart"
        )
    if NOTHING in kinds or _QUADLET_LINE.fullmatch(line):
        return
    if user != "root" and (call := re.search(_ROOTLESS_CALL, re.sub(_CALL_AS_ROOT, "", line))):
        yield RefusedError(
            f"{sid} calls {call[1]} as {user}, and a stop cannot find the containers and guests of users, so it could "
            f"run twice; run it as root, or if it leaves nothing, declare --holds {NOTHING}"
        )
    for programs, (kind, advice) in _NEEDS.items():
        call = re.search(rf"(?:{_BEFORE_PROGRAM})({programs})['\"]?\s", line)
        if call and kind not in kinds:
            yield RefusedError(
                f"{sid} calls {call[1]}, whose work may outlast its stop, so it could run twice; {advice}; if it "
                f"leaves nothing, declare --holds {NOTHING}"
            )
