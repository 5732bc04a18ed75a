"""Attachments: the addresses and disks that the keys ``ip`` and ``disk`` give to a service of any type.

    {"command": "exec ./db", "+ip": ["10.0.0.51/24"], "+disk": ["UUID=0b1c...:/srv/db"]}

Each becomes a part of the type ``ip`` or ``disk``, so the service runs like a group, but keeps its id. The stored keys
begin with a plus, because a member of a group, or a setting of a plug-in, may be named ``ip`` or ``disk``, too.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from hacore.core.protocol.requests import JSON

ATTACHED_TYPES = ("ip", "disk")
"""In start order. Addresses come first, and so are removed last: clients then learn of a shutdown at once."""
IP_LAST = "ip_last"
"""The key with which they come last instead. A client that reaches a file server without its exports gets errors."""
STORED_KEYS = {key: f"+{key}" for key in (*ATTACHED_TYPES, IP_LAST)}
"""By the key that operators write: the one in the stored configuration."""
_MAX_NAME_LENGTH = 63


def drop_attachments(config: Mapping[str, JSON]) -> dict[str, JSON]:
    """Return the settings of the service's own type."""
    return {key: value for key, value in config.items() if key not in STORED_KEYS.values()}


def list_attached(config: Mapping[str, JSON], kind: str) -> list[JSON]:
    """Return the values of one of ATTACHED_TYPES. A malformed one is not left out, so that its part fails."""
    values = config.get(STORED_KEYS[kind], [])
    return values if isinstance(values, list) else [values]


def name_attachment(kind: str, value: JSON) -> str:
    """Return the id of the part: ``ip:10.0.0.51``, or ``disk:srv-db`` for a disk that is mounted on /srv/db."""
    subject = str(value).partition("/")[0] if kind == "ip" else str(value).split(":/", 1)[-1]
    name = re.sub(r"[^A-Za-z0-9.]", "-", subject)[-_MAX_NAME_LENGTH:].strip(".-") or "unnamed"
    return f"{kind}:{name}"


def order_parts(sid: str, own_ids: Sequence[str], config: Mapping[str, JSON]) -> list[str]:
    """Return the ids of the service itself, or of its members, and those of its attachments, in start order."""
    addresses = [name_attachment("ip", value) for value in list_attached(config, "ip")]
    disks = [name_attachment("disk", value) for value in list_attached(config, "disk")]
    # DRBD provides the device of a disk. And a service of the type disk may provide the directory of another one.
    providers = (number for number, own in enumerate(own_ids, 1) if own.startswith("drbd:"))
    position = 1 if sid.partition(":")[0] in ATTACHED_TYPES else max(providers, default=0)
    if config.get(STORED_KEYS[IP_LAST]):
        return [*own_ids[:position], *disks, *own_ids[position:], *addresses]
    return [*own_ids[:position], *addresses, *disks, *own_ids[position:]]
