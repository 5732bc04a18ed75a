"""Groups: services that consist of parts of other types, which start in order and stop in reverse order.

    {"members": ["ocf:disk", "proc:db"], "disk": {"agent": ...}, "db": {"command": ...}}

A group has no driver. This file reads its configuration, and :class:`hacore.core.operations.service.Service` operates
on its parts.
"""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.operations.driver import Config, Part, ServiceError


def is_group(sid: str) -> bool:
    return sid.startswith("group:")


def name_member(sid: str) -> str:
    """Return the key below which a group has the settings of this part."""
    return sid.partition(":")[2]


def list_members(sid: str, config: Config) -> list[Part]:
    """Return the parts of a group in start order. Raises :class:`ServiceError`."""
    ids = config.get("members")
    if not isinstance(ids, list) or not ids or not all(isinstance(part_id, str) for part_id in ids):
        raise ServiceError("a group needs a list of members, such as --members ocf:disk,unit:db", sid)
    parts = [Part(part_id, config.get(name_member(part_id), {})) for part_id in ids]
    for part in parts:
        if is_group(part.sid):
            advice = "list its members in the outer group, or tie the groups with --together and --requires"
            raise ServiceError("groups cannot be nested", part.sid, advice=advice)
        stem = part.sid.removesuffix(".timer") if part.sid.startswith("unit:") else part.sid
        if "." in stem or name_member(part.sid) == "members":
            problem = "a member's name cannot contain a dot or be 'members'"
            raise ServiceError(problem, sid, advice=_advise_other_name(part.sid))
        if not isinstance(part.config, Mapping):
            raise ServiceError(f"write the settings of {part.sid} as --set {name_member(part.sid)}.KEY=VALUE", sid)
    return parts


def _advise_other_name(sid: str) -> str:
    """Return how to write a member with a name that a group allows, so that it still manages the same thing."""
    kind, _, name = sid.partition(":")
    if kind == "drbd":  # no key names the resource
        return f"add {sid} as a service of its own, and tie the group to it with --together and --requires"
    allowed = "own-members" if name == "members" else name.removesuffix(".service").replace(".", "-")
    advice = f"instead of {sid}, write {kind}:{allowed}"
    if kind == "unit":
        key, value = "unit", name if name.endswith((".service", ".timer")) else f"{name}.service"
    elif kind == "libvirt":
        key, value = "domain", name
    else:
        return advice
    return f'{advice}, and add `--set {allowed}.{key}={value}`, or in a cluster file `{allowed}.{key} = "{value}"`'
