"""Which nodes have lost a network, such as the clients' VLAN, while they still work in another one.

Two nodes that do not reach each other cannot tell which of them is cut off. So a node has lost a network only if two
others reach each other there. The verdict stays in the status when one of these goes, and ends only with evidence.

The node then reports a lack for the services that have an address in that network. So it is no ready standby for them,
and gives them up if another node is.
"""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.documents.node_reports import NetworkReach


def judge_networks(
    earlier: Mapping[str, list[str]], reports: Mapping[str, Mapping[str, NetworkReach]]
) -> dict[str, list[str]]:
    """Return ``Status.lost_networks``. ``reports`` are those of the nodes that are online, by node and network."""
    lost = {(node, network) for node, networks in earlier.items() for network in networks}
    working: set[tuple[str, str]] = set()
    for observer, report in reports.items():
        for network, reach in report.items():
            lost.update((node, network) for node in reach.cut_off)
            if reach.reached:
                working.update((node, network) for node in (observer, *reach.reached))
    verdicts: dict[str, list[str]] = {}
    for node, network in sorted(lost - working):
        has_left_network = bool(reports.get(node)) and network not in reports[node]
        if not has_left_network:
            verdicts.setdefault(node, []).append(network)
    return verdicts
