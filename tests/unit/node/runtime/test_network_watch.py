"""From the pings of all nodes to the master's verdict, and to the lack that a node reports for an address."""

import io
import socket
from pathlib import Path

import pytest

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.reported_findings import check_networks
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, STATUS
from hacore.core.documents.findings_report import (
    LOST_PATHS,
)
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Status
from hacore.core.documents.node_list import Listener
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.manager.node_checks import judge_networks
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.node.config.machine import Config
from hacore.node.reporter.inspection import InspectedNode
from hacore.node.reporter.inspections import lost_paths
from hacore.node.reports.prerequisites import PrerequisiteCollector
from hacore.node.runtime import network_watch
from hacore.node.runtime.lease_messages import PeerDirectory, PeerReport
from hacore.node.runtime.network_watch import ReachCollector
from tests.support.reported import report_fact

OWN = "10.0.0.0/24"
CLIENTS = "198.51.100.0/24"
NUMBERS = {"alpha": 1, "beta": 2, "gamma": 3}
OUTAGE_S = 8.0
SID = "ip:public"
RESOURCES = {SID: Resource("gamma", config={"ip": "198.51.100.50/24"})}
LOST = {"gamma": [CLIENTS]}


class Site:
    """The real collectors of each node, in two fake networks."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch, nodes=("alpha", "beta", "gamma")) -> None:
        self.home = home
        self.now_s = 0.0
        self.online = [*nodes]
        self.addresses = {node: [f"10.0.0.{NUMBERS[node]}", f"198.51.100.{NUMBERS[node]}"] for node in nodes}
        self.networks = {node: {OWN, CLIENTS} for node in nodes}
        self.unplugged = set()
        """The machines that have lost the clients' network."""
        self.blocked = set()
        """The pairs of nodes between which only the pings in that network are dropped."""
        self.witness = ""
        """Its address, while it runs."""
        self.connections = []
        self.etcd_urls = {node: f"https://{own[0]}:2379" for node, own in self.addresses.items()}
        self.reports = {}
        self.verdicts = {}
        self.collectors = {node: self.make_collector() for node in nodes}
        self._node = ""
        monkeypatch.setattr(network_watch, "now_s", lambda: self.now_s)
        for module in (network_watch, lost_paths):
            monkeypatch.setattr(module, "list_own_networks", lambda: {*self.networks[self._node]})
        monkeypatch.setattr(network_watch, "ping_peers", self._ping)
        monkeypatch.setattr(socket, "create_connection", self._connect)

    def add_witness(self, address: str) -> None:
        self.witness = address
        self.etcd_urls["witness"] = f"https://{address}:2379"

    def _read_snapshot(self) -> Snapshot:
        return Snapshot({MEMBERS: Document([*self.addresses], 1), ETCD_KEY: Document(self.etcd_urls, 1)}, 1)

    def _connect(self, endpoint: tuple[str, int], _timeout_s: float) -> io.BytesIO:
        self.connections.append(endpoint)
        if endpoint != (self.witness, 2379) or self._node in self.unplugged:
            raise TimeoutError
        return io.BytesIO()

    def make_collector(self) -> ReachCollector:
        return ReachCollector(self.home, OUTAGE_S, self._read_snapshot)

    def _ping(self, directory: PeerDirectory, node: str) -> dict[str, PeerReport]:
        reports = {}
        for peer in self.online:
            addresses = directory.listeners[peer].addresses
            if self.unplugged & {node, peer} or frozenset({node, peer}) in self.blocked:
                addresses = [address for address in addresses if address.startswith("10.")]
            reports[peer] = PeerReport(addresses, set())
        return reports

    def make_duties(self, node: str) -> NodeDuties:
        return NodeDuties(node, Status(lost_networks=self.verdicts), RESOURCES, LrmStatus(), Settings())

    def enter(self, node: str) -> NodeDuties:
        """Let the next collection run on this node, and return its duties."""
        self._node = node
        PeerDirectory(listeners={name: Listener(own, 1) for name, own in self.addresses.items()}).save(self.home)
        return self.make_duties(node)

    def collect(self, *nodes: str) -> None:
        for node in nodes:
            self.reports[node] = self.collectors[node].collect(self.enter(node))

    def judge(self) -> None:
        self.verdicts = judge_networks(self.verdicts, {node: self.reports.get(node, {}) for node in self.online})

    def run(self, *nodes: str) -> None:
        """Let these nodes, or else all, ping until a verdict has reached its node."""
        for _ in range(3):
            self.collect(*nodes or self.online)
            self.judge()
            self.now_s += OUTAGE_S

    def make_prerequisites(self, node: str) -> PrerequisiteCollector:
        return PrerequisiteCollector(self.home, list_lost_networks=self.collectors[node].list_lost_networks)

    def reports_lack(self, node: str) -> bool:
        lack = self.make_prerequisites(node).collect(self.make_duties(node)).get(SID)
        return isinstance(lack, Lack) and lack.is_network


@pytest.fixture
def site(tmp_path, monkeypatch):
    return Site(tmp_path, monkeypatch)


@pytest.fixture
def judged(site):
    """A site in which gamma has lost the clients' network."""
    site.unplugged.add("gamma")
    site.run()
    assert site.verdicts == LOST
    assert site.reports_lack("gamma")
    return site


def test_lack_ends_under_a_master_that_keeps_the_verdict_unread(judged):
    judged.collect("gamma")
    assert judged.reports_lack("gamma")
    judged.unplugged.clear()
    judged.collect("gamma")
    assert not judged.reports_lack("gamma")


def test_node_that_has_the_network_again_reports_no_lack_for_an_old_verdict(site):
    site.run()
    site.unplugged.add("gamma")
    site.reports["gamma"] = {}  # without the store, it is offline for the master
    site.run("alpha", "beta")
    assert site.verdicts == LOST
    site.unplugged.clear()
    assert not site.reports_lack("gamma")
    site.collect("gamma")
    assert not site.reports_lack("gamma")


def test_one_broken_path_is_no_lack_while_the_other_reports_are_older(site):
    site.unplugged = {*site.online}
    site.run()
    site.unplugged.clear()
    site.blocked.add(frozenset({"alpha", "gamma"}))
    site.run("alpha")
    assert not site.reports_lack("gamma")
    site.collect("gamma")
    assert not site.reports_lack("gamma")


def test_verdict_counts_after_a_boot_until_the_first_pings(judged):
    judged.collectors["gamma"] = judged.make_collector()
    assert judged.reports_lack("gamma")


def test_new_verdict_is_checked_and_reported_at_once(site):
    site.unplugged.add("gamma")
    site.collect("gamma")
    before = site.make_duties("gamma")
    site.run("alpha", "beta")
    duties = site.make_duties("gamma")
    prerequisites = site.make_prerequisites("gamma")
    prerequisites.collect(duties)
    assert site.collectors["gamma"].is_outdated(before, duties)
    assert not prerequisites.is_outdated(duties, duties)
    site.collect("gamma")
    assert prerequisites.is_outdated(duties, duties)


def test_no_node_reports_a_lack_if_the_switch_fails(site):
    site.run()
    site.unplugged = {*site.online}
    site.run()
    assert site.verdicts == {}


def fail_to_ping(*_):
    raise OSError("no buffer space available")


def test_failing_pings_withdraw_the_old_report_and_make_no_verdict(site, monkeypatch, capsys):
    site.run()
    monkeypatch.setattr(network_watch, "ping_peers", fail_to_ping)
    site.run()
    assert site.reports == {node: {} for node in site.online}
    assert site.verdicts == {}
    assert "no buffer space" in capsys.readouterr().err


def test_failing_pings_end_no_verdict(judged, monkeypatch):
    monkeypatch.setattr(network_watch, "ping_peers", fail_to_ping)
    judged.run()
    assert judged.reports_lack("gamma")


def test_time_with_failing_pings_is_no_part_of_the_outage(site, monkeypatch):
    site.unplugged.add("gamma")
    site.collect("alpha")
    with monkeypatch.context() as patch:
        patch.setattr(network_watch, "ping_peers", fail_to_ping)
        site.run("alpha")
    site.collect("alpha")
    assert site.reports["alpha"][CLIENTS].cut_off == []


@pytest.mark.parametrize("is_still_listed", [False, True])
def test_verdict_outlasts_a_time_without_the_address_after_the_third_node_has_gone(judged, is_still_listed):
    judged.online.remove("alpha")
    judged.networks["gamma"] = {OWN}  # a network manager removes the address while the cable is out
    if not is_still_listed:
        judged.addresses["gamma"] = ["10.0.0.3"]
    judged.run()
    judged.networks["gamma"] = {OWN, CLIENTS}  # its CRM lists the address a little later
    judged.run()
    assert judged.reports_lack("gamma")
    judged.unplugged.clear()
    judged.run()
    assert judged.verdicts == {}


def test_verdict_ends_when_the_network_is_retired(judged):
    for node, addresses in judged.addresses.items():
        judged.networks[node] = {OWN}
        del addresses[1:]
    judged.run()
    assert judged.verdicts == {}


def test_verdict_ends_when_the_network_gets_another_prefix(judged):
    judged.networks = {node: {OWN, "198.51.100.0/23"} for node in judged.online}
    judged.unplugged.clear()
    judged.run()
    assert judged.verdicts == {}


WITNESS = "198.51.100.9"


@pytest.fixture
def two_nodes(tmp_path, monkeypatch):
    return Site(tmp_path, monkeypatch, ("alpha", "gamma"))


def test_witness_in_the_network_is_the_third_machine(two_nodes):
    two_nodes.add_witness(WITNESS)
    two_nodes.run()
    assert two_nodes.connections == []
    two_nodes.unplugged.add("gamma")
    two_nodes.run()
    assert two_nodes.verdicts == LOST
    two_nodes.witness = ""
    two_nodes.run()
    assert two_nodes.reports_lack("gamma")


def test_witness_ends_a_verdict_while_the_other_node_is_off(two_nodes):
    two_nodes.add_witness(WITNESS)
    two_nodes.verdicts = LOST
    two_nodes.online.remove("alpha")
    two_nodes.run()
    assert two_nodes.verdicts == {}


def test_no_node_has_lost_the_network_if_both_reach_the_witness(two_nodes):
    two_nodes.add_witness(WITNESS)
    two_nodes.blocked.add(frozenset({"alpha", "gamma"}))
    two_nodes.run()
    assert two_nodes.verdicts == {}


@pytest.mark.parametrize("url", [None, "", "https://10.0.0.9:2379", "https://witness.example:2379", "https://[:x"])
def test_two_nodes_without_a_witness_in_the_network_only_get_the_warning(two_nodes, url):
    if url is not None:
        two_nodes.etcd_urls["witness"] = url
    inspection = lost_paths.NetworkInspection(InspectedNode("alpha", two_nodes.home, two_nodes.home, Config()))
    assert inspection.read(two_nodes.enter("alpha")) == []
    two_nodes.unplugged.add("gamma")
    two_nodes.run()
    assert two_nodes.reports["alpha"][OWN].reached == ["gamma"]
    assert two_nodes.verdicts == {}
    assert two_nodes.connections == []
    paths = inspection.read(two_nodes.enter("alpha"))
    status = dump(Status(nodes={"alpha": "online", "gamma": "online"}))
    documents = {MEMBERS: ["alpha", "gamma"], STATUS: status, **report_fact("alpha", LOST_PATHS, paths)}
    snapshot = Snapshot({key: Document(value, 1) for key, value in documents.items()}, 1)
    (warning,) = check_networks(ClusterView(snapshot, 0.0))
    assert (warning.subject, warning.cause) == (CLIENTS, "alpha and gamma reach each other only in another network")
