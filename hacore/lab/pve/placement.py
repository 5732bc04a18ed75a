"""Choose a node for a service as Proxmox VE HA does, for the profile ``pve``.

It differs in five ways from :mod:`hacore.manager.placement.selection`:

1. Only the online nodes of the highest priority are considered, even if none of them can take the service.
2. A service leaves its node if one that it must be kept apart from is there, even if that one is leaving, too.
3. Companions come before the return after maintenance, so services that are kept together do not return.
4. Nodes that have failed recently are not avoided.
5. Services follow a companion that is failing.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from hacore.documents.schema import ServiceRecord
from hacore.manager.placement.filters import Placement, Strategy
from hacore.manager.placement.selection import most_frequent


def choose_pve_node(
    strategy: Strategy, sid: str, record: ServiceRecord, placement: Placement, *, failback: bool = True
) -> str:
    """Return the node for a service, or "" if there is none. The arguments are those of ``choose_node``."""
    current = record.node
    allowed, excluded = placement.allowed_nodes(sid), placement.excluded_nodes(sid)
    others = (other for other in placement.rules.companions(sid) if other != sid)
    companions = Counter(node for other in others for node in placement.nodes_of(other)[-1:])
    may_stay = current in allowed and (current in companions or current not in excluded)
    if strategy == "stay" and may_stay and not failback:
        return current
    candidates = placement.keep_preferred(sid, allowed) - excluded
    if strategy == "next":
        candidates = candidates.difference(record.failed_nodes)
    candidates = _with_most_companions(companions, candidates)
    if record.maintenance_node in candidates:
        return record.maintenance_node
    if strategy == "stay" and current in candidates:
        return current
    return placement.choose_best(strategy, sid, current, candidates)


def _with_most_companions(companions: Mapping[str, int], nodes: frozenset[str]) -> frozenset[str]:
    """Keep only the node with most companions; keep all nodes if there are no companions on them."""
    node = most_frequent(companions, nodes)
    return frozenset({node}) if node else nodes
