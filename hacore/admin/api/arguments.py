"""Checks the arguments of the API: their types, as click does for the commands, and the nodes and services they name.

Otherwise a wrong type could fail after the first write, or count as true or false: ``check=None`` would skip a check.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import wraps
from types import SimpleNamespace
from typing import Any, TypeVar, get_type_hints

import msgspec

from hacore.core.documents.schema import Resource, check_node, check_sid, members_of, resources_of
from hacore.core.errors import ArgumentError, NotFoundError, RefusedError
from hacore.core.protocol.requests import Snapshot


def require_member(snapshot: Snapshot, node: str) -> None:
    """Raise InvalidNameError or NotFoundError unless the node belongs to the cluster."""
    members = members_of(snapshot)
    if check_node(node) not in members:
        names = ", ".join(members) or "none"
        raise NotFoundError(f"{node} is not a node of this cluster; its nodes: {names}")


def refuse_group_member(configured: dict[str, Resource], sid: str) -> None:
    """Raise NotFoundError if ``sid`` is no service, but the member of a group."""
    for group, resource in configured.items():
        if sid not in configured and sid in resource.part_ids():
            name = sid.partition(":")[2]
            raise NotFoundError(
                f"{sid} is a member of {group}; name the group instead. For the member alone, run "
                f"`hacore stop {group} --member {name}` (or start, restart), or "
                f"`hacore set {group} --set {name}.KEY=VALUE`"
            )


def get_configured(configured: dict[str, Resource], sid: str) -> Resource:
    """Return the configuration of a service. Raises InvalidNameError and NotFoundError."""
    if meant := [other for other in sorted(configured) if other.partition(":")[2] == sid]:
        raise NotFoundError(f"the id of a service includes its type: write {' or '.join(meant)}")
    if check_sid(sid) not in configured:
        refuse_group_member(configured, sid)
        known = ", ".join(sorted(configured)) or "none"
        raise NotFoundError(f"there is no service {sid}; configured services: {known}")
    return configured[sid]


def get_managed(snapshot: Snapshot, sid: str) -> Resource:
    """Return the same as :func:`get_configured`, but raise RefusedError if the service is ignored."""
    resource = get_configured(resources_of(snapshot), sid)
    if resource.state == "ignored":
        raise RefusedError(f"{sid} is not managed: its requested state is ignored; see `hacore start --help`")
    return resource


T = TypeVar("T")


def convert_argument(name: str, value: object, annotation: Any) -> Any:
    """Return the value as the annotated type. A name that ends in ``_s`` is a duration. Raises ArgumentError."""
    try:
        converted = msgspec.convert(value, annotation, dec_hook=lambda path_type, text: path_type(text))
    except (msgspec.ValidationError, UnicodeEncodeError) as problem:
        raise ArgumentError(f"invalid {name}: {problem}") from None
    if name.endswith("_s") and converted is not None and not converted >= 0:  # NaN fails every comparison
        raise ArgumentError(f"{name} is {converted:g}, but must be a number of seconds, 0 or more")
    return converted


def check_arguments(cls: type[T]) -> type[T]:
    """Make the public methods of a class convert their arguments, other than ``**options``, before they run."""
    for name, method in vars(cls).items():
        if inspect.isfunction(method) and not name.startswith("_"):
            setattr(cls, name, _wrap(method))
    return cls


def _wrap(method: Callable[..., T]) -> Callable[..., T]:
    @wraps(method)
    def call(*args: object, **kwargs: object) -> T:
        bound = inspect.signature(method).bind(*args, **kwargs)
        for name, value in list(bound.arguments.items())[1:]:
            parameter = bound.signature.parameters[name]
            if parameter.kind is not parameter.VAR_KEYWORD:
                # Resolved one by one, because the type of the result may be imported only for type checkers.
                text = f"list[{parameter.annotation}]" if parameter.kind is parameter.VAR_POSITIONAL else None
                hints = SimpleNamespace(__annotations__={name: text or parameter.annotation})
                bound.arguments[name] = convert_argument(name, value, get_type_hints(hints, method.__globals__)[name])
        return method(*bound.args, **bound.kwargs)

    return call
