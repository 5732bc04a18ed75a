"""Translates the keys ``ip``, ``disk`` and ``ip_last`` to the stored ones of :mod:`hacore.core.documents.attachments`.

For a service of the type ``ip`` or ``disk``, the first value of that key is the setting of the type itself.
"""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.documents.attachments import ATTACHED_TYPES, IP_LAST, STORED_KEYS, drop_attachments, list_attached
from hacore.core.protocol.requests import JSON


def list_free_keys(sid: str, config: Mapping[str, JSON]) -> list[str]:
    """Return those of the keys that are neither the name of a member, nor a setting of a plug-in.

    ``config`` may also be the table of a cluster file.
    """
    from hacore.core.operations.driver import ServiceError
    from hacore.services.registry import find_driver

    kind = sid.partition(":")[0]
    if kind == "group":
        members = config.get("members")
        taken = {str(member).partition(":")[2] for member in members} if isinstance(members, list) else set()
        return [key for key in STORED_KEYS if key not in taken]
    try:
        forms = find_driver(sid).settings
    except ServiceError:  # the validation of the service reports an unknown type
        return []
    if not forms:  # a type that declares no settings may have any
        return []
    taken = {name for form in forms for name in form.list_types() if name != kind}
    return [key for key in STORED_KEYS if key not in taken]


def store_attachments(sid: str, config: Mapping[str, JSON], changes: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the configuration with new values for these keys. An empty list, or False, removes a key."""
    changed = dict(config)
    for key, value in changes.items():
        stored = [value] if isinstance(value, str) else value
        if sid.startswith(f"{key}:"):
            changed.pop(key, None)
            if stored:
                changed[key], *stored = stored
        changed.pop(STORED_KEYS[key], None)
        if stored:
            changed[STORED_KEYS[key]] = stored
    return changed


def show_attachments(sid: str, config: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the keys as operators write them: a single value is no list."""
    own = drop_attachments(config)
    shown: dict[str, JSON] = {}
    for kind in ATTACHED_TYPES:
        values = list_attached(config, kind)
        if sid.startswith(f"{kind}:") and kind in own:
            values = [own[kind], *values]
        if values:
            shown[kind] = values[0] if len(values) == 1 else values
    if config.get(STORED_KEYS[IP_LAST]):
        shown[IP_LAST] = True
    return shown
