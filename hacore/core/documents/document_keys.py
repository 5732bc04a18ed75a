"""The keys of the documents in the store. :mod:`hacore.core.documents.document_catalog` describes each document."""

FORMAT_KEY = "format"
RESOURCES = "resources"
SETTINGS = "settings"
MEMBERS = "members"
COMMANDS = "commands"
DISMISSED = "dismissed"
STATUS = "manager/status"
ADMITTED = "manager/admitted"
UPDATE = "update"
OWNERS = "owners"
HOLDS = "holds"
PEERS = "peers/"
"""Begins the keys of the documents by which nodes reach each other: see hacore.node.runtime.lease_messages."""
SECRET_KEY = f"{PEERS}key"
"""The document with the key of their messages. Only the user of the daemons may read it."""
LISTENERS = f"{PEERS}node/"
"""Begins the key of the document in which a node's CRM has published where it listens."""
PAIR_KEY = f"{PEERS}pair"
"""This document exists while the cluster is a pair: see hacore.core.documents.shape."""
RULES = "rules"
NEEDED_MOUNTS = "needed_mounts"
STATIC_STATS = "stats/static"
DYNAMIC_STATS = "stats/dynamic"


def machine_key(node: str) -> str:
    """The key of the machine that is registered for a node."""
    return f"machine/{node}"


def lrm_key(node: str) -> str:
    """The key of a node's LRM status."""
    return f"lrm/{node}"


def listener_key(node: str) -> str:
    return LISTENERS + node
