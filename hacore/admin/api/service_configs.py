"""Checks whether the configuration of a service is valid."""

from __future__ import annotations

from hacore.core.operations.driver import Config, ServiceError
from hacore.services.group import is_group, name_member
from hacore.services.registry import find_driver, list_parts


def validate(sid: str, config: Config) -> None:
    """Raise :class:`ServiceError`, with a one-line message, if ``sid`` with ``config`` could never be started."""
    if not is_group(sid):
        find_driver(sid).validate(sid, config)
        return
    parts = list_parts(sid, config)
    names = [name_member(part.sid) for part in parts]
    if len(set(names)) < len(names):
        raise ServiceError("its members need different names after the colon", sid)
    if unknown := sorted(config.keys() - {"members", *names}):
        raise ServiceError(
            f"{unknown[0]!r} is not a member ({', '.join(names)})",
            sid,
            advice=f"write --set MEMBER.KEY=VALUE, or remove the settings of a former member with --set {unknown[0]}=",
        )
    for part in parts:
        try:
            validate(part.sid, part.config)
        except ServiceError as problem:
            advice = f"a group defines its own members, with --set {name_member(part.sid)}.KEY=VALUE"
            raise ServiceError(f"{problem}; {advice}") from problem
