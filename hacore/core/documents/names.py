"""The names of services and nodes."""

import re
from collections.abc import Collection

from hacore.core.errors import InvalidInputError

_SID_PATTERN = re.compile(r"[a-z][a-z0-9]*:[A-Za-z0-9][A-Za-z0-9_.@-]{0,62}\Z")
_NODE_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\Z")


class InvalidNameError(InvalidInputError):
    """A malformed name; the message shows what it should look like."""


def check_sid(sid: str) -> str:
    """Return the service id if it is well formed (``type:name``); raises InvalidNameError otherwise."""
    if not _SID_PATTERN.match(sid):
        raise InvalidNameError(
            f"bad service id '{sid}': write type:name, such as proc:web "
            "(letters, digits, '_', '.', '@', '-', at most 63)"
        )
    return sid


def join_names(names: Collection[str]) -> str:
    """Format names as ``a``, ``a and b``, or ``a, b and c``."""
    *first, last = names or [""]
    return f"{', '.join(first)} and {last}" if first else last


def check_node(node: str) -> str:
    """Return the node's name if it is well formed (a label of a host name, RFC 1123); raises InvalidNameError."""
    if not _NODE_PATTERN.match(node):
        raise InvalidNameError(f"bad node name '{node}': use lower-case letters, digits and inner '-', at most 63")
    return node
