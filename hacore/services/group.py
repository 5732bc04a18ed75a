"""Services of type ``group``: parts of other types, which start in order and stop in reverse order.

    {"members": ["ocf:disk", "proc:db"], "disk": {"agent": ...}, "db": {"command": ...}}

This file has only the statements about a group. :class:`hacore.core.operations.service.Service` operates on its parts.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hacore.core.operations.driver import Config, Part, ServiceError, ServiceType
from hacore.services.registry import find_type, list_parts


def _name(sid: str) -> str:
    return sid.partition(":")[2]


class GroupType(ServiceType):
    """The type ``group``."""

    usage = (
        "group:NAME  services of the other types, which start in order and move together",
        "              --members TYPE:MEMBER,...; MEMBER.KEY for each setting of a member",
    )
    is_identified_by_config = True

    @staticmethod
    def list_parts(sid: str, config: Config) -> list[Part]:
        """See :meth:`ServiceType.list_parts`."""
        ids = config.get("members")
        if not isinstance(ids, list) or not ids or not all(isinstance(part_id, str) for part_id in ids):
            raise ServiceError(f"{sid}: a group needs a list of members, such as --members ocf:disk,unit:db")
        parts = [Part(part_id, config.get(_name(part_id), {})) for part_id in ids]
        for part in parts:
            if issubclass(find_type(part.sid), GroupType):
                raise ServiceError(f"{part.sid}: unknown type 'group' for a member; groups cannot be nested")
            stem = part.sid.removesuffix(".timer") if part.sid.startswith("unit:") else part.sid
            if "." in stem or _name(part.sid) == "members":
                raise ServiceError(f"{sid}: rename {part.sid}; a member's name cannot contain a dot or be 'members'")
            if not isinstance(part.config, Mapping):
                raise ServiceError(f"{sid}: write the settings of {part.sid} as --set {_name(part.sid)}.KEY=VALUE")
        return parts

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` if a part is invalid, or a setting belongs to no part."""
        parts = list_parts(sid, config)
        names = [_name(part.sid) for part in parts]
        if len(set(names)) < len(names):
            raise ServiceError(f"{sid}: its members need different names after the colon")
        if unknown := sorted(config.keys() - {"members", *names}):
            raise ServiceError(
                f"{sid}: {unknown[0]!r} is not a member ({', '.join(names)}); write --set MEMBER.KEY=VALUE, or "
                f"remove the settings of a former member with --set {unknown[0]}="
            )
        for part in parts:
            try:
                find_type(part.sid).validate(*part)
            except ServiceError as problem:
                raise ServiceError(
                    f"{problem}; a group defines its own members, with --set {_name(part.sid)}.KEY=VALUE"
                ) from problem

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        """Return the ids of the parts, and what each uses exclusively."""
        uses = []
        for part in list_parts(sid, config):
            uses.append(part.sid)
            with suppress(ServiceError):  # the parts before an invalid one are started all the same
                uses += find_type(part.sid).list_exclusive_uses(*part)
        return uses
