"""Checks whether the configuration of a service is valid."""

from __future__ import annotations

from msgspec.structs import replace

from hacore.admin.api.attachment_keys import list_free_keys
from hacore.core.documents.attachments import IP_LAST, STORED_KEYS, drop_attachments, list_attached
from hacore.core.operations.driver import Config, Part, ServiceError
from hacore.services.group import is_group, name_member
from hacore.services.registry import find_driver, list_parts

_RENAME_ADVICE = "give that member another name; a unit is then named by its key, as in --set NAME.unit=UNIT.service"


def validate(sid: str, config: Config) -> None:
    """Raise :class:`ServiceError`, with a one-line message, if ``sid`` with ``config`` could never be started."""
    parts = list_parts(sid, config)
    own = drop_attachments(config)
    if is_group(sid):
        _validate_members(sid, own, [part for part in parts if not part.is_attached])
    else:
        find_driver(sid).validate(sid, own)
    _validate_attachments(sid, config, [part for part in parts if part.is_attached])


def _validate_members(sid: str, config: Config, parts: list[Part]) -> None:
    names = [name_member(part.sid) for part in parts]
    if len(set(names)) < len(names):
        raise ServiceError("its members need different names after the colon", sid, advice=_RENAME_ADVICE)
    if unknown := sorted(config.keys() - {"members", *names}):
        raise ServiceError(
            f"{unknown[0]!r} is not a member ({', '.join(names)})",
            sid,
            advice=f"write --set MEMBER.KEY=VALUE, or remove the settings of a former member with --set {unknown[0]}=",
        )
    for part in parts:
        try:
            find_driver(part.sid).validate(part.sid, part.config)
        except ServiceError as problem:
            advice = f"a group defines its own members, with --set {name_member(part.sid)}.KEY=VALUE"
            raise ServiceError(f"{problem}; {advice}") from problem


def _validate_attachments(sid: str, config: Config, parts: list[Part]) -> None:
    for key, stored_key in STORED_KEYS.items():
        if stored_key in config and key not in list_free_keys(sid, config):  # a cluster file could not hold both
            if is_group(sid):
                raise ServiceError(f"{key!r} is the name of a member", sid, advice=_RENAME_ADVICE)
            advice = "make it the member of a group, and give that key to the group"
            raise ServiceError(f"{key!r} may be a setting of its type", sid, advice=advice)
    if STORED_KEYS[IP_LAST] in config and not list_attached(config, "ip"):
        raise ServiceError(f"{IP_LAST} needs an address", sid, advice="add --ip ADDRESS/PREFIX, or --no-ip-last")
    for part in parts:
        try:
            find_driver(part.sid).validate(part.sid, part.config)
        except ServiceError as problem:
            raise ServiceError(replace(problem.reason, subject=sid)) from problem
