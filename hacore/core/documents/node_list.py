"""The nodes of the cluster, and the addresses at which they listen."""

# No `from __future__ import annotations`: msgspec would compile the text of each annotation in every process.
from collections.abc import Mapping
from contextlib import suppress
from typing import Annotated

import msgspec
from msgspec import Struct

from hacore.core.documents.document_codec import make_reader
from hacore.core.documents.document_keys import LISTENERS, MEMBERS
from hacore.core.protocol.store_requests import Snapshot

PAIR_SIZE = 2
node_names_of = make_reader(MEMBERS, list[str])


LOOPBACK = "127.0.0.1"
MAX_ADDRESSES = 16
"""How many addresses of a node are used. Each request is sent to all of them."""


class Listener(Struct, frozen=True):
    """Where a CRM listens."""

    addresses: Annotated[list[str], msgspec.Meta(max_length=MAX_ADDRESSES)]
    port: Annotated[int, msgspec.Meta(gt=0, lt=65536)]


def listeners_of(snapshot: Snapshot) -> dict[str, Listener]:
    """Return the listeners by node, without invalid documents and former nodes."""
    listeners = {}
    node_names = snapshot[MEMBERS].value
    for key, document in snapshot.documents.items():
        node = key.removeprefix(LISTENERS)
        if node != key and (not isinstance(node_names, list) or node in node_names):
            with suppress(msgspec.ValidationError):
                listeners[node] = msgspec.convert(document.value, Listener)
    return listeners


def index_addresses(listeners: Mapping[str, Listener]) -> dict[str, str]:
    """Return the nodes by their addresses."""
    return {ip: node for node, listener in listeners.items() for ip in listener.addresses if ip != LOOPBACK}
