"""Services of type ``group``: members of other types, which start in order and stop in reverse order.

    {"members": ["ocf:disk", "proc:db"], "disk": {"agent": ...}, "db": {"command": ...}}

This file has only the statements about a group. :class:`hacore.operations.service.Service` operates on its members.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hacore.drivers.services.registry import find_type, list_members
from hacore.operations.driver import Config, Member, ServiceError, ServiceType, StartRefusedError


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
    def list_members(sid: str, config: Config) -> list[Member]:
        """See :meth:`ServiceType.list_members`."""
        ids = config.get("members")
        if not isinstance(ids, list) or not ids or not all(isinstance(member_id, str) for member_id in ids):
            raise ServiceError(f"{sid}: a group needs a list of members, such as --members ocf:disk,unit:db")
        members = [Member(member_id, config.get(_name(member_id), {})) for member_id in ids]
        for member in members:
            if issubclass(find_type(member.sid), GroupType):
                raise ServiceError(f"{member.sid}: unknown type 'group' for a member; groups cannot be nested")
            if "." in member.sid or _name(member.sid) == "members":
                raise ServiceError(f"{sid}: rename {member.sid}; a member's name cannot contain a dot or be 'members'")
            if not isinstance(member.config, Mapping):
                raise ServiceError(f"{sid}: write the settings of {member.sid} as --set {_name(member.sid)}.KEY=VALUE")
        return members

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` if a member is invalid, or a setting belongs to no member."""
        members = list_members(sid, config)
        names = [_name(member.sid) for member in members]
        if len(set(names)) < len(names):
            raise ServiceError(f"{sid}: its members need different names after the colon")
        if unknown := sorted(config.keys() - {"members", *names}):
            raise ServiceError(
                f"{sid}: {unknown[0]!r} is not a member ({', '.join(names)}); write --set MEMBER.KEY=VALUE, or "
                f"remove the settings of a former member with --set {unknown[0]}="
            )
        for member in members:
            try:
                find_type(member.sid).validate(*member)
            except StartRefusedError:  # the mistake is not in the member's settings
                raise
            except ServiceError as problem:
                raise ServiceError(
                    f"{problem}; a group defines its own members, with --set {_name(member.sid)}.KEY=VALUE"
                ) from problem

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        """Return the ids of the members, and what each uses exclusively."""
        uses = []
        for member in list_members(sid, config):
            uses.append(member.sid)
            with suppress(ServiceError):  # the members before an invalid one are started all the same
                uses += find_type(member.sid).list_exclusive_uses(*member)
        return uses
