"""Addresses that no service can use."""

import pytest

from hacore.admin.api.reserved_addresses import list_store_addresses
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.findings_report import (
    ADDRESSES,
)
from hacore.node.config.store_backends import EtcdBackend
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import FakeCluster, resource

REPORT = {"203.0.113.2": "own", "2001:db8::2": "own", "203.0.113.1": "gateway"}
VIP = {"agent": "heartbeat:IPaddr2", "parameters": {"ip": "203.0.113.50"}}


@pytest.mark.parametrize(
    ("command", "refusal"),
    [
        ("add proc:a --command a --ip 203.0.113.2/24", "is an address of node2"),
        ("add proc:a --command a --holds address:203.0.113.2 --dry-run", "is an address of node2"),
        ("add ocf:a --set agent=heartbeat:IPaddr2 --set parameters.ip=203.0.113.1", "is the gateway of node2"),
        ("add ocf:a --set agent=heartbeat:IPv6addr --set parameters.ipv6addr=2001:DB8:0::2", "an address of node2"),
        ("set ocf:vip --set parameters.ip=203.0.113.2", "is an address of node2"),
    ],
)
def test_address_of_a_node_or_its_gateway_is_refused(cluster: FakeCluster, command: str, refusal: str) -> None:
    cluster.put(RESOURCES, {"ocf:vip": resource("node1", config=VIP)})
    cluster.write(**report_fact("node2", ADDRESSES, REPORT))
    cluster.mark_updated()
    assert refusal in cluster.run_refused(command)


def test_file_with_the_address_of_a_node_is_refused(cluster: FakeCluster) -> None:
    cluster.write(**report_fact("node2", ADDRESSES, REPORT))
    text = '[services."ocf:a"]\nagent = "heartbeat:IPaddr2"\nparameters.ip = "203.0.113.2"\n'
    assert "is an address of node2" in cluster.apply_refused(text)


def test_service_keeps_an_address_that_is_the_only_one_of_its_interface(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"ocf:vip": resource("node1", config=VIP)})
    cluster.write(**report_fact("node1", ADDRESSES, {"203.0.113.50": "own"}))
    cluster.run_ok("set ocf:vip --set parameters.cidr_netmask=24")


def test_members_of_etcd_are_found_by_address_and_by_name(cluster: FakeCluster) -> None:
    backend = EtcdBackend(("http://203.0.113.9:2379", "http://[2001:DB8::9]:2379", "http://localhost:2379"))
    assert list_store_addresses(backend, cluster.store).keys() >= {"203.0.113.9", "2001:db8::9", "127.0.0.1"}
