"""Reports the networks in which this node reaches the others, and the nodes that are cut off there.

For placement, the master's ``judge_networks`` needs to know which node that is. The warning about a lost network has
its own evidence: see :mod:`hacore.node.reporter.inspections.lost_paths`.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path
from typing import TypeAlias
from urllib.parse import urlsplit

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import REACH_REPORT, NetworkReach
from hacore.core.documents.shape import etcd_urls_of
from hacore.core.manager.node_checks import judge_networks
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux import netlink
from hacore.linux.clock import now_s
from hacore.linux.error_log import ErrorLog
from hacore.node.reports.collectors import Collector
from hacore.node.runtime.lease_messages import PeerDirectory, ping_peers

PINGS = 3
"""How often a peer is pinged before a network counts as lost."""
PING_INTERVAL_S = 10.0
SUSPECT_INTERVAL_S = 2.0
CONNECT_TIMEOUT_S = 1.5
"""How long a connection to a witness may take. The kernel repeats a lost packet after a second."""

Addresses: TypeAlias = Mapping[str, Collection[str]]
"""By peer."""
Reach: TypeAlias = dict[str, NetworkReach]


class CutOffWatch:
    """Measures for how long each peer has been cut off from a network in which another machine answers."""

    def __init__(self, outage_s: float) -> None:
        self._outage_s = outage_s
        self._since_s: dict[tuple[str, str], float] = {}
        """By network and peer."""
        self.has_suspects = False
        """Whether a peer is cut off, but not for long enough yet."""

    def observe(self, networks: Collection[str], listed: Addresses, answers: Addresses, at_s: float) -> Reach:
        """Return the report after the peers have answered at these of their ``listed`` addresses."""
        earlier = self._since_s
        self._since_s = {}
        self.has_suspects = False
        report = {}
        for network in sorted(networks):
            reached = select_peers(answers, network)
            silent = (peer for peer in select_peers(listed, network) if peer not in reached)
            cut_off = []
            for peer in silent:
                if not (reached and answers[peer]):  # the switch may have failed, or the peer may be off
                    continue
                since_s = self._since_s[network, peer] = earlier.get((network, peer), at_s)
                if at_s - since_s >= self._outage_s:
                    cut_off.append(peer)
                else:
                    self.has_suspects = True
            report[network] = NetworkReach(reached, cut_off)
        return report


class ReachCollector(Collector[Reach]):
    """Pings the other nodes at all their addresses, if this node is in several networks.

    A witness answers no pings. A connection to its member of etcd stands for them, in the one network where it listens.
    """

    report = REACH_REPORT
    interval_s = PING_INTERVAL_S

    def __init__(self, home: Path, outage_s: float, get_snapshot: Callable[[], Snapshot]) -> None:
        self._home = home
        self._get_snapshot = get_snapshot
        self._watch = CutOffWatch(outage_s)
        self._errors = ErrorLog("ping the other nodes")
        self._confirmed: list[str] | None = None
        """The verdicts about this node that its last pings have not refuted; None before the first pings."""

    def list_lost_networks(self, duties: NodeDuties) -> list[str]:
        """Return the networks that this node has lost, according to the master and to its own pings since then.

        The master's verdict alone is not enough. It rests on reports that may be older than a repair, and a master of
        release 0.4.0 keeps it unchanged for ever.
        """
        confirmed = self._confirmed
        return [network for network in _list_verdicts(duties) if confirmed is None or network in confirmed]

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return _list_verdicts(collected) != _list_verdicts(duties)

    def collect(self, duties: NodeDuties) -> Reach:
        try:
            report = self._probe(duties)
        except Exception as problem:  # the last report must not remain as evidence
            self._errors.add(problem)
            report = self._watch.observe((), {}, {}, now_s())
        self._confirmed = judge_networks(duties.status.lost_networks, {duties.node: report}).get(duties.node, [])
        self.interval_s = SUSPECT_INTERVAL_S if self._watch.has_suspects else PING_INTERVAL_S
        return report

    def _probe(self, duties: NodeDuties) -> Reach:
        directory = PeerDirectory.load(self._home)
        own_networks = list_own_networks()
        addresses = {node: listener.addresses for node, listener in directory.listeners.items()}
        if len(own_networks) <= 1 and not duties.status.lost_networks:  # only a ping can end a verdict
            addresses = {}
        # Where no node lists an address, no ping could end a verdict. So the report leaves such a network out.
        networks = [network for network in own_networks if select_peers(addresses, network)]
        listed = {peer: addresses[peer] for peer in addresses.keys() - {duties.node}}
        answers = (
            ping_all_addresses(directory, duties.node, lambda answers: _have_answered(listed, answers))
            if listed
            else {}
        )
        silent = [name for name in networks if select_peers(listed, name) and not select_peers(answers, name)]
        if silent:  # only then, because etcd logs each connection that ends without a handshake
            answers = {**answers, **_reach_witnesses(self._get_snapshot(), silent)}
        report = self._watch.observe(networks, listed, answers, now_s())
        for network in _list_verdicts(duties):
            # A network manager may remove the node's address while a cable is out. That must not end the verdict.
            has_address = any(ip_network(own).overlaps(ip_network(network)) for own in own_networks)
            if not has_address and select_peers(listed, network):
                report[network] = NetworkReach([], [])
        return report


def _list_verdicts(duties: NodeDuties) -> list[str]:
    return duties.status.lost_networks.get(duties.node, [])


def ping_all_addresses(directory: PeerDirectory, node: str, is_complete: Callable[[Addresses], bool]) -> Addresses:
    """Return the addresses at which the other nodes answer. One lost packet must not count as a lost network."""
    answers: dict[str, set[str]] = {peer: set() for peer in directory.listeners if peer != node}
    for _ in range(PINGS):
        for peer, report in ping_peers(directory, node).items():
            answers.get(peer, set()).update(report.addresses)
        if is_complete(answers):
            break
    return answers


def _reach_witnesses(snapshot: Snapshot, networks: Collection[str]) -> Addresses:
    """Return the witnesses whose member of etcd accepts a connection in one of these networks, with that address."""
    urls = etcd_urls_of(snapshot)
    answers = {}
    for witness in urls.keys() - node_names_of(snapshot):
        with suppress(OSError, ValueError):  # a witness that has yet to join has no address
            url = urlsplit(urls[witness])
            address = ip_address(url.hostname or "")
            if any(address in ip_network(network) for network in networks):
                socket.create_connection((str(address), url.port), CONNECT_TIMEOUT_S).close()
                answers[witness] = [str(address)]
    return answers


def _have_answered(listed: Addresses, answers: Addresses) -> bool:
    return all({*addresses}.issubset(answers[peer]) for peer, addresses in listed.items())


def select_peers(addresses: Addresses, network: str) -> list[str]:
    """Return the peers that have one of these addresses in the network."""
    subnet = ip_network(network)
    return sorted(peer for peer, own in addresses.items() if any(ip_address(address) in subnet for address in own))


def list_own_networks() -> set[str]:
    """Return the subnets of this machine's addresses."""
    interfaces = (ip_interface((own.ip, own.prefix_length)) for own in netlink.list_all_addresses())
    return {str(own.network) for own in interfaces if not (own.is_loopback or own.is_link_local)}
