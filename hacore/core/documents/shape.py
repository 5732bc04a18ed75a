"""The shape of a cluster: which machines vote in its etcd, and whether it is a pair.

A cluster is a *pair* if it has two nodes, and no other machine has a vote. The document PAIR_KEY says so, and nothing
else does. The commands that change the shape keep it up to date, in this order:

- A pair **begins** after the third machine is gone: the document becomes ``true``, on condition that the nodes and
  ETCD_KEY have not changed since etcd listed no third member, not even a learner.
- A pair **ends** before a third machine counts. That machine becomes a learner, and is entered in ETCD_KEY. The
  document then lists the machines that have *withdrawn*: each has dropped its right to take over. When all voters are
  listed, the document is deleted. Only then is the learner promoted, or a node added.

So while any machine may take over, the document exists, there is no third vote, and no third node. A machine that is
cut off or down cannot withdraw, so the change waits for it, or for the takeover that removes its vote. A command that
is interrupted leaves one of these states, and continues when it is repeated.

The store's driver looks for the document within each transaction. So each call that is ordered after the beginning has
its barrier. The earlier ones are covered by the barrier of the read with which a member becomes current.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from hacore.core.documents.document_codec import read_if_valid
from hacore.core.documents.document_keys import PAIR_KEY, PEERS
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.protocol.heartbeats import is_switched_off
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot

ETCD_KEY = f"{PEERS}etcd"
"""The client URLs of the machines that have a vote or should have one, by name; "" if the address is unknown, as for a
witness that has yet to join, or a machine that `cluster recover` has left behind. The document exists if hacore has set
etcd up."""
WITHDRAWN = "withdrawn"


def etcd_urls_of(snapshot: Snapshot) -> dict[str, str]:
    """Return the document ETCD_KEY; nothing if it is absent or invalid."""
    return read_if_valid(snapshot, ETCD_KEY, dict[str, str]) or {}


def endpoints_of(snapshot: Snapshot) -> list[str]:
    return sorted(url for url in etcd_urls_of(snapshot).values() if url)


def list_daemon_endpoints(snapshot: Snapshot, local_urls: Collection[str]) -> list[str]:
    """Return the endpoints without that of a pair's lost peer, whose member may return with a store of its own."""
    if not snapshot[PAIR_KEY].value:
        return endpoints_of(snapshot)
    lost = {url for node, url in etcd_urls_of(snapshot).items() if is_switched_off(snapshot, node)}
    return [url for url in endpoints_of(snapshot) if url in local_urls or url not in lost]


def has_shape_of_pair(snapshot: Snapshot) -> bool:
    """Whether the cluster has two nodes, and no other machine has or should have a vote."""
    nodes = {*node_names_of(snapshot)}
    return len(nodes) == PAIR_SIZE and nodes == etcd_urls_of(snapshot).keys()


def permits_takeover(snapshot: Snapshot) -> bool:
    """Whether the cluster is a pair, which is not ending."""
    return bool(snapshot[PAIR_KEY].value) and withdrawn_of(snapshot) is None


def withdrawn_of(snapshot: Snapshot) -> list[str] | None:
    """Return the machines that have withdrawn from the pair; None unless the pair is ending."""
    value = snapshot[PAIR_KEY].value
    names = value.get(WITHDRAWN) if isinstance(value, dict) else None
    return [*map(str, names)] if isinstance(names, list) else None


def record_withdrawal(snapshot: Snapshot, node: str) -> dict[str, JSON]:
    """Return the writes that list the node as withdrawn, if that is due. They depend on the revision of PAIR_KEY."""
    withdrawn = withdrawn_of(snapshot)
    return {} if withdrawn is None or node in withdrawn else {PAIR_KEY: {WITHDRAWN: [*withdrawn, node]}}


def find_host(url: str) -> str:
    """Return the address or the name in a URL; "" if it has none."""
    found = re.search(r"//(\[.*\]|[^:/]*)", url)
    return found[1].strip("[]").lower() if found else ""
