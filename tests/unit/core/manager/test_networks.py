"""From the answers to pings to the verdict that a node has lost a network."""

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_list import Listener
from hacore.core.documents.node_reports import NetworkReach
from hacore.core.manager.node_checks import judge_networks
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.runtime import network_watch
from hacore.node.runtime.lease_messages import PeerDirectory, PeerReport
from hacore.node.runtime.network_watch import CutOffWatch, ReachCollector

OWN = "10.0.0.0/24"
CLIENTS = "198.51.100.0/24"
LISTED = {"beta": ["10.0.0.2", "198.51.100.2"], "gamma": ["10.0.0.3", "198.51.100.3"]}
GAMMA_CUT_OFF = LISTED | {"gamma": ["10.0.0.3"]}
SWITCH_DOWN = {"beta": ["10.0.0.2"], "gamma": ["10.0.0.3"]}
GAMMA_OFF = LISTED | {"gamma": []}


def list_cut_off(*answers, listed=LISTED):
    """Return who is cut off after these answers, which are 4 s apart. The outage is 8 s."""
    watch = CutOffWatch(8.0)
    reports = [watch.observe([OWN, CLIENTS], listed, found, 4.0 * step) for step, found in enumerate(answers)]
    assert reports[-1][OWN].cut_off == []
    return reports[-1][CLIENTS].cut_off


def test_peer_is_cut_off_after_the_outage_even_if_it_has_never_answered_there():
    assert list_cut_off(GAMMA_CUT_OFF, GAMMA_CUT_OFF) == []
    assert list_cut_off(GAMMA_CUT_OFF, GAMMA_CUT_OFF, GAMMA_CUT_OFF) == ["gamma"]


@pytest.mark.parametrize("between", [LISTED, SWITCH_DOWN, GAMMA_OFF], ids=["answers", "switch", "off"])
def test_time_begins_again_without_the_evidence(between):
    assert list_cut_off(GAMMA_CUT_OFF, between, between, GAMMA_CUT_OFF, GAMMA_CUT_OFF) == []


def test_peer_without_an_address_there_is_not_cut_off():
    assert list_cut_off(*[GAMMA_CUT_OFF] * 3, listed=GAMMA_CUT_OFF) == []


def reach(*reached, cut_off=()):
    return {CLIENTS: NetworkReach([*reached], [*cut_off])}


LOST = {"gamma": [CLIENTS]}
CASES = {
    "two nodes reach each other": ({}, {"alpha": reach("beta", cut_off=["gamma"]), "gamma": reach()}, LOST),
    "only two nodes": ({}, {"alpha": reach(), "gamma": reach()}, {}),
    "only one path is broken": (
        {},
        {"alpha": reach("beta", cut_off=["gamma"]), "gamma": reach("beta", cut_off=["alpha"])},
        {},
    ),
    "the third node has gone": (LOST, {"beta": reach(), "gamma": reach()}, LOST),
    "it has booted, and not reported yet": (LOST, {"beta": reach(), "gamma": {}}, LOST),
    "it answers again": (LOST, {"beta": reach("gamma"), "gamma": {}}, {}),
    "the network is retired": (LOST, {"gamma": {OWN: NetworkReach(["beta"], [])}}, {}),
}


@pytest.mark.parametrize(("earlier", "reports", "expected"), CASES.values(), ids=CASES)
def test_verdict(earlier, reports, expected):
    assert judge_networks(earlier, reports) == expected


def test_verdict_ends_when_the_nodes_no_longer_list_an_address_in_the_network(tmp_path, monkeypatch):
    listeners = {node: Listener(addresses, 1) for node, addresses in SWITCH_DOWN.items()}
    PeerDirectory(listeners=listeners).save(tmp_path)
    monkeypatch.setattr(network_watch, "list_own_networks", lambda: {OWN, CLIENTS})
    monkeypatch.setattr(network_watch, "ping_peers", lambda *_: {"beta": PeerReport(["10.0.0.2"], set())})
    report = ReachCollector(tmp_path, 8.0, lambda: Snapshot({}, 0)).collect(NodeDuties.of_started("gamma", {}))
    assert judge_networks(LOST, {"gamma": report}) == {}
